"""Assembles a chunkserver from its parts.

`run` works with any `Env`, real or simulated, until it is cancelled or `stop` is set. Then the
server stops answering, and syncs as much as it can in a limited time.
"""

import logging
from functools import partial
from typing import Any

import trio

from chunkserver.access.admission import ChunkserverAdmission
from chunkserver.control.advertised_address import own_address
from chunkserver.control.disk_files import DiskListing
from chunkserver.control.leader import ControlConnection
from chunkserver.control.link_tests import echo, time_link
from chunkserver.control.listing import Listing
from chunkserver.control.relief import Relief
from chunkserver.data_path import DataPath
from chunkserver.disk.moving import ReplicaMover
from chunkserver.disk.store import Store
from chunkserver.disk_requests import DiskRequests
from chunkserver.lanes.engine import Engine
from chunkserver.lanes.service import Lanes
from chunkserver.metrics import ChunkserverMetrics
from chunkserver.packs.service import PackService
from chunkserver.reads.batched_reads import BatchedReads
from chunkserver.reads.checksum_tables import read_tables
from chunkserver.reads.local_reads import LocalReads
from chunkserver.resync.copy import Copier
from chunkserver.resync.member import ResyncMember
from chunkserver.resync.source import ResyncSource
from chunkserver.scrub.service import Scrub
from chunkserver.writes.snapshot_sync import fence_while_away, sync_frozen
from dfs.config import Chunkserver
from dfs.config.key_file import Keyring
from dfs.daemon.metrics.monitor import Monitor
from dfs.daemon.metrics.rpc import Rpc
from dfs.errors import Code, Failure
from dfs.messages.chunks import ReadTables
from dfs.messages.cluster import FenceFresh, FetchReplica, SettleChunk
from dfs.messages.credentials import EndWrites
from dfs.messages.health import Echo, TimeLink
from dfs.messages.load import GetLoad
from dfs.messages.snapshots import SyncFrozen
from dfs.net.rpc import Endpoint, Handlers, Identity, Pool, Request, serve
from dfs.net.rpc.codec import Message
from dfs.net.rpc.key_report import key_handlers
from dfs.net.rpc.load_report import load_handlers
from dfs.runtime import Env

log = logging.getLogger(__name__)


