"""Searches chunkservers and buckets for what was packed, rewritten or unpacked after a dump.

A round reads the labels of leftovers, and lists the buckets (`inventory`). Then packs get their
best bodies, and chunks their recipes (`adoption`). Trailers are read of the packs with leftovers,
and of those that a job may have been committing when the dump was made. A round is repeated for
each server or bucket that comes late, also after the operator has ended the recovery.

The search ends when the recovery has ended, every registered server has reported, every bucket was
listed, and the last round has left nothing to do. Only then are leftovers deleted. A new leader
finds the search in the state, and begins with the reports.

A dump does not know the servers that were added after it, and these may have packs. So while one of
its chunks has no data, the search goes on for `pack_search_s` after its last round.
"""

import logging
import math
from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial
from itertools import islice

import trio

from dfs.errors import Failure
from dfs.messages.cluster import ReportReplicas
from dfs.rules.chunk.handles import HandleSet
from dfs.rules.namespace.records import NUMBER_END
from dfs.runtime.broadcast import Broadcast
from dfs.tasks import backoff
from master.chunks.servers import Chunkservers
from master.chunks.work_queue import WorkKind
from master.packs.adoption import Adoptions
from master.packs.census import chunks_after
from master.packs.inventory import Inventory
from master.packs.jobs import Jobs
from master.packs.walks import walk
from master.shared import Shared
from master.state import queries
from master.state.packs import leftovers, pack_rows, storage_classes
from master.state.packs.pack_commands import EndSearch
from master.state.packs.pack_rows import Pack
from master.state.records import Chunk
from master.state.recovery import recovering

log = logging.getLogger(__name__)


AT_ONCE = 16  # packs, servers or buckets
LOOK_S = 0.25
AGAIN_S, AGAIN_MAX_S = 1.0, 30.0  # after a round with a problem
COUNT_PAUSE_TIMES = 20  # as long as a count of the chunks without data took
COMMIT_S = 3600  # more than the commands of one job are apart
ENDED_AT_ONCE = 1024  # rows


