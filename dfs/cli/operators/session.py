"""`dfs session`: lists the clients' sessions, and ends one."""

import re
import sys

import click

from dfs.admin.sessions import drop, sessions
from dfs.cli import output
from dfs.cli.exits import Exit
from dfs.cli.operators.lease_tables import find, session_as_dict, session_table, what_is_lost
from dfs.cli.target import CommandSession, Target, all_shards_option, in_each_shard, shard_options
from dfs.errors import printable


def number_of(_ctx: click.Context, _parameter: click.Parameter, value: str) -> int:
    """Parse a session's number as listings and logs show it: 0x2a, or 2a.

    Raises click.BadParameter.
    """
    found = re.fullmatch(r"(?:0x)?([0-9a-f]{1,16})", value.lower())
    if found is None:
        raise click.BadParameter(f"{value!r} is no session such as 0x2a.")
    return int(found[1], 16)


@click.group("session")
def command() -> None:
    """List the clients' sessions, end one.

    Every mount has one, and every command while it runs.
    """


@command.command("list")
@in_each_shard
@all_shards_option
@click.option("--json", "as_json", is_flag=True, help="As JSON: one array.")
async def list_command(session: CommandSession, as_json: bool) -> None:
    """Show every session: whose it is, what it holds and has open.

    States: alive; silent, since when; awaited, by a leader that is new; ending, after a drop. Of
    inodes that it owns it may have changes that it has not handed over yet. A mount with
    "no lanes" reads more slowly; its log says why. "not root" and "pid namespace" add exceptions to
    consistency: the manual's guarantees list them, after those of every mount.
    """
    found = await sessions(session)
    output.result([session_as_dict(each) for each in found], session_table(found), as_json)


@command.command("drop")
@shard_options
@click.argument("id", callback=number_of)
@click.option("-y", "--yes", is_flag=True, help="Do not ask.")
def drop_command(target: Target, id: int, yes: bool) -> int:
    """End session ID, whether or not its client answers.

    Its open files fail, and what it has not handed over is lost. Returns when others need not wait
    for it any more, which takes some seconds. A client that lives begins a new session: to keep it
    out, unmount there or stop it.
    """
    if not yes:
        _confirm(target, id)

    async def work(session: CommandSession) -> int:
        name = find(await sessions(session), id).client
        await drop(session, id)
        output.line(f"session {id:#x} of {printable(name)} is ended")
        return Exit.OK

    return target.run(work)


def _confirm(target: Target, id: int) -> None:
    """Show what is lost and ask the user. This is outside the event loop, so that Ctrl-C works."""
    if not sys.stdin.isatty():
        raise click.UsageError("this ends a client's session: add --yes.")
    output.remark(what_is_lost(find(target.run(sessions), id)))
    click.confirm("End it?", abort=True, err=True)
