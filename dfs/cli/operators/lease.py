"""`dfs lease`: shows leases, inodes that clients fight over, and file locks."""

from __future__ import annotations

import click

from dfs.cli import output
from dfs.cli.exits import Exit
from dfs.cli.target import CommandSession, Target, cluster_options


@click.group("lease")
def command() -> None:
    """What clients hold, and what they fight over."""


@command.command("list")
@cluster_options
@click.option(
    "-n",
    "--limit",
    type=click.IntRange(1, 100),
    default=10,
    show_default=True,
    help="Files and directories in each list.",
)
@click.option("--json", "as_json", is_flag=True, help="As JSON: one object.")
def list_command(target: Target, limit: int, as_json: bool) -> int:
    """Show which files and directories clients take from each other most, and which most share.

    Where a path would take long to find there is only the inode: `find MOUNT -inum INODE` finds it.
    """

    async def work(session: CommandSession) -> int:
        from dfs.cli.operators.lease_tables import lease_report, leases_as_dict
        from dfs.cli.operators.overview import ask
        from dfs.messages.sessions import GetLeases

        overview = await ask(session, GetLeases(limit))
        if as_json:
            output.emit_json(leases_as_dict(overview))
        else:
            output.lines(lease_report(overview))
        return Exit.OK

    return target.run(work)


@command.command("locks")
@cluster_options
@click.option(
    "-n",
    "--limit",
    type=click.IntRange(1, 1000),
    default=100,
    show_default=True,
    help="Files at most; those that somebody waits for come first.",
)
@click.option("--json", "as_json", is_flag=True, help="As JSON: one object.")
def locks_command(target: Target, limit: int, as_json: bool) -> int:
    """Show which files programs have locked, who holds the locks and who waits for them."""

    async def work(session: CommandSession) -> int:
        from dfs.cli.operators.lease_tables import sessions
        from dfs.cli.operators.lock_tables import lock_report, locks_as_dict
        from dfs.cli.operators.overview import ask
        from dfs.messages.locks import GetLocks

        overview = await ask(session, GetLocks(limit))
        clients = {each.session: each.client for each in await sessions(session)}
        if as_json:
            output.emit_json(locks_as_dict(overview, clients))
        else:
            output.lines(lock_report(overview, clients))
        return Exit.OK

    return target.run(work)
