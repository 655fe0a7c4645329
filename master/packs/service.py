"""Connects the leader's parts for packs, and answers operators.

A request to apply or compact keeps no state that matters: the client repeats it until nothing is
left, so it goes on under a new leader.
"""

import errno
from collections.abc import Awaitable, Callable, Iterator

import trio
from msgspec.structs import replace

from dfs.errors import Code, Failure
from dfs.messages.classes import (
    INODES_MAX,
    ApplyClasses,
    ClassDefined,
    Classes,
    ClassProblem,
    ClassUse,
    CompactClasses,
    DefineClass,
    ListClasses,
    PackStatus,
    Remaining,
    Storage,
    StorageClass,
    Unapplied,
)
from dfs.net.rpc import Handlers, Request
from dfs.net.rpc.service import at_work
from dfs.rules.namespace.records import NUMBER_END
from master.callbacks import required
from master.chunks.repair import Repair
from master.chunks.resync import Resync
from master.chunks.servers import Chunkservers
from master.packs import census, plain_past, readability
from master.packs.chunk_uses import Use, walk_uses
from master.packs.classes import ClassDefinitions
from master.packs.costs.replica_shapes import ReplicaShapes
from master.packs.erasure import Erasure
from master.packs.following import chunks_in_class, follow
from master.packs.jobs import LASTING_FAILURES, Jobs
from master.packs.objects import ObjectDeletions
from master.packs.packer import Packer
from master.packs.placing import Placing
from master.packs.read_checks import ReadChecks
from master.packs.search import PackSearch
from master.packs.upkeep import REWRITE, ClassPacks, Upkeep
from master.packs.walks import Repeated
from master.periodic import polling
from master.shared import Shared
from master.state import snapshots
from master.state.chunks.chunkmap import ERASED_TAIL
from master.state.packs import leftovers, pack_rows, storage_classes
from master.state.records import Chunk
from master.state.recovery import recovering

EXTENTS_AT_ONCE = 1024
CENSUS_INTERVALS = 6  # of `pack_interval_s` between two counts of all chunks, for the metrics


