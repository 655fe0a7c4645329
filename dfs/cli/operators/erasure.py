"""`dfs erasure`: what erasures have done, and what is left."""

from collections.abc import Callable

import click

from dfs.admin.formatting import table
from dfs.cli import output
from dfs.cli.exits import Exit
from dfs.cli.operators import erasure_text
from dfs.cli.target import CommandSession, in_session, shard_filter
from dfs.client.shards import erasures
from dfs.errors import printable
from dfs.messages.erasure import ErasureReport, Outcome, Place, PlaceReport

LOOK_S = 0.5


def must_be_administrator(session: CommandSession, root_uid: int) -> None:
    if session.caller.uid not in (0, root_uid):
        raise click.UsageError("Only root and the owner of / handle erasures: use sudo.")


async def follow(
    session: CommandSession,
    id: str,
    is_awaited: Callable[[PlaceReport], bool],
    *,
    is_quiet: bool = False,
) -> None:
    """Wait until none of these places is pending, and say once what they wait for."""
    said = set[str]()
    while True:
        report = await erasures.report(session.client, id)
        pending = [one for one in report.places if one.outcome == Outcome.PENDING]
        if not (awaited := list(filter(is_awaited, pending))):
            return
        explained = [one for one in awaited if ": " in one.text] or awaited[:1]
        lines = [f"pending: {printable(one.text)}" for one in explained]
        for line in erasure_text.cleaning_lines(report) or lines:
            if line not in said and not is_quiet:
                said.add(line)
                output.remark(line)
        await session.env.clock.sleep(LOOK_S)


def is_at_this_site(place: PlaceReport) -> bool:
    return place.place != Place.MIRROR


async def show(session: CommandSession, id: str, *, as_json: bool) -> Exit:
    """Print an erasure's report, and return its exit code."""
    report = await erasures.report(session.client, id, with_files=True)
    output.result(
        erasure_text.report_json(report), list(erasure_text.report_lines(report)), as_json
    )
    return Exit.OK if report.is_complete else Exit.PARTIAL


def _row(report: ErasureReport) -> list[str]:
    begun, amount = output.timestamp(report.begun_ns), erasure_text.amount_text(report.amount)
    return [report.id, begun, erasure_text.state_of(report), amount]


@click.command("erasure")
@shard_filter
@in_session
@click.argument("id", required=False)
@click.option("--now", is_flag=True, help="Begin its cleaning at once.")
@click.option("--wait", is_flag=True, help="Wait until nothing is pending at this site.")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
async def command(
    session: CommandSession, id: str | None, now: bool, wait: bool, as_json: bool
) -> int:
    """Report on the erasure ID, or list all erasures.

    Each place is erased, pending, kept or out of reach. With ID, the exit code is 4 while anything
    is pending, or if anything but the audit trail is kept.
    """
    must_be_administrator(session, (await session.tree.find(b"/")).uid)
    if id is None:
        if now or wait:
            raise click.UsageError("--now and --wait need the ID of an erasure.")
        await _list(session, as_json=as_json)
        return Exit.OK
    if now:
        await erasures.report(session.client, id, hurries=True)
    if wait:
        await follow(session, id, is_at_this_site)
    return await show(session, id, as_json=as_json)


async def _list(session: CommandSession, *, as_json: bool) -> None:
    reports = await erasures.reports(session.client)
    reports.sort(key=lambda one: one.begun_ns)
    if reports or as_json:
        lines = table([["id", "begun", "state", "taken"], *map(_row, reports)])
        output.result(list(map(erasure_text.report_json, reports)), lines, as_json)
    else:
        output.remark("there are no erasures")
