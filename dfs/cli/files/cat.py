"""`dfs cat`: prints files."""

import errno

import click

from dfs.cli import output
from dfs.cli.files.copy_options import CopyOptions
from dfs.cli.files.ends import ends_of
from dfs.cli.files.streams import STDOUT, StreamTarget
from dfs.cli.outcome import Outcome
from dfs.cli.paths import all_in_cluster
from dfs.cli.progress import Progress, Silent
from dfs.cli.target import FileSession, Target, cluster_options
from dfs.errors import os_failure, text_of


@click.command("cat")
@cluster_options
@click.argument("paths", nargs=-1, required=True)
def command(target: Target, paths: tuple[str, ...]) -> int:
    """Print files one after the other."""

    async def work(session: FileSession) -> int:
        return await cat(session, await all_in_cluster(session, paths))

    return target.run_on_files(work, *paths)


async def cat(session: FileSession, paths: list[bytes]) -> int:
    """Print each file and return the exit code."""
    outcome = Outcome()
    await pour_out(session, paths, Silent(), outcome)
    return outcome.exit_code()


async def pour_out(
    session: FileSession, paths: list[bytes], progress: Progress, outcome: Outcome
) -> None:
    """Write the contents of the files to standard output."""
    sink = StreamTarget(session.env, STDOUT)
    for path in paths:
        with outcome.attempt():
            await _pour_file(session, path, sink, progress)


async def _pour_file(
    session: FileSession, path: bytes, sink: StreamTarget, progress: Progress
) -> None:
    ends = ends_of(session, CopyOptions(), takes_ciphertext=False)
    side = ends.remote
    node = await side.find(path)
    if node is None:
        raise os_failure(errno.ENOENT, text_of(path))
    if node.is_directory:
        raise os_failure(errno.EISDIR, text_of(path))
    progress.begin(path, node.size_bytes)
    source = await side.open(node)
    try:
        while data := await source.read(ends.options.block_bytes):
            with output.printing():
                await sink.write(data)
            progress.advance(len(data))
    finally:
        await source.close()
