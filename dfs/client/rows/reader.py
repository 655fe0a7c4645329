"""Answers queries about the namespace from cached rows, and fetches the rows that are missing.

A question is a function over rows (`dfs.rules.namespace.queries`). If the rows held under leases do
not suffice, the client asks the leader for all that the question needs, and answers from those rows
alone: so the answer is true of one moment, with or without leases. The leader does not know
uncommitted changes. So these are committed first, and meanwhile nothing is changed here.
"""

import errno
import stat
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from itertools import count

import msgspec

from dfs.client.masters.leader import Leader
from dfs.client.meter import ClientMeter
from dfs.client.rows.cache import HeldRows, Missing
from dfs.client.rows.file_users import LeaseWait
from dfs.client.rows.leases import Leases
from dfs.client.rows.series import Series
from dfs.config import Rpc
from dfs.errors import Code, Failure, ignoring, os_failure
from dfs.messages.common import Attributes
from dfs.messages.rows import GetRows, Rows, Wanted
from dfs.net.rpc import Connection
from dfs.net.rpc.calls import copy_of
from dfs.net.rpc.retry import Backoff
from dfs.rules.namespace import queries, snapshot_inodes
from dfs.rules.namespace.queries import inode_record
from dfs.runtime import Env

ROUNDS = 16  # rounds of fetching rows that a question turns out to need, before it fails
REST_S = 0.1  # local changes pause this long for the leader's answer; doubles with each retry
_LEASE_TRIES = 3  # an answer may come without a lease
_SIBLINGS_MAX = 256  # that follow a look-up
_OWNED_AHEAD_MAX = 128  # files; with their contents they have to fit into one answer
_REMOVED_AHEAD_MAX = 512  # inodes; they also have to fit if all are links with the longest target


