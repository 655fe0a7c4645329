"""A whole cluster in one process: real masters, chunkservers and clients in the simulated world."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import trio

from chunkserver.server import ChunkServer
from dfs.cli.operators.fsck_client import Checked, Checks
from dfs.client import Client, open_client
from dfs.config import Chunkserver, ChunkserverLimits, ClientLimits, Master, MasterLimits, Raft
from dfs.config import Client as ClientConfig
from dfs.errors import Failure
from dfs.messages.cluster import ClusterStatus, GetClusterStatus
from dfs.messages.metadata import ChunkLocation
from dfs.rules.namespace.records import key_number
from dfs.runtime import Env
from master import tables as names
from master.leadership import Leadership
from master.server import MasterServer
from master.state import queries
from tests.master.state import invariants
from tests.simulation.replica_files import KEYS_DIR as KEYS_DIR
from tests.simulation.replica_files import pages_of
from tests.simulation.server_lane import TwinEngine
from tests.simulation.violations import Violation
from tests.simulation.world import World

KEY = b"the key of a simulated cluster"
PORT = 7000
BUCKETS_DIR = "/buckets"  # on each chunkserver
CACHE_DIR = "/cache"  # on each client


@dataclass(frozen=True)
class Knobs:
    """The settings that users have, but for sizes and times. Small ones make more happen."""

    compact_entries: int = 200
    keep_entries: int = 100
    session_ttl_s: float = 10.0
    unknown_grace_s: float = 5.0
    packet_bytes: int = 256 << 10
    reap_batch: int = 256
    deletion_grace_s: float = 3.0
    repair_grace_s: float = 20.0
    chunk_replicas: int = 3
    raft_heartbeat_s: float = Raft().heartbeat_s
    raft_pace: float = 1.0  # factor for Raft's usual times
    batch_bytes: int = 4 << 20  # of an AppendEntries; a command has at most a quarter of it
    inline_flush_below_s: float = 0.004  # 0: flushes always run outside the event loop
    beat_s: float = 1.0  # interval of a chunkserver's heartbeats
    submits_in_flight: int = 4
    write_window_bytes: int = 1 << 20
    read_cache_bytes: int = 128 << 20
    small_files: bool = True  # whether the masters keep small files
    sync: bool = False  # whether clients commit each change before they answer it
    max_leases: int = 1_000_000
    accept_empty_disks: bool = False  # whether a disk can be replaced without an operator
    pack_bytes: int = 1 << 20  # of a full pack
    coded_pack_bytes: int = 32 << 10  # smaller packs are replicated
    pack_interval_s: float = 600.0
    pack_search_s: float = 1.0
    busy_hour_s: float = 3600.0
    quiet_s: float = 7 * 86_400.0
    mark_gap_s: float = MasterLimits().mark_gap_s
    machines: int = 0  # among which the chunkservers are dealt out; 0: they name none
    disk_cache_bytes: int = 0  # of each client; 0: none
    rest_after_s: float = ChunkserverLimits().rest_after_s
    index_after_replicas: int = ChunkserverLimits().index_after_replicas
    report_page: int = ChunkserverLimits().report_page
    report_pages_per_s: float = MasterLimits().report_pages_per_s
    clock_doubt_s: float = MasterLimits().clock_doubt_s

    def machine_of(self, server: int) -> str:
        return f"machine-{server % self.machines}" if self.machines else ""

    @property
    def raft(self) -> Raft:
        """The masters' Raft limits."""
        return Raft(
            compact_entries=self.compact_entries,
            keep_entries=self.keep_entries,
            heartbeat_s=self.raft_heartbeat_s * self.raft_pace,
            election_timeout_min_s=0.5 * self.raft_pace,
            election_timeout_max_s=1.0 * self.raft_pace,
            batch_bytes=self.batch_bytes,
            max_command_bytes=self.batch_bytes // 4,
            inline_flush_below_s=self.inline_flush_below_s,
        )


