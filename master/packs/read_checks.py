"""Has suspect packs read, and records those that cannot be.

A pack is suspect if a chunkserver has failed to read it, for a client, a job or fsck. It is also
suspect if the listing of its bucket lacks its object, or shows another size. A suspicion alone
changes nothing, since the pack may just have moved. Only a check of the items in use is recorded
(`master.state.packs.unreadable_packs`). Recorded packs are checked again and again, beginning with
the item that has failed, so a repaired bucket needs no command.
"""

import logging
from collections.abc import Callable, Iterable
from functools import partial

import trio

from dfs.errors import Failure
from dfs.messages.packs import BodyPage, CheckItems, ItemsChecked, ListBodies
from dfs.rules.chunk import item_sets
from dfs.rules.namespace.records import NUMBER_END
from master.packs.jobs import Jobs
from master.packs.walks import Repeated, used_items, walk
from master.periodic import polling
from master.shared import Shared
from master.state import queries
from master.state.packs import pack_rows, storage_classes, unreadable_packs
from master.state.packs.pack_commands import NoteReadCheck

log = logging.getLogger(__name__)

ROUND_S = 3.0
RECHECKS_MAX = 8  # that fail in one round
SOUND_S = 20.0  # for so long a pack that could be read is not checked again
CHECK_S = 300.0  # for one pack
PAUSE_PER_OBJECT_S = 0.05  # between two listings of large buckets, whose requests cost money


class ReadChecks:
    """The checks of one leadership. `buckets` returns the names of those that have packs."""

    def __init__(
        self,
        shared: Shared,
        jobs: Jobs,
        buckets: Callable[[], Iterable[str]],
        on_change: Callable[[], None],
    ) -> None:
        self._env, self._tables, self._limits = shared.env, shared.tables, shared.limits
        self._jobs = jobs
        self._buckets = buckets
        self._on_change = on_change
        self._sound_until: dict[int, float] = {}  # by pack
        self._rechecked = 0  # the last recorded pack that has had its turn
        self._listed_objects = 0
        self.job = polling(shared.env, "pack-read-checks", self._check_due, lambda: ROUND_S)
        # The result says why buckets could not be listed, by their names.
        self.listings = Repeated(
            shared.env, self._list_buckets, self._listing_interval_s, "bucket-listings"
        )

    async def run(self) -> None:
        """Work until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.listings.run)
            await self.job.run()

    async def _check_due(self) -> None:
        if self._may_check():
            await self._check_reported()
            await self._check_recorded()

    def _may_check(self) -> bool:
        return self._jobs.queue.may_work()

    async def _check_reported(self) -> None:
        clock = self._env.clock
        now = clock.monotonic()
        self._sound_until = {pack: end for pack, end in self._sound_until.items() if end > now}
        servers = self._jobs.placing.ready()
        for number in dict.fromkeys(n for live in servers for n in live.storage.failed_packs):
            if number in self._sound_until or not 0 < number < NUMBER_END:
                continue
            if not unreadable_packs.has_record(self._tables, number) and await self._check(number):
                self._sound_until[number] = clock.monotonic() + SOUND_S

    async def _check_recorded(self) -> None:
        failures = 0
        while failures < RECHECKS_MAX:
            self._rechecked = next(unreadable_packs.after(self._tables, self._rechecked), 0)
            if not self._rechecked:
                return
            failures += not await self._check(self._rechecked)

    async def _check(self, number: int) -> bool:
        """Check a pack, and record a new result. Returns whether it is readable or gone."""
        with self._env.clock.move_on_after(CHECK_S):
            try:
                pack = pack_rows.find(self._tables, number)
                if pack is None:
                    await self._record(NoteReadCheck(number), before=None)
                    return True
                before = unreadable_packs.find(self._tables, pack.body)
                result = await self._read(pack, first_item=before.item if before else 0)
                now = pack_rows.find(self._tables, number)
                if now is not None and now.body == pack.body:
                    await self._record(result, before)
                    return not result.problem
            except Failure as failure:
                log.debug("%s: pack %x is not checked: %s", self._env.name, number, failure.message)
        return False

    async def _read(self, pack: pack_rows.Pack, first_item: int) -> NoteReadCheck:
        jobs = self._jobs
        worker = jobs.worker((pack.body.bucket,))
        items = item_sets.decode(pack.items) & await used_items(self._tables, pack.number)
        order = CheckItems(jobs.placing.place_of(pack.body), item_sets.encode(items), first_item)
        checked: ItemsChecked = await jobs.order(worker, order)
        return NoteReadCheck(pack.number, pack.body.number, checked.problem, checked.item)

    async def _record(self, result: NoteReadCheck, before: NoteReadCheck | None) -> None:
        if result.problem:
            is_news = before is None or before.item != result.item
        else:
            is_news = unreadable_packs.has_record(self._tables, result.pack)
        if is_news:
            await self._jobs.propose(result)
            outcome = result.problem or "it can be read again, or is gone"
            log.info("%s: pack %x was checked: %s", self._env.name, result.pack, outcome)
            self._on_change()

    # -- listings

    def _listing_interval_s(self) -> float:
        return max(self._limits.pack_interval_s, self._listed_objects * PAUSE_PER_OBJECT_S)

    async def _list_buckets(self) -> dict[str, str]:
        problems = {}
        self._listed_objects = 0
        for bucket in list(self._buckets()) if self._may_check() else ():
            try:
                await self._compare_with_listing(bucket)
            except Failure as failure:
                if not failure.retryable:  # outages show in the servers' own probes
                    problems[bucket] = failure.message
        return problems

    async def _compare_with_listing(self, bucket: str) -> None:
        newer_from = queries.next_handle(self._tables)
        sizes = await self._sizes_in(bucket)
        self._listed_objects += len(sizes)

        async def visit(value: bytes) -> None:
            body = storage_classes.decode_row(pack_rows.Pack, value).body
            if body.bucket != bucket or body.number >= newer_from:
                return
            is_listed = sizes.get(body.number) == body.length_bytes
            if not is_listed and unreadable_packs.find(self._tables, body) is None:
                await self._check(body.pack)

        await walk(self._env, partial(pack_rows.after, self._tables), visit)

    async def _sizes_in(self, bucket: str) -> dict[int, int]:
        """Return the sizes of a bucket's bodies, by their numbers."""
        worker = self._jobs.worker((bucket,))
        sizes: dict[int, int] = {}
        token = ""
        while True:
            page: BodyPage = await self._jobs.order(worker, ListBodies(bucket, token))
            sizes.update(zip(page.bodies, page.sizes, strict=False))
            token = page.token
            if not token:
                return sizes
