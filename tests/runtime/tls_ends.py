"""Both ends of a TLS connection, each in Python or compiled."""

from contextlib import asynccontextmanager

import trio

from dfs.net.rpc.tls_contexts import Encryption, fingerprint_of
from dfs.runtime import Stream
from dfs.runtime.real.tls import WHY_NOT, CompiledTlsStream
from dfs.runtime.tls import RECORD_BYTES, TlsStream


def wrapped(stream, contexts, kind, *, accepts):
    if kind in ("compiled", "to compiled" if accepts else "from compiled"):
        made = contexts.wrap(stream, accepts=accepts)
        assert isinstance(made, CompiledTlsStream), WHY_NOT
        return made
    return TlsStream(stream, contexts.accepting if accepts else contexts.dialling, accepts=accepts)


@asynccontextmanager
async def encrypted(env, kind, below=lambda stream: stream, contexts=None):
    """The dialler and the acceptor after their handshake. `below` may change their streams."""
    listener, contexts = await env.network.listen("127.0.0.1:0"), contexts or Encryption()
    near = await env.network.connect(listener.address)
    dialler = wrapped(below(near), contexts, kind, accepts=False)
    acceptor = wrapped(below(await listener.accept()), contexts, kind, accepts=True)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(dialler.begin)
        nursery.start_soon(acceptor.begin)
    assert fingerprint_of(dialler.peer_certificate()) == contexts.offer()
    yield dialler, acceptor
    for each in (dialler, acceptor, listener):
        each.close()


async def send_as_rpc_does(stream: Stream, content: bytes) -> None:
    """Wait only after nothing was taken, and come back only for what was not reported as sent."""
    rest = memoryview(content)
    while rest:
        sent = stream.send_nowait([rest[:5], rest[5:100_000]])
        if not sent:
            await stream.wait_writable()
        rest = rest[sent:]


async def receive_as_rpc_does(stream: Stream, length_bytes: int) -> bytes:
    """A receive that brings less than asked for is followed by waiting, not by another one."""
    data = memoryview(bytearray(length_bytes))
    filled = 0
    while filled < length_bytes:
        wanted = data[filled : filled + 3 * RECORD_BYTES]
        got = stream.recv_nowait(wanted)
        assert got != 0
        filled += got or 0
        if (got or 0) < len(wanted) and filled < length_bytes:
            await stream.wait_readable()
    return bytes(data)
