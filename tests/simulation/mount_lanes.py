"""The twin of `fuse/lanes/reads.c`, and a kernel that reads through it and the real `Granter`.

Other tasks run between the arrival of an answer and its check, as they do beside a real thread.
"""

import itertools
from contextlib import asynccontextmanager
from functools import partial
from operator import is_
from struct import Struct
from typing import NamedTuple

import trio

from dfs.client import OpenFile
from dfs.client.chunks.batched_reads import _decode_all
from dfs.client.chunks.hedging import LARGE_BYTES
from dfs.client.chunks.local_reads import LocalReplicas
from dfs.client.lanes import pool
from dfs.client.lanes.carrier import ALL_INODES, READ_MAX_BYTES, Cause, Grant
from dfs.client.lanes.granting import Granter, Read
from dfs.client.lanes.meter import LaneMeter
from dfs.daemon.metrics.instruments import Timings
from dfs.errors import Failure
from dfs.layout import BLOCK_BYTES, CHUNK_BYTES
from dfs.messages.batched_reads import ReadChunks
from dfs.messages.chunks import ReadChunk
from dfs.net.rpc import codec
from dfs.net.rpc.frame import Kind
from dfs.rules.chunk import bitmaps
from dfs.runtime.broadcast import Broadcast
from tests.simulation.lane import Frame, TwinLane
from tests.simulation.violations import Violation

FIRST_ID, READS_MAX, TOKEN_MAX_BYTES, READ = 1 << 63, 128, 512, 15
LAYOUT = Struct("=IIQQ16xQQI20x")
PIECES_MAX = 8
ordinary_read = OpenFile.read


class Request(NamedTuple):
    length: int
    opcode: int
    unique: int
    inode: int
    file_handle: int
    offset: int
    size: int


class Sent(NamedTuple):
    raw: bytes
    request: Request
    read: ReadChunk
    thread: object
    grant: Grant
    sent_s: float


def parse(raw):
    request = Request(*LAYOUT.unpack(raw)) if len(raw) == LAYOUT.size else None
    is_read = request and request[:2] == (LAYOUT.size, READ)
    return request if is_read and 0 < request.size <= READ_MAX_BYTES else None


def covers(grant, request):
    within = request.offset % CHUNK_BYTES
    return (
        (grant.inode, grant.file_handle) == (request.inode, request.file_handle)
        and grant.start <= request.offset <= grant.stop - request.size
        and not bitmaps.touched(within, within + request.size) & ~bitmaps.decode(grant.blocks)
    )


def verified(read, answer):
    """All bytes of the read, or None."""
    if answer.kind is not Kind.REPLY:
        return None
    (result,) = codec.decode(answer.header).results
    (fetched,) = _decode_all("", [read], [result], memoryview(answer.payload))
    if isinstance(fetched, Failure):
        return None
    data = bytes(fetched.data[read.offset - fetched.offset :][: read.length_bytes])
    return data if len(data) == read.length_bytes else None


class TwinCarrier:
    """A `Carrier`. `reply(request, data)` is the device, and `wake()` the eventfd."""

    def __init__(self, boottime, reply, wake):
        self._boottime, self._reply, self._wake = boottime, reply, wake
        self._ids = itertools.count(FIRST_ID)
        self._grants, self._returned = {}, []
        self.sent = {}

    def submit(self, raw, threads, grant):
        request, now_s = parse(raw), self._boottime()
        thread, next_thread = threads
        if not request or not covers(grant, request) or len(grant.token) > TOKEN_MAX_BYTES:
            return False
        if thread.has_ended or next_thread.has_ended:
            return False
        if len(self.sent) + len(self._returned) == READS_MAX:
            return False
        index, within = divmod(request.offset, CHUNK_BYTES)
        if now_s < grant.reuse_until_s:
            self._grants[grant.file_handle, index, grant.source] = (
                (next_thread, thread),
                grant,
                request,
            )
        number = next(self._ids)
        read = ReadChunk(
            grant.chunk, grant.version, within, request.size, grant.recipe, grant.token
        )
        self.sent[number] = Sent(raw, request, read, thread, grant, now_s)
        message = ReadChunks((read,), takes_digests=True)
        return thread.send(Frame(Kind.REQUEST, number, codec.encode(message)))

    def submit_if_granted(self, raw, distance_min):
        """What a run does with one request."""
        request = parse(raw)
        for source in range(1 + bitmaps.BASES_MAX) if request else ():
            key = request.file_handle, request.offset // CHUNK_BYTES, source
            threads, grant, last = self._grants.get(key, (None, None, None))
            if grant and covers(grant, request):
                is_large = request.size >= LARGE_BYTES
                if is_large != (last.size >= LARGE_BYTES):
                    return False
                if not is_large and abs(request.offset - last.offset) < distance_min:
                    return False
                return self._boottime() < grant.reuse_until_s and self.submit(raw, threads, grant)
        return False

    def revoke(self, inode):
        self._drop_grants(lambda _, grant: inode in (ALL_INODES, grant.inode))
        self._give_back(Cause.REVOKED, lambda sent: inode in (ALL_INODES, sent.grant.inode))

    def forget_lane(self, ended):
        self._drop_grants(lambda threads, _: ended in threads)
        self._give_back(Cause.DISCONNECTED, lambda sent: sent.thread is ended)

    def return_late_reads(self):
        now_s = self._boottime()
        for number, sent in list(self.sent.items()):
            if now_s >= sent.sent_s + sent.grant.patience_s:
                self._give_back(Cause.LATE, partial(is_, sent))
                sent.thread.send(Frame(Kind.CANCEL, number, b""))
        return len(self.sent)

    def take_back(self):
        returned, self._returned = self._returned, []
        return returned

    def answer(self, thread, answer):
        sent, now_s = self.sent.get(answer.id), self._boottime()
        if sent is None or sent.thread is not thread or answer.kind is Kind.PONG:
            return
        data = verified(sent.read, answer)
        if data is None or now_s >= sent.grant.deadline_s:
            self._give_back(Cause.EXPIRED if data else Cause.FAILED, lambda one: one is sent)
            return
        del self.sent[answer.id]
        for at, count in enumerate((1, len(data), len(answer.payload), now_s - sent.sent_s)):
            thread.counts[len(data) >= LARGE_BYTES][at] += count
        self._reply(sent.raw, data)

    def _drop_grants(self, is_chosen):
        self._grants = {key: kept for key, kept in self._grants.items() if not is_chosen(*kept[:2])}

    def _give_back(self, cause, is_chosen):
        for number, sent in list(self.sent.items()):
            if is_chosen(sent):
                del self.sent[number]
                self._returned.append((sent.raw, sent.request.inode, cause))
                self._wake()


