"""Encrypted connections: who gets one, what is refused on the way, and peers that cannot."""

import hashlib
import hmac
import struct
from collections.abc import Awaitable, Callable
from contextlib import suppress

import msgspec
import pytest
import trio

from dfs.errors import Code, Failure
from dfs.net.rpc import Endpoint, Handlers, Identity, Pool, Reply, auth, codec, connect, serve
from dfs.net.rpc.frame import Kind
from dfs.net.rpc.inbox import Inbox
from dfs.net.rpc.tls_contexts import Encryption
from dfs.runtime import Stream
from dfs.runtime.tls import TlsStream
from tests.conftest import ExpectedLogs
from tests.rpc.stage import (
    KEY,
    SOON_S,
    Ask,
    Meeting,
    Stage,
    Told,
    limits,
    meeting,
    raw_frame,
    read_frame,
    read_to_end,
    send,
    simulated_stage,
)

ENCRYPTED = limits(encrypt_loopback=True)
NONCE = b"n" * auth.NONCE_BYTES
HANDLERS: Handlers = {Ask: lambda request: Reply(Told(request.message.number), [request.payload])}


@pytest.fixture(autouse=True)
def _lines_are_expected(expected_logs: ExpectedLogs) -> None:
    expected_logs("master-1: refused")


def test_calls_go_both_ways_in_frames_of_every_size(stage: Stage) -> None:
    async def main(stage: Stage) -> None:
        async with meeting(stage, HANDLERS, ENCRYPTED) as met:
            here = await met.connect(HANDLERS, ENCRYPTED)
            await here.call(Ask(0), timeout_s=SOON_S)
            for caller in (here, met.accepted[0]):
                assert caller.is_encrypted
                for size in (0, 1, 100, 16 << 10, 70_001, 3 << 20):
                    payload = bytes(range(251)) * (size // 251 + 1)
                    told = await caller.call(Ask(size), [payload[:size]], timeout_s=SOON_S)
                    assert told.message == Told(size)
                    assert told.payload == payload[:size]

    stage.run(main)


def test_many_calls_at_a_time(stage: Stage) -> None:
    async def main(stage: Stage) -> None:
        async with meeting(stage, HANDLERS, ENCRYPTED) as met:
            here = await met.connect(limits=ENCRYPTED)

            async def ask(number: int) -> None:
                payload = bytes([number]) * (number * 1000)
                told = await here.call(Ask(number), [payload], timeout_s=SOON_S)
                assert told.payload == payload

            async with trio.open_nursery() as nursery:
                for number in range(200):
                    nursery.start_soon(ask, number)

    stage.run(main)


def test_loopback_stays_in_the_clear(stage: Stage) -> None:
    async def main(stage: Stage) -> None:
        async with meeting(stage, HANDLERS) as met:
            assert not (await met.connect()).is_encrypted

    stage.run(main)


# -- peers of the release before: their frames, byte by byte


def old_mac(direction: bytes, hello: bytes, challenge: bytes) -> bytes:
    label = b"dfs rpc handshake, proof of the " + direction
    parts = b"".join(struct.pack(">I", len(p)) + p for p in (label, b"\1", hello, challenge))
    return msgspec.msgpack.encode([203, hmac.digest(KEY, parts, hashlib.sha256)])


async def old_greeting(stream: Stream, inbox: Inbox) -> None:
    hello = msgspec.msgpack.encode([201, NONCE, "client", 7, "", 64])
    await send(stream, raw_frame(Kind.HELLO, header=hello))
    prefix, challenge, _ = await read_frame(inbox)
    assert prefix.kind is Kind.CHALLENGE
    await send(stream, raw_frame(Kind.PROOF, header=old_mac(b"dialer", hello, challenge)))
    assert (await read_frame(inbox))[1] == old_mac(b"acceptor", hello, challenge)


async def old_admission(stream: Stream) -> None:
    inbox = Inbox(stream, 64 << 10)
    hello = (await read_frame(inbox))[1]
    challenge = msgspec.msgpack.encode([202, NONCE, "master", 1, "", 64])
    await send(stream, raw_frame(Kind.CHALLENGE, header=challenge))
    assert (await read_frame(inbox))[1] == old_mac(b"dialer", hello, challenge)
    await send(stream, raw_frame(Kind.PROOF, header=old_mac(b"acceptor", hello, challenge)))
    prefix, header, _ = await read_frame(inbox)
    answer = codec.encode(Told(codec.decode_as(Ask, header).number))
    await send(stream, raw_frame(Kind.REPLY, prefix.request_id, answer))


def test_an_old_dialler_is_served(stage: Stage) -> None:
    async def main(stage: Stage) -> None:
        async with meeting(stage, HANDLERS, ENCRYPTED) as met:
            stream = await met.dial()
            inbox = Inbox(stream, 64 << 10)
            await old_greeting(stream, inbox)
            await send(stream, raw_frame(Kind.REQUEST, 1, codec.encode(Ask(5))))
            assert codec.decode((await read_frame(inbox))[1]) == Told(5)

    stage.run(main)


def test_an_acceptor_that_offers_no_certificate_is_refused(stage: Stage) -> None:
    async def main(stage: Stage) -> None:
        endpoint = stage.client_endpoint(ENCRYPTED)
        listener = await stage.server.network.listen("127.0.0.1:0")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(accept, listener.accept)
            with pytest.raises(Failure, match="it offers no certificate"):
                await connect(endpoint, listener.address, nursery)
            nursery.cancel_scope.cancel()
        listener.close()

    async def accept(next_stream: Callable[[], Awaitable[Stream]]) -> None:
        with suppress(EOFError, OSError):
            await old_admission(await next_stream())

    stage.run(main)


# -- what is refused


async def shake_hands(stream: Stream, inbox: Inbox) -> auth.Dialer:
    """The part in the clear, as a dialler that asks for encryption."""
    dialer = auth.Dialer(KEY, Identity("client", 7, ""), NONCE, 8, encrypt=True)
    await send(stream, raw_frame(Kind.HELLO, header=dialer.hello))
    proof, _, _ = dialer.answer((await read_frame(inbox))[1])
    await send(stream, raw_frame(Kind.PROOF, header=proof))
    dialer.check((await read_frame(inbox))[1])
    assert dialer.certificate
    return dialer


@pytest.mark.parametrize("what", [Kind.REQUEST, Kind.PROOF])
def test_nothing_is_served_before_the_proof_inside(
    stage: Stage, what: Kind, expected_logs: ExpectedLogs
) -> None:
    heard: list[object] = []

    async def main(stage: Stage) -> None:
        async with meeting(stage, {Ask: heard.append}, ENCRYPTED) as met:
            stream = await met.dial()
            dialer = await shake_hands(stream, Inbox(stream, 64 << 10))
            tls = TlsStream(stream, Encryption().dialling, accepts=False)
            await tls.begin()
            outside = codec.encode(auth.Proof(auth._mac(KEY, b"dialer", dialer.hello, b"")))
            wrong = outside if what is Kind.PROOF else b""
            request = raw_frame(Kind.REQUEST, 1, codec.encode(Ask(1)))
            await send(tls, raw_frame(what, header=wrong), request)
            assert await read_to_end(tls) == b""
            assert not met.accepted

    stage.run(main)
    assert not heard


def test_bytes_in_the_clear_where_tls_is_due_end_the_connection(stage: Stage) -> None:
    async def main(stage: Stage) -> None:
        async with meeting(stage, HANDLERS, ENCRYPTED) as met:
            stream = await met.dial()
            await shake_hands(stream, Inbox(stream, 64 << 10))
            await send(stream, raw_frame(Kind.REQUEST, 1, codec.encode(Ask(1))))
            await read_to_end(stream)
            assert not met.accepted

    stage.run(main)


def test_another_certificate_than_the_proven_one_is_refused(stage: Stage) -> None:
    async def main(stage: Stage) -> None:
        listener = await stage.server.network.listen("127.0.0.1:0")

        async def accept() -> None:
            stream = await listener.accept()
            inbox = Inbox(stream, 64 << 10)
            acceptor = auth.Acceptor((KEY,), Identity("master", 1, ""), NONCE, 8)
            hello = (await read_frame(inbox))[1]
            challenge, _, _ = acceptor.challenge(hello, Encryption().offer)
            await send(stream, raw_frame(Kind.CHALLENGE, header=challenge))
            proof = acceptor.accept((await read_frame(inbox))[1])
            await send(stream, raw_frame(Kind.PROOF, header=proof))
            tls = TlsStream(stream, Encryption().accepting, accepts=True)
            await tls.begin()
            assert await read_to_end(tls) == b""  # no proof for whoever sits in the middle

        async with trio.open_nursery() as nursery:
            nursery.start_soon(accept)
            with pytest.raises(Failure, match="another certificate") as caught:
                await connect(stage.client_endpoint(ENCRYPTED), listener.address, nursery)
            assert caught.value.code is Code.UNAUTHENTICATED
        listener.close()

    stage.run(main)


def test_a_chunkserver_is_the_one_that_was_dialled(stage: Stage) -> None:
    async def main(stage: Stage) -> None:
        there = Identity("chunkserver", 2, "127.0.0.1:24001")
        endpoint = Endpoint(stage.server, KEY, there, ENCRYPTED)
        async with trio.open_nursery() as nursery:
            address = await nursery.start(serve, endpoint, "127.0.0.1:0", HANDLERS)
            with pytest.raises(Failure, match="says that its address is") as caught:
                await connect(stage.client_endpoint(ENCRYPTED), address, nursery)
            assert caught.value.retryable
            nursery.cancel_scope.cancel()

    stage.run(main)


# -- connections do not live for ever


def test_a_pool_replaces_a_connection_that_has_carried_much() -> None:
    small = limits(encrypt_loopback=True, max_connection_bytes=100_000, idle_probe_s=1.0)

    async def main(stage: Stage) -> None:
        async with meeting(stage, HANDLERS, small) as met:
            await use_up(stage, met)

    async def use_up(stage: Stage, met: Meeting) -> None:
        pool = Pool(stage.client_endpoint(small), met.nursery)
        first = await pool.get(met.address)
        await pool.call(met.address, Ask(1), [bytes(90_000)], timeout_s=SOON_S)
        await stage.client.clock.sleep(3)
        assert await pool.get(met.address) is first
        await pool.call(met.address, Ask(1), [bytes(20_000)], timeout_s=SOON_S)
        await first.closed.wait()
        assert await pool.get(met.address) is not first

    simulated_stage().run(main)
