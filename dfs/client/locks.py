"""File locks of this client's programs. The protocol is `docs/internals/leases.md`.

Owns the locks that programs hold and wait for. Invariants:

- One message about a file is in flight at a time, and it lists all locks that are held.
- A lock is removed here before the leader is notified, and added here after the leader has granted
  it. So the client never claims a lock that the leader does not know of.
- The leader learns that an exclusive lock is released only once all changes from before the release
  are committed (`FileLocking.publish`). Until then it is told the file's `claim`.
"""

import errno
import logging
import math
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Collection, Container, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial

import trio

from dfs.client.masters.leader import Leader
from dfs.client.masters.session import ClientSession, Mark
from dfs.client.rows.idle_ownership import IDLE_S
from dfs.client.rows.leases import Leases
from dfs.config import ClientLimits
from dfs.errors import Code, Failure, os_failure
from dfs.messages.common import Credentials, Done
from dfs.messages.locks import (
    ENDLESS,
    ChangeLocks,
    FileLocks,
    InheritLocks,
    Lock,
    LockFree,
    LockKind,
    LocksChanged,
    LocksReturned,
    RecallLocks,
)
from dfs.net.rpc import Connection, Handlers, Request
from dfs.rules.namespace.locks import EVERY_LOCK, Locks, first_conflict, with_lock, without
from dfs.runtime import Env
from dfs.runtime.broadcast import Broadcast
from dfs.runtime.lock import Lock as Turn
from dfs.runtime.shielding import run_shielded

log = logging.getLogger(__name__)

Holding = tuple[int, LockKind, int]  # an inode, and the kind and owner of locks in it


@dataclass(slots=True, eq=False)
class _File:
    """The locks of one file."""

    inode: int
    held: Locks = ()
    waiting: list[Lock] = field(default_factory=list)
    since: dict[Lock, float] = field(default_factory=dict)  # monotonic, for those in `waiting`
    is_used: bool = True  # since `return_idle` last looked
    kept: bool = False  # this client decides on them alone
    lost: bool = False  # with the session
    claim: FileLocks | None = None  # the state before a release that is not published
    releases: int = 0  # of exclusive locks
    released_at: Mark = (0, 0)  # the last of them, in the session
    published: trio.Event | None = None  # while that is in progress
    reported: bool = False  # the leader knows of `waiting`
    # Of the last message; one higher once the leader has granted something in answer.
    number: int = 0
    users: int = 0  # tasks that use this record: no other record of the inode is made meanwhile
    turn: Turn = field(default_factory=Turn)  # held by the task that may ask the leader
    free: Broadcast = field(default_factory=Broadcast)  # notified when a retry makes sense


