"""File locks that programs take through the mount: flock(2), fcntl(2), OFD locks.

Turns the kernel's requests into locks of `dfs.messages.locks`. The kernel gives each holder a
number: to a process for fcntl(2), and to an open file for the others. It notifies the mount when a
process closes a file. Of an open file it reports only that its last descriptor is closed. So the
mount remembers through which handle a lock was taken. When that handle is released, its locks end,
whatever their kind.

Whoever gets a lock sees all that was changed under an exclusive one before. The mount does not know
which files a lock guards, so it writes all mappings back and commits everything. That is due when
another mount may get the lock (`dfs.client.locks`). But a mount that stalls loses its locks without
being asked. So a holder's last unlock of a file waits for a commit in any case. A holder that still
has a lock learns of such a loss, because its descriptors fail. If the lock was exclusive, its *job*
can change nothing until it releases it. A job is the holder's process group, as far as it runs as
the holder's user, since a script's lock guards what the script's commands do.
"""

import errno
import fcntl
import logging
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from typing import Any

from dfs.errors import Code, Failure, os_failure
from dfs.messages.common import Credentials
from dfs.messages.locks import ENDLESS, Lock, LockKind
from fuse.backend import Backend
from fuse.callers.killed_callers import Waiting
from fuse.callers.processes import process_group_of
from fuse.calls import pid_of_caller
from fuse.coherence import shared_mutexes
from fuse.coherence.files import CachedFiles
from fuse.handlers.handles import Handles

log = logging.getLogger(__name__)

Holder = tuple[LockKind, int]


