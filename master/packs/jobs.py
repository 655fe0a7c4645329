"""What all jobs on packs share: places for what they write, the read-back, and the commit.

Whatever a job is about to write is recorded for deletion first, and the commit removes that record.
While the job runs, this leader keeps its replicas from being deleted. So a job that fails, or whose
leader does, leaves nothing behind, and the state has no half-made packs.

Until the commit the leader ignores what servers report about the new replicas. So a job is not
committed if one of its servers has restarted or lost a disk meanwhile. If that happens during the
commit, its replicas are checked afterwards.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import count
from typing import Any

from dfs.errors import Code, Failure
from dfs.messages.classes import StorageClass
from dfs.messages.packs import Body, LocatePacks, Place, PlaceBody, Places, Verified, VerifyBodies
from dfs.net.rpc import Handlers, Request
from dfs.net.rpc.codec import Message
from dfs.rules.chunk.handles import BODY, PIECE, is_piece
from master.chunks.replica_notes import Note
from master.chunks.resync import Resync
from master.chunks.servers import Chunkservers, LiveServer
from master.chunks.work_queue import Group
from master.leases.committing import accepted
from master.packs.placing import Placing
from master.shared import Shared
from master.state import queries
from master.state.commands import TakeNumbers
from master.state.packs import pack_rows
from master.state.packs.pack_commands import PlanReplicas

LASTING_FAILURES = 3  # in a row, from which on `dfs status` shows a class's problem


@dataclass(slots=True, eq=False)
class Job:
    """One job in progress."""

    number: int
    storage_class: StorageClass
    replicas: list[tuple[int, int]] = field(default_factory=list)  # server and handle
    objects: list[tuple[str, int]] = field(default_factory=list)  # bucket and body
    # Its servers as they were at first: the registration, and the number of failed disks.
    servers: dict[int, tuple[LiveServer | None, int]] = field(default_factory=dict)


class Jobs:
    """The jobs of one leadership."""

    def __init__(
        self, shared: Shared, chunkservers: Chunkservers, resync: Resync, placing: Placing
    ) -> None:
        self._env, self._raft, self._tables = shared.env, shared.raft, shared.tables
        self._limits, self._chunkservers, self._resync = shared.limits, chunkservers, resync
        self.placing, self.queue = placing, resync.queue
        self._numbers = count(shared.raft.term << 32)
        self._running: dict[int, Job] = {}
        self._problems: dict[tuple[int, str], tuple[str, int]] = {}  # by class and kind of job

    def handlers(self) -> Handlers:
        return {LocatePacks: self._locate, PlaceBody: self._place}

    # -- the course of a job

    @contextmanager
    def begin(self, one: StorageClass) -> Iterator[Job]:
        """Surround a job, its commit included."""
        job = Job(next(self._numbers), one)
        self._running[job.number] = job
        try:
            yield job
        finally:
            del self._running[job.number]
            for server, handle in job.replicas:
                self._chunkservers.notes.end_copy(server, handle)

    def find(self, number: int) -> Job:
        if number not in self._running:
            raise Failure(Code.STALE_VERSION, f"job {number:x} has ended")
        return self._running[number]

    def running(self) -> set[int]:
        """Return the numbers of the jobs that run."""
        return set(self._running)

    def writes_object(self, bucket: str, number: int) -> bool:
        return any((bucket, number) in job.objects for job in self._running.values())

    def hold(self, job: Job, replicas: Sequence[tuple[int, int]]) -> None:
        """Keep these replicas from being deleted until the job ends."""
        self.find(job.number).replicas += replicas
        for server, handle in replicas:
            self._chunkservers.notes.begin_copy(server, handle)
            job.servers.setdefault(server, self._condition(server))

    async def ask_about(self, numbers: Iterable[int]) -> None:
        """Have servers report these packs, if their full reports are not complete yet."""
        for pack in filter(None, (pack_rows.find(self._tables, number) for number in numbers)):
            for handle in pack.body.handles:
                part = queries.readable_chunk(self._tables, handle)
                if part is not None and self._resync.early_reports.to_ask(part):
                    await self._resync.early_reports.ask(part)

    async def numbers(self, count: int) -> int:
        """Return the first of so many numbers that were never used."""
        first: int = (await self.propose(TakeNumbers(count, handles=True))).first
        return first

    async def propose(self, command: object) -> Any:
        """Return the answer to a command of the log. Raises its refusal."""
        return accepted(await self._raft.propose(command))

    def worker(self, buckets: Collection[str], near: Collection[int] = ()) -> int:
        """Return the server for a job: an idle one, if possible one of `near`. Raises Failure."""
        load = self.queue.load(Group.PACKS)
        able = self.placing.workers(list(filter(None, buckets)), load)
        idle = (server for server in able if not load[server] and not self.placing.is_slow(server))
        return next((server for server in idle if server in near), able[0])

    async def order(self, server: int, message: Message) -> Any:
        """Have a server do something, and return its answer. Raises Failure."""
        with self._env.clock.move_on_after(self._limits.pack_job_timeout_s):
            timeout_s = self._limits.settle_timeout_s
            return await self._chunkservers.order(server, message, timeout_s=timeout_s)
        raise Failure(Code.TIMEOUT, f"chunkserver {server} has not finished a job on packs")

    async def verify(self, order: VerifyBodies, writer: int, buckets: Collection[str]) -> Verified:
        """Have new bodies read back, by another server than their writer if there is one."""
        load = self.queue.load(Group.PACKS)
        able = self.placing.workers(list(filter(None, buckets)), load)
        reader = next((server for server in able if server != writer), writer)
        verified: Verified = await self.order(reader, order)
        return verified

    async def commit(self, job: Job, command: object) -> None:
        """Commit a result, unless something has happened to its servers. Raises Failure."""
        for server, before in job.servers.items():
            if self._has_changed(server, before) or not self._chunkservers.connected(server):
                raise Failure(Code.UNAVAILABLE, f"chunkserver {server} has failed during a job")
        await self.propose(command)
        for server, handle in job.replicas:
            version = queries.replica_version(self._tables, handle, server)
            if version is None or not self._has_changed(server, job.servers[server]):
                continue
            if is_piece(handle):
                self._chunkservers.notes.put(handle, server, Note(version, damaged=True))
            else:
                self._resync.doubt(handle, version)

    def _condition(self, server: int) -> tuple[LiveServer | None, int]:
        live = self._chunkservers.registration(server)
        return live, 0 if live is None else live.faults

    def _has_changed(self, server: int, before: tuple[LiveServer | None, int]) -> bool:
        live, faults = self._condition(server)
        return live is not before[0] or faults != before[1]

    # -- problems

    @contextmanager
    def noting(self, storage_class: int, kind: str) -> Iterator[None]:
        """Remember a Failure of the body as the class's problem, until `succeeded`."""
        try:
            yield
        except Failure as failure:
            self.failed(storage_class, kind, failure.message)
            raise

    def failed(self, storage_class: int, kind: str, why: str) -> None:
        _, failures = self._problems.get((storage_class, kind), ("", 0))
        self._problems[storage_class, kind] = why, failures + 1

    def succeeded(self, storage_class: int, kind: str) -> None:
        self._problems.pop((storage_class, kind), None)

    def problem(self, storage_class: int, kind: str = "", least: int = 1) -> str:
        """Return why jobs of that kind, or any, have failed at least so often in a row."""
        for (number, of), (why, failures) in self._problems.items():
            if number == storage_class and kind in ("", of) and failures >= least:
                return why
        return ""

    # -- requests of chunkservers

    def _locate(self, request: Request) -> Places:
        found = (pack_rows.find(self._tables, number) for number in request.message.packs)
        return Places(tuple(self.placing.place_of(pack.body) for pack in found if pack))

    async def _place(self, request: Request) -> Place:
        message: PlaceBody = request.message
        job = self.find(message.job)
        one, pack, length = job.storage_class, message.pack, message.length_bytes
        if one.bucket:
            number = await self.numbers(1)
            job.objects.append((one.bucket, number))
            await self.propose(PlanReplicas((), ((one.bucket, number),)))
            return Place(Body(pack, number, length, bucket=one.bucket))
        form, servers = self.placing.choose(one, length)
        number = await self.numbers(form.k + form.m)
        if form.m:
            parts: dict[int, tuple[int, ...]] = {
                PIECE | number + at: (server,) for at, server in enumerate(servers)
            }
        else:
            parts = {BODY | number: servers}
        replicas = tuple((server, handle) for handle in parts for server in parts[handle])
        self.hold(job, replicas)
        await self.propose(PlanReplicas(replicas))
        body = Body(pack, number, length, form.k, form.m, handles=tuple(parts))
        return Place(body, tuple(map(self.placing.replicas, parts.values())))