class FileLocking:
    """The file locks of one client."""

    def __init__(
        self,
        env: Env,
        limits: ClientLimits,
        leader: Leader,
        leases: Leases,
        nursery: trio.Nursery,
        session_is_over: Callable[[ClientSession], None],  # the leader has said so
    ) -> None:
        self._env, self._limits, self._nursery = env, limits, nursery
        self._session_is_over = session_is_over
        self._leader, self._leases = leader, leases
        self._files: OrderedDict[int, _File] = OrderedDict()  # last used last
        # Returns when the requests that programs have made so far are known here: they may have
        # closed files.
        self.up_to_date: Callable[[], Awaitable[None]] = trio.lowlevel.checkpoint
        # Returns when all that programs have changed so far is committed, in all shards.
        self.publish: Callable[[], Awaitable[None]] | None = None
        # Raises Failure if that user's present call must change nothing: see `forfeited`.
        self.admit: Callable[[Credentials], None] | None = None
        self._forfeited: dict[Holding, None] = {}
        self._spare = 0  # how many more locks there may be before they are counted again
        self._number = 0
        self._looked_at = env.clock.monotonic()  # for idle files
        self._connection: Connection | None = None  # on which the leader knows what is held

    # -- what programs want

    def take_at_once(self, inode: int, lock: Lock) -> bool:
        """Take the lock if it is free, and only if this client decides on it alone."""
        file = self._files.get(inode)
        if file is None or not (file.kept and self._leases.valid()) or file.turn.locked():
            return False
        self._require_space(inode)
        held = _before(file.held, lock)
        if first_conflict(lock, held) is not None:
            return False
        if not lock.exclusive:
            self._note_release(file, lock.kind, lock.owner, lock.start, lock.end)
        file.held = with_lock(held, lock)
        file.is_used = True
        self._files.move_to_end(inode)
        return True

    async def take(self, inode: int, lock: Lock, *, waits: bool) -> None:
        """Take the lock. It replaces its owner's locks on the same bytes.

        With `waits`, this waits until the lock is free. Otherwise it raises EAGAIN. Raises also
        EDEADLK, ENOLCK, and EIO when the session is lost. A cancelled caller does not get the lock.
        """
        self._require_space(inode)
        with self._using(inode) as file:
            if waits:
                await self._wait_for(file, lock)
            elif not await self._try(file, lock, waits=False):
                raise os_failure(errno.EAGAIN, f"inode {inode} is locked")

    def _require_space(self, inode: int) -> None:
        """Raise ENOLCK if programs hold more locks than could be reported to a new leader.

        A new lock may split another one, so it counts as two. The locks are counted anew only when
        there may be too many.
        """
        self._spare -= 2
        if self._spare < 0:
            held = sum(len(file.held) for file in self._files.values())
            self._spare = self._limits.held_locks - held
            if self._spare <= 0:
                raise os_failure(errno.ENOLCK, f"inode {inode}: programs here hold {held} locks")

    async def _wait_for(self, file: _File, lock: Lock) -> None:
        had = is_reported = False
        file.since.setdefault(lock, self._env.clock.monotonic())
        try:
            while not had:
                free = file.free.next()
                had = await self._try(file, lock, waits=True, is_reported=is_reported)
                if not had:
                    came = await self._env.clock.wait(free, self._limits.lock_retry_s)
                    is_reported = came and file.reported
        finally:
            file.since.pop(lock, None)
            if not had and lock in file.waiting:
                file.waiting.remove(lock)
                # The leader hears of it before this program goes on. Otherwise it might see a
                # deadlock where nobody waits any more.
                with trio.CancelScope(shield=True):
                    await self._until_reported(self._report_later(file))

    async def _until_reported(self, reported: trio.Event) -> None:
        """Wait until the leader knows, but not for long: `_report_later` goes on in any case."""
        await self._env.clock.wait(reported, self._limits.metadata_timeout_s)

    async def _try(
        self, file: _File, lock: Lock, *, waits: bool, is_reported: bool = False
    ) -> bool:
        """Return whether the lock was taken. `is_reported`: the leader knows of the waiter."""

        async def work() -> bool:
            if waits and lock not in file.waiting:
                file.waiting.append(lock)
            had = await self._get(file, lock, waits=waits, is_reported=is_reported)
            if had and lock in file.waiting:
                file.waiting.remove(lock)
            return had

        return await self._in_turn(file, work)

    async def _in_turn[T](self, file: _File, work: Callable[[], Awaitable[T]]) -> T:
        """Do work that asks the leader. Once begun, it ends even if the caller is cancelled."""

        async def run() -> T:
            try:
                return await work()
            finally:
                file.turn.release()

        await file.turn.acquire()
        return await run_shielded(self._nursery, run, waits=True)

    async def _get(self, file: _File, lock: Lock, *, waits: bool, is_reported: bool) -> bool:
        if not lock.exclusive:
            self._note_release(file, lock.kind, lock.owner, lock.start, lock.end)
        before, file.held = file.held, _before(file.held, lock)
        if first_conflict(lock, file.held) is not None:
            if is_reported or not waits:
                if file.held != before and not file.kept:
                    await self._report(file)
                return False
        elif file.kept:
            await self._until_valid(file)
            if file.kept:
                file.held = with_lock(file.held, lock)
                return True
        return (await self._report(file, lock, waits=waits)).in_the_way is None

    async def _until_valid(self, file: _File) -> None:
        patience_s = math.inf if self._leader.is_patient else self._limits.retry_for_s
        with self._env.clock.move_on_after(patience_s) as scope:
            await self._leases.until_valid()
        if scope.cancelled_caught:
            text = f"inode {file.inode}: no leader answered for {patience_s:.0f} s"
            raise Failure(Code.UNAVAILABLE, text)

    async def find(self, inode: int, lock: Lock) -> Lock | None:
        """Return a lock that conflicts with this one: F_GETLK."""
        with self._using(inode) as file:

            async def work() -> Lock | None:
                found = first_conflict(lock, file.held)
                if found is not None or (file.kept and self._leases.valid()):
                    return found
                return (await self._report(file, lock, asks=True)).in_the_way

            return await self._in_turn(file, work)

    def drop(
        self, inode: int, kind: LockKind, owner: int, start: int = 0, end: int = ENDLESS
    ) -> Callable[[], Awaitable[None]] | None:
        """Release the owner's locks on these bytes.

        Programs here can take them at once. The function that is returned waits until other clients
        can, too.
        """
        if self._forfeited:
            self._forfeited.pop((inode, kind, owner), None)
        file = self._files.get(inode)
        if file is None:
            return None
        held = without(file.held, kind, owner, start, end)
        if held == file.held:
            return None
        if len(held) > len(file.held):  # one was split
            self._require_space(inode)
        self._note_release(file, kind, owner, start, end)
        file.held = held
        if file.kept and not file.turn.locked():
            return None
        return partial(self._until_reported, self._report_later(file))

    # -- what the holders of exclusive locks have changed

    def _note_release(self, file: _File, kind: LockKind, owner: int, start: int, end: int) -> None:
        """The owner is about to give up these bytes, or to share them."""
        for one in file.held if self.publish else ():
            is_own = one.exclusive and one.owner == owner and one.kind == kind
            if is_own and one.start < end and start < one.end:
                file.releases, file.released_at = file.releases + 1, self._leases.session.mark()
                file.claim = file.claim or FileLocks(file.inode, file.kept, file.held)
                return

    async def _until_published(self, file: _File) -> None:
        """The file must not be kept, or releases might never end. It outlasts its caller."""

        async def publish(done: trio.Event) -> None:
            try:
                releases = file.releases
                if self.publish:
                    await self.publish()
                if releases == file.releases:
                    file.claim = None
            finally:
                file.published = None
                done.set()
                self._release(file)

        while file.claim and not file.lost:
            if file.published is None:
                file.published = trio.Event()
                file.users += 1
                self._nursery.start_soon(publish, file.published)
            await file.published.wait()

    # -- the leader

    async def _report(
        self,
        file: _File,
        wanted: Lock | None = None,
        *,
        waits: bool = False,
        asks: bool = False,
        keeps: bool = True,
        patience_s: float | None = None,
    ) -> LocksChanged:
        """Report to the leader what is held and wanted. Only in turn.

        A lock that the leader grants counts from the moment when the answer arrives. It does not
        count if the held locks were reported anew meanwhile: that report did not contain the lock.

        With `patience_s` the caller repeats a call that fails. Otherwise the held locks are
        reported later, because the leader may have granted a lock that nobody has.
        """
        counts, session = False, self._leases.session

        def message() -> ChangeLocks:
            nonlocal session
            session = self._leases.session
            _must_not_be_lost(file)
            self._number += 2
            file.number = self._number
            waiting = tuple(lock for lock in file.waiting if not waits or lock != wanted)
            now = self._env.clock.monotonic()
            return ChangeLocks(
                session=session.number,
                inode=file.inode,
                number=self._number,
                held=_claimed(file).held,
                waiting=waiting,
                wanted=wanted,
                waits=waits,
                asks=asks,
                keeps=keeps,
                waited_ms=int(1000 * (now - file.since.get(wanted, now))) if wanted else 0,
            )

        def arrived(connection: Connection, answer: LocksChanged) -> None:
            nonlocal counts
            counts = connection is self._connection and not file.lost
            if not counts:
                return
            had = wanted is not None and answer.in_the_way is None and not asks
            file.kept, file.reported = answer.kept, True
            file.number += had or answer.kept
            if wanted is not None and had:
                file.held = with_lock(file.held, wanted)
            if claim := file.claim:
                held = with_lock(claim.held, wanted) if wanted and had else claim.held
                file.claim = FileLocks(file.inode, answer.kept, held)

        file.kept = False
        await self._until_published(file)
        while not counts:
            try:
                ask = partial(self._leader.ask, retry_for_s=patience_s, arrived=arrived)
                answer = await ask(message, LocksChanged)
            except Failure as failure:
                if failure.code is Code.NO_SESSION and not file.lost:
                    self._session_is_over(session)
                    if session.is_over and not file.lost:
                        continue  # a mount's next session inherits the locks
                if failure.retryable and patience_s is None:
                    self._report_later(file)
                raise
        return answer

    def _report_later(self, file: _File, *, keeps: bool = True) -> trio.Event:
        """Report the held locks, however long that takes. The event is set when it knows."""
        reported = trio.Event()

        async def report() -> None:
            try:
                while not await self._report_once(file, keeps=keeps):
                    await self._env.clock.sleep(self._limits.lock_retry_s)
            finally:
                reported.set()
                self._release(file)

        if file.lost:
            reported.set()
        else:
            file.users += 1
            self._nursery.start_soon(report)
        return reported

    async def _report_once(self, file: _File, *, keeps: bool) -> bool:
        """Return whether nothing is left to report. Others have their turn between two calls."""
        async with file.turn:
            if file.lost or (file.kept and keeps):
                return True
            try:
                patience_s = self._limits.metadata_timeout_s
                await self._report(file, keeps=keeps, patience_s=patience_s)
            except Failure as failure:
                log.debug("locks of inode %d: not reported: %s", file.inode, failure.message)
                return not failure.retryable
            return True

    def handlers(self) -> Handlers:
        return {RecallLocks: self._recall, LockFree: self._free}

    async def _recall(self, request: Request) -> LocksReturned:
        """Give the decision back. Not in turn: that might wait for the client that wants a lock."""
        message: RecallLocks = request.message
        with self._using(message.inode) as file:
            await self.up_to_date()
            while file.claim and not file.lost:
                file.kept = False
                await self._until_published(file)
            if request.connection is not self._connection:  # the locks are being reported anew
                text = f"inode {message.inode}: the held locks must be reported to the leader first"
                raise Failure(Code.UNAVAILABLE, text)
            file.kept = False
            return LocksReturned(file.number, file.held, tuple(file.waiting))

    def _free(self, request: Request) -> None:
        message: LockFree = request.message
        if message.inode in self._files:
            self._files[message.inode].free.notify_all()

    def return_idle(self) -> None:
        """Stop keeping the locks of files that no program has locked for a while.

        A silent session that keeps any is ended when another client has to wait for it.
        """
        now = self._env.clock.monotonic()
        if now - self._looked_at < IDLE_S:
            return
        self._looked_at = now
        for file in self._files.values():
            if file.kept and not (file.is_used or file.users or file.held):
                self._report_later(file, keeps=False)
            file.is_used = bool(file.held)

    # -- sessions

    def held(self, inode: int) -> Locks:
        return self._files[inode].held if inode in self._files else ()

    def holds_any(self) -> bool:
        return any(file.held for file in self._files.values())

    async def inherit(self, predecessor: int, locks: tuple[FileLocks, ...]) -> None:
        """Take over the locks of a dead client's session, before any other. Raises ENOLCK."""

        def arrived(*_: object) -> None:
            self.adopt(locks)

        def message() -> InheritLocks:
            return InheritLocks(self._leases.session.number, predecessor, locks)

        await self._leader.ask(message, Done, arrived=arrived)

    def introducing(self) -> tuple[FileLocks, ...]:
        """Return what a new leader has to know first. Its answers count after `introduced`."""
        self._connection = None
        for file in self._files.values():
            file.reported = False
        return tuple(one for one in map(_claimed, self._files.values()) if one.kept or one.held)

    def introduced(self, connection: Connection) -> None:
        """The leader on this connection knows what is held, but not yet who waits."""
        self._connection = connection
        for file in self._files.values():
            file.free.notify_all()

    def leave(self, session: ClientSession) -> tuple[tuple[FileLocks, ...], list[int]]:
        """Return the locks that a mount's next session needs, and the files whose locks guard
        changes (J12).

        A released lock still counts until its changes are committed. While a program has another
        lock of that file, the kernel may have more of them.
        """
        needed, guarding = [], []
        for file in self._files.values():
            has_changes = file.claim is not None and session.lacks_changes_before(file.released_at)
            file.claim, file.released_at = file.claim if has_changes or file.held else None, (0, 0)
            claimed = _claimed(file)
            if held := EVERY_LOCK if file.claim and claimed.kept else claimed.held:
                needed.append(FileLocks(file.inode, False, held))
            if has_changes or any(lock.exclusive for lock in file.held):
                guarding.append(file.inode)
        return tuple(needed), guarding

    def adopt(self, locks: tuple[FileLocks, ...]) -> None:
        """The leader has given these locks to this client, which has no others."""
        for one in locks:
            self._files[one.inode] = _File(one.inode, one.held, number=self._number + 1)

    def lose(self, *, keeps_held: bool = False) -> None:
        """The session is over. With `keeps_held`, `keep_only` says later which locks are lost."""
        self._connection = None
        for file in self._files.values():
            file.kept = False
        self._forfeit([] if keeps_held else list(self._files))

    def keep_only(self, inodes: Container[int]) -> None:
        """All locks that programs hold in other files are lost."""
        locked = (at for at, file in self._files.items() if file.held or file.claim)
        lost = [at for at in locked if at not in inodes]
        for at in lost:
            exclusive = (one for one in self._files[at].held if one.exclusive)
            self._forfeited |= {(at, one.kind, one.owner): None for one in exclusive}
        self._forfeit(lost)

    def forfeited(self) -> Collection[Holding]:
        """Who has lost an exclusive lock with a mount's session, and has not released it yet."""
        return self._forfeited

    def _forfeit(self, inodes: list[int]) -> None:
        for file in map(self._files.pop, inodes):
            file.lost, file.held = True, ()
            file.free.notify_all()

    # -- inside

    @contextmanager
    def _using(self, inode: int) -> Iterator[_File]:
        file = self._files.get(inode)
        if file is None:
            file = self._files[inode] = _File(inode, number=self._number + 1)
        file.users += 1
        file.is_used = True
        try:
            yield file
        finally:
            self._release(file)

    def _release(self, file: _File) -> None:
        file.users -= 1
        self._tidy(file)

    def _tidy(self, file: _File) -> None:
        """Drop a file without locks. Of too many files, give the decision on the oldest back."""
        if file.lost or file.users:
            return
        if not (file.held or file.waiting or file.kept or file.claim):
            self._files.pop(file.inode, None)
        if len(self._files) > self._limits.kept_locks:
            oldest = next(iter(self._files.values()))
            self._files.move_to_end(oldest.inode)
            if oldest.kept and not oldest.held:
                self._report_later(oldest, keeps=False)


def _must_not_be_lost(file: _File) -> None:
    if file.lost:
        text = f"inode {file.inode}: its locks are lost with the session"
        raise Failure(Code.NO_SESSION, text, errno=errno.EIO)


def _claimed(file: _File) -> FileLocks:
    """What the leader is told. Nobody else gets any lock of a file that is kept."""
    if file.claim and not file.claim.kept:
        return file.claim
    return FileLocks(file.inode, file.kept or file.claim is not None, file.held)


def _before(held: Locks, lock: Lock) -> Locks:
    """What is held when the lock is tried: flock(2) first releases a lock that it replaces."""
    if lock.kind != LockKind.WHOLE:
        return held
    others = without(held, lock.kind, lock.owner)
    is_same = any(one not in others and one.exclusive == lock.exclusive for one in held)
    return held if is_same else others