class MountLocks:
    """The locks that programs of one mount hold, by file handles."""

    def __init__(
        self, backend: Backend, handles: Handles, files: CachedFiles, waiting: Waiting
    ) -> None:
        self._backend, self._handles, self._files = backend, handles, files
        self._locking = backend.locking
        self._locking.publish, self._waiting = self._publish, waiting
        # handle -> the holders that have taken locks through it
        self._holders: dict[int, set[Holder]] = {}
        # (inode, holder) -> the handle through which it last took a lock. Before an older handle is
        # released, the kernel may use a holder's number again, and a process may open the file
        # again.
        self._last: dict[tuple[int, Holder], int] = {}
        # (inode, holder) that has had an exclusive lock -> its process group
        self._writers: dict[tuple[int, Holder], int] = {}
        self._joining: list[tuple[int, Lock]] = []  # see `_join`

    def handles_of(self, inode: int, holders: Iterable[Holder]) -> list[int]:
        """Return the handle through which each holder has last taken a lock."""
        return [self._last.get((inode, holder), 0) for holder in holders]

    def note(self, inode: int, handle: int, lock: Lock) -> None:
        """Record that the lock is taken through this handle, and so ends with it."""
        holder = lock.kind, lock.owner
        self._holders.setdefault(handle, set()).add(holder)
        self._last[inode, holder] = handle
        if lock.exclusive and (inode, holder) not in self._writers:
            self._writers[inode, holder] = process_group_of(lock.pid)
            if self._locking.admit is None:
                self._locking.admit = self._admit

    def _admit(self, caller: Credentials) -> None:
        """Raise EIO if this request's job has lost an exclusive lock.

        This is rule J12 of `docs/internals/replay.md`.
        """
        for inode, kind, owner in self._locking.forfeited():
            key, request = (inode, (kind, owner)), self._waiting.current()
            if request is None or self._writers.get(key) != process_group_of(request[0]):
                continue
            if self._handles.get(self._last[key]).file.caller.uid == caller.uid:
                text = f"this program has lost its lock of inode {inode}, and has to release it"
                raise Failure(Code.NO_SESSION, text, errno=errno.EIO)

    # -- requests that `fuse.calls` passes on

    def flock(
        self, inode: int, handle: int, owner: int, operation: int
    ) -> Coroutine[Any, Any, None] | None:
        """Take or release a lock of flock(2)."""
        if operation & fcntl.LOCK_UN:
            return self._unlock(inode, handle, (LockKind.WHOLE, owner), 0, ENDLESS)
        lock = Lock(LockKind.WHOLE, owner, bool(operation & fcntl.LOCK_EX), pid=pid_of_caller())
        return self._take(inode, handle, lock, waits=not operation & fcntl.LOCK_NB)

    def setlk(
        self,
        inode: int,
        handle: int,
        owner: int,
        kind: int,
        start: int,
        length_bytes: int,
        pid: int,
        waits: int,
    ) -> Coroutine[Any, Any, None] | None:
        """Take or release a lock of fcntl(2): F_SETLK, F_SETLKW, and the same for open files."""
        end = start + length_bytes if length_bytes else ENDLESS
        if kind == fcntl.F_UNLCK:
            return self._unlock(inode, handle, (LockKind.RANGE, owner), start, end)
        lock = Lock(LockKind.RANGE, owner, kind == fcntl.F_WRLCK, start, end, pid)
        return self._take(inode, handle, lock, waits=bool(waits))

    async def getlk(
        self,
        inode: int,
        handle: int,
        owner: int,
        kind: int,
        start: int,
        length_bytes: int,
        pid: int,
    ) -> tuple[int, int, int, int]:
        """fcntl(2) with F_GETLK.

        Returns type, start, length and pid of a conflicting lock.
        """
        end = start + length_bytes if length_bytes else ENDLESS
        wanted = Lock(LockKind.RANGE, owner, kind == fcntl.F_WRLCK, start, end, pid)
        found = await self._locking.find(inode, wanted)
        if found is None:
            return fcntl.F_UNLCK, 0, 0, 0
        length_bytes = 0 if found.end == ENDLESS else found.end - found.start
        kind = fcntl.F_WRLCK if found.exclusive else fcntl.F_RDLCK
        return kind, found.start, length_bytes, found.pid

    def _take(
        self, inode: int, handle: int, lock: Lock, *, waits: bool
    ) -> Coroutine[Any, Any, None] | None:
        self._handles.get(handle).file.must_be_usable()
        self.note(inode, handle, lock)
        if self._locking.take_at_once(inode, lock):
            return None
        if shared_mutexes.may_join(lock) and self._handles.get(handle).may_change_pages:
            return self._join(inode, handle, lock, waits=waits)
        return self._wait(inode, handle, lock, waits=waits)

    async def _wait(self, inode: int, handle: int, lock: Lock, *, waits: bool) -> None:
        await self._locking.take(inode, lock, waits=waits)
        if handle not in self._holders:  # the file was closed meanwhile, and its locks have ended
            await self._drop(inode, [(lock.kind, lock.owner)])
            raise os_failure(errno.EBADF, f"inode {inode} was closed while a lock was waited for")
        try:  # recovery of a lost session may have skipped this file
            self._handles.get(handle).file.must_be_usable()
        except Failure:
            await self._drop(inode, [(lock.kind, lock.owner)])
            raise

    async def _join(self, inode: int, handle: int, lock: Lock, *, waits: bool) -> None:
        """Take the lock, unless another machine uses this LMDB database.

        See `fuse.coherence.shared_mutexes`.
        """
        was_in_use = self._is_in_use_here(inode)
        self._joining.append((inode, lock))
        try:
            await self._wait(inode, handle, lock, waits=waits)
            if was_in_use or self._is_in_use_here(inode):
                return
            if await self._has_mutexes_elsewhere(inode, handle, lock):
                await self._drop(inode, [(lock.kind, lock.owner)])
                text = "another machine has this LMDB database open: close it there, or open it"
                text += " with MDB_NOLOCK everywhere and take turns under flock"
                log.warning("inode %d: %s", inode, text)
                raise os_failure(errno.ENOLCK, f"inode {inode}: {text}")
        finally:
            self._joining.remove((inode, lock))

    def _is_in_use_here(self, inode: int) -> bool:
        held = self._locking.held(inode)
        return any(one.start == 0 and (inode, one) not in self._joining for one in held)

    async def _has_mutexes_elsewhere(self, inode: int, handle: int, lock: Lock) -> bool:
        if not await shared_mutexes.has_mutexes(self._handles.get(handle).file):
            return False
        return await self._locking.find(inode, Lock(lock.kind, lock.owner, True, 0, 1)) is not None

    # -- releasing

    def _unlock(
        self, inode: int, handle: int, holder: Holder, start: int, end: int
    ) -> Coroutine[Any, Any, None] | None:
        report = self._locking.drop(inode, *holder, start, end)
        commits = self._has_left(inode, holder)
        if report is None and not commits:
            return None
        return self._end_unlock(handle, report, commits=commits)

    async def _end_unlock(
        self, handle: int, report: Callable[[], Awaitable[None]] | None, *, commits: bool
    ) -> None:
        """Report an unlock and commit. Fails only if others may have got the lock too early."""
        file = self._handles.get(handle).file
        if report is not None:
            await report()
        if commits:
            await self._commit()
            file.must_be_usable()

    def _has_left(self, inode: int, holder: Holder) -> bool:
        """Whether a holder that had an exclusive lock has none left. If so, forget it."""
        if (inode, holder) not in self._writers:
            return False
        if any((one.kind, one.owner) == holder for one in self._locking.held(inode)):
            return False
        del self._writers[inode, holder]
        return True

    async def _commit(self) -> None:
        await self._files.write_back(only_stored_into=True)
        await self._backend.commit_all()

    async def _publish(self) -> None:
        await self._files.write_back()
        try:
            await self._backend.commit_all()
        except Failure as failure:  # the next sync reports what is lost
            log.warning("a lock is passed on without all changes: %s", failure.message)

    # -- files that are closed

    @property
    def are_used(self) -> bool:
        """Whether any open file may have a lock."""
        return bool(self._holders)

    async def flushed(self, inode: int, handle: int, owner: int) -> None:
        """A process has closed a descriptor of the file, which ends its fcntl(2) locks on it.

        It may also be the last one of an open file that has locks. No program waits for `released`,
        so their commit is due here.
        """
        if not self._holders:  # mostly there are no locks
            return
        await self._drop(inode, [(LockKind.RANGE, owner)])
        holders = (LockKind.RANGE, owner), *sorted(self._holders.get(handle, ()))
        if any((inode, holder) in self._writers for holder in holders):
            self._has_left(inode, (LockKind.RANGE, owner))
            await self._commit()

    async def released(self, inode: int, handle: int) -> None:
        """The last descriptor that belongs to this handle is closed."""
        holders = self._holders.pop(handle, None)
        if holders is None:
            return
        own = [holder for holder in sorted(holders) if self._last.get((inode, holder)) == handle]
        for holder in own:
            del self._last[inode, holder]
            self._writers.pop((inode, holder), None)
        await self._drop(inode, own)

    async def _drop(self, inode: int, holders: Iterable[Holder]) -> None:
        """Release all locks of the holders: locally at once, and then at the leader."""
        reports = [self._locking.drop(inode, kind, owner) for kind, owner in holders]
        for report in reports:
            if report is not None:
                await report()
