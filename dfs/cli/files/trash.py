"""`dfs trash`: what was removed or replaced, and how to get it back."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

import click

from dfs.cli import output
from dfs.cli.exits import Exit
from dfs.cli.files.ls import user_name
from dfs.cli.files.restore import restore_all as restore_all
from dfs.cli.files.restore import restore_command as restore_command
from dfs.cli.files.restore import time_ns
from dfs.cli.numbers import COUNT
from dfs.cli.paths import in_cluster, the_root
from dfs.cli.target import CommandSession, FileSession, Target, cluster_options
from dfs.library.records import Version

if TYPE_CHECKING:
    from dfs.client.trash import LostPath


@click.group("trash")
def command() -> None:
    """List what was removed or replaced, and bring it back.

    A name is kept for 24 times as long as its directory had it, and for 30 days at most. A removed
    tree is kept whole. `dfs versions` shows what else a file has contained.
    """


@command.command("list")
@cluster_options
@click.argument("path", default=the_root)
@click.option(
    "-R", "--recursive", is_flag=True, help="Directories below, too, removed ones included."
)
@click.option(
    "--since", "since_ns", metavar="TIME", callback=time_ns, help="Only from then on: 10m, 14:30."
)
@click.option("--json", "as_json", is_flag=True, help="As JSON: one array.")
def list_command(
    target: Target, path: str, recursive: bool, as_json: bool, since_ns: int | None = None
) -> int:
    """List what a directory has lost. PATH may lead through removed directories."""

    async def work(session: FileSession) -> int:
        lost = await session.fs.trash(await in_cluster(session, path), recursive=recursive)
        found = [one for one in lost if one.lost_ns >= (since_ns or 0)]
        show(found, as_json=as_json, nothing="nothing is in the trash of this directory")
        return Exit.OK

    return target.run_on_files(work)


command.add_command(restore_command)


@command.command("empty")
@cluster_options
@click.argument("path", required=False)
@click.option("-y", "--yes", is_flag=True, help="Do not ask.")
def empty_command(target: Target, path: str | None, yes: bool) -> int:
    """Purge what a directory has lost, or, as root and without PATH, all there is."""
    if not yes and sys.stdin.isatty():
        where = "the whole trash" if path is None else f"the trash of {path}"
        click.confirm(
            f"Empty {where}? Nothing of it can be brought back then.", abort=True, err=True
        )

    async def work(session: CommandSession) -> int:
        from dfs.client.trash import TrashCan

        can = TrashCan(session.client, session.caller)
        done = await can.empty(None if path is None else await in_cluster(session, path, "setting"))
        output.remark(f"{output.counted(done.names, 'name')} forgotten")
        return Exit.OK

    return target.run(work)


@command.command("keep")
@cluster_options
@click.argument("directory")
@click.option("--days", type=COUNT, help="At most; 0 keeps nothing.")
@click.option("--as-above", is_flag=True, help="As long as for the directory above.")
def keep_command(target: Target, directory: str, days: int | None, as_above: bool) -> int:
    """Set or show for how many days a directory, and all below it, keeps what is removed."""
    if as_above and days is not None:
        raise click.UsageError("Say --days or --as-above, not both.")

    async def work(session: CommandSession) -> int:
        from dfs.client.trash import TrashCan

        can = TrashCan(session.client, session.caller)
        path = await in_cluster(session, directory, "setting")
        kept = await can.keep(path, -1 if as_above else days)
        output.line(f"{output.counted(kept.days, 'day')} at most")
        return Exit.OK

    return target.run(work)


def show(found: Sequence[Version | LostPath], *, as_json: bool, nothing: str) -> None:
    """Print lost names, or say that there are none."""
    if as_json:
        output.emit_json([as_dict(one) for one in found])
        return
    if not found:
        output.remark(nothing)
        return
    output.lines(as_table([as_row(one) for one in found]))


def as_table(rows: list[list[str]]) -> list[str]:
    """Return the lines of a listing with these rows."""
    titles = ["id", "lost", "how", "by", "size", "kept until", "path"]
    return output.table([titles, *rows], right=frozenset({0, 4}))


def as_row(one: Version | LostPath) -> list[str]:
    """Return one version for `as_table`."""
    one = _as_version(one)
    is_directory = one.kind == "directory"
    return [
        output.shown(os.fsencode(str(one.id))),
        output.timestamp(one.lost_ns),
        one.how,
        one.by or ("-" if one.uid is None else user_name(one.uid)),
        "-" if is_directory else output.human_bytes(one.size_bytes),
        "-" if one.ends_ns is None else output.timestamp(one.ends_ns),
        output.shown(os.fsencode(one.path)) + "/" * is_directory,
    ]


def as_dict(one: Version | LostPath) -> dict[str, Any]:
    """Everything about one version, for JSON. Only a gateway reports `by`."""
    return {key: value for key, value in _as_version(one)._asdict().items() if key != "by" or value}


def _as_version(one: Version | LostPath) -> Version:
    if isinstance(one, Version):
        return one
    from dfs.library.cluster_history import version_of

    return version_of(one.path, one)
