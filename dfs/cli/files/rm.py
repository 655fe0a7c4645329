"""`dfs rm`: removes files and directories."""

from __future__ import annotations

import errno
import sys
from typing import TYPE_CHECKING

import click

from dfs.cli.outcome import Outcome
from dfs.cli.paths import all_in_cluster
from dfs.cli.target import FileSession, Target, cluster_options
from dfs.errors import Failure, os_failure, printable, quoted

if TYPE_CHECKING:
    pass


@click.command("rm")
@cluster_options
@click.argument("paths", nargs=-1, required=True)
@click.option("-r", "-R", "--recursive", is_flag=True, help="Directories and all below them.")
@click.option("-f", "--force", is_flag=True, help="No error for what does not exist.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask before removing directories.")
def command(target: Target, paths: tuple[str, ...], recursive: bool, force: bool, yes: bool) -> int:
    """Remove files, with -r directories. Asks before removing directories from a terminal."""
    if recursive and not yes and not force and sys.stdin.isatty():
        names = ", ".join(printable(path) for path in paths)
        click.confirm(f"Remove {names} and everything below?", abort=True, err=True)
    return target.run_on_files(lambda session: remove_all(session, paths, recursive, force), *paths)


async def remove_all(
    session: FileSession, paths: tuple[str, ...], recursive: bool, force: bool
) -> int:
    """Remove each path."""
    outcome = Outcome()
    for path in await all_in_cluster(session, paths, "any" if force else "source"):
        try:
            await session.fs.remove(path, outcome, recursive=recursive, missing_ok=force)
        except Failure as error:
            hint = os_failure(errno.EISDIR, f"{quoted(path)} (-r removes directories)")
            outcome.fail(hint if error.errno == errno.EISDIR and not recursive else error)
    return outcome.exit_code()
