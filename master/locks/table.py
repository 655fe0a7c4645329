"""Records the file locks that sessions hold, wait for, and keep.

A session that keeps a file's locks (the *delegate*) decides on them by itself. This is pure
bookkeeping of one leadership. A session always reports all that it holds and wants of a file. A
waiting program keeps its place in the line as long as its session reports that it waits.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field

from dfs.messages.locks import Lock, LockKind
from dfs.namespace.locks import Locks, exclude, first_conflict

Owner = tuple[int, int]  # session, and its number for the program


@dataclass(slots=True)
class LockedFile:
    """One file's locks."""

    # session -> its locks; sessions without any are missing
    held: dict[int, Locks] = field(default_factory=dict)
    # (session, lock) that wait, in order.
    line: dict[tuple[int, Lock], None] = field(default_factory=dict)
    # The session that was notified that it may have the lock now, the lock, and until when no other
    # session can get ahead of it.
    promised: tuple[int, Lock, float] | None = None
    delegate: int = (
        0  # the session that decides on these locks by itself; `held` has its last report
    )
    # session -> number of its latest message, plus one if that message got it something
    newest: dict[int, int] = field(default_factory=dict)
    asking: int = 0  # number of requests that are being answered

    @property
    def is_over(self) -> bool:
        """Whether nothing about the file has to be remembered."""
        return not (self.held or self.line or self.delegate or self.asking)

    def first_conflict(self, session: int, wanted: Lock, now: float) -> tuple[int, Lock] | None:
        """The lock that the wanted one has to wait for, with its session; None if it is free.

        A lock that is promised to another session conflicts, too.
        """
        if self.promised is not None:
            other, lock, until = self.promised
            if other != session and now < until and exclude(lock, wanted):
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
        if self.promised is not None and self.promised[0] == session:
            self.promised = None
        if held:
            self.held[session] = held
        else:
            self.held.pop(session, None)
        if self.line or waiting:
            gone = [at for at in self.line if at[0] == session and at[1] not in waiting]
            for at in gone:
                del self.line[at]
            self.line.update(dict.fromkeys((session, lock) for lock in waiting))

    def promise_next(self, until: float) -> list[int]:
        """The sessions that would get a lock if they asked again now.

        The first one in the line is promised its lock until then, so that no other can get ahead of
        it.
        """
        before, ahead = self.promised, list[Lock]()
        found: dict[int, None] = {}
        for session, wanted in self.line:
            if self._held_conflict(session, wanted) is not None:
                continue
            if any(exclude(lock, wanted) for lock in ahead):
                continue
            if not ahead:
                is_same = before is not None and before[:2] == (session, wanted)
                self.promised = before if is_same else (session, wanted, until)
            ahead.append(wanted)
            found[session] = None
        return list(found)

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
