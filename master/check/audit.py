"""Runs one check of a live cluster, and collects its findings.

    copy of the state  ->  compare its tables with each other  (exact: a copy does not change)
                       ->  compare the chunk map with the servers' lists, merged by handle
                           -> check suspicious chunks again, in the leader's present state
                              and on the servers: twice in the same version, some time apart
                       ->  judge each pack as a whole (`bodies`)
                       ->  find the names of the affected files

The check changes nothing. The copy is a file in the master's data directory (`check.mdb`, in the
store's format), which is deleted when the check ends. The check has in memory a page of each
source, the suspicious chunks of one batch, and the findings. The configuration limits all of them.
"""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import partial
from itertools import chain

import trio

from dfs.errors import Code, Failure
from dfs.messages.chunks import ListedReplica
from dfs.net.rpc import Pool
from dfs.rules.namespace.records import key, key2, key_number
from dfs.rules.namespace.tables import Tables
from master import tables as names
from master.check.bodies import Bodies
from master.check.collector import FindingCollector
from master.check.merging import Pages, merged
from master.check.overlays import LOSSES, borrowing_files
from master.check.packs import files_of, find_packs
from master.check.replica_queries import ReplicaQueries
from master.check.replicas import Row, Servers, compare, confirmed, same_moment
from master.check.runner import LANE, CheckRunner, Slice
from master.check.snapshot_paths import SnapshotPaths, find_scope
from master.check.state import check_state
from master.check.volumes import UncountedBlocks
from master.chunks.servers import Chunkservers
from master.raft.snapshots import remove_store
from master.scanning.findings import Event, Found, Kind, Unreadable, about_chunk, decoded
from master.scanning.paths import Paths
from master.shared import Shared
from master.state import queries, records
from master.state.records import Chunk
from master.state.recovery import recovering
from master.store import Store

COPY = "check.mdb"
MAP = -1  # the chunk map as a source; servers are identified by their ids
_SERVERS_POLL_S = 0.1

Item = Chunk | ListedReplica


async def remove_copy(shared: Shared) -> None:
    """Delete the copy that an interrupted check has left."""
    path = f"{shared.config.data_dir}/{COPY}"
    await shared.env.run_blocking(partial(remove_store, shared.env.disk, path), LANE)


