"""Runs one master: store, Raft, dumps, metrics, and the leadership if it leads.

`run` works with any `Env`, real or simulated, until it is cancelled or `stop` is set. After `stop`
it transfers leadership before it ends.
"""

import logging
from collections.abc import Iterator, Mapping
from functools import partial
from typing import Any

import trio

from dfs.config import Master
from dfs.config.key_file import Keyring
from dfs.daemon.metrics.monitor import Monitor
from dfs.daemon.metrics.rpc import Rpc
from dfs.messages.audit import AuditStatus
from dfs.messages.classes import PackStatus
from dfs.messages.erasure import ErasureStatus
from dfs.messages.kms import GatewayKeys
from dfs.messages.master_health import ProbeMaster
from dfs.messages.metadata import Submit, SubmitDone
from dfs.messages.search import SearchStatus
from dfs.net.rpc import Endpoint, Handler, Handlers, Identity, Request, serve
from dfs.net.rpc.key_report import key_handlers
from dfs.net.rpc.load_report import load_handlers
from dfs.rules.namespace.tables import Tables
from dfs.runtime import Env
from master.backup.dumps import Dumps
from master.backup.opening import open_store
from master.check.audit import remove_copy
from master.chunks.servers import Chunkservers
from master.credentials.admission import MasterAdmission
from master.erasure.own_files import OwnFiles
from master.health.master_probes import answer_probe
from master.health.master_watch import MasterWatch
from master.leadership import Leadership
from master.leases.dry_run import dry_run
from master.metrics import MasterMetrics, reasons
from master.mirror.dump_holds import holding_marks
from master.operators import Operators
from master.raft import RaftNode
from master.shared import Shared
from master.state import StateMachine

log = logging.getLogger(__name__)