class RowReader:
    """The questions of one client."""

    def __init__(
        self,
        env: Env,
        rpc: Rpc,
        leader: Leader,
        leases: Leases,
        meter: ClientMeter,
    ) -> None:
        self._env, self._rpc = env, rpc
        self._leader, self._leases, self._meter = leader, leases, meter
        self._look_ups, self._changes = Series(_SIBLINGS_MAX), Series(_OWNED_AHEAD_MAX)
        self._tree_removals = Series(_REMOVED_AHEAD_MAX)
        # Batches on their way. Programs that work side by side would each ask for nearly the same.
        self._awaiting_siblings: set[int] = set()  # directories
        self._awaiting_ownership: set[int] = set()  # files

    def known[A](self, question: Callable[..., A], *about: object) -> A | None:
        """The answer, or None if the rows cached here do not suffice. Raises its Failure."""
        if not self._leases.valid():
            return None
        try:
            answer = question(self._leases.held, *about)
        except Missing:
            return None
        self._meter.row_hits += 1
        return answer

    async def ask[A](
        self, question: Callable[[HeldRows], A], wanted: Wanted, *, contents_along: int = 0
    ) -> A:
        """The answer to a question about `wanted`. Raises its Failure, or the leader's.

        Up to `contents_along` small files that are likely to be read next come along.
        """
        leases = self._leases
        if leases.valid():
            try:
                answer = question(leases.held)
                self._meter.row_hits += 1
                return answer
            except Missing as missing:
                asks_names = wanted if wanted.following else missing.wanted
            if await self._learn_names(asks_names) and leases.valid():
                with suppress(Missing):
                    return question(leases.held)
        self._meter.row_misses += 1
        leases.turns.note_wanted(wanted.inode)
        asked = {wanted.inode: wanted}
        if contents_along and leases.valid():
            for inode in leases.held.unread_after(wanted.inode, contents_along):
                asked[inode] = Wanted(inode, contents=True)
        return await self._ask(question, wanted.inode, asked)

    async def attributes(self, inode: int) -> Attributes:
        """The inode's row. Raises ENOENT."""
        return await self.ask(partial(queries.attributes, inode=inode), Wanted(inode))

    async def look_up(self, parent: int, name: bytes) -> Attributes:
        """The inode under that name. Siblings come along if a program asks for one after the other.

        Raises ENOENT.
        """
        held, now = self._leases.held, self._env.clock.boottime
        following = 0 if parent in self._awaiting_siblings else self._look_ups.window(now())
        wanted = Wanted(
            parent,
            (name,),
            neighbours=not held.has_names(parent),
            location=True,
            following=following,
        )
        if following:
            self._awaiting_siblings.add(parent)
        try:
            found = await self.ask(partial(queries.lookup, parent=parent, name=name), wanted)
        finally:
            if following:
                self._awaiting_siblings.remove(parent)
        self._look_ups.note(found.inode, now(), has_previous=held.knows_row(found.inode - 1))
        return found

    async def _ask[A](
        self, question: Callable[[HeldRows], A], about: int, asked: dict[int, Wanted]
    ) -> A:
        for _ in range(ROUNDS):
            wanted = tuple(asked.values())
            answer = await self._get_unless_dirty(wanted)
            if answer is None and self._leases.valid():
                with suppress(Missing):  # a listing brings the parent's row, which may be dirty
                    return question(self._leases.held)
            answer = answer or await self._get_after_commit(wanted)
            if self._leases.valid() and all(rows.leased for rows in answer.inodes):
                with suppress(Missing):  # a lease may have been taken back again
                    return question(self._leases.held)
            try:
                return question(_rows_of(answer))
            except Missing as missing:
                asked[missing.wanted.inode] = _both(asked, missing.wanted)
        raise Failure(Code.UNAVAILABLE, f"inode {about} changes faster than it can be read")

    async def own(self, wanted: tuple[Wanted, ...]) -> HeldRows | None:
        """Ask for rows, to change them here. None: this client owns all inodes that it has to own.

        Otherwise the leader's rows are returned. They are true of one moment.
        """
        more = [one for one in wanted if not await self._learn_names(one)]
        answer = await self.fetch(more) if more else Rows(())
        if all(self._leases.owns(one.inode) for one in wanted if one.own and not one.along):
            return None
        return _rows_of(answer)

    def changed_next(
        self, inode: int, *, in_any_order: bool = False, removes_tree: bool = False
    ) -> list[Wanted]:
        """Files to own along with this one, because a program seems to change them one by one.

        Otherwise each would cost a request, and a recall at every client that knows it.
        `removes_tree`: more files come along, and directories and links, too.
        """
        leases, row = self._leases, self._leases.held.inode(inode)
        if row is None or stat.S_ISDIR(row.mode) or inode in self._awaiting_ownership:
            return []
        series = self._tree_removals if removes_tree else self._changes
        window = series.note(
            inode,
            self._env.clock.boottime(),
            has_previous=leases.is_owner(inode - 1),
            in_any_order=in_any_order,
        )
        return [
            Wanted(other, own=True, along=True)
            for other in leases.held.files_after(inode, window, any_type=removes_tree)
            if not (leases.owns(other) or leases.is_changing(other))
            and other not in self._awaiting_ownership
        ]

    async def own_if_expected(self, inode: int) -> None:
        """Ask for ownership of a contended inode, not just a lease, if a change is likely next."""
        if self._leases.turns.expects_change(inode):
            with self._leases.turns.guessing(inode):
                await self.take_turn(inode)

    async def take_turn(self, inode: int) -> None:
        """Wait in the queue of a contended inode. The caller must then check that it owns it.

        The caller may keep the directory locked in the caches. So it does not wait if a recall
        could need that lock.
        """
        leases = self._leases
        leases.turns.note_wanted(inode)
        await leases.until_released(inode)
        is_cached = leases.held.has_names(inode) and leases.caches.holds(inode)
        if is_cached or leases.is_owner(inode) or leases.is_changing(inode):
            return
        with (
            ignoring(errno.EROFS),  # at a mirror, or in a volume that moves
            leases.waits.waiting(inode, own=True, now=self._env.clock.monotonic()) as wait,
        ):
            await self._ask_in_queue(inode, wait, own=True)

    async def _learn_names(self, wanted: Wanted) -> bool:
        """Ask for names of a directory that this client owns. Returns whether they are known now.

        Changes need not be committed first, because they are not about these names.
        """
        leases, directory, names = self._leases, wanted.inode, wanted.names
        if not names or wanted.listing or not leases.owns(directory):
            return False
        message = GetRows(leases.session.number, (wanted,))
        with leases.turns.waiting(directory):
            await self._leader.ask(lambda: message, Rows, arrived=leases.arrived)
        return all(leases.held.find_name(directory, name) is not None for name in names)

    async def begin_write(self, inode: int) -> None:
        """Return once this client may write to the file, until `Writes.end`."""
        leases = self._leases
        leases.turns.note_wanted(inode)
        for attempt in count():
            await leases.writes.until_allowed(inode)
            if leases.writes.begin(inode):
                return
            if attempt > 1:  # another client is changing it, for a moment only
                await Backoff(self._env, self._rpc).wait()
            await leases.until_released(inode)
            if leases.writes.begin(inode):
                return
            if leases.is_owner(inode):  # it must not queue behind those that wait for it
                self._check_write(inode, await self.fetch((Wanted(inode, own=True),)))
                continue
            if next_ones := [] if attempt else self.changed_next(inode):
                await self.fetch(map(self._with_contents, (Wanted(inode, own=True), *next_ones)))
                continue
            with leases.waits.waiting(inode, own=True, now=self._env.clock.monotonic()) as wait:
                self._check_write(inode, await self._ask_in_queue(inode, wait, own=True))

    def _with_contents(self, wanted: Wanted) -> Wanted:
        """Also ask for a small file's bytes, which a write needs, unless a credential is in use."""
        leases = self._leases
        if leases.rights is not None or leases.held.has_contents(wanted.inode):
            return wanted
        return msgspec.structs.replace(wanted, contents=True)

    def _check_write(self, inode: int, rows: Rows) -> None:
        _must_exist(inode, rows)
        if self._leases.rights is not None:
            self._leases.rights.check_write(inode, inode_record(_rows_of(rows), inode))

    async def ask_for_lease(self, inode: int) -> bool:
        """Wait in the queue of an open file. Returns whether to pause before the next attempt.

        The caller must then check `Leases.covers`. Raises ENOENT.
        """
        leases = self._leases
        with leases.waits.waiting(inode, own=False, now=self._env.clock.monotonic()) as wait:
            if leases.is_owner(inode) and not leases.valid():
                await self.fetch((Wanted(inode),))  # raises if there is no leader
                return not leases.covers(inode)
            for attempt in range(_LEASE_TRIES):
                if attempt:
                    await Backoff(self._env, self._rpc).wait()
                rows = await self._ask_in_queue(inode, wait, own=False)
                if leases.covers(inode):
                    return False
                _must_exist(inode, rows)
                if not leases.valid() or any(one.leased for one in rows.inodes):
                    return True
            if not wait.is_recalled:
                leases.waive(inode)
                leases.waits.note_granted(inode, own=False)
        return False

    async def _ask_in_queue(self, inode: int, wait: LeaseWait, *, own: bool) -> Rows:
        """Ask for a lease once no other task does. If that task's request fails, so does this."""
        while wait.is_asking:
            await wait.asked.wait()
            if wait.failure is not None:
                raise copy_of(wait.failure)
        wanted = Wanted(inode, own=own, waits=True)
        if own:  # it is not always known here whether the inode is a file or a directory
            since_cookie = self._leases.kept_names.cookie(inode)
            wanted = self._with_contents(msgspec.structs.replace(wanted, since_cookie=since_cookie))

        def make() -> GetRows:
            wait.is_recalled = False
            waited_ms = int(1000 * (self._env.clock.monotonic() - wait.since))
            return GetRows(self._leases.session.number, (wanted,), waited_ms)

        wait.is_asking, wait.failure = True, None
        try:
            return await self._leader.ask(make, Rows, arrived=self._leases.arrived)
        except Failure as failure:
            wait.failure = failure
            raise
        finally:
            self._leases.idle.may_own |= own  # also if the answer was missed
            wait.is_asking = False
            wait.asked.notify_all()

    async def fetch(self, wanted: Iterable[Wanted]) -> Rows:
        """The leader's rows, with all changes that were made here. Leased ones are held, too.

        Changes pause meanwhile, but only for `rest_s` at a time: the leader may wait for a client
        that is silent.
        """
        wanted = tuple(wanted)
        ahead = [one.inode for one in wanted if one.own and one.along]
        self._awaiting_ownership.update(ahead)
        try:
            return await self._get_unless_dirty(wanted) or await self._get_after_commit(wanted)
        finally:
            self._awaiting_ownership.difference_update(ahead)

    async def _get_unless_dirty(self, wanted: tuple[Wanted, ...]) -> Rows | None:
        is_dirty = any(self._leases.is_dirty(one.inode) for one in wanted)
        return None if is_dirty else await self._get(wanted)

    async def _get_after_commit(self, wanted: tuple[Wanted, ...]) -> Rows:
        rows, rest_s = None, REST_S
        while rows is None:
            with self._leases.changes_paused():
                await self._leases.session.commits.drained()
                with self._env.clock.move_on_after(rest_s) as scope:
                    rows = await self._get(wanted)
            if scope.cancelled_caught:
                rows = await self._get(wanted)
                rest_s *= 2  # a slow client may have got the rows back meanwhile
        return rows

    async def fetch_along(self, wanted: Sequence[Wanted]) -> None:
        """Ask for rows that no program needs yet. Those that come with leases are held."""
        leases = self._leases
        await self._leader.ask(
            lambda: GetRows(leases.session.number, tuple(wanted)), Rows, arrived=leases.arrived
        )

    async def _get(self, wanted: tuple[Wanted, ...]) -> Rows | None:
        """The leader's rows; None if they may lack a change that was made here meanwhile."""
        leases, changing = self._leases, dict[int, None]()

        def arrived(connection: Connection, rows: Rows) -> None:
            changing.update((r.inode, None) for r in rows.inodes if leases.is_changing(r.inode))
            leases.arrived(connection, rows)

        may_last = any(
            snapshot_inodes.is_history(one.inode) for one in wanted
        )  # `master.state.snapshots.scans`
        try:
            rows = await self._leader.ask(
                lambda: GetRows(leases.session.number, wanted),
                Rows,
                arrived=arrived,
                may_last=may_last,
            )
        finally:
            leases.idle.may_own |= any(one.own for one in wanted)  # also if the answer was missed
        overtaken = not all(map(leases.is_changing, changing))
        return None if overtaken or any(leases.is_dirty(r.inode) for r in rows.inodes) else rows


