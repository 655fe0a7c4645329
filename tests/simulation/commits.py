"""Tells which answered changes were committed, and which were lost with their client's session.

A client answers changes before the masters have them. If its session ends first (the client died,
or was silent for too long), the last changes, which it had not sent yet, are lost (C4). Workloads
need to know which ones: all clients must see a committed change for ever, and no client may see a
lost one.

`Commits` counts on both sides. A `Mark` is how many changes a session had answered when a call
returned. The masters count how many of them they have applied. Changes of one session are committed
in order, so everything up to a mark is committed as soon as the counts reach it.
"""

from collections import Counter
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, NamedTuple

from dfs.client import Client
from dfs.client.masters.sessions import Sessions
from dfs.messages.common import Refused
from dfs.messages.metadata import Answer, Numbered
from master.leases.dry_run import Scratch
from master.leases.speculative_state import SpeculativeState
from master.state import machine
from master.state.commands import ApplyOperations
from master.state.transaction import Transaction
from tests.simulation.taps import Taps


class Mark(NamedTuple):
    """A moment of a session: the number of changes that it had answered."""

    session: int
    answered: int


def _is_tried(transaction: Transaction) -> bool:
    """Whether a leader only tries the command, before it logs it."""
    return isinstance(transaction.tables, (SpeculativeState, Scratch))


class Commits:
    """The changes of all clients of one run."""

    def __init__(self) -> None:
        self._committed: Counter[int] = Counter()  # by session
        self._seen: dict[tuple[int, int], None] = {}  # session, number: each master applies it
        self._ended: dict[int, None] = {}  # sessions that a master has ended
        self._closed: dict[int, None] = {}  # sessions that clients have ended in order

    def attach(self, taps: Taps) -> None:
        taps.replace(machine, "_perform", partial(self._performed, machine._perform))
        taps.around(Transaction, "forget_session", self._forgotten)
        taps.around(Sessions, "end", self._close)

    def mark(self, client: Client) -> Mark:
        """Return a mark after all changes that this client has answered up to now."""
        return Mark(client.session, client.shared.sessions.commits.added)

    def has(self, mark: Mark) -> bool:
        """Whether everything up to the mark is committed."""
        return self._committed[mark.session] >= mark.answered

    def is_lost(self, session: int) -> bool:
        """Whether the masters have ended a session, so that its uncommitted changes are lost."""
        return session in self._ended and session not in self._closed

    # -- taps

    def _performed(
        self,
        original: Callable[..., Answer],
        transaction: Transaction,
        command: ApplyOperations,
        is_mirror: bool,
        numbered: Numbered,
    ) -> Answer:
        answer = original(transaction, command, is_mirror, numbered)
        if numbered.at_ns and not _is_tried(transaction) and type(answer) is not Refused:
            number = command.session, numbered.sequence
            self._committed[command.session] += number not in self._seen
            self._seen[number] = None
        return answer

    def _forgotten(
        self, original: Callable[..., None], transaction: Transaction, session: int
    ) -> None:
        original(transaction, session)
        if not _is_tried(transaction):
            self._ended[session] = None

    async def _close(
        self, original: Callable[..., Awaitable[Any]], sessions: Sessions, **options
    ) -> None:
        self._closed[sessions.id] = None
        await original(sessions, **options)
