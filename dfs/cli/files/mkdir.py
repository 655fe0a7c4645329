"""`dfs mkdir`: creates directories."""

import click

from dfs.cli.files.plain_names import keep_out_plain
from dfs.cli.outcome import Outcome
from dfs.cli.paths import all_in_cluster
from dfs.cli.target import FileSession, Target, cluster_options
from dfs.library import trees


def octal_mode(text: str) -> int:
    """Parse permission bits in octal."""
    try:
        mode = int(text, 8)
    except ValueError:
        raise click.BadParameter(f"{text!r} is not an octal number") from None
    if not 0 <= mode <= 0o7777:
        raise click.BadParameter(f"{text!r} is not between 0 and 7777")
    return mode


@click.command("mkdir")
@cluster_options
@click.argument("paths", nargs=-1, required=True)
@click.option("-p", "--parents", is_flag=True, help="Parents too; no error where it exists.")
@click.option("-m", "--mode", type=octal_mode, help="Permissions in octal, whatever the umask.")
def command(target: Target, paths: tuple[str, ...], parents: bool, mode: int | None) -> int:
    """Make directories."""
    return target.run_on_files(lambda session: make_all(session, paths, parents, mode), *paths)


async def make_all(
    session: FileSession, paths: tuple[str, ...], parents: bool, mode: int | None
) -> int:
    """Create each of the directories."""
    outcome = Outcome()
    for path in await all_in_cluster(session, paths, "any" if parents else "target"):
        with outcome.attempt():
            await keep_out_plain(session, (), path)
            if parents:
                await make_with_parents(session, path, mode)
            else:
                await make(session, path, mode)
    return outcome.exit_code()


async def make(session: FileSession, path: bytes, mode: int | None = None) -> None:
    """Create one directory. Raises Failure EEXIST, ENOENT, EACCES with the path."""
    await session.fs.mkdir(path, mode)


async def make_with_parents(session: FileSession, path: bytes, mode: int | None = None) -> None:
    """Create the directory and the missing ones above it. `mode` is only for the last one."""
    await trees.make_with_parents(session.fs, path, mode)
