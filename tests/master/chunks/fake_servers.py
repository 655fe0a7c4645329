"""Chunkservers in memory for tests of the master: the control connection's protocol over real RPC.

They register, report, beat and obey (`SettleChunk`, `FetchReplica`, `DeleteReplicas`); what a
replica holds is a short text. Settling and copying reach the other servers directly, as far as the
test lets them, and keep to the rules that real ones keep to: whoever is fenced serves nobody, the
source serves last, a joining replica is none before it is settled.
"""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

import trio

from dfs.client import Client, open_client
from dfs.config import Client as ClientConfig
from dfs.config import Master, MasterLimits, Rpc
from dfs.errors import Code, Failure
from dfs.layout import CHUNK_BYTES
from dfs.messages.chunks import (
    InspectReplica,
    ListedReplica,
    ListReplicas,
    ReplicaInfo,
    ReplicaPage,
    ReplicaState,
)
from dfs.messages.cluster import (
    Deleted,
    DeleteReplicas,
    DiskReport,
    Emptying,
    FenceFresh,
    FetchReplica,
    Heartbeat,
    Registered,
    RegisterServer,
    ReplicaReport,
    ReportAnswer,
    ReportChunk,
    ReportReplicas,
    SettleChunk,
    Settled,
)
from dfs.messages.common import ROOT, Attributes, Done
from dfs.messages.metadata import ChunkLocation, ChunkMap
from dfs.messages.operations import (
    AllocateChunks,
    CommitWrite,
    Create,
    DropReplicas,
    Unlink,
)
from dfs.net.rpc import Connection, Endpoint, Handlers, Identity, Request, connect, serve
from dfs.rules.levels import OURS, Release
from dfs.runtime import Env
from master.leadership import Leadership
from master.server import MasterServer
from tests.simulation.world import World

KEY = b"the key of a simulated cluster"
PORT = 7000
HEARTBEAT_S = 0.2
STATES = ReplicaState


@dataclass
class FakeReplica:
    version: int
    content: str
    state: int = STATES.SETTLED
    damaged: bool = False
    disk: str = "/a"


