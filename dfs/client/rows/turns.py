"""Decides how long this client keeps owning a file or directory that others change, too.

A *turn* is one period of ownership. An owner may keep a recalled inode for `limits.turn_s`, unless
it leaves it unused for `limits.pause_s` (a *pause*). The leader calls an inode *contended* if its
owner keeps changing. For such an inode:

- A turn ends after a much shorter pause, unless a program here needed the inode again right after
  the last turn (a *burst*). So a single change does not keep the next client waiting.
- The client gives the inode back at the pause, without waiting for a recall.
- A single write is sent while its new size is announced, since the next owner waits for both.
- The kernel asks for attributes before nearly every change. The client then asks for ownership
  speculatively (a *guess*), which saves a request and a recall. One turn without a change stops the
  guessing. The kernel may hold a lock while it waits for the attributes, so a guess is cancelled as
  soon as the kernel has to invalidate the inode.

These are heuristics: no guarantee depends on them. Times are boottime.

A turn may leave a *clean tail*: no chunk has bytes past the file's end
(`master.leases.hand_overs`). Invariant: that is reported at most once, and never after another
turn has begun, here or elsewhere.
"""

import math
import stat
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import trio

from dfs.caches.lru import LruCache
from dfs.client.masters.session import Opens
from dfs.client.rows.cache import HeldRows
from dfs.client.rows.inode_state import NO_STATE, OWNED, Grant, InodeStates
from dfs.config import ClientLimits
from dfs.runtime import Clock

CONTENDED_S = 1.0  # an inode counts as contended for this long after the last sign of contention
REMEMBERED = 1024  # contended inodes
BRIEF_S = 0.001  # the pause that ends a turn with a single change
GUESS_S = 3.0  # the longest wait for ownership in place of attributes
HANDED_OVER_PART = 0.2  # of `limits.pause_s`, for a closed file that another client wants to read


@dataclass(slots=True)
class _Contended:
    until: float = -math.inf
    was_used: bool = False  # in the last turn
    used_at: float | None = None  # its last use; None once the inode has been wanted again
    is_burst: bool = False  # it was wanted again within `limits.pause_s`
    was_locked: bool = False  # by a program here, when the last turn began
    moves_until: float = -math.inf  # see `Turns.note_move`


