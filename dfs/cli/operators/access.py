"""`dfs access`: says who may do what to a path, and lists what is open to everybody."""

import os
from ipaddress import ip_address

import click

from dfs.cli import output
from dfs.cli.operators.accounts import managing, people_of
from dfs.cli.paths import in_cluster
from dfs.cli.target import CommandSession
from dfs.errors import printable
from dfs.gateway.accounts.registry import Registry
from dfs.gateway.identity.access.questions import Action, Opening
from dfs.gateway.identity.access.s3 import SCHEME
from dfs.gateway.web.access import Access
from dfs.gateway.web.parts import Parts

PROGRESS_OBJECTS = 50_000

_json_option = click.option("--json", "as_json", is_flag=True, help="As JSON: one array.")


@click.group("access")
def command() -> None:
    """Who may do what, by which way in, and why."""


def _access_of(session: CommandSession) -> Access:
    return Access(Parts(session.env, session.client, people_of(session).machine))


def _address(_context: click.Context, _parameter: click.Parameter, given: str | None) -> str:
    try:
        return str(ip_address(given)) if given else ""
    except ValueError:
        raise click.BadParameter("give an IP address, such as 10.0.0.7.") from None


@command.command("check")
@managing
@click.argument("who")
@click.argument("action", type=click.Choice([action.value for action in Action]))
@click.argument("path")
@click.option("--from", "address", callback=_address, help="The client's address, for policies.")
@click.option("--no-tls", is_flag=True, help="The client uses plain HTTP, for policies.")
@_json_option
async def check_command(
    session: CommandSession,
    _registry: Registry,
    who: str,
    action: str,
    path: str,
    address: str,
    no_tls: bool,
    as_json: bool,
) -> None:
    """Say whether WHO may do that to PATH by each way in, and what decides.

    WHO is an account, a uid, an S3 access key, or `anonymous`. PATH may be s3://BUCKET/KEY.
    """
    named = os.fsencode(path)
    if not named.startswith(SCHEME):
        named = await in_cluster(session, path, "any")
    verdicts = await _access_of(session).verdicts(
        who, Action(action), named, address=address, is_secure=not no_tls
    )
    listed = [{"way": one.way, "allowed": one.is_allowed, "reason": one.reason} for one in verdicts]
    rows = [[one.way, "yes" if one.is_allowed else "no", printable(one.reason)] for one in verdicts]
    output.result(listed, output.table([["way in", "allowed", "because"], *rows]), as_json)


@command.command("public")
@managing
@_json_option
async def public_command(session: CommandSession, _registry: Registry, as_json: bool) -> None:
    """List the links, and the buckets and objects that policies or ACLs open to everybody."""
    openings, count = list[Opening](), 0
    async for opening in _access_of(session).openings():
        openings += [opening] if opening else []
        count += 1
        if not count % PROGRESS_OBJECTS:
            output.remark(f"{count:,} objects checked")
    rows = [["way in", "what", "for", "because"], *([*map(printable, one)] for one in openings)]
    lines = output.table(rows) if openings else ["nothing is open to everybody"]
    output.result([one._asdict() for one in openings], lines, as_json)
