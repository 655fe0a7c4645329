"""`dfs lease`: shows leases, inodes that clients fight over, and file locks."""

import click

from dfs.admin.sessions import sessions
from dfs.cli import output
from dfs.cli.operators.lease_tables import lease_report, leases_as_dict
from dfs.cli.operators.lock_tables import lock_report, locks_as_dict
from dfs.cli.target import CommandSession, in_each_shard
from dfs.messages.locks import GetLocks
from dfs.messages.sessions import GetLeases


@click.group("lease")
def command() -> None:
    """What clients hold, and what they fight over."""


@command.command("list")
@in_each_shard
@click.option(
    "-n",
    "--limit",
    type=click.IntRange(1, 100),
    default=10,
    show_default=True,
    help="Files and directories in each list.",
)
@click.option("--json", "as_json", is_flag=True, help="As JSON: one object.")
async def list_command(session: CommandSession, limit: int, as_json: bool) -> None:
    """Show which files and directories clients take from each other most, and which most share.

    Where a path would take long to find there is only the inode: `find MOUNT -inum INODE` finds it.
    """
    overview = await session.client.cluster_call(GetLeases(limit))
    output.result(leases_as_dict(overview), lease_report(overview), as_json)


@command.command("locks")
@in_each_shard
@click.option(
    "-n",
    "--limit",
    type=click.IntRange(1, 1000),
    default=100,
    show_default=True,
    help="Files at most; those that somebody waits for come first.",
)
@click.option("--json", "as_json", is_flag=True, help="As JSON: one object.")
async def locks_command(session: CommandSession, limit: int, as_json: bool) -> None:
    """Show which files programs have locked, who holds the locks and who waits for them."""
    overview = await session.client.cluster_call(GetLocks(limit))
    clients = {each.session: each.client for each in await sessions(session)}
    output.result(locks_as_dict(overview, clients), lock_report(overview, clients), as_json)
