"""`dfs mv`: moves or renames files atomically."""

import errno

import click

from dfs.cli.files.plain_names import keep_out_plain
from dfs.cli.files.transfer import must_not_replace
from dfs.cli.outcome import Outcome
from dfs.cli.paths import all_in_cluster, in_cluster
from dfs.cli.target import FileSession, Target, cluster_options
from dfs.errors import Failure, os_failure, quoted
from dfs.library.trees import find_or_none
from dfs.rules.namespace.paths import base_name, join


@click.command("mv")
@cluster_options
@click.argument("sources", nargs=-1, required=True)
@click.argument("destination")
@click.option("-n", "--no-replace", is_flag=True, help="Fail where the destination exists.")
def command(target: Target, sources: tuple[str, ...], destination: str, no_replace: bool) -> int:
    """Move SOURCES to DESTINATION, or into it if it is a directory."""
    return target.run_on_files(
        lambda session: move_all(session, sources, destination, no_replace), *sources, destination
    )


async def move_all(
    session: FileSession, sources: tuple[str, ...], destination: str, no_replace: bool
) -> int:
    """Move each source."""
    outcome, into = Outcome(), await in_cluster(session, destination, "target")
    found = await find_or_none(session.fs, into)
    is_directory = found is not None and found.is_directory
    if len(sources) > 1 and not is_directory:
        raise os_failure(errno.ENOTDIR, quoted(into))
    made: set[bytes] = set()
    paths = await all_in_cluster(session, sources, "source")
    await keep_out_plain(session, paths, into)
    for source in paths:
        path = join(into, base_name(source)) if is_directory else into
        with outcome.attempt():
            must_not_replace(path, made, source)
            await move(session, source, path, no_replace)
            made.add(path)
    return outcome.exit_code()


async def move(session: FileSession, source: bytes, destination: bytes, no_replace: bool) -> None:
    """Do one rename(2)."""
    try:
        await session.fs.rename(source, destination, replace=not no_replace)
    except Failure as failure:
        if failure.errno != errno.EXDEV:
            raise
        text = f"{failure.message}; this move needs a copy: use `dfs cp -rp` and `dfs rm`"
        raise Failure(failure.code, text, errno=errno.EXDEV) from None
