"""Runs a check while the master does its other work: in slices, in a worker thread, with pauses.

A check is a generator that reads records of a private copy of the state. Each slice runs in a
worker thread. It is short, because the event loop shares the processor with it. After each slice
there is a pause, so that the check uses only its share of the time.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial

from dfs.config import MasterLimits
from dfs.runtime import Env
from master.scanning.findings import Event, Found

LANE = "check"
_FINDINGS_PER_SLICE = 64


@dataclass(slots=True)
class Slice:
    """The result of one slice."""

    found: list[Found]
    records: int
    ended: bool


def next_slice(events: Iterator[Event], records: int) -> Slice:
    """Continue a check for that many records, or until there are enough findings for one slice."""
    done = Slice([], 0, ended=False)
    while done.records < records and len(done.found) < _FINDINGS_PER_SLICE:
        event = next(events, None)
        if event is None:
            done.ended = True
            break
        if isinstance(event, Found):
            done.found.append(event)
        else:
            done.records += event
    return done


class CheckRunner:
    """Runs the checks of one master."""

    def __init__(self, env: Env, limits: MasterLimits) -> None:
        self._env, self._limits = env, limits

    async def run(self, events: Iterator[Event], take: Callable[[Slice], object]) -> None:
        """Run a check to its end. `take` gets the result of each slice, in the event loop."""
        while True:
            done = await self.step(events)
            take(done)
            if done.ended:
                return

    async def step(self, events: Iterator[Event]) -> Slice:
        """Run one slice, and pause after it."""
        started = self._env.clock.monotonic()
        work = partial(next_slice, events, self._limits.check_slice)
        done = await self._env.run_blocking(work, LANE)
        took_s = self._env.clock.monotonic() - started
        share = min(self._limits.check_share, 1.0)
        await self._env.clock.sleep(took_s * (1 - share) / share)
        return done