async def by_halves[A](limit: int, ask: Callable[[int], Awaitable[A]]) -> A:
    """The answer for a page of so many entries, or of fewer if their rows are too large."""
    while True:
        try:
            return await ask(limit)
        except Failure as failure:
            if failure.code is not Code.TOO_LARGE or limit == 1:
                raise
        limit = -(-limit // 2)


def _must_exist(inode: int, answer: Rows) -> None:
    if any(rows.inode == inode and not rows.row for rows in answer.inodes):
        raise os_failure(errno.ENOENT, f"inode {inode}")


def _rows_of(answer: Rows) -> HeldRows:
    """The rows of one answer, and no others."""
    fetched = HeldRows()
    for rows in answer.inodes:
        fetched.take(rows)
    return fetched


def _both(asked: dict[int, Wanted], more: Wanted) -> Wanted:
    """All that is wanted of an inode."""
    before = asked.get(more.inode)
    if before is None:
        return more
    return msgspec.structs.replace(
        before,
        names=(*before.names, *more.names),
        listing=max(before.listing, more.listing),
        after_cookie=more.after_cookie if more.listing else before.after_cookie,
        by_name=more.by_name if more.listing else before.by_name,
        after_name=more.after_name if more.listing else before.after_name,
        xattrs=before.xattrs or more.xattrs,
        contents=before.contents or more.contents,
    )
