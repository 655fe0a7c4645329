"""Fuzzes `fuse/lanes/reads.c` against its twin. The test plays kernel and server, on sockets.

`tests/rpc/test_lane_answers.py` fuzzes the answers themselves. `scripts/sanitize` runs more seeds.
"""

import math
import os
import select
import socket
from collections import Counter
from contextlib import ExitStack, closing
from random import Random
from struct import Struct

from dfs.client.lanes.carrier import ALL_INODES, Cause, Grant
from dfs.layout import BLOCK_BYTES, CHUNK_BYTES
from dfs.messages.batched_reads import ChunkRanges, RangeData
from dfs.net.rpc import codec
from dfs.net.rpc.frame import Kind
from dfs.rules.chunk import bitmaps
from dfs.rules.chunk.checksums import piece_checksums
from dfs.runtime.real.lane import Link
from fuse.lanes import _native
from tests.simulation.lane import Frame, pop_frame
from tests.simulation.mount_lanes import LAYOUT, READ, READS_MAX, TwinCarrier, parse

FUZZ_SEEDS = int(os.environ.get("DFS_FUZZ_SEEDS", "300"))
ANSWER = Struct("=IiQ")
MARK = Frame(Kind.PONG, 1, b"").encode()  # Python gets it after the thread has handled all before
LAST = 2**64 - 1
ALL = bitmaps.encode(bitmaps.ALL_BLOCKS)
GRANT = Grant(7, 1, 0, CHUNK_BYTES, 0, ALL, 5, 1, None, b"", math.inf, math.inf, math.inf)


class Rig(ExitStack):
    """A compiled carrier with one lane. With `beside`, another lane of that rig's carrier."""

    def __init__(self, beside=None):
        super().__init__()
        self.kernel, device = self._pair(socket.SOCK_SEQPACKET)
        self._server, peer = self._pair(socket.SOCK_STREAM)
        self._python, threads = self._pair(socket.SOCK_STREAM)
        self.callback(os.close, wakeup := os.eventfd(0))
        self.carrier = beside.carrier if beside else _native.Carrier(device, wakeup)
        self.thread = _native.Thread(self.carrier, Link(peer, None, threads, b""))
        self.enter_context(closing(self.thread)).start()
        self.threads = self.thread, self.thread
        self._received = bytearray()

    def _pair(self, kind):
        ours, theirs = map(self.enter_context, socket.socketpair(type=kind))
        theirs.setblocking(False)
        return ours, theirs.fileno()

    def run(self, raw, distance_min):
        self.kernel.send(raw)
        result = self.carrier.run(bytearray(200), -1, 0.0, 2, distance_min)
        assert result in ((1, b""), (0, raw))
        return bool(result[0])

    def request(self):
        while not (frame := pop_frame(self._received)):
            self._received += self._server.recv(1 << 16)
        return frame

    def send(self, frame):
        self._server.sendall(frame.encode() + MARK)

    def until_handled(self):
        assert self._python.recv(len(MARK), socket.MSG_WAITALL) == MARK

    def answers(self):
        readable = select.poll()
        readable.register(self.kernel, select.POLLIN)
        while readable.poll(0):
            yield self.kernel.recv(1 << 17)


class Twin:
    """The twin's carrier. This is its lane, too."""

    def __init__(self):
        self.carrier = TwinCarrier(lambda: 1.0, self._reply, lambda: None)
        self.has_ended, self.counts = False, ([0] * 4, [0] * 4)
        self.answers, self.request, self.cancelled = [], None, []

    def send(self, frame):
        if frame.kind is Kind.CANCEL:
            self.cancelled.append(frame)
        else:
            self.request = frame
        return True

    def _reply(self, raw, data):
        self.answers.append(ANSWER.pack(ANSWER.size + len(data), 0, parse(raw).unique) + data)


def mostly(random, usual, *others):
    return random.choice(others) if random.random() < 0.1 else usual


def any_request(random):
    offset = random.choice((0, BLOCK_BYTES - 1, BLOCK_BYTES, 9 * BLOCK_BYTES, CHUNK_BYTES - 100))
    raw = LAYOUT.pack(
        mostly(random, LAYOUT.size, 0, 2**32 - 1),
        mostly(random, READ, READ + 1),
        random.getrandbits(64),
        mostly(random, 7, 8),
        mostly(random, 1, 2, LAST),
        mostly(random, offset, CHUNK_BYTES, 2**63, LAST - 50, LAST),
        mostly(random, random.choice((1, 100, 101)), 0, 256 << 10, 1 << 20, 2**20 + 1, 2**32 - 1),
    )
    return mostly(random, raw, raw[: random.randint(1, 79)], raw + b"\0", random.randbytes(80))


def any_grant(random):
    return Grant(
        inode=mostly(random, 7, 8),
        file_handle=mostly(random, 1, 2),
        start=mostly(random, 0, 1, CHUNK_BYTES),
        stop=mostly(random, CHUNK_BYTES, 0, 100, 2 * CHUNK_BYTES),
        source=mostly(random, 0, 1, 7),
        blocks=random.choice((ALL, random.randbytes(len(ALL)))),
        chunk=random.getrandbits(64),
        version=random.getrandbits(20),
        recipe=random.choice((None, (LAST, random.getrandbits(9)))),
        token=random.randbytes(random.choice((0, 0, 60, 512, 513))),
        patience_s=mostly(random, math.inf, 0.0),
        reuse_until_s=mostly(random, math.inf, 0.0),
        deadline_s=mostly(random, math.inf, 0.0),
    )


