"""`dfs cp`: copies files within the cluster."""

from __future__ import annotations

import os
from functools import partial

import click

from dfs.cli.files.cluster_side import ClusterSide, clone
from dfs.cli.files.manner import Manner, copy_options
from dfs.cli.files.transfer import Transfer
from dfs.cli.outcome import Outcome
from dfs.cli.progress import shown_progress
from dfs.cli.target import Session, Target, cluster_options


@click.command("cp")
@cluster_options
@click.option("--clone/--no-clone", default=True, help="Share data until one side changes it.")
@copy_options
def command(target: Target, sources: tuple[str, ...], destination: str, manner: Manner) -> int:
    """Copy SOURCES to DESTINATION within the cluster, or into it if it is a directory.

    A file or a new directory appears under its name once it is whole. An existing file is replaced
    and keeps owner, permissions and attributes; its other hard links keep the old contents.
    """
    return target.run(lambda session: copy(session, sources, destination, manner))


async def copy(session: Session, sources: tuple[str, ...], destination: str, manner: Manner) -> int:
    """Copy the sources and return the exit code."""
    outcome, side = Outcome(), ClusterSide(session)
    with shown_progress(quiet=manner.quiet) as progress:
        bounded, how = manner.bounded(session.settings), partial(clone, shares=manner.clone)
        transfer = Transfer(side, side, bounded, progress, outcome, how)
        await transfer.copy_all([os.fsencode(s) for s in sources], os.fsencode(destination))
    return outcome.exit_code()
