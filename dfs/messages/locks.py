"""File locks: messages of clients, the leader and operators (`docs/internals/leases.md`).

Wire ids 100 to 109, 89 and 690.
"""

import enum

from dfs.net.rpc.codec import Message

ENDLESS = 1 << 63  # the end of a range that has no end


class LockKind(enum.IntEnum):
    """The kinds of locks. Locks of different kinds do not conflict, as in Linux."""

    RANGE = 0  # fcntl(2), owned by a process or by an open file (OFD)
    WHOLE = 1  # flock(2)


class Lock(Message, tag=100):
    """A lock of the bytes [start, end).

    `owner` is a number that the client gives to the lock's owner.
    """

    kind: LockKind
    owner: int
    exclusive: bool
    start: int = 0
    end: int = ENDLESS
    pid: int = 0  # for operators, and for F_GETLK


class ChangeLocks(Message, tag=101):
    """All locks that the session's programs hold or wait for in the file, and perhaps one new lock.

    `number` rises by two with each message of the session. A message that arrives after a newer one
    is refused.

    `waits`: the leader notifies the client when the wanted lock becomes free. With `asks` the lock
    is only tested, not taken. `keeps`: the session would like to decide about this file's locks by
    itself from now on. `waited_ms`: for how long the program has been waiting, at any leader.
    Answers `LocksChanged`, or EDEADLK.
    """

    session: int
    inode: int
    number: int
    held: tuple[Lock, ...] = ()
    waiting: tuple[Lock, ...] = ()
    wanted: Lock | None = None
    waits: bool = False
    asks: bool = False
    keeps: bool = True
    waited_ms: int = 0


class LocksChanged(Message, tag=102):
    """`in_the_way`: the lock that conflicts with the wanted one. None: it was granted, or would be.

    `kept`: until a `RecallLocks` the session decides on this file's locks by itself.
    """

    in_the_way: Lock | None
    kept: bool


class RecallLocks(Message, tag=103):
    """The leader asks for the session's locks in the file, and decides on them from now on.

    Answers `LocksReturned`.
    """

    inode: int


class LocksReturned(Message, tag=104):
    """All locks that the session's programs hold or wait for in the file.

    `number` is that of the session's last `ChangeLocks` about the file, plus one if that has
    granted a lock. The leader ignores messages that the session sent before it knew that answer.
    """

    number: int
    held: tuple[Lock, ...]
    waiting: tuple[Lock, ...] = ()


class LockFree(Message, tag=105):
    """A notice: a lock that the session waits for in this file may be free now."""

    inode: int


class FileLocks(Message, tag=106):
    """The locks of one file that a session reports to a new leader."""

    inode: int
    kept: bool
    held: tuple[Lock, ...]


class InheritLocks(Message, tag=690):
    """A mount's new process takes over the locks of its `predecessor`, whose process has ended.

    Answers Done, or ENOLCK if that session is over: others may have had the locks meanwhile.
    """

    session: int
    predecessor: int
    locks: tuple[FileLocks, ...]


# -- for operators


class GetLocks(Message, tag=107):
    """Answers `LockOverview`, with at most `limit` files.

    With a `volume`, these are only its files, and every session that keeps their locks has reported
    them. Leaders before 0.20.0 ignore that field.
    """

    limit: int
    volume: int = 0


class SessionLock(Message, tag=89):
    """A lock and the session that has it."""

    session: int
    lock: Lock


class LockedFile(Message, tag=108):
    """A file with the locks that sessions hold and wait for."""

    inode: int
    path: bytes  # b"" if finding it would take long
    held: tuple[SessionLock, ...]
    waiting: tuple[SessionLock, ...]


class LockOverview(Message, tag=109):
    """The number of files with locks, and some of them. Files that sessions wait for come first."""

    files: int
    told: tuple[LockedFile, ...]
