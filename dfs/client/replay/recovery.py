"""Takes a mount from a session that has ended into the next one: rules J8 to J10, J13 and J19.

From `begin` until the hand-over, the mount's own client has no session and sends no request. So
only one recovery runs at a time. Rescues follow in the background, one after the other. So do the
entries that wait for space: a second client applies them, and the mount is one of its "others".
"""

import dataclasses
import errno
import logging
import math
import stat
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from functools import partial

import trio

from dfs.client.client import Client
from dfs.client.file.credit import WriteCredit
from dfs.client.masters.session import UNDONE, ClientSession
from dfs.client.masters.sessions import Sessions
from dfs.client.replay.journal import (
    UNKNOWN_VERSION,
    Change,
    Entry,
    Journal,
    Leftover,
    Origin,
    Write,
)
from dfs.client.replay.postponed import Postponed, names_of
from dfs.client.replay.repetition import CHANGED, LOCK_LOST, Repetition, Unapplied, caller_of
from dfs.client.replay.rescue import Circumstances, Rescue
from dfs.client.replay.unmade_names import UnmadeNames
from dfs.errors import FREEING_S, SAVED_ASIDE, Code, Failure, ignoring
from dfs.messages import operations as ops
from dfs.messages.common import ROOT, Attributes, Done
from dfs.messages.locks import FileLocks
from dfs.messages.metadata import RESCUE_FOLDERS_MAX, Answer
from dfs.messages.remains import DropRemains, Inherit, Inherited
from dfs.net.rpc.calls import copy_of
from dfs.net.rpc.codec import decode
from dfs.rules.levels import REMAINS
from dfs.runtime.broadcast import Broadcast
from dfs.runtime.lock import Lock
from dfs.tasks.parallel import for_each

log = logging.getLogger(__name__)

NO_REMAINS = "the masters have kept nothing of the mount's session"
_NO_SPACE = "its changes found no space"
_AGAIN_S = 0.5  # until a round is repeated that has failed
_SPACE_AGAIN_S = 1.0  # between two attempts of postponed entries
_LATE_S = 0.5  # for further pages, so that all get one rescue folder
_FOLDERS_LOOK_S = 30.0  # between two looks whether rescue folders still exist
_DEPTH_MAX = 64  # of the directories that are remembered above a file


@dataclass(slots=True, eq=False)
class _Case:
    """One recovery."""

    session: ClientSession  # in which programs have worked
    locks: tuple[FileLocks, ...]
    circumstances: Circumstances
    cleaning: int  # as in `Registered`
    repetition: Repetition
    has_remains: bool
    leftovers: list[Leftover]  # of that session, and of the replays that were interrupted
    settled: int = 0  # how many of them `repetition` has got
    broken: dict[int, str] = field(default_factory=dict)  # files whose descriptors fail, and why
    began_at: float = 0.0
    has_credit: bool = True  # until data that a second client has accepted finds no space
    postponed: Postponed = field(default_factory=Postponed)  # by the last attempt that has ended
    attempts: int = 0  # that have begun since the hand-over
    refused: int = 0  # the number of the last one that has ended
    refusals: list[Failure] = field(default_factory=list)  # with which descriptors fail meanwhile

    def numbers_of(self, inode: int) -> list[int]:
        """The inode's number, and those under which `postponed` may still know it."""
        found = [inode]
        for old, new in reversed(self.repetition.numbers.items()):
            if new == found[-1]:
                found.append(old)
        return found


