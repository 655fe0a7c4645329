"""Applies namespace changes locally, by the masters' rules, to rows that this client owns.

The client answers a change at once if it owns every inode whose rows the change touches, and has
leases on all other rows that the rules look at. The change then waits in the session's commit queue
(`dfs.client.masters.commit_queue`). The masters carry it out again on the same rows, under the same
number and time. The client first asks for what it does not own. If it cannot get that, because
other clients change it too, the leader carries out the operation.
"""

import errno
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any, NamedTuple

from msgspec.structs import replace

from dfs.client.masters.session import ClientSession
from dfs.client.replay.journal import Found, found_by
from dfs.client.rows.cache import HeldRows, Missing
from dfs.client.rows.inode_numbers import Numbers
from dfs.client.rows.leases import Leases
from dfs.client.rows.quotas import QuotaReservations
from dfs.client.rows.reader import RowReader
from dfs.errors import os_failure
from dfs.messages.common import Attributes, Done
from dfs.messages.metadata import Numbered
from dfs.messages.operations import (
    CREATING,
    GROWING,
    AllocateChunks,
    ChargeDirectory,
    CloneChunks,
    CommitWrite,
    InheritQuota,
    MakeJunction,
    Operation,
    RemoveDirectory,
    RemoveJunction,
    Rename,
    SetAttributes,
    SetBirthTimes,
    SetClass,
    SetContents,
    SetQuota,
    Unlink,
    named,
)
from dfs.messages.rows import Wanted
from dfs.rules.namespace import extents
from dfs.rules.namespace.operations import RULES
from dfs.rules.namespace.quotas import Use
from dfs.rules.namespace.records import Inode
from dfs.rules.namespace.rows import Rows
from dfs.rules.namespace.tables import EXTENTS

OF_FILE = (CommitWrite, SetContents, AllocateChunks, SetAttributes)  # recalls may wait for these
OF_WRITES = (CommitWrite, SetContents, AllocateChunks)  # a pause waits for these
REMOVING = (Unlink, RemoveDirectory)
# These need more than rows.
_FOR_THE_LEADER = (
    SetBirthTimes,
    ChargeDirectory,
    CloneChunks,
    SetQuota,
    InheritQuota,
    SetClass,
    MakeJunction,
    RemoveJunction,
)
ROUNDS = 4  # rounds of asking for rows, before the leader carries out the operation
SERIES_NS = 10**9  # after an rmdir, removals count as that of a tree for so long


class _Kind(NamedTuple):
    """All that `perform` needs to know of an operation's class, found by one look-up."""

    rule: Callable[[Rows, Any], Attributes | Done]
    creates: bool
    grows: bool


_KINDS = {
    operation: _Kind(rule, operation in CREATING, operation in GROWING)
    for operation, rule in {**RULES, AllocateChunks: extents.allocate}.items()
    if operation not in _FOR_THE_LEADER
}


@dataclass(slots=True)
class Extents:
    """The chunks of an open file, for an operation that may change them. Only the file knows them.

    `known` returns them as rows, in order; None if they are not known after all. `changed` is what
    the operation has changed of them.
    """

    known: Callable[[], Mapping[bytes, bytes] | None]
    changed: Mapping[bytes, bytes | None] = field(default_factory=dict)


class Repeated(NamedTuple):
    """An operation of an earlier session: the number of its new inode, and its condition.

    With the `number` 0, a new inode gets the next one of this session. `check` gets the rows that
    the operation finds now, and may raise Failure.
    """

    number: int
    check: Callable[[Found], None]


class _RowsHere(Rows):
    """Rows with inodes that need not be decoded for each operation."""

    __slots__ = ()
    _tables: HeldRows

    def _stored(self, number: int) -> Inode | None:
        return self._tables.copy_of(number)


