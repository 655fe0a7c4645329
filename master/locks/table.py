"""Records the file locks that sessions hold, wait for, and keep.

A session that keeps a file's locks (the *delegate*) decides on them by itself. This is pure
bookkeeping of one leadership. A session always reports all that it holds and wants of a file. A
waiting program keeps its place in the line as long as its session reports that it waits.

A lock that has become free is promised to the first in the line that can have it, and to all
others that can have theirs beside it. As in Linux, a waiter that is still blocked holds nobody up.
"""

import math
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

from dfs.messages.locks import Lock, LockKind
from dfs.rules.namespace.locks import Locks, exclude, first_conflict

Owner = tuple[int, int]  # session, and its number for the program


@dataclass(slots=True)
class LockedFile:
    """One file's locks."""

    # session -> its locks; sessions without any are missing
    held: dict[int, Locks] = field(default_factory=dict)
    # (session, lock) that wait, in order.
    line: dict[tuple[int, Lock], None] = field(default_factory=dict)
    # Those in the line whose turn it is -> until when nobody can get ahead of them.
    promised: dict[tuple[int, Lock], float] = field(default_factory=dict)
    delegate: int = (
        0  # the session that decides on these locks by itself; `held` has its last report
    )
    # session -> number of its latest message, plus one if that message got it something
    newest: dict[int, int] = field(default_factory=dict)
    asking: int = 0  # number of requests that are being answered
    _since: dict[tuple[int, Lock], float] = field(default_factory=dict)  # of those in the line
    _absent: dict[int, None] = field(default_factory=dict)  # sessions that missed their turn

    @property
    def is_over(self) -> bool:
        """Whether nothing about the file has to be remembered."""
        return not (self.held or self.line or self.delegate or self.asking)

    def first_conflict(self, session: int, wanted: Lock, now: float) -> tuple[int, Lock] | None:
        """The lock that the wanted one has to wait for, with its session; None if it is free.

        A lock that is promised to another program conflicts, too.
        """
        for (other, lock), until in self.promised.items():
            is_own = (other, lock.owner) == (session, wanted.owner)
            if not is_own and now < until and exclude(lock, wanted):
                return other, lock
        return self._held_conflict(session, wanted)

    def _held_conflict(self, session: int, wanted: Lock) -> tuple[int, Lock] | None:
        for holder, locks in self.held.items():
            if holder == session:
                found = first_conflict(wanted, locks)
            else:
                found = next((lock for lock in locks if exclude(lock, wanted)), None)
            if found is not None:
                return holder, found
        return None

    def update(self, session: int, held: Locks, waiting: Locks) -> None:
        """Record all that the session holds and wants of the file."""
        self._absent.pop(session, None)
        if held:
            self.held[session] = held
        else:
            self.held.pop(session, None)
        if self.line or waiting:
            gone = [at for at in self.line if at[0] == session and at[1] not in waiting]
            for at in gone:
                del self.line[at]
                self.promised.pop(at, None)
                self._since.pop(at, None)
            self.line.update(dict.fromkeys((session, lock) for lock in waiting))

    def place(self, session: int, lock: Lock, since: float) -> None:
        """Move a waiter to its place, given when it began to wait, perhaps at another leader."""
        at = session, lock
        if at in self.line and at not in self._since:
            self._since[at] = since
            self.line = dict.fromkeys(sorted(self.line, key=lambda i: self._since.get(i, math.inf)))

    def promise_next(
        self,
        until: float,
        now: float = -math.inf,
        is_reachable: Callable[[int], bool] = lambda _: True,
    ) -> list[int]:
        """The sessions that would get a lock if they asked again now.

        They are promised their locks until then. One that misses this keeps its place, but is
        passed over until it is heard again.
        """
        for (session, _), promised_until in self.promised.items():
            if now >= promised_until:
                self._absent[session] = None
        before, self.promised = self.promised, {}
        for at in self.line:
            session, wanted = at
            if session in self._absent or not is_reachable(session):
                continue
            if self.first_conflict(session, wanted, now) is None:
                self.promised[at] = before.get(at, until)
        return list(dict.fromkeys(session for session, _ in self.promised))

    def is_used_by_others(self, session: int) -> bool:
        """Whether other sessions hold locks of the file, or any session waits for one."""
        return bool(self.line) or self.is_held_by_others(session)

    def is_held_by_others(self, session: int) -> bool:
        return any(holder != session for holder in self.held)


class LockTable:
    """The locks of all files."""

    def __init__(self) -> None:
        self.files: dict[int, LockedFile] = {}

    def file(self, inode: int) -> LockedFile:
        """The file's locks, for a change. Call `tidy` afterwards."""
        found = self.files.get(inode)
        if found is None:
            found = self.files[inode] = LockedFile()
        return found

    def tidy(self, inode: int) -> None:
        """Remove the file if nothing about it has to be remembered."""
        if inode in self.files and self.files[inode].is_over:
            del self.files[inode]

    def has_any(self, session: int) -> bool:
        """Whether the session holds locks, or may.

        Then it has to end before other sessions get them.
        """
        return any(session == f.delegate or session in f.held for f in self.files.values())

    def locked_by(self, session: int) -> list[int]:
        """The files in which the session holds locks, or may."""
        files = self.files.items()
        return [inode for inode, file in files if session == file.delegate or session in file.held]

    def end(self, session: int) -> list[int]:
        """Remove a session that is over. Returns the files whose locks others may now get."""
        concerned = []
        for inode, file in list(self.files.items()):
            if session == file.delegate:
                file.delegate = 0
            if session in file.held or any(waiter == session for waiter, _ in file.line):
                file.update(session, (), ())
                concerned.append(inode)
            file.newest.pop(session, None)
            self.tidy(inode)
        return [inode for inode in concerned if inode in self.files]

    def would_wait_for_itself(self, inode: int, session: int, wanted: Lock) -> bool:
        """Whether waiting for this lock would be a deadlock (EDEADLK).

        As in Linux, only locks of ranges are considered.
        """
        if wanted.kind != LockKind.RANGE:
            return False
        itself = session, wanted.owner
        waits: dict[Owner, list[tuple[int, Lock]]] = {}
        for at, file in self.files.items():
            for waiter, lock in file.line:
                if lock.kind == LockKind.RANGE:
                    waits.setdefault((waiter, lock.owner), []).append((at, lock))
        todo, seen = [*self._holders(inode, session, wanted)], {itself}
        while todo:
            owner = todo.pop()
            if owner == itself:
                return True
            if owner not in seen:
                seen.add(owner)
                for at, lock in waits.get(owner, ()):
                    todo += self._holders(at, owner[0], lock)
        return False

    def _holders(self, inode: int, session: int, wanted: Lock) -> Iterator[Owner]:
        """The owners of the locks that the wanted one has to wait for."""
        file = self.files[inode]
        for holder, locks in file.held.items():
            if holder == file.delegate:
                continue  # it reports its locks before anybody has to wait for them
            for lock in locks:
                if (holder, lock.owner) != (session, wanted.owner) and exclude(lock, wanted):
                    yield holder, lock.owner
