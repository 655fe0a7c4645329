"""Both TLS streams keep the contract of a stream, however the bytes are cut."""

import ssl
from collections.abc import Sequence

import pytest
import trio

from dfs.net.rpc.tls_contexts import Encryption
from dfs.runtime import Buffer, Env, Stream
from dfs.runtime.network import recv_exactly, send_all
from tests.runtime.tls_ends import encrypted, receive_as_rpc_does, send_as_rpc_does, wrapped
from tests.runtime.worlds import Place, real_place, simulated_place
from tests.simulation.world import World

SIZE = 3 << 20


class Odd:
    """A stream that takes and brings as much at a time as it likes, and sometimes nothing."""

    def __init__(self, stream: Stream, env: Env) -> None:
        self._stream, self._random = stream, env.random
        self.peer, self.is_loopback = stream.peer, stream.is_loopback
        self.wait_readable, self.wait_writable = stream.wait_readable, stream.wait_writable
        self.close = stream.close

    def _some(self) -> int:
        return self._random.randrange((0, 1, 7, 1000, 40_000)[self._random.randrange(5)] + 1)

    def send_nowait(self, buffers: Sequence[Buffer]) -> int:
        return self._stream.send_nowait([b"".join(buffers)[: self._some()]])

    def recv_nowait(self, buffer: memoryview) -> int | None:
        most = min(len(buffer), self._some())
        return self._stream.recv_nowait(buffer[:most]) if most else None


@pytest.fixture(params=["simulated", "python", "compiled", "to compiled", "from compiled"])
def kind(request) -> str:
    return request.param


@pytest.fixture
def place(kind, tmp_path) -> Place:
    return simulated_place() if kind == "simulated" else real_place(str(tmp_path))


async def pass_both_ways(env: Env, ends: tuple[Stream, Stream]) -> None:
    there, back = env.random.token(SIZE), env.random.token(SIZE)

    async def check(stream: Stream, content: bytes) -> None:
        assert await receive_as_rpc_does(stream, len(content)) == content

    with env.clock.fail_after(60):
        async with trio.open_nursery() as nursery:
            for stream, content in zip(ends, (there, back), strict=True):
                nursery.start_soon(send_as_rpc_does, stream, content)
            for stream, content in zip(ends, (back, there), strict=True):
                nursery.start_soon(check, stream, content)


def test_everything_arrives_both_ways_at_once(place: Place, kind: str) -> None:
    async def main(env: Env) -> None:
        async with encrypted(env, kind) as ends:
            await pass_both_ways(env, ends)
            assert ends[0].version == "1.3"
            assert SIZE <= ends[0].carried_bytes < 2 * SIZE

    place.run(main)


@pytest.mark.parametrize("seed", range(5))
def test_it_does_not_matter_how_the_stream_below_cuts_the_bytes(seed: int) -> None:
    world = World(seed)
    env = world.env("node")

    async def main() -> None:
        async with encrypted(env, "python", lambda stream: Odd(stream, env)) as ends:
            await pass_both_ways(env, ends)

    world.run(main)


def test_nothing_waits_inside_once_all_is_reported_as_sent(place: Place, kind: str) -> None:
    async def main(env: Env) -> None:
        async with encrypted(env, kind) as (near, far), trio.open_nursery() as nursery:
            content, sent = bytes(64 << 20), 0
            while got := near.send_nowait([memoryview(content)[sent:]]):
                sent += got
            assert 0 < sent < len(content)
            # Its last byte was not reported. Whoever comes back for that has all of it pushed.
            nursery.start_soon(send_all, near, [content[:1]])
            with env.clock.fail_after(60):
                await recv_exactly(far, memoryview(bytearray(sent + 1)))

    place.run(main)


def test_the_end_comes_after_the_bytes(place: Place, kind: str) -> None:
    async def main(env: Env) -> None:
        async with encrypted(env, kind) as (near, far):
            await send_all(near, [b"last"])
            near.close()
            assert await receive_as_rpc_does(far, 4) == b"last"
            with pytest.raises(EOFError):
                await recv_exactly(far, memoryview(bytearray(1)))

    place.run(main)


def test_bytes_in_the_clear_end_it(place: Place, kind: str) -> None:
    async def main(env: Env) -> None:
        async with encrypted(env, kind) as (near, far):
            await send_all(near.stream, [b"not a record of TLS"])
            await far.wait_readable()
            with pytest.raises(OSError, match=r"(?i)wrong version|record"):
                await recv_exactly(far, memoryview(bytearray(1)))

    place.run(main)


def test_a_peer_without_tls_is_refused(place: Place, kind: str) -> None:
    async def main(env: Env) -> None:
        listener = await env.network.listen("127.0.0.1:0")
        near = await env.network.connect(listener.address)
        far = wrapped(await listener.accept(), Encryption(), kind, accepts=True)
        await send_all(near, [b"GET / HTTP/1.1\r\n\r\n"])
        with pytest.raises(OSError, match=r"(?i)http request|wrong version"):
            await far.begin()
        for each in (near, far, listener):
            each.close()

    place.run(main)


@pytest.mark.parametrize("kind", ["simulated", "python", "to compiled"])
def test_close_notify_is_the_end_and_is_answered(place: Place, kind: str) -> None:
    async def main(env: Env) -> None:
        async with encrypted(env, kind) as (near, far):
            await send_all(near, [b"last"])
            with pytest.raises(ssl.SSLWantReadError):
                near._tls.unwrap()
            await send_all(near.stream, [near._outgoing.read()])
            await recv_exactly(far, memoryview(bytearray(4)))
            with env.clock.move_on_after(10), pytest.raises(EOFError):
                await recv_exactly(far, memoryview(bytearray(1)))
            assert far.recv_nowait(memoryview(bytearray(1))) == 0
            far.close()
            with pytest.raises(EOFError):
                await recv_exactly(near, memoryview(bytearray(1)))
            near._tls.unwrap()

    place.run(main)
