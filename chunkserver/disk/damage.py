"""Tracks this server's damaged or differing replicas, and schedules reports to the leader.

Readers, writes and the scrub find damage through a `Replica`. Its `blocks` compare checksums,
refuse what does not match, and remember it. `store` reports it here. When new damaged blocks are
found, one report for the replica and its version is due. It is repeated until the replica is
repaired, or its version changes, which shows that the leader has had the chunk resynced. If blocks
are still damaged after that, no replica had them whole. They are reported again only when the next
pass of the scrub finds them. Otherwise reports and resyncs would repeat for ever.

A replica may also differ from the others of its chunk, because a link of the chain or a disk failed
during a change. This is reported after some time. The client that wrote normally reports it itself,
but it may be dead.

A replica may be lost as a whole (its file is missing, or was set aside). This is reported until
there is a replica again, or until it has been reported `LOST_REPORTS` times. Version 0 stands
for a replica that could not even be read.
"""

import logging
from collections.abc import Callable
from dataclasses import dataclass

import trio
from msgspec.structs import replace

from dfs.messages.cluster import DiskReport, Suspicion
from dfs.rules.chunk import bitmaps
from dfs.runtime import Env

log = logging.getLogger(__name__)

LOST_REPORTS = 8
NAMED_MAX = 32  # damaged replicas in the report of one disk
VersionOf = Callable[[int], int | None]  # the present version of a replica; None if there is none


@dataclass(slots=True)
class _Due:
    version: int
    at: float  # when to report it (again)
    lost: bool
    damaged: bool = True
    address: str = ""  # the link or server that failed a change
    reports: int = 0


class Damage:
    """The known damage, by handle. At most `max_due` reports wait."""

    def __init__(self, env: Env, max_due: int) -> None:
        self._env, self._max_due = env, max_due
        self._known: dict[int, int] = {}
        self._due: dict[int, _Due] = {}
        self.found = trio.Event()  # set when there is a new report; replaced by `take`

    # -- what is found

    def saw(self, handle: int, version: int, damaged: int) -> None:
        """Note the damaged blocks of a replica (a bitmap). Other blocks are good."""
        old = self._known.pop(handle, 0)
        if damaged:
            self._known[handle] = damaged
        else:
            self._due.pop(handle, None)
        if damaged & ~old:
            self._report(handle, version, lost=False)

    def again(self, handle: int, version: int) -> None:
        """The scrub has found that a replica is still damaged."""
        self._report(handle, version, lost=False)

    def lost(self, handle: int, version: int) -> None:
        """A replica is missing although nobody has ordered to delete it."""
        self._known.pop(handle, None)
        self._report(handle, version, lost=True)

    def differs(self, handle: int, version: int, address: str, after_s: float) -> None:
        """A change was made here but failed at `address`, or the other way round."""
        due = self._due.get(handle)
        if due is None or due.version != version:
            self._report(handle, version, lost=False)
            if handle in self._due:
                due = self._due[handle]
                due.at, due.damaged, due.address = due.at + after_s, False, address

    def gone(self, handle: int) -> None:
        """A replica was deleted as ordered."""
        self._known.pop(handle, None)
        self._due.pop(handle, None)

    def _report(self, handle: int, version: int, *, lost: bool) -> None:
        if handle not in self._due and len(self._due) >= self._max_due:
            text = "%s: trouble of replica %x is not reported for now: %d reports wait"
            log.error(text, self._env.name, handle, len(self._due))
            return
        self._due[handle] = _Due(version, self._env.clock.monotonic(), lost)
        self.found.set()

    # -- what is known

    def known(self) -> dict[int, int]:
        """Handle -> bitmap of its damaged blocks."""
        return dict(self._known)

    def differing(self) -> list[tuple[int, int]]:
        """Handle and version of the replicas that may differ from the others of their chunk."""
        return [(handle, due.version) for handle, due in self._due.items() if not due.damaged]

    def blocks(self, handle: int) -> int:
        """The bitmap of a replica's damaged blocks."""
        return self._known.get(handle, 0)

    # -- reports

    def take(self, limit: int, version_of: VersionOf) -> list[Suspicion]:
        """At most `limit` reports that are due, in the order of handles."""
        self.found = trio.Event()
        now = self._env.clock.monotonic()
        for handle in [h for h, due in self._due.items() if _is_over(due, version_of(h))]:
            del self._due[handle]
        ready = sorted(handle for handle, due in self._due.items() if due.at <= now)
        return [_suspicion(handle, self._due[handle]) for handle in ready[:limit]]

    def reported(self, suspicions: list[Suspicion], repeat_s: float) -> None:
        """The leader has received these reports."""
        for suspicion in suspicions:
            due = self._due.get(suspicion.handle)
            if due is not None and due.version == suspicion.version:
                due.reports += 1
                due.at = self._env.clock.monotonic() + repeat_s

    def next_in_s(self) -> float | None:
        """Seconds until a report is due; None if there is none."""
        earliest = min((due.at for due in self._due.values()), default=None)
        return None if earliest is None else max(0.0, earliest - self._env.clock.monotonic())

    def repeat_all(self) -> None:
        """Report everything again, to a new leader."""
        now = self._env.clock.monotonic()
        for due in self._due.values():
            due.at, due.reports = now, 0


def with_damage(report: DiskReport, damaged: dict[int, int]) -> DiskReport:
    """Add a disk's damaged blocks, by handle. All servers name their lowest handles."""
    named = tuple((one, bitmaps.encode(damaged[one])) for one in sorted(damaged)[:NAMED_MAX])
    return replace(report, damaged_blocks=sum(map(int.bit_count, damaged.values())), damaged=named)


def _suspicion(handle: int, due: _Due) -> Suspicion:
    return Suspicion(handle, due.version, damaged=due.damaged, address=due.address)


def _is_over(due: _Due, version: int | None) -> bool:
    """Whether the report is obsolete."""
    if due.lost:
        return version is not None or due.reports >= LOST_REPORTS
    return version != due.version