class LocalChanges:
    """Carries out the operations of one client."""

    def __init__(
        self, leases: Leases, rows: RowReader, numbers: Numbers, quotas: QuotaReservations
    ) -> None:
        self._leases, self._rows, self._numbers, self._quotas = leases, rows, numbers, quotas
        self._last_rmdir_ns = 0

    async def perform(
        self,
        operation: Operation,
        *,
        session: ClientSession | None = None,
        extents: Extents | None = None,
        repeated: Repeated | None = None,
    ) -> Attributes | Done | None:
        """Return the answer; None if the leader has to carry out the operation. Raises its refusal.

        An operation that belongs to a `session` is not carried out in a later one: NO_SESSION.
        """
        kind = _KINDS.get(type(operation))
        if kind is None or (type(operation) is AllocateChunks and not operation.first_handle):
            return None
        if self._leases.rights is not None:
            operation = self._leases.rights.checked(operation)
        if self._leases.session.commits.is_full:
            await self._leases.session.commits.wait_for_space()
        wanted: dict[int, Wanted] = {}
        has_queued = False
        for _ in range(ROUNDS + 1):  # one may be spent in a queue
            if self._leases.is_paused:
                inode = operation.inode if isinstance(operation, OF_FILE) else 0
                if not await self._leases.until_resumed(inode):
                    return None
            if not self._leases.valid():
                return None
            if self._leases.writes.are_held and not isinstance(operation, OF_WRITES):
                return None
            if session is not None:
                session.must_not_be_over()
            if kind.creates and not ((repeated and repeated.number) or self._numbers.ready()):
                return None
            if kind.grows and self._leases.full:
                if repeated:
                    raise os_failure(errno.ENOSPC, "the masters' disks")
                return None
            outcome = self._try(operation, kind, extents, repeated)
            if isinstance(outcome, Use):
                await self._quotas.take(outcome)
                continue
            if not isinstance(outcome, list):
                return outcome  # in the step in which the rows change: see `WriteBack.make_part`
            if not (wanted or has_queued) and (directory := self._queued_for(operation)):
                has_queued = True
                await self._watched(operation, partial(self._rows.take_turn, directory))
                continue
            wanted = wanted or self._first_wanted(operation)
            for more in outcome:
                before = wanted.setdefault(more.inode, more)
                if more.names and not before.names:  # they were known, and have been recalled
                    wanted[more.inode] = replace(before, names=more.names, along=False)
            missing = {more.inode for more in outcome}
            asked = (one for one in wanted.values() if one.inode in missing or not self._has(one))
            fetched = await self._own(operation, tuple(asked))
            if fetched is not None:
                if repeated or not isinstance(operation, OF_FILE):
                    self._raise_refusal(operation, self._spare(kind, repeated), kind, fetched)
                    self._note_denied(operation)
                return None
        return None

    def set_contents_at_once(self, operation: SetContents, session: ClientSession) -> bool:
        """Like `perform`, for a caller that has begun a write. False if that would have to wait."""
        leases = self._leases
        if session.is_over or session.commits.is_full or leases.is_paused or leases.full:
            return False
        if leases.rights is not None:
            operation = leases.rights.mapped(operation)
        return isinstance(self._try(operation, _KINDS[SetContents], None), Done)

    def _spare(self, kind: _Kind, repeated: Repeated | None) -> int:
        """The number for the operation's new inode; 0 for none."""
        if not kind.creates:
            return 0
        return (repeated and repeated.number) or self._numbers.next()

    def _raise_refusal(
        self, operation: Operation, number: int, kind: _Kind, fetched: HeldRows
    ) -> None:
        """Raise the Failure with which the operation ends on these rows, if it does.

        The rows are true at this moment. That is enough for a refusal: it changes nothing, so it
        needs no ownership.
        """
        if kind.creates and not number:
            return  # the leader will decide
        with suppress(Missing):
            kind.rule(_RowsHere(fetched, self._leases.now_ns(), number), operation)

    def _queued_for(self, operation: Operation) -> int:
        """The contended directory in whose queue the operation has to wait; 0 for none."""
        leases, directories = self._leases, _directories_of(operation)
        if len(directories) != 1:
            leases.turns.note_move(directories)
            return 0
        (directory,) = directories
        is_queued = leases.turns.takes_turns(directory) and not leases.is_owner(directory)
        return directory if is_queued else 0

    def _note_denied(self, operation: Operation) -> None:
        directories = _directories_of(operation)
        if len(directories) == 1 and not self._leases.is_owner(directories[0]):
            self._leases.turns.note_denied(directories[0])

    async def _own(self, operation: Operation, wanted: tuple[Wanted, ...]) -> HeldRows | None:
        """Ask for what the operation needs; see `RowReader.own`."""
        own, directories = partial(self._rows.own, wanted), _directories_of(operation)
        if len(directories) != 1:  # or two clients could keep one directory each
            return await self._watched(operation, own)
        with self._leases.turns.waiting(directories[0]):
            return await self._watched(operation, own)

    async def _watched[T](self, operation: Operation, wait: Callable[[], Awaitable[T]]) -> T:
        """Wait for other clients.

        Raises ESTALE if the operation has to begin again, because it keeps something locked in the
        caches that has to be invalidated.
        """
        attempt = self._leases.caches.attempt(operation)
        if attempt is None:
            return await wait()
        with attempt.watched():
            return await wait()
        raise attempt.begin_again()

    def _has(self, wanted: Wanted) -> bool:
        """Whether this client owns all of it. To ask again would wait until that is committed."""
        find_name = self._leases.held.find_name
        known = all(find_name(wanted.inode, name) is not None for name in wanted.names)
        return known and self._leases.owns(wanted.inode)

    async def allocate(self, operation: AllocateChunks, known: int) -> bool:
        """Give a file another chunk. False: only the leader can do it.

        The caller has to know all chunks that the file has: `known` is their number.
        """
        inode = operation.inode
        if not self._leases.may_commit(inode) or self._leases.count_extents(inode) != known:
            return False
        return await self.perform(operation) is not None

    def _first_wanted(self, operation: Operation) -> dict[int, Wanted]:
        """The inodes and names in the operation, to be asked for together if anything is missing.

        A program that removes a file mostly removes others next, so the names beside it are asked
        for, too. A name is left out if its inode has changes: they would have to be committed.
        """
        held, removes = self._leases.held, isinstance(operation, REMOVING)
        about, wanted = named(operation), dict[int, Wanted]()
        for inode, all_names in about.items():
            names = tuple(name for name in all_names if not self._leads_to_dirty(inode, name))
            neighbours = bool(names) and (removes or not held.has_names(inode))
            wanted[inode] = Wanted(inode, names, own=True, neighbours=neighbours)
        if removes or isinstance(operation, Rename):  # the inodes with these names change, too
            led_to = (held.lead(where, name) for where in about for name in about[where])
            for inode in filter(None, led_to):
                wanted.setdefault(inode, Wanted(inode, own=True))
        return wanted

    def _leads_to_dirty(self, directory: int, name: bytes) -> bool:
        return self._leases.is_dirty(self._leases.held.lead(directory, name) or 0)

    def _changed_next(
        self, operation: Operation, touched: list[int], lacking: list[int]
    ) -> list[Wanted]:
        """Inodes that are likely to be changed after those of the operation."""
        unlinks = isinstance(operation, Unlink)
        in_tree = unlinks and self._removes_tree(operation)
        files = set(touched if in_tree else lacking).difference(_directories_of(operation))
        if not files or isinstance(operation, OF_WRITES):
            return []
        return self._rows.changed_next(max(files), in_any_order=unlinks, removes_tree=in_tree)

    def _removes_tree(self, unlink: Operation) -> bool:
        """Whether it follows an rmdir, in a directory that no other client keeps changing."""
        if self._leases.now_ns() >= self._last_rmdir_ns + SERIES_NS:
            return False
        return not any(map(self._leases.turns.is_contended, _directories_of(unlink)))

    def _is_for_the_leader(self, inode: Inode) -> bool:
        """Whether an inode loses its last name while it is open here, or has lost it and is closed.

        The leader has to know of the first one, and may be removing the second one.
        """
        if inode.nlink:
            return False
        before = self._leases.held.inode(inode.number)
        was_nameless = before is not None and not before.nlink
        return was_nameless != (inode.number in self._leases.session.opens)

    def _try(
        self,
        operation: Operation,
        kind: _Kind,
        extents: Extents | None,
        repeated: Repeated | None = None,
    ) -> Attributes | Done | list[Wanted] | Use | None:
        """Carry out the operation, or return what is missing: rows, or else a quota reservation.

        None: only the leader can do it.
        """
        leases, held = self._leases, self._leases.held
        now_ns, spare = leases.now_ns(), self._spare(kind, repeated)
        rows = _RowsHere(held, now_ns, spare)
        if extents is not None:
            held.extents = extents.known()
            if held.extents is None:
                return None
        try:
            answer = kind.rule(rows, operation)
        except Missing as missing:
            return [missing.wanted]
        finally:
            held.extents = None
        touched = rows.touched()
        inodes = [inode.number for inode in touched]
        number = spare if spare in inodes else 0  # of the new inode, if there is one
        lacking = [i for i in inodes if i != number and not leases.owns(i)]
        if lacking and not (isinstance(operation, OF_WRITES) and leases.may_commit(lacking[0])):
            next_ones = self._changed_next(operation, inodes, lacking)
            return [Wanted(inode, own=True) for inode in lacking] + next_ones
        if any(map(self._is_for_the_leader, touched)):
            return None
        if repeated:
            repeated.check(found_by(operation, held))
        commit = operation if type(operation) is CommitWrite else None
        needed = self._quotas.needed(touched)
        if needed:
            use = self._quotas.lacking(needed) if commit is None else None  # it has its reservation
            if use is not None:
                return use
            self._quotas.spend(needed, 0 if commit is None else commit.inode)
        if touched:
            if number and not (repeated and repeated.number):
                self._numbers.take()
            self._change(Numbered(0, operation, (), number, now_ns), rows, touched, extents)
        return answer

    def _change(
        self, numbered: Numbered, rows: Rows, touched: list[Inode], extents: Extents | None
    ) -> None:
        """Take the rows that an operation has changed, and have it committed."""
        leases, held, operation = self._leases, self._leases.held, numbered.operation
        session, inodes = leases.session, [inode.number for inode in touched]
        entry = session.journal.change(numbered, held, touched) if session.journal else None
        only_times = type(operation) is CommitWrite and _changes_times(operation, held, touched)
        changes = rows.changes_beside_inodes()
        held.change(touched, changes)
        if numbered.number:
            leases.created(numbered.number)
        if extents is not None:
            extents.changed = changes.get(EXTENTS, {})
        leases.changed(inodes)
        if type(operation) is RemoveDirectory:
            self._last_rmdir_ns = numbered.at_ns
        session.commits.add(numbered, inodes, only_times=only_times, entry=entry)


def _directories_of(operation: Operation) -> list[int]:
    """The directories in which the operation changes names."""
    return [inode for inode, names in named(operation).items() if names]


def _changes_times(commit: CommitWrite, held: HeldRows, touched: list[Inode]) -> bool:
    """Whether the commit changes only times: bytes were written in place of others."""
    if commit.cuts or commit.written or commit.taken:
        return False
    (after,) = touched
    before = held.inode(after.number)
    return before is not None and after == replace(
        before,
        mtime_ns=after.mtime_ns,
        ctime_ns=after.ctime_ns,
        data_version=after.data_version,
    )