class Turns:
    """The turns of one client. `send` starts to commit inodes' changes, and does not wait."""

    def __init__(
        self,
        clock: Clock,
        limits: ClientLimits,
        states: InodeStates,
        held: HeldRows,
        send: Callable[[Collection[int]], None],
    ) -> None:
        self._clock, self._limits, self._states, self._held = clock, limits, states, held
        self._send = send
        self._contended = LruCache[int, _Contended](most_entries=REMEMBERED)
        self._waits: dict[int, int] = {}  # inode -> active `waiting` contexts
        self._guesses: dict[trio.CancelScope, int] = {}  # with their inodes
        self.is_locked: Callable[[int], bool] = lambda _: False  # by a program here
        # The `data_version` of an open file, if it is known to have no bytes beyond its end.
        self.clean_version: Callable[[int], int | None] = lambda _: None
        self.clean_tails: dict[int, int] = {}  # the same, as of each open file's last release

    def is_contended(self, inode: int) -> bool:
        return self._find(inode) is not None

    def _find(self, inode: int) -> _Contended | None:
        found = self._contended.get(inode)
        return found if found and self._clock.boottime() < found.until else None

    def note_contended(self, inode: int) -> None:
        """A turn begins, and the leader says that the inode keeps changing hands."""
        self._renew(inode).was_locked = self.is_locked(inode)

    def note_denied(self, directory: int) -> None:
        """Mark the directory as contended: ownership was denied, so the leader makes the change."""
        self._renew(directory).was_used = True

    def _renew(self, inode: int) -> _Contended:
        found = self._contended.get(inode) or _Contended()
        found.until = self._clock.boottime() + CONTENDED_S
        self._contended.put(inode, found)
        return found

    def note_move(self, directories: Iterable[int]) -> None:
        """Stop queueing for these directories for a while: a rename needs both at once."""
        for directory in directories:
            if found := self._contended.get(directory):
                found.moves_until = self._clock.boottime() + CONTENDED_S

    def note_recalled(self, inodes: Iterable[int]) -> None:
        for inode in inodes:
            state = self._states.get(inode, NO_STATE)
            if not state.is_ahead:
                self.clean_tails.pop(inode, None)
            elif state.grant:
                state.grant.is_recalled = True

    def note_end(self, inode: int) -> None:
        """Record how the turn was used, just before the inode is released."""
        state = self._states.get(inode, NO_STATE)
        if state.ownership is OWNED and (found := self._contended.get(inode)):
            found.was_used = state.is_used
            found.used_at = state.last_used if state.is_used else None

    def note_wanted(self, inode: int) -> None:
        """Record that a program waits for the inode. A quick return without a lock is a burst."""
        found = self._contended.get(inode)
        if found is not None and found.used_at is not None:
            is_soon = self._clock.boottime() - found.used_at < self._limits.pause_s
            found.is_burst, found.used_at = is_soon and not found.was_locked, None

    def note_released(self, inode: int) -> None:
        """Record a clean tail, if there is one, once all writes of the turn are committed."""
        version = self.clean_version(inode)
        if version is not None:
            self.clean_tails[inode] = version

    def take_clean_tails(self, released: Iterable[int]) -> dict[int, int]:
        return {i: self.clean_tails.pop(i) for i in released if i in self.clean_tails}

    def takes_turns(self, inode: int) -> bool:
        """Whether a change should wait in the inode's queue."""
        found = self._find(inode)
        return found is not None and found.moves_until < self._clock.boottime()

    def expects_change(self, inode: int) -> bool:
        """Whether a request for the inode's attributes is probably followed by a change."""
        found = self._find(inode)
        if found is None or not found.was_used or found.was_locked != self.is_locked(inode):
            return False
        state = self._states.get(inode, NO_STATE)
        return self.takes_turns(inode) and not (state.is_ahead or state.invalidating)

    @contextmanager
    def guessing(self, inode: int) -> Iterator[None]:
        """A context for a speculative wait for ownership. `end_guesses` or a timeout cancels it."""
        with self._clock.move_on_after(GUESS_S) as scope:
            self._guesses[scope] = inode
            try:
                yield
            finally:
                del self._guesses[scope]

    def end_guesses(self, inode: int) -> None:
        for scope, guessed in self._guesses.items():
            if guessed == inode:
                scope.cancel()

    @contextmanager
    def waiting(self, inode: int) -> Iterator[None]:
        """Count the inode as in use while a call waits for the leader, so that this is no pause."""
        self._waits[inode] = self._waits.get(inode, 0) + 1
        try:
            yield
        finally:
            self._waits[inode] -= 1
            if not self._waits[inode]:
                del self._waits[inode]
            if state := self._states.get(inode):
                state.last_used = self._clock.boottime()

    def send_if_single(self, inode: int) -> None:
        """Start to commit a change whose call waits anyway, if it may be the turn's only one."""
        found, grant = self._find(inode), self._states.get(inode, NO_STATE).grant
        if found is not None and grant is not None and not (found.is_burst or grant.has_sent):
            grant.has_sent = True
            self._send((inode,))

    async def until_over(self, inodes: Collection[int], opens: Opens, *, only_reads: bool) -> None:
        """Wait, for a recall, until these turns are over. Meanwhile their changes are sent.

        A file that was closed here, and that another client wants to read, is probably finished.
        """
        is_handed_over = only_reads and all(self._is_file(i) and i not in opens for i in inodes)
        pause_s = self._limits.pause_s * (HANDED_OVER_PART if is_handed_over else 1)
        if self._all_left_s(inodes, pause_s) > 0:
            self._send(inodes)
        while (wait_s := self._all_left_s(inodes, pause_s)) > 0:
            await self._clock.sleep(wait_s)

    def _is_file(self, inode: int) -> bool:
        known = self._held.inode(inode)
        return known is not None and stat.S_ISREG(known.mode)

    def _all_left_s(self, inodes: Iterable[int], pause_s: float) -> float:
        """For how long a recall waits before it looks again; 0 or less if the turns are over."""
        return max((self._left_s(inode, pause_s) for inode in inodes), default=0.0)

    def _left_s(self, inode: int, pause_s: float) -> float:
        state, now = self._states.get(inode, NO_STATE), self._clock.boottime()
        if state.ownership is not OWNED:
            return 0.0
        return min(state.turn_left_s(now, math.inf), self._until_pause_s(inode, pause_s))

    def _until_pause_s(self, inode: int, pause_s: float) -> float:
        state, found = self._states[inode], self._find(inode)
        is_single = found is not None and not found.is_burst
        if is_single and state.is_used:
            pause_s = min(pause_s, BRIEF_S)
        is_busy = state.writes or inode in self._waits
        left_s = pause_s if is_busy else state.last_used + pause_s - self._clock.boottime()
        return min(left_s, BRIEF_S) if is_single else left_s  # the first use shortens the pause

    async def until_paused(self, inode: int, grant: Grant) -> bool:
        """Wait for the pause in that turn. Returns whether to give the inode back then."""
        while (state := self._states.get(inode, NO_STATE)).ownership is OWNED:
            if state.grant is not grant or grant.is_recalled or not self.takes_turns(inode):
                return False
            left_s = self._until_pause_s(inode, self._limits.pause_s)
            if left_s <= 0:
                return not self.is_locked(inode)
            await self._clock.sleep(left_s)
        return False