# For tests of chunks and replicas that write only a few bytes, which the masters would keep.
CHUNKS = Knobs(small_files=False)
# For tests that need each change to be at the masters when its call returns.
SYNC = Knobs(sync=True)
SYNC_CHUNKS = Knobs(small_files=False, sync=True)


class SimCluster:
    """Masters `master-N` and chunkservers `chunkserver-N`, N from 1 on.

    With a `prefix`, which all names have, it is a cluster with another key, unless it is a further
    `shard`.
    """

    def __init__(
        self,
        world: World,
        directory: Path,
        *,
        masters: int = 3,
        chunkservers: int = 3,
        knobs: Knobs | None = None,
        prefix: str = "",
        shard: int = 0,
        region: str = "",
    ) -> None:
        self.world, self._key = world, prefix.encode() + KEY
        self._prefix = prefix + f"s{shard}-" * bool(shard)
        self.shard, self.region = shard, region
        self.knobs = knobs or Knobs()
        self.masters = {n: f"{self._prefix}master-{n}:{PORT}" for n in range(1, masters + 1)}
        self.chunkservers = {
            n: f"{self._prefix}chunkserver-{n}:{PORT}" for n in range(1, chunkservers + 1)
        }
        self._configured: dict[int, tuple[str, ...]] = {}  # the masters in their configurations
        # Of chunkservers with a changed configuration.
        self.data_dirs: dict[int, tuple[str, ...]] = {}
        self.tiers: dict[int, str] = {}
        self.files: dict[str, bytes] = {}  # by path: what a chunkserver gets if it lacks it
        self._last_master = masters
        self.running: dict[str, MasterServer] = {}
        self.storing: dict[str, ChunkServer] = {}
        # Events: the server has to stop; it has stopped.
        self._stops: dict[str, tuple[trio.Event, trio.Event]] = {}
        self._key_file = directory / "key"
        self._key_file.write_bytes(self._key)

    def master_node(self, n: int) -> str:
        return f"{self._prefix}master-{n}"

    async def start(self, *, leader_first: bool = False) -> None:
        """Start all processes. Returns when all are listening.

        With `leader_first` the chunkservers start after the election. That saves their attempts
        to register during it, which are almost half the cost of a start.
        """
        for n in self.masters:
            await self.world.start(self.master_node(n), partial(self._run_master, n))
        if leader_first:
            await self.until_leader()
        for n in self.chunkservers:
            await self.start_chunkserver(n)

    async def start_master(self) -> int:
        """Start another master with a new number. It is no member yet."""
        self._last_master += 1
        n = self._last_master
        self.masters[n] = f"{self._prefix}master-{n}:{PORT}"
        await self.world.start(self.master_node(n), partial(self._run_master, n))
        return n

    def forget_master(self, n: int) -> None:
        """Forget a master that is no member any more."""
        del self.masters[n]
        self.running.pop(self.master_node(n), None)

    def configure(self, n: int) -> None:
        """Write a chunkserver's configuration, with the present masters."""
        self._configured[n] = tuple(self.masters.values())

    async def start_chunkserver(self, n: int) -> None:
        self.configure(n)
        await self.world.start(f"{self._prefix}chunkserver-{n}", partial(self._run_chunkserver, n))

    async def _run_master(
        self, n: int, env: Env, task_status: trio.TaskStatus[str] = trio.TASK_STATUS_IGNORED
    ) -> None:
        try:
            server = MasterServer(env, self._master_config(n), self._key)
        except Failure as failure:
            self._could_not_start(env, failure)
            return
        self.running[env.name] = server
        await self._serve(env, server, task_status)

    async def _run_chunkserver(
        self, n: int, env: Env, task_status: trio.TaskStatus[str] = trio.TASK_STATUS_IGNORED
    ) -> None:
        for path, data in self.files.items():
            if not env.disk.exists(path):
                env.disk.make_directory(path.rpartition("/")[0])
                env.disk.write_file(path, data)
        config = self._chunkserver_config(n)
        server = ChunkServer(env, config, self._key, _lane_engine=TwinEngine(env))
        self.storing[env.name] = server
        await self._serve(env, server, task_status)

    async def _serve(
        self, env: Env, server: MasterServer | ChunkServer, task_status: trio.TaskStatus[str]
    ) -> None:
        stop, ended = self._stops[env.name] = trio.Event(), trio.Event()
        try:
            await server.run(stop, task_status=task_status)
        except Failure as failure:
            self._could_not_start(env, failure)
        ended.set()

    def _could_not_start(self, env: Env, failure: Failure) -> None:
        """A server with a failing disk may end at its start, like a killed one."""
        if not self.world.disk(env.name).is_failing:
            raise failure
        self.world.trace("no start", env.name, failure.message)
        self.world.crash(env.name, power_loss=False)

    async def stop(self, name: str) -> None:
        """Stop a live server in order. Returns when all its tasks have ended."""
        stop, ended = self._stops[name]
        stop.set()
        await ended.wait()
        await self.world.clock.sleep(0.001)

    @asynccontextmanager
    async def client(
        self, name: str = "client", *, sync: bool | None = None, hard: bool = False
    ) -> AsyncIterator[Client]:
        """Open a client with its own session, on a node with that name.

        `sync` takes the place of the cluster's `Knobs.sync`.
        """
        env, config = self.world.env(name), self.client_config()
        sync = self.knobs.sync if sync is None else sync
        async with open_client(
            env, config, name, sync=sync, hard=hard, kernel_caches=hard
        ) as client:
            yield client

    def client_config(self) -> ClientConfig:
        knobs = self.knobs
        limits = ClientLimits(
            packet_bytes=knobs.packet_bytes,
            write_window_bytes=knobs.write_window_bytes,
            cache_bytes=knobs.read_cache_bytes,
            submits_in_flight=knobs.submits_in_flight,
            submit_bytes=min(256 << 10, knobs.batch_bytes // 16),
        )
        config = ClientConfig(
            "sim",
            str(self._key_file),
            tuple(self.masters.values()),
            limits=limits,
            shard=self.shard,
        )
        if knobs.disk_cache_bytes:
            return replace(
                config,
                cache_dir=CACHE_DIR,
                cache_dir_bytes=knobs.disk_cache_bytes,
                cache_dir_encrypted=True,
            )
        return config

    def _master_config(self, n: int) -> Master:
        return Master(
            cluster="sim",
            id=n,
            listen=self.masters[n],
            data_dir="/data",
            key_file=str(self._key_file),
            masters={str(id): address for id, address in self.masters.items()},
            raft=self.knobs.raft,
            shard=self.shard,
            region=self.region,
            limits=MasterLimits(
                session_ttl_s=self.knobs.session_ttl_s,
                reap_batch=self.knobs.reap_batch,
                deletion_grace_s=self.knobs.deletion_grace_s,
                heartbeat_s=self.knobs.beat_s,
                repair_grace_s=self.knobs.repair_grace_s,
                chunk_replicas=self.knobs.chunk_replicas,
                contents_bytes=(1 << 30) * self.knobs.small_files,
                max_leases=self.knobs.max_leases,
                pack_bytes=self.knobs.pack_bytes,
                coded_pack_bytes=self.knobs.coded_pack_bytes,
                pack_interval_s=self.knobs.pack_interval_s,
                pack_search_s=self.knobs.pack_search_s,
                quiet_s=self.knobs.quiet_s,
                clock_doubt_s=self.knobs.clock_doubt_s,
                mark_gap_s=self.knobs.mark_gap_s,
                report_pages_per_s=self.knobs.report_pages_per_s,
            ),
        )

    def _chunkserver_config(self, n: int) -> Chunkserver:
        return Chunkserver(
            cluster="sim",
            id=n,
            listen=self.chunkservers[n],
            data_dirs=self.data_dirs.get(n, ("/disk-a", "/disk-b")),
            key_file=str(self._key_file),
            masters=self._configured[n],
            limits=ChunkserverLimits(
                unknown_grace_s=self.knobs.unknown_grace_s,
                busy_hour_s=self.knobs.busy_hour_s,
                rest_after_s=self.knobs.rest_after_s,
                index_after_replicas=self.knobs.index_after_replicas,
                report_page=self.knobs.report_page,
            ),
            tier=self.tiers.get(n, ""),
            machine=self.knobs.machine_of(n),
            shard=self.shard,
            region=self.region,
            keys_dir=KEYS_DIR,
            buckets_dir=BUCKETS_DIR,
            accept_empty_disks=self.knobs.accept_empty_disks,
        )

    # -- what tests look at

    def leader(self) -> str:
        """Return the name of the leading master, or ""."""
        for name, server in sorted(self.running.items()):
            if self.world.is_alive(name) and server.raft.may_read():
                return name
        return ""

    async def until_leader(self) -> str:
        while not self.leader():
            await self.world.clock.sleep(0.05)
        return self.leader()

    async def until_agreed(self) -> str:
        """Wait until all live masters have applied the same entries.

        Returns their common state digest.
        """
        while True:
            alive = [s for n, s in sorted(self.running.items()) if self.world.is_alive(n)]
            indices = sorted(s.raft.applied_index for s in alive)
            if indices[0] == indices[-1] and self.leader():
                digests = {queries.state_digest(s.tables) for s in alive}
                if len(digests) > 1:
                    text = "at one applied index they hold different states"
                    raise Violation("masters are equal", text)
                return digests.pop()
            await self.world.clock.sleep(0.1)

    async def until_registered(self, client: Client, count: int) -> None:
        """Wait until that many chunkservers are alive for the leader."""
        while True:
            status: ClusterStatus = await client.cluster_call(GetClusterStatus())
            if sum(s.alive for s in status.servers) >= count:
                return
            await self.world.clock.sleep(0.1)

    # -- what must hold once all is quiet

    def leading(self) -> MasterServer:
        return self.running[self.leader()]

    def leadership(self) -> Leadership:
        """Return the leader's `Leadership`."""
        leadership = self.leading().leadership
        assert leadership is not None
        return leadership

    def replicas(self, server: int) -> frozenset[int]:
        """Return the chunks of which a chunkserver has a replica."""
        name = f"{self._prefix}chunkserver-{server}"
        return frozenset(r.handle for r in self.storing[name].store.reports())

    def wanted_replicas(self, server: int) -> frozenset[int]:
        """Return the chunks of which it should have a replica, according to the leader's state."""
        tables = self.leading().tables
        handles = (key_number(k) for k, _ in tables.scan(names.CHUNKS))
        found = ((h, queries.replica_version(tables, h, server)) for h in handles)
        return frozenset(h for h, version in found if version is not None)

    def housekeeping_due(self) -> str:
        """Return what the masters and chunkservers still have to do, or ""."""
        if not self.leader():
            return "no leader"
        tables = self.leading().tables
        if orphans := queries.orphans(tables, 10):
            return f"orphans {orphans}"
        for server in self.chunkservers:
            if doomed := queries.deletions(tables, server, 10):
                return f"chunkserver {server} is to delete {doomed}"
            if surplus := self.replicas(server) - self.wanted_replicas(server):
                return f"chunkserver {server} keeps {sorted(surplus)}"
        return ""

    def is_redundant(self) -> bool:
        """Whether all replicas of every chunk are settled and on live servers."""
        if not self.leader():
            return False
        known, tables = self.leadership(), self.leading().tables
        connected = [s for s in self.chunkservers if known.chunkservers.connected(s)]
        reported = [s for s in connected if known.chunkservers.registered(s).reported]
        whole = all(
            not redundancy.lacks(len(servers))
            for redundancy, servers, _ in queries.replica_sets(tables)
        )
        settled = known.resync.counts() == (0, 0)
        return (
            whole and settled and reported == list(self.chunkservers) and not self._out_of_order()
        )

    def _out_of_order(self) -> list[int]:
        """Return the chunks with a missing or wrong replica, as far as the leader knows."""
        tables, notes = self.leading().tables, self.leadership().chunkservers.notes
        noted = ((h, notes.of(h)) for h in notes.chunks())
        found = ((queries.chunk_by_handle(tables, h), of) for h, of in noted)
        return [c.handle for c, of in found if c and not c.fresh and set(of) & set(c.servers)]

    async def until_redundant(self, timeout_s: float) -> bool:
        """Wait until `is_redundant`. Returns False if that takes too long."""
        until_s = self.world.clock.monotonic() + timeout_s
        while not self.is_redundant():
            if self.world.clock.monotonic() > until_s:
                return False
            await self.world.clock.sleep(0.2)
        return True

    async def until_clean(self, timeout_s: float = 60.0) -> None:
        """Wait until orphans are freed and replicas without a chunk are deleted."""
        until_s = self.world.clock.monotonic() + timeout_s
        while due := self.housekeeping_due():
            if self.world.clock.monotonic() > until_s:
                raise Violation("what is due is done", due)
            await self.world.clock.sleep(0.2)

    def check_invariants(self) -> None:
        """Check that the state of every live master is consistent."""
        for name, server in sorted(self.running.items()):
            if self.world.is_alive(name):
                try:
                    invariants.check(server.tables)
                except AssertionError as error:
                    raise Violation("masters are sound", f"{name}: {error}") from error

    async def fsck(self, client: Client, *, deep: bool = False, inode: int = 0) -> Checked:
        """Return the result of `dfs fsck`."""
        checks = Checks(self.world.env("fsck"), client)
        return await checks.check(lambda _: None, deep=deep, inode=inode)

    async def check_replicas(self, client: Client, inode: int, count: int) -> int:
        """Check that all replicas of a file's chunks are equal. Returns the number of chunks."""
        chunks = (await client.chunk_map(inode, 0, count)).chunks
        for chunk in chunks:
            try:
                await self._check_chunk(client, chunk)
            except Failure, Violation:
                now = queries.chunk_by_handle(self.leading().tables, chunk.handle)
                if not (now and now.packing):  # else it was packed meanwhile
                    raise
        return len(chunks)

    async def _check_chunk(self, client: Client, chunk: ChunkLocation) -> None:
        if chunk.fresh or chunk.recipe is not None:
            return
        found = [await client.inspect(r.address, chunk.handle) for r in chunk.replicas]
        versions = [info.version for info in found]
        if set(versions) != {chunk.version}:
            raise Violation("replicas are equal", f"{chunk} has versions {versions}")
        contents = {(info.generation, info.length_bytes, info.digest) for info in found}
        if len(contents) > 1:
            raise Violation("replicas are equal", f"{chunk} differs: {found}")
        length = found[0].length_bytes
        first, *others = (self._data_of(r.server, chunk.handle, length) for r in chunk.replicas)
        if not any(all(data in other for other in others) for data in first):
            raise Violation("replicas are equal", f"{chunk}: their checksums are, not their bytes")

    def _data_of(self, server: int, handle: int, length_bytes: int) -> list[dict[int, bytes]]:
        """Return the pages of a chunkserver's replica file that are not zeros.

        Its other disk may have another replica of the chunk, with an unreadable header.
        """
        media = self.world.disk(f"{self._prefix}chunkserver-{server}")
        name = f"{handle:016x}"
        paths = [path for path in media.files("/") if path.endswith(name) and "/replicas/" in path]
        return [pages_of(media, media.inode(path), length_bytes) for path in paths]
