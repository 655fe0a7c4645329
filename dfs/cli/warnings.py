"""Shows the drawbacks of a command before it acts. A person is asked, and a script needs --yes."""

import sys
from collections.abc import Sequence

import click
import trio

from dfs.cli import output
from dfs.errors import Code, Failure

yes_option = click.option("-y", "--yes", is_flag=True, help="Go on despite warnings, unasked.")


async def warn_and_ask(warnings: Sequence[str], question: str, *, yes: bool) -> None:
    """Raises Failure unless the answer is yes. The session stays alive meanwhile."""
    for warning in warnings:
        output.remark(f"warning: {warning}")
    if not warnings or yes:
        return
    if not sys.stdin.isatty():
        raise Failure(Code.CONFIG, "nothing was changed: to accept these warnings, add --yes")
    click.echo(f"{question} [y/N]: ", nl=False, err=True)
    await trio.lowlevel.wait_readable(sys.stdin)
    if sys.stdin.readline().strip().lower() not in ("y", "yes"):
        raise Failure(Code.CONFIG, "nothing was changed")