class MasterServer:
    """All parts of one master."""

    def __init__(self, env: Env, config: Master, key: bytes | Keyring) -> None:
        address = config.advertise or config.listen
        identity = Identity("master", config.id, address, config.shard, config.region)
        endpoint = Endpoint(env, key, identity, config.rpc, config.encrypt)
        store = open_store(env, config)
        self.tables: Tables = store
        self._machine = StateMachine(store)
        self.raft = RaftNode(env, endpoint, config, store, self._machine)
        self.raft.on_leadership = self._leadership_changed
        self.raft.dry_run = lambda command: dry_run(store, command, self.raft.clock.now_ns())
        self.leadership: Leadership | None = None
        self._shared = Shared(env, endpoint, config, self.raft, store)
        self.admission = MasterAdmission(self._shared)
        self._dumps = Dumps(env, self.raft, store, config)
        self._dumps.around = partial(holding_marks, self._shared)
        self._own_files = OwnFiles(self._shared, self._dumps)
        of_leader = self._chunkservers, self._level_awaits, self._pack_status, self._services
        self._operators = Operators(
            self._shared, *of_leader, self._blocked_volumes, self._gateway_keys
        )
        self._operators.erasures = self._erasure_status
        self._operators.rescue_folders = self._rescue_folders
        metrics = MasterMetrics(self._shared, lambda: self.leadership)
        self._monitor = Monitor(
            env,
            config.metrics_listen,
            config.metrics,
            (Rpc(endpoint.meter), metrics),
            partial(reasons, self.raft),
            (metrics.watch_disk,),
        )
        self._nursery: trio.Nursery | None = None  # set while it runs

    def _chunkservers(self) -> Chunkservers | None:
        return None if self.leadership is None else self.leadership.chunkservers

    def _level_awaits(self) -> tuple[str, ...]:
        return () if self.leadership is None else self.leadership.upgrade.awaits()

    def _pack_status(self) -> PackStatus | None:
        return None if self.leadership is None else self.leadership.packs.status()

    def _erasure_status(self) -> ErasureStatus | None:
        return None if self.leadership is None else self.leadership.erasure.status()

    def _rescue_folders(self) -> tuple[str, ...]:
        return () if self.leadership is None else self.leadership.sessions.rescue_folders()

    def _blocked_volumes(self) -> int:
        return 0 if self.leadership is None else self.leadership.access.space.blocked_count()

    def _gateway_keys(self) -> tuple[GatewayKeys, ...]:
        return () if self.leadership is None else self.leadership.gateway_keys.recent()

    def _services(self) -> tuple[AuditStatus | None, SearchStatus | None]:
        if self.leadership is None:
            return None, None
        audit = self.leadership.audit.status()
        return audit if audit.trail else None, self.leadership.search.status()

    def handlers(self) -> Handlers:
        """Return the handlers that every master has. The leadership answers all other messages."""
        own = {
            ProbeMaster: answer_probe,
            **self.raft.handlers(),
            **self._dumps.handlers(),
            **self._own_files.handlers(),
            **self._operators.handlers(),
            **key_handlers(self._shared.endpoint),
            **load_handlers(self._shared.endpoint),
        }
        return _Answers(own, self._ask_leadership)

    def _ask_leadership(self, request: Request) -> Any:
        if self.leadership is None:
            raise self.raft.no_lease()
        if type(request.message) in (Submit, SubmitDone):
            _count_operations(request)
        return self.leadership.answer(request)

    def _leadership_changed(self, leads: bool) -> None:
        """Raft has started to serve as leader here, or has stopped leading."""
        if self.leadership is not None:
            self.leadership.end()
            self.leadership = self._machine.observer = None
        if leads:
            assert self._nursery is not None
            self.leadership = Leadership(self._shared)
            self.leadership.snapshots.on_change = self._dumps.follow_snapshot
            self._machine.observer = self.leadership.alerts.suspects.observe
            self._nursery.start_soon(self.leadership.run)

    async def run(
        self,
        stop: trio.Event,
        *,
        task_status: trio.TaskStatus[str] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Serve until `stop` is set. Then transfer leadership and stop."""
        env, shared = self._shared.env, self._shared
        try:
            await remove_copy(shared)
        except OSError as error:
            env.fatal(f"the disk of {shared.config.data_dir} refuses changes: {error}")
        async with trio.open_nursery() as self._nursery:
            await self._nursery.start(self._monitor.run)
            listening = partial(
                serve,
                shared.endpoint,
                shared.config.listen,
                self.handlers(),
                admission=self.admission,
            )
            address: str = await self._nursery.start(listening)
            await self._nursery.start(self.raft.run)
            self._nursery.start_soon(MasterWatch(shared).run)
            self._nursery.start_soon(self._dumps.run)
            self._nursery.start_soon(self._own_files.job.run)
            log.info("%s: serving on %s", env.name, address)
            task_status.started(address)
            await stop.wait()
            await self.raft.stop()
            self._nursery.cancel_scope.cancel()
        shared.store.close()


def _count_operations(request: Request) -> None:
    """For `dfs top`, a batch counts as its operations."""
    requests = request.connection.load.requests
    requests[type(request.message)] -= 1
    for numbered in request.message.operations:
        requests[type(numbered.operation)] += 1


class _Answers(Mapping[type, Handler]):
    """Handlers by message: those of `own`, and `otherwise` for every other message."""

    def __init__(self, own: Handlers, otherwise: Handler) -> None:
        self._own, self._otherwise = own, otherwise

    def __getitem__(self, message: type) -> Handler:
        return self._own.get(message, self._otherwise)

    def __iter__(self) -> Iterator[type]:
        return iter(self._own)

    def __len__(self) -> int:
        return len(self._own)


async def run(
    env: Env,
    config: Master,
    stop: trio.Event,
    *,
    task_status: trio.TaskStatus[str] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Run one master until `stop` is set. Raises Failure when it cannot start."""
    server = MasterServer(env, config, Keyring.load(config.key_file))
    await server.run(stop, task_status=task_status)
