"""Walks through all chunks or all packs, beside the leader's other work.

A walk reads for some milliseconds at a time, and then pauses for as long as that took. Between two
walks there is a longer pause, so a large cluster spends a bounded share of its time on them. A row
that cannot be read is passed over; `dfs fsck` reports it.
"""

import logging
import struct
from collections.abc import Awaitable, Callable, Iterator
from itertools import islice

import trio

from dfs.errors import Failure
from dfs.rules.namespace.tables import Tables
from dfs.runtime import Env
from master.periodic import LeaderJob
from master.shared import Shared
from master.state.packs import pack_rows

log = logging.getLogger(__name__)


PAGE = 256
SLICE_S = 0.005
PAUSE_S, PAUSE_MAX_S = 0.1, 20.0  # between two walks
PAUSE_TIMES = 3  # as long as the last one took
FRESH_S = 1.0  # for so long a request waits for a new walk


def interval_s(shared: Shared) -> float:
    """Return the usual time between two walks, as it is configured now."""
    return shared.limits.pack_interval_s


async def walk(
    env: Env,
    rows_after: Callable[[int], Iterator[tuple[int, bytes]]],
    visit: Callable[[bytes], Awaitable[None]],
) -> None:
    """Visit each row. `rows_after` yields number and value of the rows above a number."""
    after = 0
    while page := list(islice(rows_after(after), PAGE)):
        began, after = env.clock.monotonic(), page[-1][0]
        for number, value in page:
            try:
                await visit(value)
            except (Failure, struct.error) as error:
                log.debug("%s: row %x is passed over: %s", env.name, number, error)
            if env.clock.monotonic() > began + SLICE_S:
                await env.clock.sleep(SLICE_S)
                began = env.clock.monotonic()
        await env.clock.sleep(env.clock.monotonic() - began)


async def used_items(tables: Tables, pack: int) -> int:
    """Return the items of a pack that chunks use. It is exact if `changes` stays the same."""
    used, after = 0, 0
    while page := list(islice(pack_rows.users(tables, pack, after), PAGE)):
        after = page[-1][0]
        for _, items in page:
            used |= items
        await trio.lowlevel.checkpoint()
    return used


class Repeated[T](LeaderJob):
    """Repeats a walk at an interval, and when it is woken. `last` is the newest result."""

    def __init__(
        self,
        env: Env,
        once: Callable[[], Awaitable[T]],
        interval_s: Callable[[], float],
        name: str = "walk",
    ) -> None:
        self.last: T | None = None

        async def keep_result() -> None:
            self.last = await once()

        super().__init__(env, name, keep_result, interval_s, expected=(Failure, struct.error))
        self._next = trio.Event()  # the end of the next walk that begins

    async def fresh(self) -> T | None:
        """Return the result of a new walk, or of the last one if the new one takes long."""
        self.wake()
        await self.env.clock.wait(self._next, FRESH_S)
        return self.last

    async def _pass(self) -> None:
        clock = self.env.clock
        done, self._next = self._next, trio.Event()
        began = clock.monotonic()
        await super()._pass()
        done.set()
        await clock.sleep(min(PAUSE_MAX_S, PAUSE_S + PAUSE_TIMES * (clock.monotonic() - began)))