class ChunkServer:
    """All parts of one chunkserver."""

    def __init__(
        self,
        env: Env,
        config: Chunkserver,
        key: bytes | Keyring,
        address: str = "",
        *,
        _lane_engine: Engine | None = None,
    ) -> None:
        """`address`: where others find it, if not where the configuration says."""
        self._env, self._config = env, config
        self._lane_engine = _lane_engine
        self._address = address or config.advertise or config.listen
        identity = Identity("chunkserver", config.id, self._address, config.shard, config.region)
        self._endpoint = Endpoint(env, key, identity, config.rpc, config.encrypt)
        self.store = Store(env, config, self._address)
        self.metrics = ChunkserverMetrics(env, self._endpoint.meter, self.store)
        self._monitor = Monitor(
            env,
            config.metrics_listen,
            config.metrics,
            (Rpc(self._endpoint.meter), self.metrics),
            self.metrics.reasons,
        )

    async def run(
        self,
        stop: trio.Event,
        *,
        task_status: trio.TaskStatus[str] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Serve until `stop` is set.

        The task starts with the address on which the server listens.
        """
        await self.store.start()
        async with trio.open_nursery() as nursery:
            await nursery.start(self._monitor.run)
            self.store.isolation.nursery = nursery
            pool = Pool(self._endpoint, nursery)
            member = ResyncMember(self.store, self._address)
            data_path = DataPath(self._env, self._config, self.store, pool, self._address)
            scrub = Scrub(self._env, self._config, self.store)
            await scrub.load()
            about = self.store, Pool(self._endpoint, nursery), self._address, self._ask_leader
            packs = self.metrics.packs = PackService(self._env, self._config, *about)
            await packs.storage.load()
            for directory in self.store.directories:
                directory.keys = packs.storage.key
            admission = ChunkserverAdmission(self._endpoint, data_path.fence, self._ask_leader)
            requests = DiskRequests(self._env, self.store, data_path.waiting.is_forwarding)
            data_path.fence.count_stuck = requests.count_stuck
            admission.is_stuck = requests.is_stuck
            reads = BatchedReads(self._env, self._config.rpc, self.store, data_path, packs)
            lanes = self._lanes(reads, packs, admission)
            handlers = requests.around(self._handlers(data_path, member, scrub, packs, reads))
            address = await self._listen(nursery, handlers, admission, lanes)
            copier = Copier(self._env, self._config, self.store, member, pool)
            orders = {
                **self._orders(data_path, member, admission, pool),
                FetchReplica: copier.handle,
                **packs.orders(copier),
                **DiskListing(self._env, self.store).handlers(),
            }
            server = self._env, self._endpoint, self._config, self.store, self._address
            control = ControlConnection(*server, orders, copier.busy)
            control.around_orders = requests.around
            moving = ReplicaMover(self._env, self._config.limits, self.store)
            relief = Relief(self.store, data_path, requests, moving, nursery)
            control.on_looked = relief.look
            if lanes is not None:
                relief.on_looked = lanes.look
            control.on_drained = moving.drain
            _connect_packs(control, packs)
            self.metrics.control = control
            data_path.fence.confirmed_at = control.confirmed_at
            data_path.fence.returned_at = control.returned_at
            self.metrics.scrub = lambda: [walk.status() for walk in scrub.walks]
            nursery.start_soon(control.run)
            nursery.start_soon(data_path.waiting.run)
            nursery.start_soon(data_path.streams.run)
            nursery.start_soon(self.store.syncs.bring_to_rest)
            nursery.start_soon(fence_while_away, self._env, self.store, data_path.fence)
            nursery.start_soon(scrub.run)
            nursery.start_soon(moving.run)
            nursery.start_soon(packs.run)
            nursery.start_soon(admission.run)
            log.info("%s: serving on %s", self._env.name, address)
            task_status.started(address)
            await stop.wait()
            nursery.cancel_scope.cancel()
        await scrub.stop()
        await self.store.stop()

    def _lanes(
        self, reads: BatchedReads, packs: PackService, admission: ChunkserverAdmission
    ) -> Lanes | None:
        if self._lane_engine is None:
            return None
        lanes = Lanes(self._lane_engine, self._endpoint, self._config, self.store, packs, admission)
        reads.on_cached = lanes.grant
        self.metrics.count_lane_reads = lanes.count_reads
        return lanes

    def _handlers(
        self,
        data_path: DataPath,
        member: ResyncMember,
        scrub: Scrub,
        packs: PackService,
        reads: BatchedReads,
    ) -> Handlers:
        """Return the handlers for requests of clients and other chunkservers."""
        handlers: Handlers = {
            **data_path.handlers(),
            **member.handlers(),
            **scrub.handlers(),
            **Listing(self._env, self._config.limits, self.store).handlers(),
            **LocalReads(self._env, self.store).handlers(),
            **reads.handlers(),
            **key_handlers(self._endpoint),
            GetLoad: self._report_load,
            Echo: partial(echo, self._endpoint),
            ReadTables: partial(read_tables, self.store, member, packs),
        }
        return packs.around(handlers)

    def _report_load(self, request: Request) -> Any:
        self.metrics.count_lane_reads()
        return load_handlers(self._endpoint)[GetLoad](request)

    def _orders(
        self, data_path: DataPath, member: ResyncMember, admission: ChunkserverAdmission, pool: Pool
    ) -> Handlers:
        """Return the handlers for the leader's orders, apart from those that copy chunks."""
        sync_replicas = partial(sync_frozen, self.store, data_path.fence)
        source = ResyncSource(self._env, self._config, self.store, member, pool, self._address)
        return {
            SettleChunk: source.handle,
            FenceFresh: member.fence_fresh,
            SyncFrozen: partial(admission.freezing, sync_replicas),
            EndWrites: admission.ended_writes.end,
            TimeLink: partial(time_link, self._endpoint),
            Echo: partial(echo, self._endpoint),
            **data_path.fence.handlers(),
        }

    async def _ask_leader(self, message: Message) -> Any:
        if self.metrics.control is None:
            raise Failure(Code.UNAVAILABLE, f"{self._env.name} is starting")
        return await self.metrics.control.ask(message)

    async def _listen(
        self,
        nursery: trio.Nursery,
        handlers: Handlers,
        admission: ChunkserverAdmission,
        lanes: Lanes | None,
    ) -> str:
        listening = partial(
            serve, self._endpoint, self._config.listen, handlers, admission=admission
        )
        if lanes is not None:
            listening = partial(
                listening,
                on_connect=lanes.connected,
                on_disconnect=lanes.disconnected,
                _open_lane=lanes.open_lane,
            )
        try:
            address: str = await nursery.start(listening)
        except OSError as error:
            why = str(error.strerror or error).removeprefix(f"listening on {self._config.listen}: ")
            text = f"cannot listen on {self._config.listen}: {why}"
            text += "; set `listen` to an address of this machine and a port of this server's own"
            raise Failure(Code.CONFIG, text) from None
        return address


async def run(
    env: Env,
    config: Chunkserver,
    stop: trio.Event,
    *,
    task_status: trio.TaskStatus[str] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Run one chunkserver until `stop` is set. Raises Failure if it cannot start."""
    if not config.data_dirs or not config.masters:
        raise Failure(Code.CONFIG, "a chunkserver needs data_dirs and masters")
    address = await own_address(env, config)
    keyring = Keyring.load(config.key_file)
    server = ChunkServer(env, config, keyring, address, _lane_engine=_compiled_engine(env))
    await server.run(stop, task_status=task_status)


def _compiled_engine(env: Env) -> Engine | None:
    try:
        from chunkserver.lanes.compiled import CompiledEngine
    except ImportError as error:
        advice = "install gcc, libssl-dev and libxxhash-dev, then dfs anew"
        log.info("%s: reads are slower without lanes: %s; %s", env.name, error, advice)
        return None
    return CompiledEngine()


def _connect_packs(control: ControlConnection, packs: PackService) -> None:
    control.on_registered = packs.registered
    control.storage = packs.storage.report
    packs.on_inspected = control.note_setup
