"""`dfs cp`: copies files within the cluster."""

import click

from dfs.cli.files.copy_options import CopyOptions, copy_options
from dfs.cli.files.ends import ends_of, warn_of_gateway
from dfs.cli.files.plain_names import keep_out_plain
from dfs.cli.files.transfer import Transfer
from dfs.cli.outcome import Outcome
from dfs.cli.paths import all_in_cluster, in_cluster
from dfs.cli.progress import shown_progress
from dfs.cli.target import FileSession, Target, cluster_options


@click.command("cp")
@cluster_options
@click.option("--clone/--no-clone", default=True, help="Share data until one side changes it.")
@copy_options
def command(
    target: Target, sources: tuple[str, ...], destination: str, options: CopyOptions
) -> int:
    """Copy SOURCES to DESTINATION within the cluster, or into it if it is a directory.

    A file or a new directory appears under its name once it is whole. An existing file is replaced
    and keeps owner, permissions and attributes; its other hard links keep the old contents.
    """
    return target.run_on_files(
        lambda session: copy(session, sources, destination, options), *sources, destination
    )


async def copy(
    session: FileSession, sources: tuple[str, ...], destination: str, options: CopyOptions
) -> int:
    """Copy the sources and return the exit code."""
    outcome, ends = Outcome(), ends_of(session, options)
    warn_of_gateway(session, options)
    with shown_progress(quiet=options.quiet) as progress:
        transfer = Transfer(ends.remote, ends.remote, ends.options, progress, outcome, ends.clone)
        paths = await all_in_cluster(session, sources, "source")
        into = await in_cluster(session, destination, "target")
        await keep_out_plain(session, paths, into)
        await transfer.copy_all(paths, into)
    return outcome.exit_code()
