"""Seeded fuzzing of both TLS streams on real sockets, and the thread of the compiled one."""

import socket
import ssl
from contextlib import closing
from itertools import pairwise
from random import Random

import pytest
import trio
import trio.testing

from dfs.net.rpc.tls_contexts import Encryption
from dfs.runtime.network import recv_exactly, send_all
from dfs.runtime.real import RealEnv
from dfs.runtime.tls import RECORD_BYTES
from tests.runtime.tls_ends import encrypted, wrapped

SIZES = 1, 2, 100, RECORD_BYTES - 1, RECORD_BYTES, RECORD_BYTES + 1, 70_000, 300_000
seeded = pytest.mark.parametrize(
    "seeds", [range(10), pytest.param(range(10, 500), marks=pytest.mark.long)], ids=str
)


async def receive(stream, random, into: bytearray, length_bytes: int) -> None:
    """Receive pieces of any size, some of them in the thread."""
    while len(into) < length_bytes:
        buffer = memoryview(bytearray(min(random.choice(SIZES), length_bytes - len(into))))
        in_thread = hasattr(stream, "recv_in_thread") and random.random() < 0.5
        got = await stream.recv_in_thread(buffer) if in_thread else stream.recv_nowait(buffer)
        if got == 0:
            raise EOFError
        into += buffer[: got or 0]
        if (got or 0) < len(buffer):
            await stream.wait_readable()


def damaged(data: bytes, random) -> bytes:
    at = random.randrange(random.choice((6, len(data) - 1)))
    changed = bytes([data[at] ^ random.randrange(1, 256)])
    noise = random.randbytes(random.choice(SIZES))
    return data[:at] + random.choice((b"", changed + data[at + 1 :], changed + noise + data[at:]))


@seeded
@pytest.mark.parametrize("kind", ["python", "compiled", "to compiled"])
def test_any_buffers_arrive_through_full_sockets(kind, seeds) -> None:
    async def main(random) -> None:
        def narrow(stream):
            size = random.choice((70_000, 100_000, 1 << 20))
            stream._socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, size)
            return stream

        async def carry(sender, receiver, random) -> None:
            buffers, got = [random.randbytes(n) for n in random.choices(SIZES, k=20)], bytearray()
            async with trio.open_nursery() as nursery:
                nursery.start_soon(receive, receiver, random, got, sum(map(len, buffers)))
                assert sender.send_nowait([b"", b""]) == 0
                for start, stop in pairwise([0, *sorted(random.sample(range(20), 3)), 20]):
                    await send_all(sender, buffers[start:stop])
            assert got == b"".join(buffers)

        async with encrypted(RealEnv("a"), kind, narrow) as ends, trio.open_nursery() as nursery:
            nursery.start_soon(carry, *ends, Random(random.random()))
            nursery.start_soon(carry, *reversed(ends), Random(random.random()))

    for seed in seeds:
        trio.run(main, Random(seed))


@seeded
@pytest.mark.parametrize("kind", ["python", "to compiled"])
def test_a_damaged_record_ends_the_stream_and_gives_no_wrong_byte(kind, seeds) -> None:
    async def main(random) -> None:
        async def send(stream, data) -> None:
            await send_all(stream, [data])
            stream.close()

        content, got = random.randbytes(random.choice(SIZES)), bytearray()
        async with encrypted(RealEnv("a"), kind) as (near, far), trio.open_nursery() as nursery:
            near._encrypt(memoryview(content))
            nursery.start_soon(send, near.stream, damaged(near._outgoing.read(), random))
            with pytest.raises((OSError, EOFError)):
                await receive(far, random, got, len(content))
            nursery.cancel_scope.cancel()
        assert content.startswith(got)

    for seed in seeds:
        trio.run(main, Random(seed))


@seeded
@pytest.mark.parametrize("kind", ["python", "compiled"])
def test_a_damaged_handshake_fails(kind, seeds) -> None:
    async def main(random) -> None:
        network, hello = RealEnv("a").network, memoryview(bytearray(RECORD_BYTES))
        with closing(await network.listen("127.0.0.1:0")) as listener:
            near, far = await network.connect(listener.address), await listener.accept()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(wrapped(near, contexts, kind, accepts=False).begin)
            await far.wait_readable()
            nursery.cancel_scope.cancel()
        near.send_nowait([damaged(bytes(hello[: far.recv_nowait(hello)]), random)])
        near.close()
        acceptor = wrapped(far, contexts, kind, accepts=True)
        with closing(acceptor), pytest.raises(OSError, match=r"\w"):
            await acceptor.begin()

    contexts = Encryption()
    for seed in seeds:
        trio.run(main, Random(seed))


def test_the_wire_is_tls_1_3_with_aes_128() -> None:
    async def main() -> None:
        contexts = Encryption()
        contexts.accepting.options &= ~ssl.OP_CIPHER_SERVER_PREFERENCE
        async with encrypted(RealEnv("a"), "from compiled", contexts=contexts) as (_, far):
            assert far._tls.cipher()[:2] == ("TLS_AES_128_GCM_SHA256", "TLSv1.3")

    trio.run(main)


@pytest.mark.parametrize("how", ["interrupt", "cancel"])
def test_the_thread_leaves_a_buffer_alone_that_was_taken_back(how) -> None:
    async def main() -> None:
        first, second = memoryview(bytearray(4)), memoryview(bytearray(4))
        async with encrypted(RealEnv("a"), "compiled") as (near, far):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(far.recv_in_thread, first)
                await trio.testing.wait_all_tasks_blocked()
                far.interrupt() if how == "interrupt" else nursery.cancel_scope.cancel()
            await send_all(near, [b"late"])
            await recv_exactly(far, second)
        assert (first, second) == (bytes(4), b"late")

    trio.run(main)


def test_closing_wakes_the_task_that_waits_for_the_thread() -> None:
    async def wait(stream) -> None:
        with pytest.raises(OSError, match="closed"):  # noqa: PT012
            while True:
                await stream.recv_in_thread(memoryview(bytearray(4)))

    async def main() -> None:
        async with encrypted(RealEnv("a"), "compiled") as (_, far), trio.open_nursery() as nursery:
            nursery.start_soon(wait, far)
            await trio.testing.wait_all_tasks_blocked()
            far.close()
            with pytest.raises(OSError, match="Bad file descriptor"):
                far.send_nowait([b"x"])

    trio.run(main)
