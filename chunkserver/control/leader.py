"""Reports to the leading master, and executes its commands.

There are two connections. The control connection is in the server's event loop. It finds the
leader, registers, reports all replicas in pages, and takes the leader's commands (`DeleteReplicas`,
and those that `chunkserver.resync` executes). Heartbeats have an event loop and a connection of
their own (`heartbeats`). If the leader refuses a heartbeat, this server looks for the leader again.

A full report of several pages begins with the replicas that are not in order. The leader may ask
for a pause after each further page. Such a report can take hours, so all other work with the leader
begins at the first pause.

This server never decides by itself to delete anything. Replicas that the leader does not know are
reported again after `unknown_grace_s`. They are deleted if it still does not know them.
"""

import heapq
import logging
import math
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from typing import Any

import trio

from chunkserver.control.epochs import DiskEpochs
from chunkserver.control.heartbeats import Board, Heartbeats
from chunkserver.control.masters import RememberedMasters
from chunkserver.disk.entries import TOGETHER
from chunkserver.disk.monitor import DiskMonitor
from chunkserver.disk.store import Store
from dfs.config import Chunkserver
from dfs.daemon.setup_report import loopback_address, setup_of
from dfs.errors import OTHER_SHARD, Code, Failure
from dfs.messages.classes import Storage
from dfs.messages.cluster import (
    AcceptDisk,
    CountMissingDisks,
    Deleted,
    DeleteReplicas,
    DiskState,
    GetMasters,
    Masters,
    Registered,
    RegisterServer,
    ReplicaReport,
    ReportAnswer,
    ReportChunk,
    ReportReplicas,
    ReportSuspicions,
    TellEpochs,
)
from dfs.messages.common import Done
from dfs.messages.erasure import CleanQuarantine, Remains
from dfs.net.rpc import Backoff, Connection, Endpoint, Handlers, Request, connect
from dfs.net.rpc.codec import Message
from dfs.net.rpc.master_addresses import KnownMasters
from dfs.net.rpc.wrong_cluster import check_master
from dfs.rules.levels import OURS
from dfs.runtime import Env

log = logging.getLogger(__name__)


UNKNOWN_LISTED = 4096  # replicas in `Remains`

LOG_AFTER_S = 10.0
ANSWERED_S = 0.1  # until the answer to a command has left
_LOOK_S = 0.5  # between two looks at the progress of the disks
_MEASURE_S = 1.0  # the answer to an order waits so long for the figures of a slow disk
MASTERS_BEATS = 5  # heartbeats between two requests for the addresses of the masters


