"""`dfs clock`: sets the cluster's time back after the masters' clocks were ahead."""

import click

from dfs.admin.overview import look
from dfs.cli import output
from dfs.cli.target import CommandSession, in_shard
from dfs.errors import Code, Failure
from dfs.messages.cluster import ResetTime

AGREE_S = 60.0  # this machine's clock is a second opinion on the masters' clocks


@click.group("clock")
def command() -> None:
    """The cluster's time: set it back after the masters' clocks were ahead."""


@command.command("reset")
@in_shard
@click.option("--force", is_flag=True, help="Even if this machine's clock differs from theirs.")
async def reset_command(session: CommandSession, force: bool) -> None:
    """Set the cluster's time back to the masters' clocks. Correct these first.

    The cluster's time stands still while the clocks are behind it, and `dfs status` says so. Files
    that were changed meanwhile keep their times.
    """
    time = (await look(session)).status.time
    assert time is not None
    if time.ahead_s < 1:
        output.line("the cluster's time is not ahead of the masters' clocks")
        return
    off_s = (time.clock_ns - session.env.clock.wall_ns()) / 1e9
    if abs(off_s) >= AGREE_S and not force:
        text = f"the masters' clocks differ from this machine's by {output.duration(abs(off_s))}"
        raise Failure(Code.CONFIG, f"{text}: correct them first, or say --force")
    await session.client.cluster_call(ResetTime())
    output.line(f"the cluster's time is set back by {output.duration(time.ahead_s)}")
