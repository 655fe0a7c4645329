"""`dfs get`: copies files and trees from the cluster to local files or standard output."""

import os
import sys

import click

from dfs.cli.files.cat import pour_out
from dfs.cli.files.copy_options import CopyOptions, copy_options
from dfs.cli.files.ends import ends_of, warn_of_gateway
from dfs.cli.files.transfer import Transfer
from dfs.cli.outcome import Outcome
from dfs.cli.paths import all_in_cluster
from dfs.cli.progress import shown_progress
from dfs.cli.target import FileSession, Target, cluster_options
from dfs.remote import windows
from dfs.remote.crypt import marks

STANDARD = "-"


@click.command("get")
@cluster_options
@copy_options
def command(
    target: Target, sources: tuple[str, ...], destination: str, options: CopyOptions
) -> int:
    """Copy SOURCES from the cluster to the local DESTINATION, or into it if it is a directory.

    DESTINATION `-` is standard output. A file or a new directory appears under its name once it
    is whole. Objects that S3 has encrypted are refused.

    An existing one is replaced and keeps owner, permissions and attributes; its other hard links
    keep the old contents. Another user's file is overwritten in place, once all has arrived.
    """
    if marks.is_meant(destination):
        raise click.UsageError("DESTINATION is local: `dfs put` copies into an encrypted folder.")
    return target.run_on_files(
        lambda session: get(session, sources, destination, options), *sources
    )


async def get(
    session: FileSession, sources: tuple[str, ...], destination: str, options: CopyOptions
) -> int:
    """Copy the sources and return the exit code."""
    outcome, paths = Outcome(), await all_in_cluster(session, sources, "source")
    ends = ends_of(session, options, takes_ciphertext=False)
    with shown_progress(
        quiet=options.quiet or (destination == STANDARD and sys.stdout.isatty())
    ) as progress:
        if destination == STANDARD:
            await pour_out(session, paths, progress, outcome)
        else:
            warn_of_gateway(session, options, stores=False)
            transfer = Transfer(ends.remote, ends.local, ends.options, progress, outcome)
            await transfer.copy_all(paths, os.fsencode(windows.with_slashes(destination)))
    return outcome.exit_code()