class ControlConnection:
    """The control connection of one chunkserver, which can be reached at `address`."""

    def __init__(
        self,
        env: Env,
        endpoint: Endpoint,
        config: Chunkserver,
        store: Store,
        address: str,
        orders: Handlers,
        copying: Mapping[int, int],
    ) -> None:
        """`orders`: handlers for the leader's other commands.

        `copying`: chunks that are being copied here.
        """
        self._env, self._endpoint, self._config = env, endpoint, config
        self._store, self._address = store, address
        self._other_handlers, self._copying = orders, copying
        self._limits = config.limits
        self.on_drained: Callable[[Collection[str]], None] = lambda _: None
        self.on_registered: Callable[[Registered], None] = lambda _: None
        self.storage: Callable[[], Storage | None] = lambda: None
        self.on_looked: Callable[[Board], None] = lambda _: None
        self.around_orders: Callable[[Handlers], Handlers] = lambda handlers: handlers
        self._board = Board(config.limits.heartbeat_s)
        self._connection: Connection | None = None
        self._hint = ""  # the leader's address, as a master has reported it
        self._remembered = RememberedMasters(env, ())  # see `_on_working_disks`
        self._epochs = DiskEpochs(env, store, config.limits.epoch_s)
        self._disks = DiskMonitor(env, config.limits, store, self._register_again)
        self._disks_changed = trio.Event()  # since the last registration began
        self._has_had_disk = any(d.writable for d in store.directories)
        self._loopback = ""
        self._masters: KnownMasters | None = None  # None: not read yet
        self._asked = ""  # the last address that was tried
        self._refusal = ""  # why a leader has refused this server; until one accepts it
        self._unregistered_since: float | None = None  # unregistered; inf: that was logged
        # The masters that are of another shard or region; None once this server was registered.
        self._foreign: set[str] | None = set()
        self._unknown: dict[int, float] = {}  # handle -> when its `unknown_grace_s` begins

    @property
    def registered(self) -> bool:
        """Whether this server is registered with a leader."""
        return bool(self._board.leader)

    def confirmed_at(self) -> float:
        """When the last heartbeat was sent that a leader took (boottime)."""
        return self._board.last_confirmed()

    def returned_at(self) -> float:
        """When the last long time without a leader's confirmation ended (boottime)."""
        return self._board.returned_at

    async def run(self) -> None:
        """Stay registered with the leader, and send heartbeats, until cancelled."""
        config = self._config
        self._loopback = await loopback_address(self._env, config.listen, config.advertise)
        async with trio.open_nursery() as nursery:
            beats = Heartbeats(self._env, self._endpoint, self._config, self._store, self._board)
            nursery.start_soon(self._env.run_beside, beats.run)
            nursery.start_soon(self._watch)
            nursery.start_soon(self._measure)
            nursery.start_soon(self._epochs.run)
            nursery.start_soon(self._disks.run)
            backoff = Backoff(self._env, self._config.rpc)
            followed = ""  # without a majority, a master names a dead leader again and again
            while True:
                if await self._serve_leader(nursery) or self._hint not in ("", followed):
                    backoff.reset()
                followed = self._hint or followed
                if self._foreign and self._foreign.issuperset((await self._known_masters()).all):
                    raise Failure(Code.CONFIG, self._refusal)  # no further attempt can help
                await backoff.wait()

    # -- the control connection

    async def _serve_leader(self, outer: trio.Nursery) -> bool:
        """Register, and serve until the connection ends. Returns whether it was registered.

        The leader's orders end before the next registration, unless they wait for a stuck disk.
        """
        ended = trio.Event()
        registered = await outer.start(self._keep_connection, ended)
        while not (ended.is_set() or any(d.health.is_stuck for d in self._store.directories)):
            await self._env.clock.wait(ended, _LOOK_S)
        if not self._has_had_disk:  # a new server ends if it cannot use any of its directories
            self._store.must_be_usable()
        return bool(registered)

    async def _keep_connection(self, ended: trio.Event, task_status: trio.TaskStatus[bool]) -> None:
        """Has started when the connection is over, and sets `ended` when its tasks are."""
        address = await self._candidate()
        registered = False
        async with trio.open_nursery() as nursery:
            try:
                orders = self.around_orders(self._orders())
                connection = await connect(self._endpoint, address, nursery, orders)
                check_master(connection.peer, address)
                await self._use_new_disks(connection)
                await self._register(connection)
                self._log_missing_disks()
                self._connection, registered, self._refusal = connection, True, ""
                self._unregistered_since = self._foreign = None
                await nursery.start(self._report_all, connection, address)
                nursery.start_soon(self._keep_tidy, connection)
                nursery.start_soon(self._report_damage, connection)
                nursery.start_soon(self._follow_masters, connection)
                nursery.start_soon(self._report_epochs, connection)
                nursery.start_soon(self._leave_for_new_disk, connection)
                await connection.closed.wait()
            except Failure as error:
                self._learn(error, address)
            self._board.leader, self._connection = "", None
            nursery.cancel_scope.cancel()
            task_status.started(registered)
        ended.set()

    async def ask(self, message: Message) -> Any:
        """Return the leader's answer to a request. Raises Failure."""
        if self._connection is None:
            raise Failure(Code.UNAVAILABLE, f"{self._env.name} is not registered with a leader")
        return await self._call(self._connection, message)

    async def _call(self, connection: Connection, message: Message) -> Any:
        return (await connection.call(message, timeout_s=self._limits.control_timeout_s)).message

    async def _candidate(self) -> str:
        """The next address to try: the one that the last master named, or the next master's."""
        masters = await self._known_masters()
        address, self._hint = self._hint or masters.after(self._asked), ""
        self._asked = address
        return address

    async def _known_masters(self) -> KnownMasters:
        if self._masters is None:
            self._masters = KnownMasters(self._config)
            addresses = await self._on_working_disks(self._remembered.addresses)
            self._masters.learn(addresses)
        return self._masters

    async def _follow_masters(self, connection: Connection) -> None:
        """Store the addresses of the masters, in case all those in the configuration are replaced.

        Their answer also names the disks that operators drain.
        """
        while True:
            try:
                reply: Masters = await self._call(connection, GetMasters())
            except Failure as error:
                log.debug("%s: who the masters are: %s", self._env.name, error.message)
            else:
                self.on_drained(reply.drained)
                await self._remember(reply.addresses)
            await self._env.clock.sleep(MASTERS_BEATS * self._board.heartbeat_s)

    async def _report_epochs(self, connection: Connection) -> None:
        """Report new epochs, so that a copy of a disk is soon known to be old."""
        while True:
            await self._epochs.written.wait()
            # So that one message has those of all disks.
            await self._env.clock.sleep(self._board.heartbeat_s)
            message = TellEpochs(self._config.id, self._epochs.take_written())
            try:
                await self._call(connection, message)
            except Failure as error:
                log.debug("%s: epochs not reported yet: %s", self._env.name, error.message)
                self._epochs.written.set()

    async def _remember(self, addresses: tuple[str, ...]) -> None:
        if (await self._known_masters()).learn(addresses):
            log.info("%s: the masters are %s", self._env.name, ", ".join(addresses))
            work = partial(self._remembered.remember_addresses, addresses)
            await self._on_working_disks(work)

    async def _on_working_disks[T](self, work: Callable[[], T]) -> T:
        """Use the remembered masters. Every disk has them, so stuck ones are left out."""

        async def attempt() -> T:
            present = [d for d in self._store.directories if not d.is_missing]
            working = [d for d in present if not d.health.is_stuck] or present
            self._remembered.use(tuple(directory.path for directory in working))
            return await self._env.run_blocking(work, "masters")

        return await self._store.isolation.run(attempt)

    def _learn(self, error: Failure, address: str) -> None:
        if error.code is Code.NOT_LEADER:
            self._hint = error.detail
        for_operators = error.code in (Code.CONFIG, Code.UNAUTHENTICATED)
        self._log_if_unregistered(error, address)
        is_new = for_operators and error.message != self._refusal
        level = logging.ERROR if is_new else logging.DEBUG
        log.log(level, "%s: master at %s: %s", self._env.name, address, error.message)
        if for_operators:
            self._refusal = error.message
            if error.detail == OTHER_SHARD and self._foreign is not None:
                self._foreign.add(address)

    def _log_if_unregistered(self, error: Failure, address: str) -> None:
        """Log once why no master accepts this server, after longer than an election takes."""
        now = self._env.clock.monotonic()
        if self._unregistered_since is None:
            self._unregistered_since = now
        elif now - self._unregistered_since >= LOG_AFTER_S:
            text = "%s: no master has taken this server for %.0f s; the last one asked, %s: %s"
            log.info(text, self._env.name, now - self._unregistered_since, address, error.message)
            self._unregistered_since = math.inf

    async def _use_new_disks(self, connection: Connection) -> None:
        """Use the empty data directories, unless they may be mount points of missing disks."""
        if not self._disks.missing():
            return
        question = CountMissingDisks(self._config.id, tuple(dict(self._epochs.present())))
        if not (await self._call(connection, question)).count:
            await self._disks.use_empty()
            if not self._has_had_disk:
                self._store.must_be_usable()

    def _log_missing_disks(self) -> None:
        """Only once registered: a server with another one's id seems to lack that one's disks."""
        for directory in self._disks.missing():
            if directory.scan_hangs:
                text = "%s: %s is not used yet: %s. Check the disk and its cable"
                log.error(text, self._env.name, directory.path, directory.problem)
                continue
            text = "%s: %s is not used: %s, and this server lacks a disk that it has had. Mount "
            text += "the disk. If this is its replacement, run `dfs disk accept %d %s`"
            path = directory.path
            log.error(text, self._env.name, path, directory.problem, self._config.id, path)

    def _register_again(self) -> None:
        self._disks_changed.set()

    async def _leave_for_new_disk(self, connection: Connection) -> None:
        await self._disks_changed.wait()
        await self._env.clock.sleep(ANSWERED_S)
        connection.close()

    async def _register(self, connection: Connection) -> None:
        config = self._config
        self._disks_changed = trio.Event()
        directories = [d for d in self._store.directories if not d.is_missing]
        epochs = self._epochs.present()
        self._has_had_disk |= any(d.writable for d in directories)
        with self._env.clock.move_on_after(_LOOK_S):  # a busy disk must not delay a failover
            await self._look_at_self()
        self._board.disks = self._store.disk_reports()
        message = RegisterServer(
            config.id,
            self._address,
            # Two servers on one machine fail together.
            config.zone or self._address.rpartition(":")[0],
            config.cluster,
            self._board.disks,
            await self._on_working_disks(self._remembered.lineage),
            await self._on_working_disks(self._remembered.born_ns),
            self._store.top_handle(),
            epochs,
            OURS,
            self._board.setup,
            config.machine,
        )
        sent_at = self._env.clock.boottime()
        answer: Registered = await self._call(connection, message)
        self._board.note_return(self._env.clock.boottime(), self._limits.unconfirmed_s)
        self._board.registered_at = sent_at
        follow = partial(self._remembered.follow, answer.lineage)
        await self._on_working_disks(follow)
        belong = partial(self._remembered.belong, answer.born_ns, config.shard)
        await self._on_working_disks(belong)
        await self._epochs.judged(answer.old, directories)
        self._board.heartbeat_s = answer.heartbeat_s
        self.on_registered(answer)

    async def _report_all(
        self, connection: Connection, address: str, task_status: trio.TaskStatus[None]
    ) -> None:
        """Report all replicas. Has started at the end, or when the leader first asks for a pause.

        Heartbeats begin first, since this may take a while.
        """
        store = self._store
        self._board.refused_by, self._board.leader = "", address
        store.take_unreported()  # new replicas are part of the full report
        self._unknown.clear()
        urgent, others = self._full_report()
        pages = urgent + others or [()]
        try:
            for sent, handles in enumerate(pages, 1):
                answer = await self._send_page(connection, handles, is_last=sent == len(pages))
                if answer.pause_s and sent >= len(urgent):
                    if not store.is_reporting:
                        store.is_reporting = True
                        task_status.started()
                    await self._env.clock.sleep(answer.pause_s)
        finally:
            has_started, store.is_reporting = store.is_reporting, False
        name, count = self._env.name, sum(map(len, pages))
        log.info("%s: registered with the master at %s, %d replicas", name, address, count)
        if not has_started:
            task_status.started()

    async def _send_page(
        self, connection: Connection, handles: Sequence[int], *, is_last: bool
    ) -> ReportAnswer:
        """Send a page. A report that has paused is too long to begin anew after each failure."""
        is_repeated = False
        while True:
            replicas = tuple(self._store.reports(list(handles)))
            message = ReportReplicas(self._config.id, replicas, is_last, is_extra=is_repeated)
            try:
                return await self._send_report(connection, message)
            except Failure as error:
                if not self._store.is_reporting:
                    raise
                log.info("%s: a page of the report is repeated: %s", self._env.name, error.message)
            is_repeated = True
            await self._env.clock.sleep(self._board.heartbeat_s)

    def _full_report(self) -> tuple[list[tuple[int, ...]], list[tuple[int, ...]]]:
        """The pages of handles that need no pause, and the others.

        After a failover all servers send their first page at once, so it has only what is urgent.
        """
        handles = self._store.handles()
        if len(handles) <= self._limits.report_page:
            return self._pages(handles), []
        troubled = dict.fromkeys(self._store.troubled())
        others = [handle for handle in handles if handle not in troubled]
        return self._pages(sorted(troubled)) or [()], self._pages(others)

    def _pages[T](self, items: Sequence[T]) -> list[tuple[T, ...]]:
        page = self._limits.report_page
        return [tuple(items[i : i + page]) for i in range(0, len(items), page)]

    async def _report(
        self, connection: Connection, replicas: tuple[ReplicaReport, ...]
    ) -> tuple[int, ...]:
        """Report replicas outside of the full report. Returns those that the master lacks."""
        is_extra = self._store.is_reporting
        message = ReportReplicas(self._config.id, replicas, last=not is_extra, is_extra=is_extra)
        return (await self._send_report(connection, message)).delete

    async def _send_report(self, connection: Connection, message: ReportReplicas) -> ReportAnswer:
        """Send a report, and remember the replicas that the master does not know."""
        answer: ReportAnswer = await self._call(connection, message)
        now = self._env.clock.monotonic()
        extra_s = max(0.0, answer.grace_s - self._limits.unknown_grace_s)
        for handle in answer.delete:
            self._unknown.setdefault(handle, now + extra_s)
        return answer

    async def _keep_tidy(self, connection: Connection) -> None:
        """Report new replicas, and delete those that the master does not know, while connected.

        A delayed packet may create a replica again that was deleted. A new replica may have missed
        a change of version, and cannot be read until the master knows that. So reports never wait
        for the end of a grace period. A copy is reported again and again until it is a member of
        its set: its chunk may be deleted, or the master may give the copy up. If there are two
        replicas of one chunk, the older one is deleted.
        """
        every_s = self._limits.unknown_grace_s
        if self._unknown:
            text = "%s: the master does not know %d replicas; asking again in %.0f s"
            log.warning(text, self._env.name, len(self._unknown), every_s)
        unreported: list[int] = []
        joining_due = self._env.clock.monotonic() + every_s
        while True:
            oldest = next(iter(self._unknown.values()), math.inf)
            left_s = min(joining_due, oldest + every_s) - self._env.clock.monotonic()
            if not unreported and left_s > 0:
                await self._env.clock.wait(self._store.has_unreported, left_s)
            # Wait for more, so that one report has many.
            await self._env.clock.sleep(self._board.heartbeat_s)
            unreported += self._store.take_unreported()
            if self._env.clock.monotonic() >= joining_due:
                joining_due = self._env.clock.monotonic() + every_s
                await self._store.isolation.run(self._store.delete_spares)
                unreported += [h for h in self._store.joining() if h not in self._copying]
            if await self._report_new(connection, unreported):
                unreported = []
            await self._delete_unknown(connection)

    async def _report_damage(self, connection: Connection) -> None:
        """Report replicas that are damaged or may differ, until the leader has dealt with them."""
        damage, limits = self._store.damage, self._limits
        damage.repeat_all()
        while True:
            wait_s = damage.next_in_s()
            if wait_s is None:
                await damage.found.wait()
            else:
                await self._env.clock.wait(damage.found, wait_s)
            due = damage.take(limits.suspicion_batch, self._store.version_of)
            if not due:
                continue
            try:
                await self._call(connection, ReportSuspicions(self._config.id, tuple(due)))
            except Failure as error:
                text = "%s: %d suspicious replicas not reported yet: %s"
                log.warning(text, self._env.name, len(due), error.message)
                await self._env.clock.sleep(limits.heartbeat_s)
            else:
                damage.reported(due, limits.suspicion_repeat_s)

    async def _report_new(self, connection: Connection, handles: list[int]) -> bool:
        """Report replicas made since the full report. Returns whether that succeeded."""
        try:
            for replicas in self._pages(self._store.reports(handles)):
                await self._report(connection, replicas)
        except Failure as error:
            log.info("%s: new replicas not reported yet: %s", self._env.name, error)
            return False
        return True

    async def _delete_unknown(self, connection: Connection) -> None:
        """Delete replicas that the master still does not know after the grace period.

        They may be copies, of which the master learns once they are complete.
        """
        now, grace_s = self._env.clock.monotonic(), self._limits.unknown_grace_s
        due = [handle for handle, since in self._unknown.items() if now - since >= grace_s]
        for handle in due:
            del self._unknown[handle]  # an answer that it is unknown begins a new grace period
        for replicas in self._pages(self._store.reports(sorted(due))):
            try:
                unknown = await self._report(connection, replicas)
                reported = {replica.handle: replica.version for replica in replicas}
                idle = [h for h in unknown if h not in self._copying]
                idle = [h for h in idle if not self._store.syncs.is_changing(h)]
                if idle:
                    unwanted = [(handle, reported[handle]) for handle in idle]
                    await self._store.isolation.run(partial(self._delete, unwanted))
            except Failure as error:
                log.warning("%s: unknown replicas are kept: %s", self._env.name, error)
                self._unknown.update(dict.fromkeys(due, now))
                return

    # -- orders

    def _orders(self) -> Handlers:
        return {
            DeleteReplicas: self._delete_replicas,
            AcceptDisk: self._accept_disk,
            CleanQuarantine: self._clean_quarantine,
            ReportChunk: self._report_chunk,
            **self._other_handlers,
        }

    def _report_chunk(self, request: Request) -> ReplicaReport:
        handle = request.message.handle
        return next(iter(self._store.reports([handle])), ReplicaReport(handle, 0, 0))

    async def _clean_quarantine(self, request: Request) -> Remains:
        gone, left = frozenset(request.message.handles), list[int]()
        for directory in self._store.directories:
            work = partial(directory.quarantine.remove_chunks, gone)
            if directory.state is DiskState.WORKS:  # the leader reports the others as failed
                directory.must_not_be_stuck()
                try:
                    await self._env.run_blocking(work, directory.path)
                except OSError as error:
                    raise directory.failure(error) from None
                left += directory.quarantine.handles()
        return Remains(tuple(left), tuple(heapq.nsmallest(UNKNOWN_LISTED, self._unknown)))

    async def _accept_disk(self, request: Request) -> Done:
        await self._disks.accept(request.message.disk)
        return Done()

    async def _delete_replicas(self, request: Request) -> Deleted:
        message: DeleteReplicas = request.message
        kept = await self._delete(message.replicas) if message.replicas else ()
        with self._env.clock.move_on_after(_MEASURE_S):
            await self._look_at_self()
            return Deleted(kept, self._board.disks)
        return Deleted(kept)

    async def _delete(self, replicas: Sequence[tuple[int, int]]) -> tuple[int, ...]:
        """Delete replicas up to the given versions. Returns the handles of those that stay."""
        kept, failure = [], None
        for at, (handle, newest) in enumerate(replicas):
            if not at % TOGETHER:
                await self._delete_idle(dict(replicas[at : at + TOGETHER]))
            try:
                if not await self._delete_one(handle, newest):
                    kept.append(handle)
            except Failure as error:
                kept.append(handle)
                failure = error
        if failure is not None:
            log.warning("%s: some replicas were not deleted: %s", self._env.name, failure)
        count = len(replicas) - len(kept)
        log.info("%s: deleted %d replicas as ordered, kept %d", self._env.name, count, len(kept))
        return tuple(kept)

    async def _delete_idle(self, newest: dict[int, int]) -> None:
        with self._store.turns.enter_idle(newest) as idle:
            await self._store.delete_together(h for h in idle if self._may_delete(h, newest[h]))

    def _may_delete(self, handle: int, newest: int) -> bool:
        disk = self._store.disk_of(handle)
        if disk is not None and disk.health.is_stuck and not disk.health.is_hung:
            return False
        return handle not in self._copying and (self._store.version_of(handle) or 0) <= newest

    async def _delete_one(self, handle: int, newest: int) -> bool:
        """Delete one replica.

        Returns False if it has become a member again since the order was given.
        """
        disk = self._store.disk_of(handle)
        if disk is not None and disk.health.is_stuck and self._store.turns.busy(handle):
            is_postponed = disk.health.is_hung and self._may_delete(handle, newest)
            if is_postponed and self._store.has(handle):
                disk.health.unwanted_in_use[handle] = newest
            return is_postponed
        async with self._store.turns.enter(handle):
            if not self._may_delete(handle, newest):
                return False
            await self._store.delete(handle)
            self._unknown.pop(handle, None)
            return True

    # -- the board

    async def _watch(self) -> None:
        """Note that this loop runs, and how the disks do. Leave a leader that refuses us."""
        board = self._board
        while True:
            board.alive_at = self._env.clock.monotonic()
            if self._connection is not None and board.refused_by == board.leader:
                self._connection.close()
            self._disks.look(board.verdict)
            self._epochs.outdate_hung()
            self.on_looked(board)
            await self._env.clock.sleep(self._env.clock.about(min(_LOOK_S, board.heartbeat_s / 2)))

    async def _measure(self) -> None:
        """Measure the disks regularly. If a disk hangs, the figures just get old."""
        while True:
            await self._look_at_self()
            await self._env.clock.sleep(self._env.clock.about(self._board.heartbeat_s))

    def note_setup(self) -> None:
        """Have the next heartbeat carry the present keys and buckets."""
        self._board.setup = setup_of(self._endpoint.keyring, self._loopback, self.storage())

    async def _look_at_self(self) -> None:
        self.note_setup()
        self._board.disks = await self._store.isolation.run(self._store.measure)