class Recovery:
    """Keeps the journals of one mount's client, and replays them."""

    def __init__(self, client: Client) -> None:
        self._client, self._shared = client, client.shared
        self.rescuer = client  # a router, if the mount has one
        self.objection: Callable[[Client], Awaitable[str]] | None = None  # see `Replays`
        self.top = 0  # likewise
        self._case: _Case | None = None  # that holds the mount's programs
        self.waiting: list[_Case] = []  # those that have postponed entries
        self._attempted = Broadcast()
        self._rescuing = Lock()
        self._unsaved = Counter[int]()  # entries that wait for their rescue, by `_subject`
        self._knows_inodes = True  # as in the last recovery's `Circumstances`
        self._late: list[tuple[Write, Origin]] = []  # see `save_aside`
        self._folders: dict[int, str] = {}  # that rescues have made, and that still exist
        self._unmade = UnmadeNames()
        self._left_out: dict[int, Failure] = {}  # by the inodes of the last replay's conflicts
        self._has_lost = False  # entries that no rescue could save
        self._host = client.shared.description.partition(" ")[0]
        client.shared.sessions.keep_journals(client.new_journal, self._begin)
        client.shared.sessions.rescue_folders = self._newest_folders
        client.shared.recovery = self

    # -- what the client asks

    async def carry_out[O: ops.Operation, A](
        self, attempt: Callable[[O, ClientSession], Awaitable[A]], operation: O
    ) -> A:
        """Carry out a program's change. A replay may forbid it, so it begins again after one.

        The file of a rename or link was written out in the old session, and may be set aside.
        """
        shared, unmade = self._shared, self._unmade
        while True:
            if shared.leader.holds_requests:
                await shared.until_recovered()
            if shared.locking.admit:
                shared.locking.admit(getattr(operation, "caller", ROOT))
            if unmade.makers:
                rights = shared.leases.rights
                unmade.check(rights.mapped(operation) if rights else operation)
            session = shared.sessions.current
            try:
                if self.waiting:
                    answer = await self._attempt_unless_postponed(attempt, operation, session)
                else:
                    answer = await attempt(operation, session)
                break
            except Failure as failure:
                if failure.detail != UNDONE:
                    raise
        if unmade.makers:
            unmade.note_done(operation)
        if shared.sync and session.is_over and type(operation) is not ops.Create:
            # It has waited for its commit (C1). A file that was left out cannot be opened anyway.
            for inode in filter(self._left_out.__contains__, ops.named(operation)):
                raise copy_of(self._left_out[inode])
        return answer

    async def is_settled(self) -> bool:
        """Whether all that was not applied has been saved, and its folders are removed by now."""
        for folder in list(self._folders):
            await self._look_at(folder)
        return not (self._folders or self._unsaved or self._has_lost)

    def unsaved(self) -> int:
        """How many changes and writes wait for a replay or a rescue."""
        leftovers = self._case.leftovers[:1] if self._case else ()
        count = self._unsaved.total() + sum(len(case.postponed.entries) for case in self.waiting)
        return count + sum(len(one.changes) + len(one.writes) for one in leftovers)

    def holds(self, inode: int) -> bool:
        """Whether changes of the file wait for space, or for their rescue."""
        is_postponed = any(inode in case.postponed.inodes for case in self.waiting)
        return is_postponed or inode in self._unsaved

    async def until_rescued(self) -> None:
        await self.until_applied()
        async with self._rescuing:
            pass

    def save_aside(self, write: Write, origin: Origin) -> None:
        """Save pages that were changed before an outage, and cannot be written after it."""
        if not self._late:
            self._shared.nursery.start_soon(self._rescue_late)
        self._late.append((write, origin))
        self._unsaved[write.inode] += 1
        self._report([Unapplied(write, CHANGED)])

    async def _rescue_late(self) -> None:
        async with self._rescuing:
            await self._shared.env.clock.sleep(_LATE_S)
        late, self._late = self._late, []
        known = Circumstances({write.inode: origin for write, origin in late}, {})
        known.knows_inodes = self._knows_inodes
        await self._rescue([Unapplied(write, CHANGED) for write, _ in late], known)

    def _newest_folders(self) -> tuple[str, ...]:
        return tuple(path[-1024:] for path in list(self._folders.values())[-RESCUE_FOLDERS_MAX:])

    # -- the end of a session

    def _begin(self, session: ClientSession, *, is_refused: bool) -> None:
        """Take the journal of a session in the step in which it ends."""
        shared, left = self._shared, session.close_journal(self._client.pending_times())
        origins, (locks, guarding) = self._origins(left), shared.locking.leave(session)
        # A kernel may have changed pages of these files.
        left.versions.known = self._client.expected_versions() | left.versions.known
        repetition = Repetition(left.removed)
        self._case = _Case(
            session=session,
            locks=locks,
            circumstances=Circumstances(origins, repetition.versions.known),
            cleaning=shared.sessions.cleaning,
            repetition=repetition,
            has_remains=shared.sessions.level >= REMAINS and not is_refused,
            leftovers=[left],
            began_at=shared.env.clock.monotonic(),
        )
        # If a locked file is closed already, any user may have had the lock.
        entries: list[Entry] = [*left.writes, *left.changes.values()]
        everybody = [caller_of(entry).uid for entry in entries]
        for inode in guarding:
            self._case.repetition.lockers[inode] = self._client.users_of(inode) or everybody
        shared.leader.hold_requests()
        shared.nursery.start_soon(self._run, self._case)

    def _origins(self, left: Leftover) -> dict[int, Origin]:
        """Those of the inodes that the journal has changed, and of the directories above them."""
        held, origins, directories = self._shared.leases.held, dict(left.origins), list[int]()
        for change in left.changes.values():
            about = ops.named(change.numbered.operation)
            places = [(inode, name) for inode, names in about.items() for name in names]
            directories += (directory for directory, _ in places)
            is_named = len(places) == len(change.found)
            is_named &= type(change.numbered.operation) is not ops.MakeLink
            for at, row in enumerate(change.found):
                if row is not None and not stat.S_ISDIR(row.mode):
                    place = places[at] if is_named else held.place_of(row.number)
                    origins.setdefault(row.number, Origin(*place, row.storage_class))
                elif row is not None:
                    directories.append(row.number)
        for directory in (*directories, *(origin.directory for origin in origins.values())):
            for _ in range(_DEPTH_MAX):
                if directory in origins or (row := held.inode(directory)) is None:
                    break
                name = held.place_of(directory)[1]
                origins[directory] = Origin(row.parent, name, row.storage_class)
                directory = row.parent
        return origins

    # -- the replay

    async def _run(self, case: _Case) -> None:
        heir = await self._rounds(case)
        self._finish(case, heir)
        if heir is not None:
            await self._drop_remains(case)
        if case in self.waiting:
            await self._rounds(case)
            self._end_waiting(case)

    async def _rounds(self, case: _Case) -> Client | None:
        """Return the client that has finished the work; None if the masters refuse it for good."""
        shared, heir = self._shared, None
        while heir is None:
            try:
                heir = await self._round(case)
            except Failure as failure:
                if not (failure.retryable or failure.code is Code.NO_SESSION):
                    self._go_on_without_remains(case, failure.message)
                    break
                log.info("%s: the replay begins again: %s", shared.env.name, failure.message)
                await shared.env.clock.sleep(_AGAIN_S)
        return heir

    async def _drop_remains(self, case: _Case) -> None:
        sessions = tuple(left.predecessor.session for left in case.leftovers)
        case.leftovers, case.settled = [], 0
        if sessions and case.has_remains:
            with ignoring(*Code):  # others push them out in the end
                await self._shared.leader.call(DropRemains(sessions), Done)

    async def _round(self, case: _Case) -> Client | None:
        """Replay in a new session. Returns its client, or None if it has ended. Raises Failure."""
        heir, failure = None, None
        async with trio.open_nursery() as nursery:
            helper = self._helper(case, nursery)
            try:
                await (self._replay if case is self._case else self._catch_up)(case, helper)
                heir = helper
            except Failure as error:
                failure = error
                helper.shared.sessions.lose(helper.shared.sessions.current)
            nursery.cancel_scope.cancel()
        helper.shared.pool.close()
        if failure is not None:
            raise failure
        return heir

    def _helper(self, case: _Case, nursery: trio.Nursery) -> Client:
        shared = self._shared
        config = dataclasses.replace(shared.config, cache_dir="")
        helper = Client(shared.env, config, shared.endpoint, nursery, shared.description)
        helper.stand_in_for(self._client)

        def journal() -> Journal:
            return helper.new_journal(case.repetition.versions)

        def end(session: ClientSession, *, is_refused: bool) -> None:
            assert session.journal is not None
            case.repetition.interrupt(session.journal)
            case.leftovers.append(session.close_journal([]))
            case.has_remains &= not is_refused
            helper.shared.leader.hold_requests()
            nursery.cancel_scope.cancel()

        async def end_if_stuck(credit: WriteCredit, sessions: Sessions) -> None:
            """Its data would keep programs from making room. The journal takes it back."""
            while not credit.is_stuck:
                await shared.env.clock.sleep(_SPACE_AGAIN_S)
            case.has_credit, case.repetition.is_full = False, True
            sessions.lose(sessions.current)

        helper.shared.sessions.keep_journals(journal, end)
        if not case.has_credit:
            helper.shared.sessions.on_credit = lambda _: helper.shared.credit.renew(0)
        nursery.start_soon(end_if_stuck, helper.shared.credit, helper.shared.sessions)
        return helper

    async def _replay(self, case: _Case, helper: Client) -> None:
        shared = helper.shared
        await shared.leader.ready(math.inf)
        shared.nursery.start_soon(shared.sessions.keep)
        if case.has_remains:
            await self._inherit(case, helper)
        if not case.has_remains:
            self._go_on_without_remains(case, NO_REMAINS)
        elif self.objection and (reason := await self.objection(helper)):
            self._apply_nothing(case, reason)
        case.circumstances.was_erased = shared.sessions.cleaning != case.cleaning
        await case.repetition.run(helper)
        self._break_writers(case)
        inodes = [inode for inode in self._client.open_inodes() if inode not in case.broken]
        await for_each(
            inodes, partial(self._reopen, case, helper), at_once=shared.limits.max_in_flight
        )
        await self._sync(case, helper)

    async def _sync(self, case: _Case, helper: Client) -> None:
        for inode, failure in (await helper.sync_written()).items():
            case.repetition.errors.setdefault(inode, failure)
        await helper.shared.quotas.give_back_all()
        await helper.flush_all()

    async def _inherit(self, case: _Case, helper: Client) -> None:
        shared, predecessors = helper.shared, tuple(one.predecessor for one in case.leftovers)
        session = shared.sessions.current
        ask = partial(shared.leader.ask, retry_for_s=math.inf)
        try:
            got = await ask(lambda: Inherit(session.number, predecessors, case.locks), Inherited)
        except Failure as failure:
            if failure.errno != errno.ENOENT:
                raise
            case.has_remains = False
            return
        answers: list[dict[int, Answer]] = [
            {sequence: decode(answer) for sequence, answer in one.items()} for one in got.answers
        ]
        if any(left.is_refused(one) for left, one in zip(case.leftovers, answers, strict=True)):
            case.has_remains = False
            return
        if case is self._case:
            case.session.inherited = answers[0]
        self._settle(case, answers)
        for quota, files, size_bytes in got.reservations:
            reservation = session.reservations[quota]
            reservation.files, reservation.bytes = files, size_bytes
        self._lose_locks(case, got.lost_locks)
        shared.locking.adopt(case.locks)

    def _settle(self, case: _Case, answers: list[dict[int, Answer]]) -> None:
        for at in range(case.settled, len(case.leftovers)):
            settled = case.leftovers[at].settle(answers[at] if answers else {})
            case.repetition.put_first(settled, has_times=at == 0 and case is self._case)
        case.settled = len(case.leftovers)

    def _lose_locks(self, case: _Case, lost: tuple[int, ...]) -> None:
        """See J12."""
        repetition = case.repetition
        case.broken.update(dict.fromkeys(lost, LOCK_LOST))
        for inode in filter(repetition.lockers.__contains__, lost):
            repetition.barred.update(repetition.lockers[inode])
            repetition.set_aside[inode] = None
        case.locks = tuple(file for file in case.locks if file.inode not in case.broken)
        self._break_writers(case)

    def _break_writers(self, case: _Case) -> None:
        """The kernel's write-backs have no caller, so the files of barred users count, too."""
        for inode in self._client.open_inodes():
            if case.repetition.barred.intersection(self._client.writers_of(inode)):
                case.broken[inode], case.repetition.set_aside[inode] = LOCK_LOST, None

    def _go_on_without_remains(self, case: _Case, reason: str) -> None:
        self._settle(case, [])
        self._apply_nothing(case, reason)
        case.circumstances.knows_inodes = False

    def _apply_nothing(self, case: _Case, reason: str) -> None:
        case.repetition.give_up(reason)
        if case is not self._case:
            return
        for earlier in self.waiting:
            earlier.has_remains = False
        case.broken = dict.fromkeys(self._client.open_inodes(), reason) | case.broken
        case.locks = ()

    async def _reopen(self, case: _Case, helper: Client, inode: int) -> None:
        """Have the new session keep an open file, which may have no name."""
        try:
            await helper.shared.patiently(partial(helper.shared.sessions.open_inode, inode))
        except Failure as failure:
            if failure.code is not Code.ERRNO:
                raise
            case.broken[inode] = "it was removed and freed"

    # -- the hand-over

    def _finish(self, case: _Case, heir: Client | None) -> None:
        """Let the mount's own client go on. Nothing waits in here."""
        client, shared, repetition = self._client, self._shared, case.repetition
        reasons = {_subject(one): one.reason for one in reversed(repetition.unapplied)}
        incomplete = repetition.postponed.inodes | repetition.dropped
        case.broken.update(dict.fromkeys(filter(client.is_open, sorted(incomplete)), _NO_SPACE))
        for inode in repetition.set_aside:
            case.broken.setdefault(inode, reasons.get(inode, "a write has failed"))
        for inode in client.open_inodes():
            if inode in case.broken:
                client.expect_version(inode, UNKNOWN_VERSION)
            elif inode in repetition.versions.known:
                client.expect_version(inode, repetition.versions.known[inode])
        for inode, reason in case.broken.items():
            text = f"inode {inode} must be opened again, since this mount was cut off and {reason}"
            failure = Failure(Code.NO_SESSION, text, errno=errno.EIO)
            if inode in repetition.postponed.inodes:
                failure.errno = repetition.postponed.errno
                case.refusals.append(failure)
            client.break_file(inode, failure)
        shared.locking.keep_only({file.inode for file in case.locks}.difference(case.broken))
        if repetition.postponed.entries:
            self._begin_waiting(case)
        if heir is not None:
            shared.sessions.continue_session_of(heir.shared.sessions)
        shared.pool.close()  # chunkservers take a session's writes only on its newest connection
        self._case, self._knows_inodes = None, case.circumstances.knows_inodes
        shared.leader.resume_requests()
        shared.sessions.keep_now()
        took_s = shared.env.clock.monotonic() - case.began_at
        log.info("%s: the mount goes on after a replay of %.1f s", shared.env.name, took_s)
        self._left_out = self._pass_on_failures(case)

    def _pass_on_failures(self, case: _Case) -> dict[int, Failure]:
        """Report and rescue what has failed since the last call. Returns as `_report` does."""
        repetition, unapplied = case.repetition, case.repetition.unapplied
        for inode, failure in repetition.errors.items():
            self._client.note_error(inode, failure)
        repetition.errors, repetition.unapplied = {}, []
        if not unapplied:
            return {}
        origins, numbers = dict(case.circumstances.origins), repetition.numbers
        for old, new in numbers.items():
            if old in origins:
                directory = origins[old].directory
                origins[new] = origins[old]._replace(directory=numbers.get(directory, directory))
        case.circumstances.origins = origins
        self._unmade.add(one.entry for one in unapplied)
        self._unsaved.update(map(_subject, unapplied))
        self._shared.nursery.start_soon(self._rescue, unapplied, case.circumstances)
        return self._report(unapplied)

    # -- entries that wait for space (J19)

    def _begin_waiting(self, case: _Case) -> None:
        """Locks and descriptors are the mount's again, and guard none of these entries."""
        case.postponed, case.locks = case.repetition.postponed, ()
        case.repetition.is_late = True
        case.repetition.barred.clear()
        case.repetition.lockers.clear()
        self.waiting.append(case)
        self._shared.note_lost()  # so that no original is removed for a copy that is not whole
        text = "%s: %d changes wait for space; until then their files cannot be opened here"
        log.warning(text, self._shared.env.name, len(case.postponed.entries))

    async def _catch_up(self, case: _Case, helper: Client) -> None:
        """Try the postponed entries until none is left, in a session of their own."""
        shared, repetition = helper.shared, case.repetition
        await shared.leader.ready(math.inf)
        shared.nursery.start_soon(shared.sessions.keep)
        await self._shared.sessions.refresh()  # which shows whether inode numbers still count
        await self._shared.until_recovered()
        if case.has_remains and case.leftovers:
            await self._inherit(case, helper)
        while True:
            if not case.has_remains:
                self._go_on_without_remains(case, NO_REMAINS)
            case.attempts += 1
            repetition.take_up_postponed()
            await repetition.run(helper)
            await self._sync(case, helper)
            case.circumstances.was_erased = shared.sessions.cleaning != case.cleaning
            self._pass_on_failures(case)
            case.postponed, case.refused = repetition.postponed, case.attempts
            self._attempted.notify_all()
            await self._drop_remains(case)
            if not case.postponed.entries:
                break
            await shared.env.clock.sleep(_SPACE_AGAIN_S)
            repetition.is_full = False
        await shared.sessions.end()

    def _end_waiting(self, case: _Case) -> None:
        self._pass_on_failures(case)
        for failure in case.refusals:
            failure.errno = errno.EIO
        self.waiting.remove(case)
        self._attempted.notify_all()

    async def until_applied(self) -> None:
        """Return when no entry waits for space."""
        await self._shared.until_recovered()
        while self.waiting:
            await self._attempted.wait()
            await self._shared.until_recovered()

    async def until_named(self, directory: int) -> None:
        """Like `until_whole`, for its names. A kernel keeps the directory locked meanwhile."""
        await self._until_clear(lambda case: directory in case.postponed.directories)

    async def until_whole(self, inode: int) -> None:
        """Return when nothing of the file waits for space. Raises ENOSPC or EDQUOT."""
        await self._until_clear(
            lambda case: not case.postponed.inodes.isdisjoint(case.numbers_of(inode))
        )

    async def _until_clear(self, is_in_way: Callable[[_Case], bool]) -> bool:
        """Refuse only after a further attempt, since room may just have been made.

        Returns whether it has waited.
        """
        for case in self.waiting:
            if not is_in_way(case):
                continue
            earlier = case.attempts
            with self._shared.env.clock.move_on_after(FREEING_S):
                while case in self.waiting and case.refused <= earlier:
                    await self._attempted.wait()
            if case in self.waiting and is_in_way(case):
                text = "changes of this file from before an outage wait for space"
                raise Failure(Code.DISK, text, errno=case.postponed.errno)
            await self._shared.until_recovered()
            await self._until_clear(is_in_way)
            return True
        return False

    async def _attempt_unless_postponed[O: ops.Operation, A](
        self, attempt: Callable[[O, ClientSession], Awaitable[A]], operation: O, at: ClientSession
    ) -> A:
        """No call overtakes a postponed entry, but the removal of a file whose contents wait."""
        rows: list[Attributes] = []
        for directory, name in names_of(operation):
            with ignoring(Code.ERRNO):
                rows.append(await self._client.lookup(directory, name))
        inodes = [row.inode for row in rows]

        def is_in_way(case: _Case) -> bool:
            numbers = [
                one for inode in (*inodes, *ops.named(operation)) for one in case.numbers_of(inode)
            ]
            return case.postponed.concerns(operation, numbers)

        if await self._until_clear(is_in_way):  # the names may lead to other files by now
            return await self._attempt_unless_postponed(attempt, operation, at)
        answer = await attempt(operation, at)
        if type(operation) is ops.Unlink and rows and rows[0].nlink == 1:
            for case in self.waiting:
                case.repetition.dropped |= case.postponed.inodes.intersection(inodes)
        return answer

    # -- rescues

    def _report(self, unapplied: list[Unapplied]) -> dict[int, Failure]:
        """The next sync of each file and directory fails, and that of the whole mount."""
        text = f"{len(unapplied)} changes were not applied after this mount was cut off"
        text += ": look for a folder named dfs-unsaved-*, or see the mount's log"
        failure = Failure(Code.NO_SESSION, text, errno=errno.EIO, detail=SAVED_ASIDE)
        inodes = _inodes_of(unapplied)
        for inode in inodes:
            self._client.note_error(inode, failure)
        self._shared.meter.unapplied_changes += len(unapplied)
        self._shared.note_lost()
        return dict.fromkeys(inodes, failure)

    async def _rescue(self, unapplied: list[Unapplied], circumstances: Circumstances) -> None:
        shared = self._shared
        async with self._rescuing:
            rescue = Rescue(self.rescuer, self._host, circumstances, self.top)
            await rescue.run(unapplied)
            self._unsaved -= Counter(map(_subject, unapplied))
            self._has_lost |= rescue.lost > 0
        text = "%s: %d changes could not be applied, first because %s; %d are lost; saved in: %s"
        where, reason = ", ".join(rescue.folders.values()) or "no folder", unapplied[0].reason
        log.error(text, shared.env.name, len(unapplied), reason, rescue.lost, where)
        for inode, path in rescue.folders.items():
            self._folders[inode] = path
            shared.nursery.start_soon(self._watch, inode)

    async def _watch(self, folder: int) -> None:
        """`dfs status` names a rescue folder until it is removed."""
        while folder in self._folders:
            await self._shared.env.clock.sleep(_FOLDERS_LOOK_S)
            await self._look_at(folder)

    async def _look_at(self, folder: int) -> None:
        try:
            is_removed = not (await self.rescuer.attributes(folder)).nlink
        except Failure as failure:
            is_removed = failure.code is Code.ERRNO
        if is_removed:
            self._folders.pop(folder, None)
            if not (self._folders or self._unsaved):
                self._unmade.makers.clear()


def _inodes_of(unapplied: list[Unapplied]) -> list[int]:
    """The files and directories that these entries name."""
    inodes: dict[int, None] = {}
    for entry, _ in unapplied:
        about = ops.named(entry.numbered.operation) if isinstance(entry, Change) else ()
        inodes.update(dict.fromkeys(about or (_subject(Unapplied(entry, "")),)))
    return list(inodes)


def _subject(one: Unapplied) -> int:
    """The inode that an entry writes, makes or changes; 0 for none."""
    entry = one.entry
    if not isinstance(entry, Change):
        return entry.inode
    return entry.numbered.number or next((row.number for row in entry.found if row), 0)
