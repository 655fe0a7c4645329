"""`dfs put`: copies local files, trees or standard input to the cluster."""

import os
import stat

import click

from dfs.cli.files.copy_options import CopyOptions, copy_options
from dfs.cli.files.ends import ends_of, warn_of_gateway
from dfs.cli.files.plain_names import keep_out_plain
from dfs.cli.files.streams import STDIN, StreamSource
from dfs.cli.files.transfer import Transfer
from dfs.cli.outcome import Outcome
from dfs.cli.paths import in_cluster
from dfs.cli.progress import shown_progress
from dfs.cli.target import FileSession, Target, cluster_options
from dfs.remote import windows

STANDARD = "-"


@click.command("put")
@cluster_options
@copy_options
def command(
    target: Target, sources: tuple[str, ...], destination: str, options: CopyOptions
) -> int:
    """Copy local SOURCES to DESTINATION in the cluster, or into it if it is a directory.

    A single source `-` is standard input. A file or a new directory appears under its name once it
    is whole.

    An existing one is replaced and keeps owner, permissions and attributes; its other hard links
    keep the old contents.
    """
    if STANDARD in sources and len(sources) > 1:
        raise click.UsageError("`-` stands for standard input and must be the only source.")
    return target.run_on_files(
        lambda session: put(session, sources, destination, options), destination
    )


async def put(
    session: FileSession, sources: tuple[str, ...], destination: str, options: CopyOptions
) -> int:
    """Copy the sources and return the exit code."""
    outcome, into = Outcome(), await in_cluster(session, destination, "target")
    ends = ends_of(session, options)
    paths = [os.fsencode(one) for source in sources for one in windows.expanded(source)]
    await keep_out_plain(session, paths, into)
    warn_of_gateway(session, options)
    with shown_progress(quiet=options.quiet) as progress:
        transfer = Transfer(ends.local, ends.remote, ends.options, progress, outcome)
        if sources == (STANDARD,):
            progress.begin(b"standard input", 0)
            source = StreamSource(session.env, STDIN)
            await transfer.pour(source, into, stat.S_IMODE(0o666), like=None)
        else:
            await transfer.copy_all(paths, into)
    return outcome.exit_code()
