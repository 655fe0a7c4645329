"""Per-inode state: whether this client owns the inode, and what is in progress on it.

`Leases` and `Writes` decide and wait; the records here only count, without clock or network. An
inode has a record only while it is owned or something is in progress. One that this client merely
shares with others, or does not know, has none. So a task that has waited looks the record up again.

    NONE ──own──▶ OWNED ──release──▶ RELEASING ──end_release──▶ NONE
                    └──drop──▶ NONE

The end of the session takes an inode from any state to NONE. An inode that is not owned any more,
but has uncommitted changes, is released as well.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from enum import Enum

import trio


class Ownership(Enum):
    """Whether this client may change an inode without asking the leader."""

    NONE = 0  # it may not
    OWNED = 1  # it may, and no other client sees the inode without asking this one first
    RELEASING = 2  # it may no more: another client wants the inode, so its changes are committed


NONE, OWNED, RELEASING = Ownership


@dataclass(slots=True, eq=False)
class Grant:
    """One period in which this client owns an inode."""

    is_only_user: bool = False  # no other mount needs the file's size: `dfs.client.file.sizes`
    clean_version: int | None = None  # see `Rows.clean_tails`; None once the file has taken it
    is_recalled: bool = False  # another client has asked for the inode
    has_sent: bool = False  # see `Turns.send_if_single`


@dataclass(slots=True, eq=False)
class InodeState:
    """One inode. Times are of the clock `boottime`."""

    ownership: Ownership = NONE
    # While OWNED: a recall waits until `turn_ends`, as long as the inode is in use.
    turn_ends: float = 0.0
    last_used: float = 0.0
    # Only while RELEASING: is set when the changes are committed. Inodes that are released together
    # have the same event.
    released: trio.Event | None = None
    # Writes to the file's data that have begun and not ended. They begin only while OWNED, and may
    # go on afterwards: a release waits for them.
    writes: int = 0
    # Changes made here that the masters have not committed. While there are any, rows from the
    # leader do not replace those cached here.
    uncommitted: int = 0
    # Requests to the leader, not answered yet, that may change the inode or return its lease.
    # Meanwhile rows from the leader are not taken, and the inode is not changed here.
    requests: int = 0
    # Those of the requests that may take chunks from the file. Meanwhile no write begins.
    truncations: int = 0
    # Recalls that wait until caches (a kernel's) have invalidated the inode. Until then it counts
    # as leased, though no row of it may be held any more.
    invalidating: int = 0
    # While OWNED: from the leader. An inode that this client has made has none.
    grant: Grant | None = None
    proof: bytes = b""  # of its ownership, if a new leader needs one: see `Rows`
    # Those of the requests that return the lease. One that arrives meanwhile does not count.
    returns: int = 0
    is_used: bool = False  # for a change or a write, since it became OWNED
    # While RELEASING: it was OWNED, so the commit queue may still take the writes that it has.
    is_finishing: bool = False

    @property
    def is_over(self) -> bool:
        """Whether the record can be removed: the inode is not owned, and nothing is in progress."""
        return self.ownership is NONE and not (
            self.uncommitted or self.requests or self.writes or self.invalidating
        )

    @property
    def is_awaited(self) -> bool:
        """Whether changes of the inode are being committed, or have to be."""
        return self.uncommitted > 0 or self.ownership is RELEASING

    @property
    def is_ahead(self) -> bool:
        """Whether this client may have a newer state of the inode or its data than the masters."""
        return self.uncommitted > 0 or self.ownership is not NONE

    def turn_left_s(self, now: float, pause_s: float) -> float:
        """For how long a recall still waits, 0 or less for no longer.

        It stops waiting once the inode has not been used for `pause_s`.
        """
        if self.ownership is not OWNED:
            return 0.0
        return min(self.turn_ends, self.last_used + pause_s) - now


NO_STATE = InodeState()  # of an inode without a record; only to be read


class InodeStates(dict[int, InodeState]):
    """The records by inode. No record stays that `is_over`."""

    def add(self, inode: int) -> InodeState:
        """The inode's record, which is created if necessary."""
        return self.get(inode) or self.setdefault(inode, InodeState())

    def tidy(self, inode: int) -> None:
        """Remove the inode's record if it `is_over`."""
        if inode in self and self[inode].is_over:
            del self[inode]

    def ownership(self, inode: int) -> Ownership:
        return self.get(inode, NO_STATE).ownership

    def ahead(self) -> Iterator[int]:
        """The inodes of which this client may have a newer state than the masters."""
        return (inode for inode, state in self.items() if state.is_ahead)

    # -- transitions

    def own(self, inode: int, turn_ends: float, now: float) -> None:
        """The leader has given the inode to this client, or this client creates it."""
        state = self.get(inode)
        if state is None:
            self[inode] = InodeState(OWNED, turn_ends, now)
        else:
            state.ownership, state.released = OWNED, None
            state.turn_ends, state.last_used, state.is_used = turn_ends, now, False

    def drop(self, inode: int) -> None:
        """This client does not need the inode any more. A release goes on."""
        state = self.get(inode, NO_STATE)
        if state.ownership is OWNED:
            state.ownership = NONE
            self.tidy(inode)

    def release(self, inode: int, released: trio.Event) -> None:
        """Somebody else wants the inode: this client commits its changes and makes no more."""
        state = self.add(inode)
        state.is_finishing = state.ownership is OWNED
        state.ownership, state.released = RELEASING, released

    def end_release(self, inode: int, released: trio.Event) -> None:
        """The changes are committed. That means nothing if the release is one of a lost session."""
        state = self.get(inode, NO_STATE)
        if state.released is released:
            state.ownership, state.released = NONE, None
            self.tidy(inode)

    def lose(self) -> None:
        """The session is lost: others may own any of the inodes now."""
        for inode, state in list(self.items()):
            state.ownership, state.released = NONE, None
            self.tidy(inode)
