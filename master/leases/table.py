"""Records which sessions hold a lease on which inode, and which session owns it.

An owner holds the only lease on the inode, and may change it. This is pure bookkeeping. It uses
sets of numbers only, whose order is the same in every run.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from itertools import islice

from dfs.rules.namespace import snapshot_inodes


class LeaseTable:
    """The leases that one leadership has granted, or that clients have reported to it."""

    def __init__(self) -> None:
        # inode -> sessions, or the only one: a set for each of a million inodes is 200 MiB.
        self._holders: dict[int, int | set[int]] = {}
        self._held: dict[int, set[int]] = {}  # session -> inodes
        self._owners: dict[int, int] = {}  # inode -> session
        self._shared: dict[
            int, dict[int, None]
        ] = {}  # number of sessions, if above 1 -> inodes that so many hold
        self.count = 0

    def grant(self, session: int, inode: int, *, own: bool = False) -> None:
        """Record a lease of the session on the inode, if it has none yet."""
        holders = self._holders.get(inode)
        if holders is None:
            self._holders[inode] = session
            self._note_held(session, inode)
        elif session not in self.holders(inode):
            if isinstance(holders, int):
                holders = self._holders[inode] = {holders}
            holders.add(session)
            self._note_held(session, inode)
            self._note_shared(inode, len(holders) - 1, len(holders))
        if own:
            assert len(self.holders(inode)) == 1, f"inode {inode} is shared: nobody may own it"
            self._owners[inode] = session

    def _note_held(self, session: int, inode: int) -> None:
        self._held.setdefault(session, set()).add(inode)
        self.count += 1

    def may_hold(self, session: int, inode: int, *, own: bool) -> bool:
        """Whether such a lease would agree with those of other sessions."""
        if self.owner(inode) not in (0, session):
            return False
        return not own or all(holder == session for holder in self.holders(inode))

    def disown(self, session: int, inodes: Iterable[int]) -> None:
        """The session no longer owns these inodes. It keeps its leases on them."""
        for inode in inodes:
            if self._owners.get(inode) == session:
                del self._owners[inode]

    def take_back(self, session: int, inodes: Iterable[int]) -> None:
        """Remove the session's leases on these inodes."""
        held = self._held.get(session, set())
        for inode in inodes:
            if inode in held:
                held.remove(inode)
                self._unlist(session, inode)
        if not held:
            self._held.pop(session, None)

    def end(self, session: int) -> None:
        """Remove all leases of the session."""
        for inode in self._held.pop(session, ()):
            self._unlist(session, inode)

    def _unlist(self, session: int, inode: int) -> None:
        self.disown(session, (inode,))
        self.count -= 1
        holders = self._holders[inode]
        if isinstance(holders, int):
            del self._holders[inode]
            return
        holders.remove(session)
        self._note_shared(inode, len(holders) + 1, len(holders))
        if len(holders) == 1:
            (self._holders[inode],) = holders

    def _note_shared(self, inode: int, before: int, now: int) -> None:
        """Update `_shared`: the number of sessions with a lease on the inode has changed."""
        if before > 1:
            del self._shared[before][inode]
            if not self._shared[before]:
                del self._shared[before]
        if now > 1:
            self._shared.setdefault(now, {})[inode] = None

    def holders(self, inode: int) -> Collection[int]:
        """The sessions that hold a lease on the inode."""
        holders = self._holders.get(inode, ())
        return (holders,) if isinstance(holders, int) else holders

    def in_slot(self, slot: int) -> list[int]:
        """The inodes of that snapshot on which there are leases; none for slot 0."""
        first, end = (
            snapshot_inodes.in_slot(slot, 0),
            snapshot_inodes.in_slot(slot, 0) + snapshot_inodes.INODE_END,
        )
        return [inode for inode in self._holders if first <= inode < end] if slot else []

    def in_snapshots(self) -> list[int]:
        """The inodes of all snapshots on which there are leases."""
        return [inode for inode in self._holders if snapshot_inodes.is_history(inode)]

    def owner(self, inode: int) -> int:
        """The session that owns the inode; 0 for none."""
        return self._owners.get(inode, 0)

    def held_by(self, session: int) -> Collection[int]:
        """The inodes that the session holds leases on."""
        return self._held.get(session, ())

    def owns_any(self, session: int) -> bool:
        """Whether the session may have uncommitted changes."""
        return any(self._owners.get(inode) == session for inode in self.held_by(session))

    @property
    def owned(self) -> int:
        """The number of inodes that have an owner."""
        return len(self._owners)

    @property
    def sessions(self) -> int:
        """The number of sessions that hold a lease."""
        return len(self._held)

    def all_owned(self) -> list[int]:
        """The inodes that have an owner."""
        return list(self._owners)

    def owned_by_session(self) -> Mapping[int, int]:
        """Session -> number of inodes that it owns; 0 for sessions that are missing."""
        return Counter(self._owners.values())

    def most_shared(self, limit: int) -> list[int]:
        """The inodes with the most holders, and with more than one."""
        return list(islice(self._by_holders(), limit))

    def _by_holders(self) -> Iterator[int]:
        for count in sorted(self._shared, reverse=True):
            yield from self._shared[count]
