"""The thread beneath a connection, and its twin: every frame arrives once, whole and in order."""

import os
import socket
from contextlib import asynccontextmanager, closing, suppress
from dataclasses import replace
from functools import partial
from random import Random

import pytest
import trio

from dfs.errors import Code, Failure
from dfs.net.rpc import Reply, codec, connect, serve
from dfs.net.rpc.frame import Kind
from dfs.runtime.network import recv_exactly, send_all
from dfs.runtime.real.lane import open_compiled
from dfs.runtime.real.network import RealStream
from tests.rpc.stage import (
    LIMITS,
    SOON_S,
    Ask,
    Told,
    limits,
    raw_frame,
    read_to_end,
    real_stage,
    simulated_stage,
)
from tests.simulation.lane import TwinLane

FUZZ_SEEDS = int(os.environ.get("DFS_FUZZ_SEEDS", "300"))
FRAME_MAX_BYTES = 1 << 20
SIZES = 0, 1, 100, 16 << 10, 70_000, 900_000, FRAME_MAX_BYTES + 1
PATIENT = replace(LIMITS, handshake_timeout_s=SOON_S, connect_timeout_s=SOON_S)


class TwinEcho(TwinLane):
    async def take(self, offered):
        if offered.kind is not Kind.REQUEST or len(offered.encode()) > FRAME_MAX_BYTES:
            return False
        is_odd = codec.decode(offered.header).number % 2
        return is_odd and self.send(offered._replace(kind=Kind.REPLY))


@pytest.fixture(params=["plain", "encrypted", "twin"])
def world(request, probe):
    """A stage, and how it opens lanes."""
    if request.param == "twin":
        return simulated_stage(), TwinEcho
    stage = replace(real_stage(), encrypts=request.param == "encrypted")
    return stage, partial(open_compiled, probe.Echo)


@asynccontextmanager
async def connected(stage, servers_lane, clients_lane, rpc=PATIENT):
    """Yield the client's connection and the server's. Python answers `Told`, the lane `Ask`."""
    accepted = []
    handlers = {Ask: lambda request: Reply(Told(request.message.number), [bytes(request.payload)])}
    server = partial(serve, on_connect=accepted.append, _open_lane=servers_lane)
    async with trio.open_nursery() as nursery:
        address = await nursery.start(server, stage.server_endpoint(rpc), "127.0.0.1:0", handlers)
        client = await connect(
            stage.client_endpoint(rpc), address, nursery, _open_lane=clients_lane
        )
        await client.call(Ask(0), timeout_s=SOON_S)
        yield client, accepted[0]
        nursery.cancel_scope.cancel()


def test_answers_of_the_thread_and_of_python_do_not_mix(world):
    stage, open_lane = world

    async def ask(client, number):
        payload = Random(number).randbytes(SIZES[number % len(SIZES)])
        answer = await client.call(Ask(number), [payload], timeout_s=SOON_S)
        is_threads = number % 2 and len(payload) < FRAME_MAX_BYTES
        assert answer.message == (Ask if is_threads else Told)(number)
        assert bytes(answer.payload) == payload

    async def main(stage):
        rpc = replace(PATIENT, max_queued_bytes=100_000)  # so that Python stops reading
        async with connected(stage, open_lane, lambda *_: None, rpc) as (client, server):
            assert server.is_encrypted or not stage.encrypts
            async with trio.open_nursery() as nursery:
                for number in range(56):
                    nursery.start_soon(ask, client, number)

    stage.run(main)


def test_only_a_client_that_asks_for_a_lane_gets_one(world):
    stage, open_lane = world

    async def main(stage):
        async with connected(stage, open_lane, None) as (client, _):
            assert (await client.call(Ask(1), timeout_s=SOON_S)).message == Told(1)

    stage.run(main)


def test_lanes_leave_most_connections_to_others_without_a_warning():
    async def main(stage):
        rpc = replace(PATIENT, max_connections=4)
        async with trio.open_nursery() as nursery:
            address = await nursery.start(serve, stage.server_endpoint(rpc), "127.0.0.1:0", {})
            dial = partial(connect, stage.client_endpoint(rpc), address, nursery)
            await dial(_open_lane=TwinEcho)
            with pytest.raises(Failure):
                await dial(_open_lane=TwinEcho)
            await dial()
            nursery.cancel_scope.cancel()

    simulated_stage().run(main)


