"""Lists this server's replicas in the order of handles, for `dfs fsck`.

A list without verification comes from memory, and needs no disk. Verification checks that the
replica's file exists, and reads it from the disk. It reads a few blocks at a time, and at most
`verify_bytes_per_s`. Others can work on the replica in between. Damage that it finds is remembered
and reported like that from the scrub.
"""

import logging
from bisect import bisect_right
from functools import partial

from chunkserver.disk import format as layout
from chunkserver.disk.store import Store
from dfs.config import ChunkserverLimits
from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES, BLOCKS_PER_CHUNK
from dfs.messages.chunks import ListedReplica, ListReplicas, ReplicaPage
from dfs.net.rpc import Handlers, Request
from dfs.runtime import Env

log = logging.getLogger(__name__)

_BLOCKS_AT_A_TIME = 16
_QUARANTINED_MAX = 1000  # paths named in one answer


class Listing:
    """The handler of `ListReplicas`."""

    def __init__(self, env: Env, limits: ChunkserverLimits, store: Store) -> None:
        self._env, self._limits, self._store = env, limits, store
        self._order: list[int] = []  # the handles at the time of the first page

    def handlers(self) -> Handlers:
        return {ListReplicas: self._list}

    async def _list(self, request: Request) -> ReplicaPage:
        message: ListReplicas = request.message
        limit = max(1, min(message.limit, self._limits.report_page))
        aside = () if message.after or message.up_to else await self._quarantined()
        listed: list[ListedReplica] = []
        after, complete = message.after, False
        while not listed and not complete:  # skip pages whose replicas no longer exist
            handles, complete = self._page(message, after, limit)
            listed = await self._look(handles, verify=message.verify)
            after = handles[-1] if handles else after
        return ReplicaPage(tuple(listed), complete, aside)

    async def _look(self, handles: list[int], *, verify: bool) -> list[ListedReplica]:
        digests: dict[int, str] = {}
        if verify:
            for handle in handles:
                digests[handle] = await self._verify(handle)
        return [self._listed(h, digests.get(h, "")) for h in handles if self._exists(h)]

    def _exists(self, handle: int) -> bool:
        if not self._store.has(handle):
            return False
        return handle not in self._store.find(handle).directory.health.unwanted_in_use

    def _page(self, message: ListReplicas, after: int, limit: int) -> tuple[list[int], bool]:
        """The next handles, and whether they are the last."""
        if message.up_to:
            end = min(message.up_to, after + limit)
            return list(range(after + 1, end + 1)), end >= message.up_to
        if message.after == 0 or not self._order:
            self._order = self._store.handles()
        first = bisect_right(self._order, after)
        complete = first + limit >= len(self._order)
        page = self._order[first : first + limit]
        if complete:
            self._order = []
        return page, complete

    def _listed(self, handle: int, digest: str) -> ListedReplica:
        entry, (report,) = self._store.find(handle), self._store.reports([handle])
        damaged = self._store.damage.blocks(handle)
        return ListedReplica(
            handle,
            report.version,
            entry.generation,
            report.length_bytes,
            report.state,
            entry.directory.path,
            damaged.bit_count(),
            layout.pack_bitmap(damaged),
            digest,
            entry.directory.state,
        )

    # -- verifying

    async def _verify(self, handle: int) -> str:
        """Read the whole replica. Returns its digest; "" if it cannot be read or is gone.

        The replica itself remembers damaged blocks.
        """
        block = 0
        while block < BLOCKS_PER_CHUNK:
            started = self._env.clock.monotonic()
            try:
                more, digest = await self._in_turn(handle, block)
            except Failure as error:
                if error.code is not Code.NO_REPLICA:
                    log.warning("%s: replica %x: %s", self._env.name, handle, error.message)
                return ""
            if not more:
                return digest
            block += _BLOCKS_AT_A_TIME
            expected_s = _BLOCKS_AT_A_TIME * BLOCK_BYTES / self._limits.verify_bytes_per_s
            took_s = self._env.clock.monotonic() - started
            await self._env.clock.sleep(max(0.0, expected_s - took_s))
        return digest

    async def _in_turn(self, handle: int, block: int) -> tuple[bool, str]:
        """Verify some blocks. Returns whether there are more, and the replica's digest."""
        self._store.find(handle).directory.must_not_be_stuck()
        async with self._store.turns.enter(handle):
            entry = self._store.find(handle)
            if block == 0:
                await self._store.must_exist(entry)
            stop = block + _BLOCKS_AT_A_TIME
            await self._store.verify_blocks(entry, layout.block_bits(block, stop))
            digest = await self._store.run(entry, lambda r: r.blocks.digest())
            return stop < layout.block_count(entry.length_bytes), f"{digest:016x}"

    async def _quarantined(self) -> tuple[str, ...]:
        """The paths of files in the quarantine."""
        found: list[str] = []
        for directory in self._store.directories:
            if directory.health.is_stuck:
                continue
            quarantine = directory.quarantine
            work = partial(quarantine.page, "", _QUARANTINED_MAX)
            try:
                files = await self._env.run_blocking(work, directory.path)
            except OSError as error:
                log.warning("%s: %s cannot be listed: %s", self._env.name, quarantine.path, error)
                continue
            found += [f"{quarantine.path}/{file.name}" for file in files]
        return tuple(found[:_QUARANTINED_MAX])
