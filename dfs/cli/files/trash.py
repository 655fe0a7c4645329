"""`dfs trash`: what was removed or replaced, and how to get it back."""

import os

import click

from dfs.cli import output
from dfs.cli.exits import Exit
from dfs.cli.files import synced_paths
from dfs.cli.files.restore import restore_command
from dfs.cli.files.version_tables import show as show
from dfs.cli.numbers import COUNT
from dfs.cli.paths import in_cluster, the_root
from dfs.cli.target import CommandSession, FileSession, Target, cluster_options
from dfs.cli.times import time_ns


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
    if synced_paths.are_meant(target, path):
        from dfs.cli.drive import folders, history

        here = os.path.realpath(folders.spelled(path))
        found = [one for one in history.removed_below(path) if one.lost_ns >= (since_ns or 0)]
        found = [one for one in found if recursive or os.path.dirname(one.path) == here]
        show(found, as_json=as_json, nothing="nothing is in the trash of this directory")
        return Exit.OK

    async def work(session: FileSession) -> int:
        lost = await session.fs.trash(await in_cluster(session, path), recursive=recursive)
        found = [one for one in lost if one.lost_ns >= (since_ns or 0)]
        show(found, as_json=as_json, nothing="nothing is in the trash of this directory")
        return Exit.OK

    return target.run_on_files(work, path)


command.add_command(restore_command)


@command.command("empty")
@cluster_options
@click.argument("path", required=False)
@click.option("-R", "--recursive", is_flag=True, help="Directories below PATH, too.")
@click.option("--all", "is_all", is_flag=True, help="Instead of PATH: everybody's. Needs root.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask. Needed without a terminal.")
def empty_command(
    target: Target, path: str | None, recursive: bool, is_all: bool, yes: bool
) -> int:
    """Purge what a directory has lost, or with --all the whole trash.

    For a volume, say -R and its path.
    """
    if is_all == (path is not None) or path == "":
        raise click.UsageError("Give either a PATH, or --all for everybody's trash.")
    if recursive and is_all:
        raise click.UsageError("-R needs a PATH.")
    if not yes:
        where = "the whole trash" if is_all else f"the trash of {path}"
        question = f"Empty {where}? Nothing of it can be brought back then."
        output.confirm(question, f"This purges {where} for good: add --yes.")

    async def work(session: CommandSession) -> int:
        from dfs.client.trash import TrashCan

        can = TrashCan(session.client, session.caller)
        top = None if path is None else await in_cluster(session, path, "setting")
        done = await can.empty(top, recursive=recursive)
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
        if as_above or days is not None:
            await _name_volumes_left_out(session, path)
        return Exit.OK

    return target.run(work)


async def _name_volumes_left_out(session: CommandSession, path: bytes) -> None:
    """A volume that was renamed to here, or attached, has other days that nobody has chosen."""
    from dfs.client.shards import places, trash_days

    top = await session.tree.find_or_none(path)  # it may be a removed directory
    volumes = await trash_days.with_own_days(session.client, top.inode) if top else []
    paths = (await places.Places.of(session.client)).paths if volumes else {}
    for volume in volumes:
        if volume.root in paths:
            text = f"the volume {output.shown(paths[volume.root])} keeps its own"
            text += f" {output.counted(volume.days, 'day')}"
            output.remark(f"note: {text}; run `dfs trash keep --as-above` on it to make it follow")
