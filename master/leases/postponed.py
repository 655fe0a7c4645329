"""Remembers postponed requests, which return in a moment and continue where they stopped.

A request that waits for several clients gives up after `recall_wait_s`, and comes again. The inodes
that others have released for it stay busy until then. Otherwise their former owners would take them
back in the gap, and the request would never have all of them at once. Every method takes `now`, in
seconds of boottime.
"""

from collections.abc import Collection, Hashable
from dataclasses import dataclass, field

MOMENT_S = 0.1  # seconds that released inodes stay busy while the request waits for others
# Seconds that inodes stay reserved; clients come again after a quarter of a second at most.
PROMISE_S = 0.3


@dataclass(slots=True, eq=False)
class RequestRecalls:
    """The recalls of one request: which inodes it has asked for, and how long it waits."""

    session: int
    request: Hashable  # identifies the request when it comes again
    asked: set[int] = field(default_factory=set)
    moment_s: float = MOMENT_S


class Postponed:
    """The requests that one leadership has postponed, and the inodes reserved for them."""

    def __init__(self) -> None:
        # request -> when the memory of it ends, and the inodes that it has asked for
        self._asked: dict[Hashable, tuple[float, set[int]]] = {}
        # inode -> reserved until when, and for which session
        self._busy: dict[int, tuple[float, int]] = {}

    def begin(self, session: int, request: Hashable, now: float) -> RequestRecalls:
        """Begin the session's request, or continue it if it was postponed."""
        until, asked = self._asked.pop(request, (now, set[int]()))
        return RequestRecalls(session, request, asked if until > now else set())

    def note(self, asking: RequestRecalls, busy: Collection[int], now: float) -> None:
        """Postpone the request. The inodes in `busy` stay reserved for it for a moment."""
        for request in [r for r, (until, _) in self._asked.items() if until <= now]:
            del self._asked[request]
        for inode in [i for i, (until, _) in self._busy.items() if until <= now]:
            del self._busy[inode]
        self._asked[asking.request] = (now + PROMISE_S, asking.asked)
        self._busy.update(dict.fromkeys(busy, (now + PROMISE_S, asking.session)))

    def is_busy(self, inode: int, session: int, now: float) -> bool:
        """Whether the inode is reserved for another session."""
        until, promised_to = self._busy.get(inode, (now, 0))
        return until > now and promised_to != session
