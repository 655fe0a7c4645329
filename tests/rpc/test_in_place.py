"""A caller that receives its answer itself leaves everything else to the connection's reader."""

from dataclasses import replace
from random import Random

import pytest
import trio
from trio.testing import assert_no_checkpoints, wait_all_tasks_blocked

from dfs.errors import Code, Failure
from dfs.net.rpc import Connection, codec
from dfs.net.rpc.frame import Kind
from dfs.net.rpc.inbox import Inbox
from dfs.runtime import Stream
from tests.rpc.stage import (
    SOON_S,
    Ask,
    Stage,
    Told,
    limits,
    puppet,
    raw_frame,
    read_frame,
    real_stage,
    send,
)
from tests.simulation.taps import Taps

LIMITS = limits(receive_buffer_bytes=8192)
HEADER = codec.encode(Told(1))
# With this payload a frame is just as long as what a caller receives at once.
FILLING_BYTES = LIMITS.receive_buffer_bytes - len(raw_frame(Kind.REPLY, 1, HEADER))


@pytest.fixture(params=[False, True], ids=["plain", "encrypted"])
def stage(request: pytest.FixtureRequest) -> Stage:
    return replace(real_stage(), encrypts=request.param)


async def asked(connection: Connection, inbox: Inbox):
    """Return a call that the peer has read, when all other tasks are parked."""
    call = await connection.begin(Ask(1), timeout_s=SOON_S)
    await read_frame(inbox)
    await wait_all_tasks_blocked()
    return call


def test_a_small_answer_wakes_no_task(stage: Stage) -> None:
    async def main(stage: Stage) -> None:
        async with puppet(stage) as (connection, stream, inbox):
            call = await asked(connection, inbox)
            await send(stream, raw_frame(Kind.REPLY, call.number, HEADER, b"data"))
            with assert_no_checkpoints():
                assert (await connection.answer(call)).payload == b"data"

    stage.run(main)


async def send_when(is_due: trio.Event, stream: Stream, data: bytes) -> None:
    await is_due.wait()
    await send(stream, data)


async def answers_arrive(stage: Stage, patience_s: float = SOON_S) -> None:
    """A part of the frames goes to the reader, the next to the caller, and the rest comes late."""
    random = Random(1)
    async with puppet(stage, LIMITS) as (connection, stream, inbox):
        for _ in range(150):
            calls = [await asked(connection, inbox) for _ in range(random.randint(1, 2))]
            sizes = 0, 100, FILLING_BYTES - 10, FILLING_BYTES
            payloads = {call: random.randbytes(random.choice(sizes)) for call in calls}
            frames = [raw_frame(Kind.REPLY, one.number, HEADER, payloads[one]) for one in calls]
            frames += [raw_frame(Kind.PONG)] * random.randint(0, 1)
            data = b"".join(random.sample(frames, len(frames)))
            cuts = 0, 0, 10, 24, 60, len(data), len(data)
            early, late = sorted(random.sample(cuts, 2))
            async with trio.open_nursery() as nursery:
                nursery.start_soon(send_when, has_parked := trio.Event(), stream, data[late:])
                await send(stream, data[:early])
                await wait_all_tasks_blocked()
                await send(stream, data[early:late])
                trio.lowlevel.current_trio_token().run_sync_soon(has_parked.set)
                with trio.fail_after(patience_s):
                    for call in calls:
                        assert (await connection.answer(call)).payload == payloads[call]


def test_answers_arrive_however_their_frames_are_split(stage: Stage) -> None:
    stage.run(answers_arrive)


@pytest.mark.parametrize(
    "mutant",
    [
        (Inbox.hand_back, "self.end or not", "not"),
        (Inbox.hand_back, " or not self._is_dry", ""),
        (Inbox.receive_in_place, " or self.end:", ":"),
        (Connection._receive_in_place, "prefix.kind is Kind.REPLY and ", ""),
        (Connection._receive_in_place, " and frame_bytes <= inbox.end", ""),
    ],
    ids=["rest left", "records left", "prefix lost", "any kind", "partial frame"],
)
def test_the_mutants_are_found(mutant, expected_logs) -> None:
    expected_logs("closing the connection")
    with Taps() as taps:
        taps.edit(*mutant)
        with pytest.raises(ExceptionGroup):
            replace(real_stage(), encrypts=True).run(lambda stage: answers_arrive(stage, 0.3))


def test_answers_count_although_the_peer_closes_after_them(stage: Stage) -> None:
    async def main(stage: Stage) -> None:
        async with puppet(stage) as (connection, stream, inbox):
            calls = [await asked(connection, inbox), await asked(connection, inbox)]
            await send(stream, *(raw_frame(Kind.REPLY, call.number, HEADER) for call in calls))
            stream.close()
            assert [(await connection.answer(call)).message for call in calls] == [Told(1)] * 2

    stage.run(main)


@pytest.mark.parametrize("data", [b"", b"no frame" * 5], ids=["closed", "garbage"])
def test_a_broken_stream_fails_all_calls(stage: Stage, data: bytes, expected_logs) -> None:
    expected_logs("not a frame")

    async def main(stage: Stage) -> None:
        async with puppet(stage) as (connection, stream, inbox):
            calls = [await asked(connection, inbox), await asked(connection, inbox)]
            await send(stream, data)
            stream.close()
            for call in calls:
                with pytest.raises(Failure) as raised:
                    await connection.answer(call)
                assert raised.value.code is Code.CONNECTION_LOST

    stage.run(main)


FIRST_NOTICE = raw_frame(Kind.NOTICE, 0, HEADER, b"first")
NOTICES = FIRST_NOTICE + raw_frame(Kind.NOTICE, 0, HEADER, b"second")


@pytest.mark.parametrize(
    "arrived_bytes", [0, 10, len(FIRST_NOTICE) - 1, len(FIRST_NOTICE), len(NOTICES)]
)
def test_only_a_whole_notice_is_handled_in_place(stage: Stage, arrived_bytes: int) -> None:
    async def main(stage: Stage) -> None:
        handled, payloads = trio.open_memory_channel[bytes](2)
        handlers = {Told: lambda request: handled.send_nowait(bytes(request.payload))}
        async with puppet(stage, handlers=handlers) as (connection, stream, _):
            await wait_all_tasks_blocked()
            await send(stream, NOTICES[:arrived_bytes])
            is_whole = arrived_bytes >= len(FIRST_NOTICE)
            assert connection.receive_notice_in_place(0.05) == is_whole
            assert handled.statistics().current_buffer_used == is_whole
            await send(stream, NOTICES[arrived_bytes:])
            with trio.fail_after(SOON_S):
                assert await payloads.receive() == b"first"
                assert await payloads.receive() == b"second"

    stage.run(main)


@pytest.mark.parametrize("data", [b"", b"no frame" * 5], ids=["closed", "garbage"])
def test_a_broken_stream_brings_no_notice(stage: Stage, data: bytes, expected_logs) -> None:
    expected_logs("not a frame")

    async def main(stage: Stage) -> None:
        async with puppet(stage) as (connection, stream, _):
            await wait_all_tasks_blocked()
            await send(stream, data)
            stream.close()
            assert not connection.receive_notice_in_place(SOON_S)
            with trio.fail_after(SOON_S):
                await connection.closed.wait()

    stage.run(main)
