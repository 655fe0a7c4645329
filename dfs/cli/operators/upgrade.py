"""`dfs upgrade`: convert the data of the release before 0.1 (`dfs.migrate`)."""

import os

import click

from dfs.cli import output
from dfs.cli.exits import Exit

_LOSS = "What was written since the upgrade will be lost, and files deleted since may lack data"


@click.command("upgrade")
@click.argument("directories", nargs=-1, required=True, type=click.Path(file_okay=False))
@click.option("--undo", is_flag=True, help="Bring the old data back.")
@click.option("--finish", is_flag=True, help="Delete the old data. Then there is no way back.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask.")
def command(directories: tuple[str, ...], undo: bool, finish: bool, yes: bool) -> int:
    """Convert data of the release before 0.1 (November 2026), in place.

    DIRECTORIES are data directories of masters and chunkservers, or the root of a cluster of `dfs
    local`. Stop all servers first, convert the directories of all, then start the servers. If this
    command is interrupted, run it again. The old data stays until --finish.
    """
    from dfs.migrate import directories as work
    from dfs.runtime.real import RealEnv

    if undo and finish:
        raise click.UsageError("Say --undo or --finish, not both.")
    for path in directories:
        _check_owner(path)
    found = work.claimed(RealEnv("upgrade"), [os.path.abspath(path) for path in directories])
    if undo:
        if work.check_can_undo(found) and not yes:
            output.confirm(f"{_LOSS}. Go on?", f"{_LOSS}. To go on, add --yes.")
        work.undo(found, output.remark)
    elif finish:
        work.finish(found, output.remark)
    else:
        work.convert(found, output.remark)
    return Exit.OK


def _check_owner(path: str) -> None:
    """Check the owner: the servers could not use files of another user."""
    if os.path.exists(path) and (owner := os.stat(path).st_uid) != os.geteuid():
        text = f"{path} belongs to the user with id {owner}: run this command as that user"
        raise click.UsageError(f"{text}, for instance by `sudo -u '#{owner}' dfs upgrade ...`.")