@dataclass
class FakeServer:
    """One server; its replicas outlive its runs, as on a disk."""

    id: int
    zone: str
    cluster: FakeCluster
    disks: tuple[str, ...] = ("/a",)
    failed_disks: list[str] = field(default_factory=list)
    damaged_blocks: dict[int, bytes] = field(default_factory=dict)  # bitmaps, by handle
    # What it says that it does with each of its drained disks.
    emptying: dict[str, Emptying] = field(default_factory=dict)
    disk_bytes: int = 1000 << 26
    release: Release = OURS
    machine: str = ""
    replicas: dict[int, FakeReplica] = field(default_factory=dict)
    unreachable: list[int] = field(default_factory=list)  # servers that this one cannot reach
    failing: dict[type, Failure] = field(default_factory=dict)  # orders that fail
    hanging: list[type] = field(default_factory=list)  # orders that are not answered
    orders: list[Any] = field(default_factory=list)
    deletes: tuple[int, ...] = ()  # what the last report was told to delete
    while_reporting: Callable[[], Awaitable[object]] | None = None  # once, after the first page
    page: int = 0  # if set, the report has such pages, pauses as told, and runs beside heartbeats
    registered: bool = False
    client_bytes: int = 0
    repair_bytes: int = 0
    copy_delay_s: float = 0.1
    fetched: int = 0  # copies that were not there already
    connection: Connection | None = None
    heartbeat_s: float = HEARTBEAT_S

    def disk_reports(self) -> tuple[DiskReport, ...]:
        """As if every replica were a whole chunk."""
        found = []
        for path in self.disks:
            count = sum(r.disk == path for r in self.replicas.values())
            free = max(0, self.disk_bytes - count * CHUNK_BYTES)
            healthy = path not in self.failed_disks
            emptying = self.emptying.get(path, Emptying.UNTOLD)
            more = {"emptying": emptying, "damaged": tuple(self.damaged_blocks.items())}
            found.append(DiskReport(path, self.disk_bytes, free, count, healthy, **more))
        return tuple(found)

    @property
    def address(self) -> str:
        return f"chunkserver-{self.id}:{PORT}"

    @property
    def name(self) -> str:
        return f"chunkserver-{self.id}"

    async def run(
        self, env: Env, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
    ) -> None:
        endpoint = Endpoint(env, KEY, Identity("chunkserver", self.id, self.address), Rpc())
        async with trio.open_nursery() as nursery:
            asked = {ListReplicas: self._ordered, InspectReplica: self._inspect}
            await nursery.start(serve, endpoint, self.address, asked)
            task_status.started()
            while True:
                for master in self.cluster.masters.values():
                    await self._serve(env, endpoint, master)
                await env.clock.sleep(HEARTBEAT_S)

    async def _serve(self, env: Env, endpoint: Endpoint, master: str) -> None:
        orders: Handlers = {
            SettleChunk: self._ordered,
            FenceFresh: self._fence_fresh,
            FetchReplica: self._ordered,
            DeleteReplicas: self._ordered,
            ReportChunk: self._ordered,
        }
        async with trio.open_nursery() as nursery:
            try:
                connection = await connect(endpoint, master, nursery, orders)
                message = RegisterServer(
                    self.id,
                    self.address,
                    self.zone,
                    "sim",
                    self.disk_reports(),
                    release=self.release,
                    machine=self.machine,
                )
                answer = (await connection.call(message, timeout_s=1)).message
                assert isinstance(answer, Registered)
                self.connection = connection
                if self.page:
                    nursery.start_soon(self._report_in_pages, env, connection)
                else:
                    await self.report()
                self.registered = True
                while not connection.closed.is_set():
                    await connection.call(self._heartbeat(), timeout_s=1)
                    await env.clock.sleep(self.heartbeat_s)
            except Failure:
                pass
            self.registered, self.connection = False, None
            nursery.cancel_scope.cancel()

    def _heartbeat(self) -> Heartbeat:
        return Heartbeat(self.id, self.disk_reports(), 0.0, self.client_bytes, self.repair_bytes)

    def report_of(self, handle: int) -> ReplicaReport:
        replica = self.replicas.get(handle, FakeReplica(0, ""))
        about = replica.version, len(replica.content), replica.state, replica.damaged
        return ReplicaReport(handle, *about)

    async def report(self) -> None:
        assert self.connection is not None
        reports = [self.report_of(handle) for handle in sorted(self.replicas)]
        half = len(reports) // 2
        for page, last in ((reports[:half], False), (reports[half:], True)):
            message = ReportReplicas(self.id, tuple(page), last)
            answer: ReportAnswer = (await self.connection.call(message, timeout_s=1)).message
            self.deletes = answer.delete
            meanwhile, self.while_reporting = self.while_reporting, None
            if meanwhile is not None:
                await meanwhile()

    async def _report_in_pages(self, env: Env, connection: Connection) -> None:
        handles = sorted(self.replicas)
        pages = [[], *(handles[at : at + self.page] for at in range(0, len(handles), self.page))]
        try:
            for sent, page in enumerate(pages, 1):
                replicas = tuple(map(self.report_of, page))
                message = ReportReplicas(self.id, replicas, sent == len(pages))
                answer: ReportAnswer = (await connection.call(message, timeout_s=60)).message
                await env.clock.sleep(answer.pause_s)
        except Failure:
            connection.close()

    # -- orders

    async def _ordered(self, request: Request) -> object:
        message = request.message
        self.orders.append(message)
        if type(message) in self.hanging:
            await trio.sleep_forever()
        if type(message) in self.failing:
            raise self.failing[type(message)]
        if isinstance(message, SettleChunk):
            return self._settle(message)
        if isinstance(message, FetchReplica):
            return await self._fetch(message)
        if isinstance(message, ListReplicas):
            return self._list(message)
        if isinstance(message, ReportChunk):
            return self.report_of(message.handle)
        kept = [h for h, newest in message.replicas if not self._delete(h, newest)]
        return Deleted(tuple(kept))

    def _delete(self, handle: int, newest: int) -> bool:
        replica = self.replicas.get(handle)
        if replica is not None and (replica.version > newest or replica.disk in self.failed_disks):
            return False
        self.replicas.pop(handle, None)
        return True

    def _reach(self, address: str) -> FakeServer:
        other = self.cluster.by_address(address)
        alive = self.cluster.world.is_alive(other.name)
        if not alive or other.id in self.unreachable:
            text = f"{self.address} cannot reach {address}"
            raise Failure(Code.CHAIN_BROKEN, text, detail=address)
        return other

    def _settle(self, message: SettleChunk) -> Settled:
        source = self.replicas.get(message.handle)
        if source is None:
            raise Failure(Code.NO_REPLICA, "none here", detail=self.address)
        assert source.state != STATES.JOINING, "a joining replica is never a source"
        if source.version > message.version:
            raise Failure(Code.STALE_VERSION, "newer here", detail=self.address)
        others = [self._reach(address) for address in message.chain]
        for other in others:
            other.fence(message, joining=other.address in message.joining)
        copied = sum(o.replicas[message.handle].content != source.content for o in others)
        damaged = source.damaged and all(o.replicas[message.handle].damaged for o in others)
        for other in (*others, self):
            replica = other.replicas[message.handle]
            replica.content, replica.version = source.content, message.version
            replica.state, replica.damaged = STATES.SETTLED, damaged
        return Settled(1, 1, copied, b"\x01" if damaged else b"")

    def fence(self, message: SettleChunk, *, joining: bool) -> None:
        replica = self.replicas.get(message.handle)
        if replica is None:
            if not joining:
                raise Failure(Code.NO_REPLICA, "none here", detail=self.address)
            replica = self.replicas[message.handle] = FakeReplica(0, "")
        if replica.version > message.version:
            raise Failure(Code.STALE_VERSION, "newer here", detail=self.address)
        replica.version = message.version
        if joining:
            replica.state = STATES.JOINING
        else:
            assert replica.state != STATES.JOINING, "it holds no complete replica"
            replica.state = max(replica.state, STATES.UNSETTLED)

    def _fence_fresh(self, request: Request) -> ReplicaReport:
        handle, version = request.message.handle, request.message.version
        replica = self.replicas.setdefault(handle, FakeReplica(version, "", STATES.JOINING))
        if replica.state == STATES.JOINING:
            replica.version = max(replica.version, version)
        return ReplicaReport(handle, replica.version, len(replica.content), replica.state)

    async def _fetch(self, message: FetchReplica) -> Done:
        for address in message.sources:
            source = self._reach(address).replicas.get(message.handle)
            if source is not None and source.state == STATES.SETTLED:
                await self.cluster.world.clock.sleep(self.copy_delay_s)
                if source.version != message.version:
                    raise Failure(Code.STALE_VERSION, "it went on", detail=address)
                copy = FakeReplica(message.version, source.content, STATES.JOINING)
                kept = self.replicas.get(message.handle)
                self.fetched += kept is None or kept.content != copy.content
                copy.disk = next(d for d in self.disks if d not in self.failed_disks)
                self.replicas[message.handle] = copy
                return Done()
        raise Failure(Code.NO_REPLICA, "no source has it", detail=message.sources[0])

    def _inspect(self, request: Request) -> ReplicaInfo:
        replica = self.replicas.get(request.message.handle)
        if replica is None:
            raise Failure(Code.NO_REPLICA, "none here", detail=self.address)
        about = replica.version, 0, len(replica.content), 0, replica.state
        return ReplicaInfo(request.message.handle, *about)

    def _list(self, message: ListReplicas) -> ReplicaPage:
        found = [
            ListedReplica(h, r.version, 0, len(r.content), r.state, r.disk)
            for h, r in sorted(self.replicas.items())
            if message.after < h <= (message.up_to or h)
        ]
        return ReplicaPage(tuple(found[: message.limit]), len(found) <= message.limit)


