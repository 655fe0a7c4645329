"""Answers requests about erasures, and takes each one through its stages.

One job does all the work, so erasures never run at the same time. One that waits or fails does not
hold up the others. Nothing happens during a recovery.
"""

import errno
import logging
from collections.abc import Awaitable, Callable
from heapq import merge
from itertools import islice

import trio
from msgspec.structs import replace

from dfs.admin.formatting import counted
from dfs.errors import Code, Failure, ignoring
from dfs.messages import erasure as messages
from dfs.messages.audit import AuditSettings, Event, RecordEvents
from dfs.messages.common import Done
from dfs.messages.erasure import (
    BeginErasure,
    ErasurePlan,
    ErasureReport,
    Erasures,
    ErasureStatus,
    GetErasure,
    ListErasures,
    Outcome,
    Person,
    PlanErasure,
    Reason,
)
from dfs.net.rpc import Handlers, Request
from dfs.net.rpc.service import at_work
from dfs.rules.namespace.paths import HIDDEN
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import NUMBER_END, key, key_number
from master.callbacks import required
from master.erasure import planning, report
from master.erasure.cleaning import PLACES, Cleaner, Parts
from master.erasure.history import HistoryErasure, mirror_needs
from master.erasure.ledger import Ledger
from master.erasure.names import History, damage_as_failure, paced, paged
from master.erasure.planning import open_planner
from master.erasure.removal import Removal
from master.erasure.selection import Scope
from master.leases.leases import Leases
from master.periodic import LeaderJob
from master.shared import Shared
from master.state import trash
from master.state.activity import audit
from master.state.erasure import records
from master.state.erasure.commands import PutCleaning, PutErasure
from master.state.erasure.records import ACTIVE, CLOSED, Erasure, Stage
from master.state.mirror.records import is_mirror
from master.state.recovery import recovering
from master.state.snapshots import past
from master.tables import ORPHANS

log = logging.getLogger(__name__)

ACTIVE_MAX, PAGE, CONFIRMED_MAX = 1000, 100, 256
LOOK_S, IDLE_S = 1.0, 60.0
MIRROR_S = 60.0  # for so long an urgent erasure waits for the mirror, until that has to compare
LATE_S = 86_400.0  # after its cleaning was due


