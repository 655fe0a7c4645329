"""`dfs trash`: what was removed or replaced, and how to get it back."""

from __future__ import annotations

import errno
import os
import stat
import sys
from typing import Any

import click

from dfs.cli import output
from dfs.cli.exits import Exit
from dfs.cli.files.ls import user_name
from dfs.cli.numbers import COUNT
from dfs.cli.outcome import Outcome
from dfs.cli.target import Session, Target, cluster_options
from dfs.client.trash import LostPath, TrashCan
from dfs.client.tree import Place, base_name, join
from dfs.errors import Failure, os_failure, quoted

HOW = ("removed", "replaced", "emptied")


@click.group("trash")
def command() -> None:
    """List what was removed or replaced, and bring it back.

    A name is kept for 24 times as long as its directory had it, and for 30 days at most. `dfs
    versions` shows what else a file has contained.
    """


@command.command("list")
@cluster_options
@click.argument("path", default="/")
@click.option(
    "-R", "--recursive", is_flag=True, help="Directories below, too, removed ones included."
)
@click.option("--json", "as_json", is_flag=True, help="As JSON: one array.")
def list_command(target: Target, path: str, recursive: bool, as_json: bool) -> int:
    """List what a directory has lost. PATH may lead through removed directories."""

    async def work(session: Session) -> int:
        can = TrashCan(session.client, session.caller)
        found = [one async for one in can.below(os.fsencode(path), recursive=recursive)]
        show(found, as_json=as_json, nothing="nothing is in the trash of this directory")
        return Exit.OK

    return target.run(work)


@command.command("restore")
@cluster_options
@click.argument("paths", nargs=-1, required=True)
@click.option("--id", type=COUNT, help="Not the newest, but this one of `dfs trash list`.")
@click.option("--to", "into", metavar="DIR", help="Into this directory, not the old place.")
def restore_command(
    target: Target, paths: tuple[str, ...], id: int | None, into: str | None
) -> int:
    """Bring back files and directories. A directory comes with what it lost in the hour before."""
    if id is not None and len(paths) > 1:
        raise click.UsageError("--id is for one path.")
    return target.run(lambda session: restore_all(session, paths, id, into))


async def restore_all(
    session: Session, paths: tuple[str, ...], id: int | None, into: str | None
) -> int:
    """Bring back each path."""
    outcome, can = Outcome(), TrashCan(session.client, session.caller)
    for path in map(os.fsencode, paths):
        try:
            found = _chosen(await can.versions(path), path, id)
            back = await can.bring_back(found, await _destination(session, path, into))
            if back.failed:
                text = f"{quoted(path)}: {output.counted(back.failed, 'name')} did not come back"
                raise os_failure(errno.EIO, text)
            outcome.succeed()
        except Failure as error:
            outcome.fail(_explained(error, path))
    return outcome.exit_code()


def _chosen(found: list[LostPath], path: bytes, id: int | None) -> LostPath:
    for one in found:
        if one.lost.id == id or (id is None and one.lost.name):
            return one
    raise os_failure(errno.ENOENT, f"{quoted(path)} in the trash")


async def _destination(session: Session, path: bytes, into: str | None) -> Place | None:
    return (
        None if into is None else await session.tree.place(join(os.fsencode(into), base_name(path)))
    )


def _explained(error: Failure, path: bytes) -> Failure:
    if error.errno != errno.EEXIST:
        return error
    return os_failure(errno.EEXIST, f"{quoted(path)} (--to DIR brings it back elsewhere)")


@command.command("empty")
@cluster_options
@click.argument("path", required=False)
@click.option("-y", "--yes", is_flag=True, help="Do not ask.")
def empty_command(target: Target, path: str | None, yes: bool) -> int:
    """Forget for good what a directory has lost, or, as root and without PATH, all there is."""
    if not yes and sys.stdin.isatty():
        where = "the whole trash" if path is None else f"the trash of {path}"
        click.confirm(
            f"Empty {where}? Nothing of it can be brought back then.", abort=True, err=True
        )

    async def work(session: Session) -> int:
        can = TrashCan(session.client, session.caller)
        done = await can.empty(None if path is None else os.fsencode(path))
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

    async def work(session: Session) -> int:
        can = TrashCan(session.client, session.caller)
        kept = await can.keep(os.fsencode(directory), -1 if as_above else days)
        output.line(f"{output.counted(kept.days, 'day')} at most")
        return Exit.OK

    return target.run(work)


def show(found: list[LostPath], *, as_json: bool, nothing: str) -> None:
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


def as_row(one: LostPath) -> list[str]:
    """Return one lost name for `as_table`."""
    lost, is_directory = one.lost, stat.S_ISDIR(one.lost.mode)
    return [
        str(lost.id),
        output.timestamp(lost.lost_ns),
        HOW[lost.how],
        user_name(lost.uid),
        "-" if is_directory else output.human_bytes(lost.size_bytes),
        output.timestamp(lost.ends_ns),
        output.shown(one.path) + "/" * is_directory,
    ]


def as_dict(one: LostPath) -> dict[str, Any]:
    """Everything about one lost name, for JSON."""
    lost = one.lost
    return {
        "path": os.fsdecode(one.path),
        "id": lost.id,
        "how": HOW[lost.how],
        "kind": output.kind(lost.mode),
        "size_bytes": lost.size_bytes,
        "mtime_ns": lost.mtime_ns,
        "lost_ns": lost.lost_ns,
        "ends_ns": lost.ends_ns,
        "uid": lost.uid,
    }