class FakeCluster:
    """Real masters, fake servers, and a client, on the simulated world."""

    def __init__(
        self,
        world: World,
        directory: Path,
        zones: str,
        *,
        masters: int = 1,
        limits: MasterLimits | None = None,
    ) -> None:
        """`zones`: one letter per server, its zone."""
        self.world = world
        self.limits = limits or MasterLimits()
        self.masters = {n: f"master-{n}:{PORT}" for n in range(1, masters + 1)}
        self.servers = {n: FakeServer(n, zone, self) for n, zone in enumerate(zones, 1)}
        self.running: dict[str, MasterServer] = {}
        self._key_file = directory / "key"
        self._key_file.write_bytes(KEY)

    async def start(self) -> None:
        for n in self.masters:
            await self.world.start(f"master-{n}", partial(self._run_master, n))
        for server in self.servers.values():
            await self.world.start(server.name, server.run)
        await self.until(lambda: all(s.registered for s in self.servers.values()))

    async def _run_master(
        self, n: int, env: Env, task_status: trio.TaskStatus[str] = trio.TASK_STATUS_IGNORED
    ) -> None:
        config = Master(
            cluster="sim",
            id=n,
            listen=self.masters[n],
            data_dir="/data",
            key_file=str(self._key_file),
            masters={str(id): address for id, address in self.masters.items()},
            limits=self.limits,
        )
        server = MasterServer(env, config, KEY)
        self.running[env.name] = server
        await server.run(trio.Event(), task_status=task_status)

    def by_address(self, address: str) -> FakeServer:
        return next(s for s in self.servers.values() if s.address == address)

    def leader(self) -> MasterServer | None:
        for name, server in sorted(self.running.items()):
            if self.world.is_alive(name) and server.raft.may_read():
                return server
        return None

    def leadership(self) -> Leadership:
        """What the leader remembers."""
        leader = self.leader()
        assert leader is not None
        assert leader.leadership is not None
        return leader.leadership

    async def until(self, condition: Any, timeout_s: float = 120.0) -> None:
        """Wait on the virtual clock until the condition holds."""
        until_s = self.world.clock.monotonic() + timeout_s
        while not condition():
            assert self.world.clock.monotonic() < until_s, "it never came to hold"
            await self.world.clock.sleep(0.05)

    def kill(self, *servers: int, **how: bool) -> None:
        for server in servers:
            self.world.crash(f"chunkserver-{server}", **how)

    def restart(self, *servers: int) -> None:
        for server in servers:
            self.world.restart(f"chunkserver-{server}")

    async def back(self, *servers: int) -> None:
        """Start killed servers again and wait until they have reported."""
        for server in servers:
            self.servers[server].registered = False
        self.restart(*servers)
        await self.until(lambda: all(self.servers[s].registered for s in servers))

    @asynccontextmanager
    async def client(self, env: Env | None = None) -> AsyncIterator[FakeWriter]:
        config = ClientConfig("sim", str(self._key_file), tuple(self.masters.values()))
        env = env or self.world.env("client")
        async with open_client(env, config, env.name) as client:
            yield FakeWriter(self, client)