class PackService:
    """All about packs, in one leadership."""

    def __init__(
        self, shared: Shared, chunkservers: Chunkservers, resync: Resync, repair: Repair
    ) -> None:
        self._shared, self._tables = shared, shared.tables
        self.placing = Placing(shared, chunkservers)
        self.jobs = Jobs(shared, chunkservers, resync, self.placing)
        self._shapes = ReplicaShapes(shared, chunkservers)
        self.packer = Packer(shared, chunkservers, resync, self.jobs, self._shapes)
        self.upkeep = Upkeep(shared, chunkservers, repair, self.jobs)
        self.search = PackSearch(shared, chunkservers, self.jobs)
        self._definitions = ClassDefinitions(shared, chunkservers, self.jobs)
        self._census = Repeated(
            shared.env, self._take_census, self._census_interval_s, "class-census"
        )
        self._deletions = ObjectDeletions(shared, self.jobs)
        self._checks = ReadChecks(shared, self.jobs, self._buckets, self.upkeep.surveys.wake)
        self.walks = self.packer.finding, self.upkeep.surveys, self._census, self._checks.listings
        self._storages_seen: tuple[list[Storage], list[str]] = [], []
        self._storage_watch = polling(
            shared.env,
            "storage-watch",
            self._watch_storages,
            lambda: shared.limits.repair_interval_s,
        )
        self.polls = self._storage_watch, self.upkeep.job, self._deletions.job, self._checks.job
        self.erasure = Erasure(shared, self.jobs, self.packer, self._shapes)
        self.until_reaped: Callable[[], Awaitable[None]] = required(trio.lowlevel.checkpoint)
        self._followed_s = 0.0  # a census from before may lack chunks that `apply` has made due
        self.packer.on_followed = self.erasure.repack_due
        self.packer.on_committed = self.upkeep.surveys.wake
        repair.move_piece = self.upkeep.rebuilding.move
        repair.cancel_piece_moves = self.upkeep.rebuilding.cancel_moves
        self.on_defined: Callable[[], None] = required(lambda: None)

    def handlers(self) -> Handlers:
        return {
            **self.jobs.handlers(),
            **self.packer.handlers(),
            DefineClass: self._define,
            ListClasses: self._list,
            ApplyClasses: self._apply,
            CompactClasses: self._compact,
        }

    async def run(self) -> None:
        """Work until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.packer.finding.run)
            nursery.start_soon(self.upkeep.surveys.run)
            nursery.start_soon(self.upkeep.watch)
            nursery.start_soon(self._census.run)
            nursery.start_soon(self.search.run)
            nursery.start_soon(self._deletions.run)
            nursery.start_soon(self._checks.run)
            nursery.start_soon(self._storage_watch.run)

    async def _watch_storages(self) -> None:
        """When keys or buckets change, find out whether classes need them, and list the buckets."""
        storages = self.placing.storages()
        now = [one for one in storages.values() if one.keys or one.buckets], self._buckets()
        if now != self._storages_seen:
            self._census.wake()
            self._checks.listings.wake()
        self._storages_seen = now
        if self.packer.followed.lost:  # so that the finding ends soon after its files do
            self.packer.finding.wake()

    def _buckets(self) -> list[str]:
        """Return the buckets that have packs."""
        last = self.upkeep.surveys.last
        tallies = last.classes.values() if last else ()
        return sorted({bucket for tally in tallies for bucket in tally.readability.buckets})

    def wake(self) -> None:
        """Look for work soon: chunks were frozen, classes have changed, or a server is back."""
        self.packer.finding.wake()
        self.upkeep.surveys.wake()

    def _census_interval_s(self) -> float:
        return self._shared.limits.pack_interval_s * (CENSUS_INTERVALS if self.is_counted else 1)

    @property
    def is_counted(self) -> bool:
        """Whether `use_of` knows the plain and the waiting bytes yet."""
        return self._census.last is not None

    async def _take_census(self) -> census.Census:
        return await census.take(
            self._shared,
            census.Census(
                self.packer.asked_below(),
                self.packer.done,
                began_s=self._shared.env.clock.monotonic(),
            ),
            self._shapes,
        )

    def _must_be_possible(self) -> None:
        if recovering(self._tables) is not None:
            text = "storage classes wait for the end of the recovery: see `dfs meta recovered`"
            raise Failure(Code.ERRNO, text, errno=errno.EBUSY)

    # -- requests

    async def _define(self, request: Request) -> ClassDefined:
        return await at_work(self._shared.env.clock, request, self.define(request.message))

    async def define(self, message: DefineClass) -> ClassDefined:
        """See `DefineClass`."""
        self._must_be_possible()
        try:
            return await self._definitions.define(message)
        finally:
            self.wake()
            self.on_defined()

    async def _list(self, request: Request) -> Classes:
        classes = tuple(storage_classes.by_number(self._tables).values())
        has_schedule = bool(snapshots.schedules(self._tables))
        if not request.message.counts:
            return Classes(classes, (), has_schedule, tuple(self._obstacles(classes)))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._census.fresh)
            nursery.start_soon(self.upkeep.surveys.fresh)
        if self._census.last is None or self.upkeep.surveys.last is None:
            raise Failure(Code.OVERLOADED, "the leader is counting chunks and packs")
        return Classes(classes, tuple(map(self.use_of, classes)), has_schedule)

    def _obstacles(self, classes: tuple[StorageClass, ...]) -> Iterator[tuple[int, str]]:
        storages = self.placing.storages()
        for one in classes:
            found = self._packs_of(one).readability
            for problem in readability.obstacles(one, found, storages, has_data=False):
                yield one.number, problem.text

    def use_of(self, one: StorageClass) -> ClassUse:
        """Return what the last walks have found."""
        chunks, found = self._census.last or census.Census(0), self._packs_of(one)
        code = f"bucket {one.bucket}" if one.bucket else str(self.placing.form(one))
        return ClassUse(
            number=one.number,
            plain_bytes=chunks.plain[one.number],
            waiting_bytes=chunks.waiting[one.number],
            packed_bytes=found.packed_bytes,
            stored_bytes=found.stored_bytes,
            dead_bytes=found.dead_bytes,
            packs=found.packs,
            code=code,
            problem=self.jobs.problem(one.number),
        )

    def _packs_of(self, one: StorageClass) -> ClassPacks:
        survey = self.upkeep.surveys.last
        return (survey and survey.classes.get(one.number)) or ClassPacks()

    async def _apply(self, request: Request) -> Remaining:
        message: ApplyClasses = request.message
        self._must_be_possible()
        below = message.below or snapshots.catalog(self._tables).frontier
        if len(message.inodes) > INODES_MAX or not all(0 < n < NUMBER_END for n in message.inodes):
            raise Failure(Code.BAD_MESSAGE, f"a request names up to {INODES_MAX} inodes")
        clock = self._shared.env.clock
        files = None if message.everything else message.inodes
        unapplied = None if message.below else await at_work(clock, request, self._follow(files))
        if files is None:
            left = await self._apply_to_all(below)
        else:
            left = await at_work(clock, request, self._apply_to_files(files, below))
        return replace(left, unapplied=unapplied)

    async def _follow(self, files: tuple[int, ...] | None) -> Unapplied:
        found = await follow(self._shared, self.jobs, files)
        if found.shared:  # perhaps with a file that has just been erased
            await self.until_reaped()
            found = await follow(self._shared, self.jobs, files)
        if files is None:
            self.packer.followed = found
            self._followed_s = self._shared.env.clock.monotonic()
        historic = tuple(self.packer.followed.historic)
        plain = await plain_past.keepers(self._shared, files)
        return Unapplied(tuple(found.shared.items()), tuple(found.written), historic, *plain)

    async def _apply_to_files(self, files: tuple[int, ...], below: int) -> Remaining:
        rules = census.Rules(self._shared)
        page: list[Chunk] = []
        count, size_bytes, problem = 0, 0, ""

        def ask_for_page() -> None:
            nonlocal count, size_bytes, problem
            for chunk in self.packer.ask_for(page):
                count += 1
                size_bytes += census.plain_bytes(self._tables, chunk)
                problem = problem or self.jobs.problem(chunk.storage_class)
            page.clear()

        async def visit(use: Use) -> None:
            page.extend(chunk for chunk in chunks_in_class(use, rules) if chunk.handle < below)
            if len(page) >= EXTENTS_AT_ONCE:
                ask_for_page()

        await walk_uses(self._shared, visit, files)
        ask_for_page()
        return Remaining(count, size_bytes, below, problem)

    async def _apply_to_all(self, below: int) -> Remaining:
        """Walks are costly. So while jobs get on, their work is taken off the last count."""
        packer, found = self.packer, self._census.last
        is_at_work = packer.ask_for_all(below) and found is not None and found.below >= below
        if not is_at_work or (found is not None and found.began_s < self._followed_s):
            found = await self._census.fresh()
        if found is None or found.below < below or found.began_s < self._followed_s:
            return Remaining(1, 0, below)
        count, size = found.left.total(), found.left_bytes
        if is_at_work:
            count = max(1, count + found.done[0] - packer.done[0])
            size = max(0, size + found.done[1] - packer.done[1])
        if not count:
            packer.end_asking()
        problems = (self.jobs.problem(number) for number in found.left)
        return Remaining(count, size, below, next(filter(None, problems), ""))

    async def _compact(self, request: Request) -> Remaining:
        message: CompactClasses = request.message
        self._must_be_possible()
        if not message.below and next(snapshots.deleting(self._tables), None):
            return Remaining(1, 0, 0)  # a removed snapshot is about to release its chunks
        if not message.below:
            clock = self._shared.env.clock
            await at_work(clock, request, self.until_reaped())
            left = await at_work(clock, request, self.erasure.repack_now(message.numbers))
            if left.count:
                return left
        return await self._rewrite_dead(message.numbers, message.below)

    async def compact_all(self, below: int) -> Remaining:
        """Go on rewriting all packs with dead items. `below` is 0, or that of the last answer."""
        return await self._rewrite_dead(tuple(storage_classes.by_number(self._tables)), below)

    async def _rewrite_dead(self, numbers: tuple[int, ...], below: int) -> Remaining:
        # A new number, so that no walk from before this request can answer it.
        below = below or await self.jobs.numbers(1) + 1
        classes = [storage_classes.find(self._tables, number) for number in numbers]
        for one in filter(None, classes):
            self.upkeep.ask_to_compact(one.number, below)
        await self.upkeep.surveys.fresh()
        found = [self._packs_of(one) for one in filter(None, classes)]
        if any(tally.below < below for tally in found):
            return Remaining(1, 0, below)
        problem = next(filter(None, (self.jobs.problem(n, REWRITE) for n in numbers)), "")
        if count := sum(tally.left for tally in found):
            return Remaining(count, sum(tally.left_bytes for tally in found), below, problem)
        return self._after_rewriting(numbers, below)

    def _after_rewriting(self, numbers: tuple[int, ...], below: int) -> Remaining:
        """A bucket may refuse deletions, so they are awaited."""
        known = storage_classes.by_number(self._tables).values()
        chosen = {one.bucket for one in known if one.number in numbers}
        left = self._deletions.remaining({one.bucket for one in known} - chosen, below)
        if left.count:
            return left
        problem = ""
        if leftovers.held_below(self._tables):
            why = self.search.waits_for() or "try again in some minutes"
            problem = f"nothing is erased from old packs while the recovery searches them: {why}"
        return Remaining(0, 0, below, problem, keepers=tuple(self.erasure.keepers()))

    # -- for the rest of the leader

    def check_drain(self, server: int) -> None:
        """Raise Failure CONFIG if packs could not do without that server."""
        classes = storage_classes.by_number(self._tables).values()
        self._definitions.check_drain(server, [c for c in classes if self._packs_of(c).packs])

    def status(self) -> PackStatus:
        try:
            classes = storage_classes.by_number(self._tables).values()
        except Failure:  # a record is damaged, which fsck reports
            return PackStatus()
        storages = self.placing.storages()
        problems = [problem for one in classes for problem in self._problems(one, storages)]
        problems += self._bucket_problems(list(classes), problems)
        last = self.upkeep.surveys.last
        notes = tuple(note for one in classes if one.key for note in self._exposures(one))
        is_counting = last is None and next(pack_rows.after(self._tables), None) is not None
        return PackStatus(
            lacking=last.lacking if last else 0,
            endangered=last.endangered if last else 0,
            unreadable=last.unreadable if last else 0,
            problems=tuple(problems),
            is_counting=is_counting,
            notes=notes,
            spare_pieces=last.spare_pieces if last else None,
        )

    def _problems(self, one: StorageClass, storages: readability.Storages) -> list[ClassProblem]:
        """A class without data needs neither its key nor its bucket."""
        tally = self._packs_of(one)
        has_packs = tally.packs > 0
        found = list(readability.losses(one, tally.readability))
        if self.packer.followed.lost[one.number]:
            found.append(
                ClassProblem(one.name, "data", f"a file {ERASED_TAIL}", is_unreadable=True)
            )
        has_data = has_packs or self._counted().waiting[one.number] > 0
        if has_data or self.jobs.problem(one.number):
            found += readability.obstacles(one, tally.readability, storages, has_data=has_data)
        why = self.jobs.problem(one.number, least=LASTING_FAILURES)
        if why and not found:
            found.append(ClassProblem(one.name, "jobs", why))
            self.packer.recheck_failure(one.number)
        return found

    def _counted(self) -> census.Census:
        return self._census.last or census.Census(0)

    def _exposures(self, one: StorageClass) -> Iterator[ClassProblem]:
        """Yield why data of a class with a key will not get that key by itself."""
        if self.packer.followed.exposed[one.number]:
            text = "copies share data with files that lack its key; `dfs class apply /` names them"
            yield ClassProblem(one.name, "exposed", text)
        if self._counted().unencrypted[one.number] and not snapshots.schedules(self._tables):
            text = "without a snapshot schedule, only `dfs class apply` encrypts its earlier data"
            yield ClassProblem(one.name, "exposed", text)

    def _bucket_problems(
        self, classes: list[StorageClass], known: list[ClassProblem]
    ) -> list[ClassProblem]:
        """Return what fails in buckets, for the classes whose bucket is not `known` to fail."""
        failing = [problem.name for problem in known if problem.kind == "bucket"]
        found = []
        for effect, problems in (
            ("dead data cannot be deleted", self._deletions.problems),
            ("its objects cannot be listed", self._checks.listings.last or {}),
        ):
            for bucket, why in problems.items():
                name = next((one.name for one in classes if one.bucket == bucket), "")
                if name not in failing:
                    found.append(ClassProblem(name, "bucket", f"{effect}: {why}"))
        return found
