"""`dfs mv`: moves or renames files atomically."""

from __future__ import annotations

import errno
import stat

import click

from dfs.cli.files.transfer import must_not_replace
from dfs.cli.outcome import Outcome
from dfs.cli.paths import all_in_cluster, in_cluster
from dfs.cli.target import CommandSession, Target, cluster_options
from dfs.client.tree import Place, base_name, join, naming
from dfs.errors import Code, Failure, os_failure, quoted
from dfs.messages.operations import Rename, RenameFlags


@click.command("mv")
@cluster_options
@click.argument("sources", nargs=-1, required=True)
@click.argument("destination")
@click.option("-n", "--no-replace", is_flag=True, help="Fail where the destination exists.")
def command(target: Target, sources: tuple[str, ...], destination: str, no_replace: bool) -> int:
    """Move SOURCES to DESTINATION, or into it if it is a directory."""
    return target.run(lambda session: move_all(session, sources, destination, no_replace))


async def move_all(
    session: CommandSession, sources: tuple[str, ...], destination: str, no_replace: bool
) -> int:
    """Move each source."""
    outcome, into = Outcome(), await in_cluster(session, destination, "target")
    found = await session.tree.find_or_none(into)
    is_directory = found is not None and stat.S_ISDIR(found.mode)
    if len(sources) > 1 and not is_directory:
        raise os_failure(errno.ENOTDIR, quoted(into))
    made: set[bytes] = set()
    for source in await all_in_cluster(session, sources, "source"):
        path = join(into, base_name(source)) if is_directory else into
        try:
            must_not_replace(path, made, source)
            await move(session, source, path, no_replace)
            made.add(path)
            outcome.succeed()
        except Failure as error:
            outcome.fail(error)
    return outcome.exit_code()


async def move(
    session: CommandSession, source: bytes, destination: bytes, no_replace: bool
) -> None:
    """Do one rename(2)."""
    old = await session.tree.place(source)
    new = await session.tree.place(destination)
    await _must_be_movable(session, old, new)
    flags = RenameFlags.NOREPLACE if no_replace else RenameFlags.NONE
    operation = Rename(
        old.parent, old.name, new.parent, new.name, int(flags), caller=session.caller
    )
    with naming(source + b" to " + destination):
        await session.client.perform(operation)


async def _must_be_movable(session: CommandSession, old: Place, new: Place) -> None:
    """Refuse to rename a file to another name of itself, for which rename(2) silently does nothing.

    Also refuse a path with a slash at its end if it is no directory. A `Place` has no such slash.
    """
    moved = await session.tree.at(old)
    if moved is None or stat.S_ISDIR(moved.mode):
        return
    for place in (old, new):
        if place.path.endswith(b"/"):
            raise os_failure(errno.ENOTDIR, quoted(place.path))
    found = await session.tree.at(new)
    if found is not None and found.inode == moved.inode:
        text = f"{quoted(old.path)} and {quoted(new.path)} are the same file"
        raise Failure(Code.ERRNO, text, errno=errno.EINVAL)