class FakeWriter:
    """Makes chunks as a client does, with replicas at the fake servers."""

    def __init__(self, cluster: FakeCluster, client: Client) -> None:
        self.cluster, self.client = cluster, client
        self.inode, self.name = 0, b""

    async def make(self, count: int = 1, *, written: bool = True) -> list[ChunkLocation]:
        """A file of so many chunks; with `written` they are fresh no more."""
        root = self.client.root_inode
        self.name = b"f%d" % self.cluster.world.clock.wall_ns()
        created = await self.client.perform(Create(root, self.name, 0o644, False, ROOT))
        assert isinstance(created, Attributes)
        self.inode = created.inode
        answer = await self.client.perform(AllocateChunks(self.inode, 0, count, ()))
        assert isinstance(answer, ChunkMap)
        for chunk in answer.chunks:
            for replica in chunk.replicas if written else ():
                content = f"data of {chunk.handle}"
                self.cluster.servers[replica.server].replicas[chunk.handle] = FakeReplica(
                    1, content
                )
        if written:
            told = tuple(n for c in answer.chunks for n in (c.index, c.handle))
            await self.client.perform(CommitWrite(self.inode, count << 26, ROOT, written=told))
        return list(answer.chunks)

    async def remove(self) -> None:
        """Unlink the file that was made last."""
        await self.client.perform(Unlink(self.client.root_inode, self.name, ROOT))

    async def chunk(self, index: int = 0) -> ChunkLocation:
        return (await self.chunks())[index]

    async def chunks(self) -> list[ChunkLocation]:
        return list((await self.client.chunk_map(self.inode, 0, 1024)).chunks)

    async def drop(self, chunk: ChunkLocation, *failed: int) -> ChunkLocation:
        """What a client does whose write has failed; the chunk as the answer has it."""
        operation = DropReplicas(self.inode, chunk.index, chunk.handle, chunk.version, failed)
        answer = await self.client.perform(operation)
        assert isinstance(answer, ChunkMap)
        return answer.chunks[0]

    def replicas(self, chunk: ChunkLocation) -> list[FakeReplica | None]:
        """Those of the chunk's set, in chain order."""
        servers = self.cluster.servers
        return [servers[r.server].replicas.get(chunk.handle) for r in chunk.replicas]

    def is_resynced(self, chunk: ChunkLocation) -> bool:
        """Whether every replica of the set serves the chunk's version, all with one content."""
        found = self.replicas(chunk)
        contents = {r.content for r in found if r is not None}
        return len(contents) == 1 and all(
            r is not None and r.version == chunk.version and r.state == STATES.SETTLED
            for r in found
        )

    async def until_settled(self, timeout_s: float = 120.0) -> list[ChunkLocation]:
        until_s = self.cluster.world.clock.monotonic() + timeout_s
        while True:
            chunks = await self.chunks()
            if chunks and all(map(self.is_resynced, chunks)):
                return chunks
            assert self.cluster.world.clock.monotonic() < until_s, f"never settled: {chunks}"
            await self.cluster.world.clock.sleep(0.05)


def servers_of(chunk: ChunkLocation) -> list[int]:
    return [r.server for r in chunk.replicas]