@pytest.mark.parametrize("closer", [0, 1], ids=["client", "server"])
def test_closing_one_end_ends_both(world, closer):
    stage, open_lane = world

    async def main(stage):
        async with connected(stage, open_lane, open_lane) as ends:
            ends[closer].close()
            await ends[1 - closer].closed.wait()
            with pytest.raises(Failure) as caught:
                await ends[0].call(Ask(1), timeout_s=SOON_S)
            assert caught.value.code is Code.CONNECTION_LOST

    stage.run(main)


def test_python_says_why_it_closes_a_lane_that_gets_no_frame(world, expected_logs):
    expected_logs("not a frame", required=True)
    stage, open_lane = world

    async def main(stage):
        async with connected(stage, open_lane, lambda *_: None) as (client, server):
            await send_all(client._stream, [b"GET / HTTP/1.1\r\n" * 2])
            await server.closed.wait()

    stage.run(main)


def test_pings_keep_an_idle_lane_open_and_find_a_silent_one():
    async def main(stage):
        async with connected(stage, TwinEcho, TwinEcho, limits(idle_probe_s=1)) as (client, server):
            await stage.client.clock.wait(client.closed, 30)
            assert not client.closed.is_set()
            server.lane.send = lambda outgoing: True
            await stage.client.clock.wait(client.closed, 2 * (1 + LIMITS.probe_timeout_s))
            assert client.closed.is_set()

    simulated_stage().run(main)


@asynccontextmanager
async def bare_lane(probe, received=b""):
    """Yield a running lane without a connection, and its peer's stream."""
    pair = socket.socketpair(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
    own, peer = (RealStream(end, "test") for end in pair)
    with closing(own), closing(peer), closing(open_compiled(probe.Echo, own, received)) as lane:
        await lane.run()
        yield lane, peer


def test_a_thread_that_waits_for_its_peer_blocks_neither_senders_nor_closing(probe):
    async def main():
        request = raw_frame(Kind.REQUEST, 1, codec.encode(Ask(1)), bytes(1_000_000))
        async with bare_lane(probe, request) as (lane, peer):
            await peer.wait_readable()
            assert not lane.thread.send_pong()
            lane.close()
            assert not lane.thread.send_pong()

    trio.run(main)


def test_a_lane_ends_when_its_peer_takes_no_more_requests(probe):
    async def main():
        async with bare_lane(probe) as (lane, peer):
            sent = sum(lane.thread.send_pong() for _ in range(100_000))
            assert 0 < sent < 100_000
            assert await read_to_end(lane) == b""
            pongs = bytearray(sent * len(raw_frame(Kind.PONG)))
            await recv_exactly(peer, memoryview(pongs))
            assert pongs == sent * raw_frame(Kind.PONG)

    trio.run(main)


def test_fuzzed_frames_reach_python_unchanged(probe):
    async def feed(peer, data, random):
        with suppress(OSError):
            while data:
                count = random.choice((1, 23, 1000, 100_000))
                await send_all(peer, [data[:count]])
                data = data[count:]
        peer._socket.shutdown(socket.SHUT_WR)

    async def main(random):
        parts = (random.randbytes(random.choice(SIZES[:5])) for _ in range(8))
        frames = [raw_frame(random.choice(list(Kind)), 7, part, next(parts)) for part in parts]
        last = bytearray(frames.pop())
        last[random.randrange(24)] = random.randrange(256)
        intact = b"".join(frames)
        data = intact + last
        early = random.randrange(len(data))
        async with bare_lane(probe, data[:early]) as (lane, peer), trio.open_nursery() as nursery:
            nursery.start_soon(feed, peer, data[early:], random)
            passed = await read_to_end(lane)
        assert passed.startswith(intact)
        assert data.startswith(passed)

    for seed in range(FUZZ_SEEDS // 5):
        trio.run(main, Random(seed))
