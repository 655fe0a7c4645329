"""`dfs crypt path`: translates a plain path for those who have no key, such as `dfs erase`."""

import os

import click

from dfs.cli import output
from dfs.cli.target import EncryptedSession, FileSession, Target, cluster_options
from dfs.remote.crypt import marks


@click.command("path")
@cluster_options
@click.argument("paths", metavar="crypt://NAME/PATH...", nargs=-1, required=True)
def command(target: Target, paths: tuple[str, ...]) -> None:
    """Print the encrypted paths that files have in the cluster, or had before their removal.

    Operators need them for `dfs erase`, `dfs audit --path`, quotas and storage classes.
    """
    if not any(map(marks.is_meant, paths)):
        raise click.UsageError(f"Give a path in an encrypted folder, as {marks.SCHEME}NAME/PATH.")

    async def show(session: FileSession) -> None:
        assert isinstance(session, EncryptedSession)
        for path in paths:
            output.line(output.shown(session.fs.paths.stored(os.fsencode(path))))

    target.run_on_files(show, *paths)