class Audit:
    """One check, running or finished, with its progress and findings."""

    def __init__(
        self, shared: Shared, chunkservers: Chunkservers, pool: Pool, *, deep: bool, inode: int
    ) -> None:
        self._shared, self._env, self._limits = shared, shared.env, shared.limits
        self._chunkservers, self._deep, self._inode = chunkservers, deep, inode
        self._driver = CheckRunner(shared.env, self._limits)
        self._asking = ReplicaQueries(shared.env, pool, self._limits)
        self._uncounted = UncountedBlocks(shared, pool)
        self._suspects: list[int] = []
        self._lost_bases: list[Found] = []
        self._silent: dict[int, str] = {}  # servers that could not be asked, with the reasons
        self.collector = FindingCollector(self._limits.check_findings)
        self._bodies = Bodies(shared, chunkservers, self.collector, self._look)
        self.phase, self.done, self.total = "copying", 0, 0
        self.inodes = self.chunks = self.replicas = 0
        self.problem = ""
        self.finished = False
        self.progress = trio.Event()  # set when there is progress; then replaced

    def notify(self) -> None:
        """Wake the requests that wait for progress."""
        self.progress.set()
        self.progress = trio.Event()

    def _begin(self, phase: str, total: int = 0) -> None:
        self.phase, self.done, self.total = phase, 0, total
        self.notify()

    async def run(self) -> None:
        """Check everything. An error ends the check and is stored as its `problem`."""
        try:
            async with self._shared.check_copy:
                await self._check_copy()
        except Failure as error:
            self.problem = error.message
        except (OSError, ValueError) as error:
            self.problem = f"the check could not go on: {error}"
        self.finished = True
        self._begin("finished")

    async def _check_copy(self) -> None:
        path = f"{self._shared.config.data_dir}/{COPY}"
        await self._shared.raft.flush_applied()
        await remove_copy(self._shared)
        self._check_space()
        copy: Store | None = None
        try:
            await self._shared.store.copy_to(self._env, path)
            opening = partial(Store.open, self._env, path, self._shared.config.raft)
            copy = await self._env.run_blocking(opening, LANE)
            await self._check(copy)
        finally:
            with trio.CancelScope(shield=True):
                if copy is not None:
                    await self._env.run_blocking(copy.close, LANE)
                await remove_copy(self._shared)

    def _check_space(self) -> None:
        """Raise Failure if the copy would take the space that the log needs.

        Without it this master ends.
        """
        directory = self._shared.config.data_dir
        needed = self._shared.store.used_bytes() + self._limits.snapshot_reserve_bytes
        free = self._env.disk.space(directory).free_bytes
        if free < needed:
            text = f"{self._env.name}: {directory} has {free} bytes free, a check needs {needed}"
            raise Failure(Code.DISK, f"{text} for a copy of the state and its reserve")

    async def _check(self, copy: Tables) -> None:
        if self._inode:
            scope: dict[int, None] = {}
            await self._run(find_scope(copy, self._inode, scope))
            await self._run(find_packs(copy, scope, self.collector.packs))
            self.collector.scope = scope
        counts = queries.counts(copy)
        self.inodes = counts.inodes
        self._begin("metadata")
        await self._run(check_state(copy))
        await self._name(copy)
        self._begin("verifying" if self._deep else "replicas", counts.chunks)
        await self._check_replicas(copy)
        await self._driver.run(borrowing_files(copy, self._lost_bases), self._collect)
        bodies = self._bodies
        await bodies.check(copy, deep=self._deep)
        lost = files_of(copy, bodies.lost, bodies.lost_chunks, bodies.lost_classes)
        await self._driver.run(lost, self._collect)
        await self._name(copy)
        self.collector.publish_counts()

    async def _run(self, events: Iterator[Event]) -> None:
        await self._driver.run(events, self._take)

    def _take(self, done: Slice) -> None:
        self.done += done.records
        self._collect(done)

    def _collect(self, done: Slice) -> None:
        for found in done.found:
            self.collector.add(found)

    async def _name(self, copy: Tables) -> None:
        """Add the names of files to the new findings, and publish them."""
        paths, past = Paths(copy), SnapshotPaths(copy, self.collector.unpublished)
        if self.collector.want(paths):
            await self._driver.run(chain(paths.search(), past.search()), lambda _: None)
        self.collector.publish(paths, past)
        self.notify()

    # -- the chunk map and the servers

    async def _check_replicas(self, copy: Tables) -> None:
        addresses = await self._live_servers()
        servers = self._servers(copy)
        asked = frozenset(addresses)
        sources: dict[int, Pages[Item]] = {s: Pages() for s in (MAP, *addresses)}
        while True:
            await self._fill(copy, sources, addresses)
            asked = frozenset(s for s in asked if s not in self._silent)
            rows = self._rows(copy, sources, asked)
            await self._driver.run(_compared(rows, servers), self._suspect)
            await self._look_again(least=self._limits.check_batch)
            if all(p.complete and p.next_handle() is None for p in sources.values()):
                break
        await self._look_again(least=1)
        for found in await self._uncounted.confirmed(addresses):
            self.collector.add(found)
        for server, why in sorted(self._silent.items()):
            text = f"chunkserver {server} cannot be asked what it has: {why}"
            self.collector.add(Found(Kind.SILENT_SERVER, text, server=server))

    async def _live_servers(self) -> dict[int, str]:
        """Return the addresses of live servers.

        Waits a little, as servers may not have registered yet.
        """
        known = queries.servers(self._shared.store)
        give_up_at = self._env.clock.monotonic() + self._limits.server_timeout_s
        while True:
            live = {s.id: s.address for s in self._chunkservers.alive()}
            missing = [s for s, _, _ in known if s not in live]
            if not missing or self._env.clock.monotonic() >= give_up_at:
                break
            await self._env.clock.sleep(_SERVERS_POLL_S)
        for server in missing:
            self._silent[server] = "it is not alive"
        return live

    def _servers(self, tables: Tables) -> Servers:
        zones = {s.id: s.zone for s in self._chunkservers.alive()}
        stored = tables.get(names.COUNTERS, records.COUNTERS_KEY)
        next_handle = 1 if stored is None else records.Counters.decode(stored).next_handle
        tiers = {s.id: s.storage.tier for s in self._chunkservers.alive()}
        machines = {s.id: s.machine for s in self._chunkservers.alive()}
        return Servers(zones, next_handle, tiers, machines)

    async def _fill(
        self, copy: Tables, sources: Mapping[int, Pages[Item]], addresses: Mapping[int, str]
    ) -> None:
        """Get the next page of every source that needs one."""

        async def ask(server: int, pages: Pages[Item]) -> None:
            try:
                page = await self._asking.page(addresses[server], pages.after, verify=self._deep)
                self._quarantined(server, page.quarantined)
                listed = [(r.handle, r) for r in page.replicas]
                pages.add(listed, complete=page.complete)
                self.replicas += len(listed)
            except (Failure, ValueError) as error:
                pages.give_up()
                self._silent[server] = str(error)

        async with trio.open_nursery() as nursery:
            for source, pages in sources.items():
                if pages.starved and source != MAP:
                    nursery.start_soon(ask, source, pages)
        if sources[MAP].starved:
            work = partial(_map_page, copy, sources[MAP].after, self._limits.check_page)
            page, complete = await self._env.run_blocking(work, LANE)
            sources[MAP].add(page, complete=complete)
            self.chunks += len(page)

    def _quarantined(self, server: int, paths: tuple[str, ...]) -> None:
        for path in paths:
            text = f"chunkserver {server} has set {path} aside"
            self.collector.add(Found(Kind.QUARANTINED, text, server=server))

    def _rows(
        self, copy: Tables, sources: Mapping[int, Pages[Item]], asked: frozenset[int]
    ) -> Iterator[Row]:
        for handle, items in merged(sources):
            chunk = items.pop(MAP, None)
            listed = {s: item for s, item in items.items() if isinstance(item, ListedReplica)}
            assert chunk is None or isinstance(chunk, Chunk)
            row = Row(handle, chunk, listed, asked, _doomed(copy, handle, listed), self._deep)
            self._uncounted.note(copy, row)
            yield row

    def _suspect(self, done: Slice) -> None:
        """Remember suspicious chunks. They may only be changing just now."""
        self.done += done.records
        for found in done.found:
            if found.pack:
                self._bodies.note(found)
            is_wanted = self.collector.in_scope(found) or self._is_lost_base(found)
            if self.collector.is_full(found.kind):
                self.collector.count(found)
            elif is_wanted and self._suspects[-1:] != [found.handle]:
                self._suspects.append(found.handle)

    def _is_lost_base(self, found: Found) -> bool:
        """Whether the finding may concern other files than the one that it names."""
        if found.kind not in LOSSES:
            return False
        chunk = queries.readable_chunk(self._shared.store, found.handle)
        return chunk is not None and chunk.borrowers > 0

    # -- checking suspicious chunks again

    async def _look_again(self, least: int) -> None:
        """Once there are `least` suspicious chunks, check them again in batches."""
        while len(self._suspects) >= least and self._suspects:
            batch = self._suspects[: self._limits.check_batch]
            del self._suspects[: len(batch)]
            await self._recheck_batch(batch)

    async def _recheck_batch(self, handles: list[int]) -> None:
        servers, before = await self._look(handles)
        for _ in range(self._limits.check_looks):
            await self._env.clock.sleep(self._limits.check_confirm_s)
            servers, after = await self._look(list(before))
            moving: dict[int, Row] = {}
            for handle, row in after.items():
                if not same_moment(before[handle], row):
                    moving[handle] = row
                    continue
                for found in confirmed(before[handle], row, servers):
                    self.collector.add(found)
                    if self._is_lost_base(found):
                        self._lost_bases.append(found)
            before = moving
            if not before:
                return
        for handle, row in before.items():
            if any(True for _ in compare(row, servers)):
                text = f"chunk {handle:x} keeps changing: it could not be judged"
                found = Found(Kind.IN_FLUX, text, handle=handle)
                self.collector.add(about_chunk(found.kind, text, row.chunk) if row.chunk else found)

    async def _look(self, handles: list[int]) -> tuple[Servers, dict[int, Row]]:
        """Return the present state of those chunks, from the leader and the servers."""
        live = {s.id: s.address for s in self._chunkservers.alive()}
        chunks = {handle: self._chunk(handle) for handle in handles}
        await trio.lowlevel.checkpoint()
        listed, asked = await self._asking.about(handles, live, verify=self._deep)
        tables = self._shared.store
        rows = {
            handle: Row(
                handle,
                chunks[handle],
                listed[handle],
                asked,
                _doomed(tables, handle, listed[handle]),
                self._deep,
            )
            for handle in handles
        }
        return self._servers(tables), rows

    def _chunk(self, handle: int) -> Chunk | None:
        """Return the chunk from the leader's present state.

        Raises Failure when it does not lead.
        """
        if not self._shared.raft.may_read():
            raise Failure(Code.UNAVAILABLE, f"{self._env.name} leads no longer")
        return queries.chunk_by_handle(self._shared.store, handle)

    def now_ns(self) -> int:
        """Return the time of the state's last change. Later commands are never earlier."""
        stored = self._shared.store.get(names.COUNTERS, records.COUNTERS_KEY)
        return 0 if stored is None else records.Counters.decode(stored).now_ns

    def recovering(self) -> bool:
        """Whether a recovery is in progress.

        The chunk map is then not reliable, and nothing may be changed.
        """
        return recovering(self._shared.store) is not None

    async def look_at(self, handle: int) -> tuple[list[Found], Row]:
        """Return the present problems of a chunk."""
        servers, rows = await self._look([handle])
        return list(compare(rows[handle], servers)), rows[handle]


def _compared(rows: Iterator[Row], servers: Servers) -> Iterator[Event]:
    for row in rows:
        yield 1
        yield from compare(row, servers)


def _doomed(tables: Tables, handle: int, listed: Mapping[int, ListedReplica]) -> frozenset[int]:
    """Return the servers that are to delete their replica."""
    noted = (s for s in listed if tables.get(names.DELETIONS, key2(s, handle)) is not None)
    return frozenset(noted)


def _map_page(tables: Tables, after: int, limit: int) -> tuple[list[tuple[int, Item]], bool]:
    """Return the next chunks of the map by handle, and whether they are the last.

    Unreadable chunks are left out. Other checks report them.
    """
    page: list[tuple[int, Item]] = []
    for chunk_key, value in tables.scan(names.CHUNKS, key(after + 1)):
        with suppress(Unreadable):
            page.append((key_number(chunk_key), decoded(Chunk.decode, value)))
        if len(page) == limit:
            return page, False
    return page, True