class PackSearch:
    """The search of one leadership. `problem` is what has kept the last round from its end."""

    def __init__(self, shared: Shared, chunkservers: Chunkservers, jobs: Jobs) -> None:
        self._env, self._tables, self._limits = shared.env, shared.tables, shared.limits
        self._chunkservers, self._jobs = chunkservers, jobs
        self._inventory = Inventory(shared, chunkservers, jobs)
        self.adoptions = Adoptions(shared, self._inventory, jobs)
        self._reported: dict[int, object] = {}  # by server: its registration, once it has reported
        self._due_at = 0.0  # of the next round; monotonic
        self._failures = 0  # rounds in a row that had problems
        self._is_running = self._is_urgent = False
        self._quiet_since = self._count_at = 0.0
        self._done = Broadcast()
        self._in_packs = HandleSet()  # chunks that were found there; they may be unpacked later
        self.problem = ""
        self.incomplete = 0  # packs with too few pieces
        self.lacking = 0  # chunks without data, for which the search goes on
        self.is_on = leftovers.search(self._tables) is not None

    @property
    def is_settled(self) -> bool:
        """Whether the state has all that the reported servers and the buckets have."""
        return not self.is_on or (self._due_at == math.inf and not self._is_running)

    def is_readable(self, chunk: Chunk) -> bool:
        """Whether the packs of a packed chunk are complete enough to read it."""
        return self.adoptions.is_readable(chunk)

    async def report(self, message: ReportReplicas) -> None:
        """Learn from a page of a server's report. Raises Failure."""
        if not self.is_on:
            return
        live = self._chunkservers.registration(message.server)
        is_news = await self._inventory.report(message.server, message.replicas)
        if message.last and self._reported.get(message.server) is not live:
            self._reported[message.server], is_news = live, True
        if is_news:
            self._due_at = 0.0

    async def finish(self) -> None:
        """Return after a round that has all reports so far, whether or not it had a problem."""
        while not self.is_settled:
            was_running, self._is_urgent = self._is_running, True
            self._due_at = self._due_at if was_running else 0.0
            await self._done.wait()
            if self.problem and not was_running:
                return

    async def until_settled(self, timeout_s: float) -> None:
        """Wait for a round that is about to end."""
        with self._env.clock.move_on_after(timeout_s):
            while not (self.is_settled or self.problem or self.awaited()):
                await self._done.wait()

    def awaited(self) -> list[int]:
        """Return the registered servers that have not reported to this leader."""
        known, servers = self._chunkservers, queries.servers(self._tables)
        registered = ((server, known.registration(server)) for server, _, _ in servers)
        return [s for s, live in registered if live is None or self._reported.get(s) is not live]

    def waits_for(self) -> str:
        """Say why the search has not ended, if an operator can change that."""
        if not self.is_on:
            return ""
        if awaited := self.awaited():
            return f"chunkservers {', '.join(map(str, awaited))} have not reported"
        if self.lacking and not self.problem:
            return (
                f"{self.lacking} chunks have no data; start the chunkservers that were added after"
                " the dump, or delete the files that `dfs fsck` names"
            )
        return self.problem

    async def run(self) -> None:
        """Search until that has ended."""
        clock = self._env.clock
        while self.is_on:
            await clock.sleep(LOOK_S)
            try:
                await self._step()
            except Failure as failure:
                log.info("%s: the search for packs waits: %s", self._env.name, failure.message)

    async def _step(self) -> None:
        now, awaited = self._env.clock.monotonic(), self.awaited()
        is_early = self._chunkservers.may_return() or any(map(self._chunkservers.find, awaited))
        if now >= self._due_at and (self._is_urgent or not (awaited and is_early)):
            await self._round()
        elif self.is_settled and not awaited and self._may_end(now):
            if await self._inventory.unlisted():
                self._due_at = 0.0
            if await self._waits_for_data(now):
                return
            while self.is_on and self.is_settled and not self.awaited():
                await self._jobs.propose(EndSearch(ENDED_AT_ONCE))
                self.is_on = leftovers.search(self._tables) is not None

    def _may_end(self, now: float) -> bool:
        """Leftovers get the usual grace period, and stay while repair makes copies."""
        queue = self._jobs.queue
        is_repairing = queue.running(WorkKind.ENDANGERED) + queue.running(WorkKind.UNDER_REPLICATED)
        is_over = now >= self._quiet_since + self._limits.deletion_grace_s and not is_repairing
        return is_over and queue.may_work()

    async def _waits_for_data(self, now: float) -> bool:
        search = leftovers.search(self._tables)
        if not (
            search and search.is_frozen and now < self._quiet_since + self._limits.pack_search_s
        ):
            return False
        if now >= self._count_at or not self.lacking:
            self.lacking = await self._count_lacking(search.below)
            ended = self._env.clock.monotonic()
            self._count_at = ended + max(AGAIN_MAX_S, COUNT_PAUSE_TIMES * (ended - now))
        return self.lacking > 0

    async def _count_lacking(self, below: int) -> int:
        """Count the chunks of the dump for which neither replicas nor packs were found."""
        count = 0

        async def visit(value: bytes) -> None:
            nonlocal count
            chunk = Chunk.decode(value)
            if chunk.handle >= below or chunk.fresh or chunk.handle in self._in_packs:
                return
            if chunk.packing is None:
                count += chunk.handle not in self._inventory.present
            elif self.adoptions.is_readable(chunk):
                self._in_packs.add(chunk.handle)
            else:
                count += 1

        await walk(self._env, partial(chunks_after, self._tables), visit)
        return count

    # -- one round

    async def _round(self) -> None:
        self._due_at, self._is_running, self._is_urgent = math.inf, True, False
        problems, before = list[str](), self.adoptions.changes
        try:
            await self._search(problems)
        except Failure as failure:
            problems.append(failure.message)
        self._quiet_since = now = self._env.clock.monotonic()
        if problems and problems[0] != self.problem:
            log.warning("%s: the search for packs is not complete: %s", self._env.name, problems[0])
        self._is_running, self.problem = False, "".join(problems[:1])
        if problems:
            again_s = backoff.delay_s(self._failures + 1, first_s=AGAIN_S, most_s=AGAIN_MAX_S)
            self._due_at = min(self._due_at, now + again_s)
        self._failures = self._failures + 1 if problems else 0
        if self.adoptions.changes > before and recovering(self._tables) is None:
            self._chunkservers.register_anew()  # so that the new parts are judged
        self._done.notify_all()

    async def _search(self, problems: list[str]) -> None:
        inventory, adoptions = self._inventory, self.adoptions
        await _each(problems, inventory.read_labels, inventory.unread())
        await _each(problems, inventory.list_bucket, await inventory.unlisted())
        before = -1
        while adoptions.changes != before:  # a chunk's new form may have released another's pack
            before, self.incomplete = adoptions.changes, 0
            adoptions.forget()
            for some in self._found():
                await _each(problems, adoptions.take_body, some)
            for some in self._found():
                await _each(problems, adoptions.take_recipes, some)
                self.incomplete += sum(map(adoptions.is_incomplete, some))
            await walk(
                self._env, partial(pack_rows.after, self._tables), partial(self._visit, problems)
            )

    def _found(self) -> Iterator[list[int]]:
        number = NUMBER_END
        while some := list(
            dict.fromkeys(islice(leftovers.packs_below(self._tables, number), AT_ONCE))
        ):
            number = some[-1]
            yield some

    async def _visit(self, problems: list[str], value: bytes) -> None:
        pack, search = storage_classes.decode_row(Pack, value), leftovers.search(self._tables)
        is_old = search is not None and pack.number < search.below
        if search and is_old and pack.made_s and pack.made_s >= search.dumped_s - COMMIT_S:
            await _each(problems, self.adoptions.take_recipes, [pack.number])


async def _each[T](
    problems: list[str], work: Callable[[T], Awaitable[None]], items: Sequence[T]
) -> None:
    """Work on several items at a time. The first Failure goes to `problems`."""
    left = iter(items)

    async def worker() -> None:
        for item in left:
            try:
                await work(item)
            except Failure as failure:
                problems[:] = problems or [failure.message]

    async with trio.open_nursery() as nursery:
        for _ in items[:AT_ONCE]:
            nursery.start_soon(worker)