class TwinReadLane(TwinLane):
    """A `ReadLane`, and its own `LaneThread`."""

    def __init__(self, kernel, stream, received):
        super().__init__(stream, received)
        self.thread, self._kernel = self, kernel
        self.counts = [0] * 4, [0] * 4

    async def take(self, offered):
        if offered.id >= FIRST_ID:
            await self._kernel.clock.sleep(self._kernel.verifying_s)
            self._kernel.carrier.answer(self, self._kernel.in_transit(offered))
        return offered.id >= FIRST_ID

    def ended(self):
        self._kernel.carrier.forget_lane(self)

    def take_counts(self):
        counts, self.counts = self.counts, ([0] * 4, [0] * 4)
        return counts

    def round_trip_s(self):
        return self._kernel.round_trip_s


class Kernel:
    """Of one client. A run is always due, so that a grant is used for as long as it exists."""

    def __init__(self, env, *, lanes=16, stream_bytes_per_s=0):
        self.clock, self.meter = env.clock, LaneMeter(Timings())
        self.verifying_s, self.round_trip_s, self.in_transit = 0.002, 0.0, lambda answer: answer
        self._changed = Broadcast()
        self.carrier = TwinCarrier(env.clock.boottime, self._reply, self._changed.notify_all)
        self.pool = pool.LanePool(partial(TwinReadLane, self), lanes, self.meter)
        self.granter = Granter(env, self.carrier, self.pool, stream_bytes_per_s)
        self._uniques = itertools.count()
        self._handles, self._files, self._results = {}, {}, {}

    async def read(self, file, offset, length_bytes, **how):
        data = await self.read_on_lane(file, offset, length_bytes, **how)
        return await ordinary_read(file, offset, length_bytes) if data is None else data

    async def read_on_lane(self, file, offset, length_bytes, *, is_far_ahead=True):
        """None if no lane takes the read, or if it is returned."""
        handle = self._handles.setdefault(file, len(self._handles))
        size = min(length_bytes, READ_MAX_BYTES + 1)
        raw = LAYOUT.pack(LAYOUT.size, READ, next(self._uniques), file.inode, handle, offset, size)
        read = Read(raw, handle, offset, offset + size, is_far_ahead, permits_runs=True)
        if self.carrier.submit_if_granted(raw, distance_min=0):
            self.meter.run_reads += 1
            self.granter.note_submitted()
        elif not ((settled := file.settled()) and self.granter.offer(settled, read)):
            return None
        self._files[raw] = file
        while raw not in self._results:
            await self._changed.wait()
            self._results.update(dict.fromkeys(self.granter.take_back()))
        del self._files[raw]
        return self._results.pop(raw)

    def _reply(self, raw, data):
        state = self._files[raw].state
        leases = state.shared.leases
        is_writing = leases.writes.is_writing(state.inode)
        if not (leases.knows(state.inode) and state.is_clean) or is_writing:
            raise Violation("lanes.grants", f"a lane answers for inode {state.inode} without one")
        self._results[raw] = data
        self._changed.notify_all()


@asynccontextmanager
async def kernel_of(client, **how):
    kernel = Kernel(client.shared.env, **how)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(kernel.granter.watch)
        yield kernel
        nursery.cancel_scope.cancel()


class MountedClients:
    """Gives the working clients of a run a kernel each."""

    def __init__(self, taps, reach):
        self._kernels, self._reach = {}, reach
        taps.replace(pool, "LANE_BYTES", 0)  # these runs have no read cache
        taps.replace(LocalReplicas, "usable", False)  # or short-lived handles would keep looking
        taps.around(OpenFile, "read", self._read)

    def add(self, client):
        shared = client.shared
        kernel = self._kernels[shared.env] = Kernel(shared.env)
        shared.nursery.start_soon(kernel.granter.watch)

    async def _read(self, original, file, offset, length_bytes):
        kernel = self._kernels.get(file.state.shared.env)
        if kernel and (data := await kernel.read_on_lane(file, offset, length_bytes)):
            self._reach["lanes.mount_reads"] += 1
            return data
        data = await original(file, offset, length_bytes)
        return await self._read_again(kernel, file, offset, bytearray(data)) if kernel else data

    async def _read_again(self, kernel, file, offset, data):
        """Most workloads open a file for one long read. So lanes replace some of its blocks."""
        state = file.state
        before = state.history.version, state.invalidations
        starts = range(0, len(data), BLOCK_BYTES)
        for start in starts[:: 1 + len(starts) // PIECES_MAX]:
            length_bytes = min(BLOCK_BYTES, len(data) - start)
            piece = await kernel.read_on_lane(file, offset + start, length_bytes)
            if piece and before == (state.history.version, state.invalidations):
                self._reach["lanes.mount_reads"] += 1
                data[start : start + length_bytes] = piece
        return bytes(data)
