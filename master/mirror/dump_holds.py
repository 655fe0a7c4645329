"""Keeps the marks whose chunks a dump of the metadata names (M7).

A write after a mark replaces the chunk, and the old one is deleted with the mark. A dump from
before that would then name a chunk that is gone. So each master has the leader hold the marks
around its dump until it has made the next one. It waits for a leader for some seconds, but
the lack of one never prevents a dump.
"""

import logging
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from functools import partial

from dfs.client.masters.direct_queries import converse
from dfs.errors import Failure
from dfs.messages.mirror import HoldMarks, Role, Site
from dfs.net.rpc import Connection
from master.shared import Shared
from master.state import snapshots
from master.state.mirror import records

log = logging.getLogger(__name__)

ASK_S, AGAIN_S = 10.0, 0.2
HOLD_NS = 86_400 * 10**9  # at most: the master may be gone, or may make no further dump
EARLIER = 0  # in place of a master: for the dumps from before the first mark
_MARKS_AFTER = 2  # the next one, and one more in case that was taken before the dump began

Holds = tuple[tuple[int, int, int], ...]


def with_request(holds: Holds, asked: HoldMarks, now_ns: int) -> Holds:
    """Return the new holds. A master has one for its dump, and one while it makes another."""
    own = [hold for hold in holds if hold[0] == asked.master]
    others = [hold for hold in holds if hold[0] != asked.master and hold[2] > now_ns]
    if asked.is_done:
        own, others = [], [hold for hold in others if hold[0] != EARLIER]
    return *others, *own[:1], (asked.master, asked.number, now_ns + HOLD_NS)


def held_marks(site: Site, marks: Iterable[int], now_ns: int) -> set[int]:
    """Return the numbers of the marks that have to stay."""
    numbers, held = sorted(marks), set[int]()
    for _, number, until_ns in site.holds:
        if until_ns > now_ns:
            held.update([one for one in numbers if one <= number][-1:])
            held.update([one for one in numbers if one > number][:_MARKS_AFTER])
    return held


@asynccontextmanager
async def holding_marks(shared: Shared) -> AsyncIterator[None]:
    """Make a dump in this context. The former one's marks are released if it ends without error."""
    number = snapshots.catalog(shared.tables).last
    await _ask(shared, HoldMarks(shared.config.id, number, False))
    yield
    await _ask(shared, HoldMarks(shared.config.id, number, True))


async def _ask(shared: Shared, message: HoldMarks) -> None:
    if records.site_of(shared.tables).role != Role.SOURCE:
        return
    problem = "no leader answers"
    with shared.env.clock.move_on_after(ASK_S):
        while True:
            try:
                if address := shared.raft.leader_address():
                    await converse(shared.endpoint, address, partial(_call, message))
                    return
            except Failure as failure:
                problem = failure.message
                if not failure.retryable:
                    break
            await shared.env.clock.sleep(AGAIN_S)
    text = "%s: this dump may come to lack files that are overwritten after it: %s"
    log.warning(text, shared.env.name, problem)


async def _call(message: HoldMarks, leader: Connection) -> None:
    await leader.call(message, timeout_s=ASK_S / 4)