class ErasureService:
    """The erasures of one leadership."""

    def __init__(self, shared: Shared, leases: Leases, parts: Parts) -> None:
        self._shared, self._env, self._tables = shared, shared.env, shared.tables
        self._ledger, self._parts = Ledger(shared, leases), parts
        self._cleaner: Cleaner | None = None
        self._waits: dict[str, str] = {}  # by id: why its stage goes no further
        self._prepared: dict[int, tuple[HistoryErasure, int, float]] = {}  # by token
        self._confirmed: dict[int, int] = {}  # by the mirror: as in `Cleaning.confirmed`
        self._is_busy = False
        self.release_from_mirror: Callable[[int], Awaitable[None]] = required(_no_mirror)
        self.job = LeaderJob(
            self._env, "erasure", self._work, self._interval_s, starts_at_once=True
        )

    def handlers(self) -> Handlers:
        return {
            PlanErasure: lambda asked: at_work(self._env.clock, asked, self._plan(asked.message)),
            BeginErasure: lambda asked: at_work(self._env.clock, asked, self._begin(asked.message)),
            GetErasure: lambda asked: at_work(self._env.clock, asked, self._get(asked.message)),
            ListErasures: self._list,
            messages.FindErased: self._find_erased,
        }

    def note_confirmed(self, confirmed: tuple[tuple[int, int], ...]) -> None:
        """The mirror has finished these erasures."""
        if dict(confirmed[-CONFIRMED_MAX:]) != self._confirmed:
            self._confirmed = dict(confirmed[-CONFIRMED_MAX:])
            self.job.wake()

    # -- planning and beginning

    def _must_be_possible(self, asked: PlanErasure) -> None:
        if recovering(self._tables) is not None:
            text = "erasure waits for the end of the recovery: see `dfs meta recovered`"
            raise Failure(Code.ERRNO, text, errno=errno.EBUSY)
        if len(asked.paths) > messages.PATHS_MAX:
            raise Failure(Code.CONFIG, f"one erasure takes up to {messages.PATHS_MAX} paths")
        if asked.person is not None and asked.person.uid <= 0:
            raise Failure(Code.CONFIG, "root cannot be erased")
        if asked.id:
            messages.check_id(asked.id)

    async def _plan(self, asked: PlanErasure) -> ErasurePlan:
        return (await self._planned(asked))[0]

    async def _planned(self, asked: PlanErasure) -> tuple[ErasurePlan, Person | None, int]:
        """Return the plan, its person, and the token of the other site's erasure, or 0."""
        self._must_be_possible(asked)
        before = records.find(self._tables, asked.id) if asked.id else None
        known = await planning.known_to(self._tables, before.number) if before else []
        async with open_planner(self._shared) as planner:
            given, person = await planner.handover(asked.id), asked.person
            if given is not None and before is not None and before.token == given.token:
                given = None  # this site has written it
            if given is not None and person is None and given.uid:
                person = Person(given.uid)
            scope = Scope(asked.paths, known=known + (given.inodes if given else []))
            plan = await planner.plan(scope, person, asked.elsewhere)
            summary = await planner.summary(plan, counted=set(known))
        erased = [one async for one in paced(asked.references) if plan.finder.is_erased(one)]
        references = tuple(erased) or plan.others.next_references(asked.after)
        summary = replace(summary, references=references, staged=tuple(plan.others.staged))
        digest = given.digest() if given else b""
        is_found = given or person or plan.cleanup.spots or plan.cleanup.changes
        summary = replace(summary, missing=() if is_found else tuple(plan.selection.missing))
        if plan.cleanup.changes and is_mirror(self._tables) and not (given or summary.refusal):
            text = (
                "nothing was erased: the gateways' records name it, so erase it at the source first"
            )
            summary = replace(summary, refusal=text)
        summary = replace(summary, is_repeated=bool(before or given), source_digest=digest)
        return summary, person, given.token if given else 0

    async def _begin(self, asked: BeginErasure) -> Done:
        tables, id = self._tables, asked.plan.id
        messages.check_id(id)
        if not 0 < asked.token < NUMBER_END:
            raise Failure(Code.BAD_MESSAGE, f"{asked.token} is no token")
        before = records.find(tables, id)
        if before is not None and before.token == asked.token:
            return Done()
        if before is not None and before.stage == Stage.REMOVING:
            raise Failure(
                Code.CONFIG, f"erasure {id} is still removing files: see `dfs erasure {id}`"
            )
        if before is None and len(list(islice(records.listed(tables), ACTIVE_MAX))) == ACTIVE_MAX:
            text = f"{ACTIVE_MAX} erasures are unfinished: see `dfs erasure`, and its option --now"
            raise Failure(Code.CONFIG, text)
        plan, person, source_token = await self._planned(asked.plan)
        if plan.refusal:
            raise Failure(Code.ERRNO, plan.refusal, errno=errno.EPERM)
        if plan.source_digest != asked.source_digest:
            text = f"the source has just changed what erasure {id} takes: run the command again"
            raise Failure(Code.CONFIG, text)
        await self._record(asked, plan, person, source_token)
        return Done()

    async def _record(
        self, asked: BeginErasure, plan: ErasurePlan, person: Person | None, source_token: int
    ) -> None:
        id, amount = asked.plan.id, plan.amount
        before = records.find(self._tables, id)
        if before is not None and before.token == asked.token:
            return
        what = f"{id}: {counted(amount.files, 'file')}" + (f", uid {person.uid}" if person else "")
        events = RecordEvents(
            key(asked.token), asked.via, (Event(asked.uid, "erase", detail=what),)
        )
        cached_until_ns = max(plan.cached_until_ns, before.cached_until_ns if before else 0)
        erasure = Erasure(
            id=id,
            number=before.number if before else asked.token,
            token=asked.token,
            begun_ns=self._shared.raft.clock.now_ns(),
            revision=before.revision + 1 if before else 0,
            is_urgent=asked.is_urgent,
            paths=asked.plan.paths,
            person=person,
            amount=amount + before.amount if before else amount,
            source_token=source_token,
            source_digest=plan.source_digest,
            audit_days=self._audit_days(),
            elsewhere=asked.plan.elsewhere,
            cached_until_ns=cached_until_ns,
        )
        await self._ledger.commit(PutErasure(erasure, events))
        log.info("%s: erasure %s has begun", self._env.name, what)
        self.job.wake()

    def _audit_days(self) -> int:
        status = audit.stored(self._tables)
        if status.trail:
            return status.settings.keep_days
        has_files = History(self._tables).directories_at((HIDDEN, b"audit"))
        return AuditSettings().keep_days if has_files else 0

    # -- reports

    async def _get(self, asked: GetErasure) -> ErasureReport:
        messages.check_id(asked.id)
        erasure = records.find(self._tables, asked.id)
        if erasure is None:
            raise Failure(Code.CONFIG, f"there is no erasure {asked.id}: `dfs erasure` lists them")
        if asked.hurries and erasure.stage < Stage.CLEANING:
            erasure = await self._ledger.change(erasure, is_urgent=True)
            self.job.wake()
        found = self._report(erasure)
        if not asked.with_files:
            return found
        with damage_as_failure():
            kept = await self._kept_to_list(erasure)
            files = await planning.described(History(self._tables), kept)
        return replace(found, kept=files, kept_count=max(found.kept_count, len(files)))

    async def _kept_to_list(self, erasure: Erasure) -> dict[int, Reason]:
        """Removed files that only may be versions come last, since a folder can have hundreds."""
        first, last = dict[int, Reason](), dict[int, Reason]()
        async for inode, reason in planning.kept_by(self._tables, erasure.number):
            is_guess = reason == Reason.VERSION and not past.is_named(self._tables, inode)
            (last if is_guess else first)[inode] = Reason(reason)
            if len(first) == messages.LISTED_MAX:
                break
        return first | last

    def _list(self, request: Request) -> Erasures:
        both = (
            records.listed(self._tables, kind, request.message.after) for kind in (ACTIVE, CLOSED)
        )
        found = list(islice(merge(*both, key=lambda one: one.id), PAGE))
        return Erasures(tuple(map(self._report, found)))

    def _find_erased(self, request: Request) -> messages.Erased:
        tables, inodes = self._tables, request.message.inodes
        if len(inodes) > messages.FOUND_MAX or not all(0 <= one < NUMBER_END for one in inodes):
            raise Failure(Code.BAD_MESSAGE, f"ask for up to {messages.FOUND_MAX} inode numbers")
        taken = (one for one in inodes if records.was_taken(tables, one))
        # Each erasure gets a later revision after its removal, and ends only after a new cleaning.
        revisions = (one.token + one.revision for one in records.listed(tables))
        mark = sum(revisions, records.cleaning(tables).number) % NUMBER_END
        return messages.Erased(tuple(one for one in taken if not past.is_named(tables, one)), mark)

    def _report(self, erasure: Erasure) -> ErasureReport:
        waits = dict(self._cleaner.waits) if self._cleaner else {}
        for place, stage in report.STAGES.items():
            if stage == erasure.stage:
                waits[place] = self._waits.get(erasure.id, "")
        is_resting = erasure.stage == Stage.WAITING and not erasure.is_urgent
        return ErasureReport(
            id=erasure.id,
            begun_ns=erasure.begun_ns,
            amount=erasure.amount,
            places=tuple(report.places_of(self._tables, erasure, waits)),
            kept_count=erasure.kept,
            cleaning_ns=self._due_ns(erasure) if is_resting else 0,
            cached_until_ns=erasure.cached_until_ns,
        )

    def _due_ns(self, erasure: Erasure) -> int:
        delay_s = 0 if erasure.is_urgent else self._shared.limits.erasure_cleaning_s
        return min(erasure.begun_ns + int(delay_s * 10**9), NUMBER_END - 1)

    def status(self) -> ErasureStatus | None:
        try:
            active = sorted(records.listed(self._tables), key=lambda one: one.begun_ns)
            if not active:
                return None
            now_ns = self._shared.raft.clock.now_ns()
            late = [one for one in active if now_ns > self._due_ns(one) + LATE_S * 10**9]
            places = self._report(late[0]).places if late else ()
        except Failure as failure:
            return ErasureStatus(1, 1, problem=failure.message)
        waits = (f"{late[0].id}, {one.text}" for one in places if one.outcome == Outcome.PENDING)
        oldest_s = max(0, now_ns - active[0].begun_ns) / 1e9
        return ErasureStatus(len(active), len(late), oldest_s, next(waits, ""))

    # -- the job

    def _interval_s(self) -> float:
        return LOOK_S if self._is_busy else IDLE_S

    async def _work(self) -> None:
        self._is_busy = False
        active = list(records.listed(self._tables))
        tokens = {one.token for one in active}
        self._prepared = {token: one for token, one in self._prepared.items() if token in tokens}
        if not active:
            return
        self._is_busy = True
        if not self._shared.may_change_chunks():
            return
        for erasure in active:
            await self._advance(erasure.id)
        with damage_as_failure():
            await self._clean()
        resting = Stage.WAITING, Stage.CLEANED
        self._is_busy = any(one.stage not in resting for one in records.listed(self._tables))

    async def _advance(self, id: str) -> None:
        """Take an erasure through as many stages as possible. Each returns what it waits for."""
        stages: dict[Stage, Callable[[Erasure], Awaitable[str]]] = {
            Stage.REMOVING: self._remove,
            Stage.HISTORY: self._erase_history,
            Stage.FREEING: self._await_freeing,
            Stage.CLEANING: self._await_cleaning,
            Stage.CLEANED: self._close,
        }
        wait = ""
        while not wait and (erasure := records.find(self._tables, id)) and erasure.stage in stages:
            try:
                with damage_as_failure():
                    wait = await stages[erasure.stage](erasure)
            except Failure as failure:
                self._ledger.leases.check_leading()
                wait = failure.message
        self._waits[id] = wait
        if not wait:
            del self._waits[id]

    async def _remove(self, erasure: Erasure) -> str:
        async with open_planner(self._shared) as planner:
            await Removal(self._ledger, planner, erasure).run()
        return ""

    async def _erase_history(self, erasure: Erasure) -> str:
        now = self._env.clock.monotonic()
        if erasure.token not in self._prepared:
            work = HistoryErasure(self._ledger, erasure)
            self._prepared[erasure.token] = work, await work.prepare(), now
        work, newest, since = self._prepared[erasure.token]
        if newest and mirror_needs(self._tables, newest):
            if not erasure.is_urgent or now < since + MIRROR_S:
                return "the mirror has not fetched the removal yet: see `dfs mirror status`"
            await self.release_from_mirror(newest)
        del self._prepared[erasure.token]
        await work.erase()
        await self._ledger.change(erasure, stage=Stage.FREEING)
        return ""

    async def _await_freeing(self, erasure: Erasure) -> str:
        tables, ledger = self._tables, self._ledger
        async for inode in paced(await planning.taken_by(tables, erasure.number)):
            if (row := find_inode(tables, inode)) is None:
                continue
            if row.nlink or trash.leads_to(tables, inode):
                await ledger.keep(erasure, {inode: Reason.STAYED})
            elif self._parts.sessions.is_open(inode):
                return f"inode {inode} is still open: close it, or see `dfs session list`"
            else:
                return "they are being freed"
        history, kept, gone = History(tables), 0, list[int]()
        async for inode, _ in planning.kept_by(tables, erasure.number):
            if history.newest_row(inode) is None:
                gone.append(inode)  # the cleaning covers it
            else:
                kept += 1
        await ledger.forget(erasure, gone)
        untraceable = await self._count_untraceable()
        await ledger.change(erasure, stage=Stage.WAITING, kept=kept, untraceable=untraceable)
        return ""

    async def _count_untraceable(self) -> int:
        """Count the open orphans and the trash's directories to which no name leads."""
        tables, count = self._tables, 0
        async for at, _ in paged(tables, ORPHANS, b"", key(NUMBER_END)):
            inode = key_number(at)
            count += self._parts.sessions.is_open(inode) and not trash.leads_to(tables, inode)
        holder = 0
        while holder := trash.next_holder(tables, holder):
            count += find_inode(tables, holder) is None
            await trio.lowlevel.checkpoint()
        return count

    async def _clean(self) -> None:
        tables, ledger = self._tables, self._ledger
        active, now_ns = list(records.listed(tables)), self._shared.raft.clock.now_ns()
        waiting = [one for one in active if one.stage == Stage.WAITING]
        if any(now_ns >= self._due_ns(one) or one.is_urgent for one in waiting):
            before = records.cleaning(tables)
            number = max(now_ns, before.number + 1, *(one.cleaning + 1 for one in active))
            await ledger.commit(PutCleaning(replace(before, number=number)))
            for erasure in waiting:
                await ledger.change(erasure, stage=Stage.CLEANING, cleaning=number)
        cleaning = [one.cleaning for one in records.listed(tables) if one.stage == Stage.CLEANING]
        if not cleaning:
            self._cleaner = None
            return
        if (now := records.cleaning(tables)).number < max(cleaning):  # its record was damaged
            await ledger.commit(PutCleaning(now := replace(now, number=max(cleaning))))
        if self._cleaner is None or self._cleaner.number != now.number:
            self._cleaner = Cleaner(ledger, self._parts, now.number)
        await self._cleaner.step()

    async def _await_cleaning(self, erasure: Erasure) -> str:
        cleaning = records.cleaning(self._tables)
        if any(cleaning.done.get(place, 0) < erasure.cleaning for place in PLACES):
            return "the cleaning"
        left = {place: text for place, text in cleaning.left.items() if text}
        if erasure.source_token:
            confirmed = *cleaning.confirmed, (erasure.source_token, erasure.kept + len(left))
            await self._ledger.commit(
                PutCleaning(replace(cleaning, confirmed=confirmed[-CONFIRMED_MAX:]))
            )
        await self._ledger.change(erasure, stage=Stage.CLEANED, left=left)
        log.info("%s: erasure %s is done at this site", self._env.name, erasure.id)
        return ""

    async def _close(self, erasure: Erasure) -> str:
        ledger = self._ledger
        if erasure.has_mirror and erasure.token in self._confirmed:
            erasure = await ledger.change(
                erasure, mirror_kept=max(0, self._confirmed[erasure.token])
            )
        if report.awaits_mirror(self._tables, erasure):
            return "the mirror"
        if erasure.mirror_kept is not None:
            async with open_planner(self._shared) as planner:
                with ignoring(errno.EROFS):
                    await planner.handovers.remove(erasure.id)
        await ledger.forget(erasure, await planning.taken_by(self._tables, erasure.number))
        await ledger.change(erasure, stage=Stage.CLOSED)
        return ""


async def _no_mirror(_: int) -> None:
    pass