def answer_to(request, random):
    """Large reads get a short one."""
    (read,) = codec.decode(request.header).reads
    data = random.randbytes(min(read.length_bytes, 60_000))
    result = RangeData(read.offset, len(data), piece_checksums(data, read.offset))
    return Frame(Kind.REPLY, request.id, codec.encode(ChunkRanges((result,))), data)


def step(rig, twin, asked, random):
    """`asked` keeps all requests, so that some get late answers, or several."""
    choice, raw, grant = random.random(), any_request(random), any_grant(random)
    if choice < 0.4:
        is_sent = rig.carrier.submit(raw, rig.threads, grant)
        assert is_sent == twin.carrier.submit(raw, (twin, twin), grant)
    elif choice < 0.7:
        distance_min = random.choice((0, BLOCK_BYTES))
        assert rig.run(raw, distance_min) == twin.carrier.submit_if_granted(raw, distance_min)
    elif choice < 0.75:
        inode = random.choice((ALL_INODES, 7, 8))
        rig.carrier.revoke(inode)
        twin.carrier.revoke(inode)
    elif choice < 0.8:
        assert rig.carrier.return_late_reads() == twin.carrier.return_late_reads()
        ids = {twins_id: request.id for request, twins_id in asked}
        expected = {cancel._replace(id=ids[cancel.id]) for cancel in twin.cancelled}
        assert {rig.request() for _ in expected} == expected
        twin.cancelled.clear()
    elif asked:
        request, twins_id = random.choice(asked[-4:])
        answer = answer_to(request, random)
        payload = mostly(random, answer.payload, bytes(len(answer.payload)))
        kind = mostly(random, Kind.REPLY, Kind.ERROR, Kind.PONG)
        rig.send(answer := answer._replace(kind=kind, payload=payload))
        rig.until_handled()
        twin.carrier.answer(twin, answer._replace(id=twins_id))
    if twin.request:
        asked.append((request := rig.request(), twin.request.id))
        assert codec.decode(request.header) == codec.decode(twin.request.header)
        twin.request = None


def test_the_carrier_does_what_its_twin_does():
    outcomes = Counter()
    for seed in range(FUZZ_SEEDS // 5):
        random, twin, asked = Random(seed), Twin(), []
        with Rig() as rig:
            for number in range(60):
                if number == 55:
                    rig.thread.close()
                    twin.has_ended, asked = True, []
                    twin.carrier.forget_lane(twin)
                step(rig, twin, asked, random)
                returned = sorted(rig.carrier.take_back())
                assert returned == sorted(twin.carrier.take_back()), seed
                assert list(rig.answers()) == twin.answers, seed
                outcomes.update([cause for *_, cause in returned] + ["answer"] * len(twin.answers))
                twin.answers.clear()
            assert list(rig.thread.take_counts()[0][:3]) == twin.counts[0][:3]
    assert outcomes.keys() == {"answer", *Cause}


def test_no_answer_follows_a_revocation_that_races_with_it():
    random, raw = Random(1), LAYOUT.pack(LAYOUT.size, READ, 2, 7, 1, 0, 60_000)
    with Rig() as rig:
        for _ in range(FUZZ_SEEDS):
            assert rig.carrier.submit(raw, rig.threads, GRANT)
            rig.send(answer_to(rig.request(), random))
            random.randbytes(random.randrange(20_000))  # the thread gets a varying head start
            rig.carrier.revoke(7)
            assert len([*rig.answers(), *rig.carrier.take_back()]) == 1
            rig.until_handled()
            assert not list(rig.answers())


def test_two_lanes_take_turns_until_either_ends():
    def part(number):
        return LAYOUT.pack(LAYOUT.size, READ, number, 7, 1, number << 20, 1 << 20)

    with Rig() as first, Rig(beside=first) as second:
        threads = first.thread, second.thread
        assert first.carrier.submit(part(0), threads, GRANT)
        assert all(first.run(part(number), distance_min=0) for number in (1, 2, 3))
        for number, rig in enumerate((first, second, first, second)):
            assert codec.decode(rig.request().header).reads[0].offset == number << 20
        second.thread.close()
        assert not first.run(part(4), distance_min=0)
        assert not first.carrier.submit(part(4), threads, GRANT)
        returned = [(part(number), 7, Cause.DISCONNECTED) for number in (1, 3)]
        assert first.carrier.take_back() == returned


def test_the_reads_in_flight_are_bounded():
    raw = LAYOUT.pack(LAYOUT.size, READ, 2, 7, 1, 0, 1)
    with Rig() as rig:
        for _ in range(READS_MAX):
            assert rig.carrier.submit(raw, rig.threads, GRANT)
            rig.request()
        assert not rig.carrier.submit(raw, rig.threads, GRANT)
        rig.carrier.revoke(7)
        assert rig.carrier.take_back() == [(raw, 7, Cause.REVOKED)] * READS_MAX
