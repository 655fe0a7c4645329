"""How long calls that name a `silence_s` are waited for (`dfs.net.rpc.calls` has the rule)."""

from collections.abc import Awaitable, Callable
from functools import partial

import pytest
import trio

from dfs.config import Rpc
from dfs.errors import Code, Failure
from dfs.net.rpc import Connection, Pool, Request
from tests.conftest import ExpectedLogs
from tests.rpc.stage import Ask, Stage, Told, meeting
from tests.simulation.mutants.directed_runs import names_in
from tests.simulation.mutants.kinds import DIRECTED
from tests.simulation.run import innermost
from tests.simulation.taps import Taps
from tests.simulation.world import World

SILENCE_S, TIMEOUT_S = 2.0, 10.0
MIB = 1 << 20


@pytest.fixture(autouse=True)
def _silence_is_logged(expected_logs: ExpectedLogs) -> None:
    expected_logs("lost")


async def took_s(
    world: World,
    connection: Connection,
    number: int,
    length_bytes: int = 0,
    timeout_s: float = TIMEOUT_S,
) -> float:
    """Call, and be given up; after how long."""
    began = world.clock.monotonic()
    payload = (bytes(length_bytes),)
    with pytest.raises(Failure) as caught:
        await connection.call(Ask(number), payload, timeout_s=timeout_s, silence_s=SILENCE_S)
    assert caught.value.code is Code.TIMEOUT
    return world.clock.monotonic() - began


def run(
    handler: Callable[[World, Request], Awaitable[Told]],
    main: Callable[[World, Connection], Awaitable[None]],
) -> None:
    """Have a client call a server with that handler."""
    world = World(1)

    async def play(stage: Stage) -> None:
        async with meeting(stage, {Ask: lambda request: handler(world, request)}) as met:
            await main(world, await met.connect())

    Stage(world.env("master-1"), world.env("client-7"), world.run).run(play)


async def never(_world: World, _request: Request) -> Told:
    await trio.sleep_forever()
    raise AssertionError


async def only_even(world: World, request: Request) -> Told:
    """A peer that answers everything but some."""
    if request.message.number % 2:
        await trio.sleep_forever()
    await world.clock.sleep(0.1)
    return Told(request.message.number)


def test_a_peer_that_takes_everything_and_answers_nothing_is_given_up() -> None:
    async def main(world: World, connection: Connection) -> None:
        async with trio.open_nursery() as nursery:
            for _number in range(20):  # it is sent more all the time
                nursery.start_soon(took_s, world, connection, 1, MIB)
                await world.clock.sleep(0.1)
            assert await took_s(world, connection, 1, MIB) < SILENCE_S + 0.5

    run(never, main)


def test_what_waits_behind_much_data_is_waited_for() -> None:
    async def main(world: World, connection: Connection) -> None:
        async def call(number: int) -> None:
            payload = (bytes(MIB),)
            await connection.call(Ask(number), payload, timeout_s=SILENCE_S, silence_s=SILENCE_S)

        began = world.clock.monotonic()
        world.limit_link("client-7", "master-1", MIB)
        async with trio.open_nursery() as nursery:
            for number in range(0, 20, 2):
                nursery.start_soon(call, number)
        assert world.clock.monotonic() - began > 2 * SILENCE_S

    run(only_even, main)


@pytest.mark.parametrize("timeout_s", [SILENCE_S, TIMEOUT_S])
def test_a_peer_that_answers_everything_but_one_call_gets_the_whole_timeout(
    timeout_s: float,
) -> None:
    async def main(world: World, connection: Connection) -> None:
        async def others() -> None:
            while True:
                await connection.call(Ask(2), timeout_s=TIMEOUT_S, silence_s=SILENCE_S)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(others)
            waited_s = await took_s(world, connection, 1, timeout_s=timeout_s)
            assert waited_s == pytest.approx(timeout_s, abs=0.3)
            nursery.cancel_scope.cancel()

    run(only_even, main)


def test_a_peer_that_says_that_it_is_at_work_is_waited_for() -> None:
    """And given up once it says so no more."""

    async def at_work(world: World, request: Request) -> Told:
        for _ in range(request.message.number):
            await world.clock.sleep(1.0)
            request.is_at_work()
        return await never(world, request)

    async def main(world: World, connection: Connection) -> None:
        waited_s = await took_s(world, connection, 20)
        assert waited_s == pytest.approx(20 + SILENCE_S, abs=0.3)

    run(at_work, main)


async def works_for_long(world: World, request: Request) -> Told:
    for _ in range(request.message.number):
        await world.clock.sleep(1.0)
        request.is_at_work()
    return Told(request.message.number)


def test_a_call_waits_for_a_slot_while_the_peer_works_on_others() -> None:
    async def main(world: World, connection: Connection) -> None:
        call = partial(connection.call, timeout_s=SILENCE_S, silence_s=SILENCE_S)
        async with trio.open_nursery() as nursery:
            for _ in range(Rpc().max_in_flight):
                nursery.start_soon(call, Ask(5))
            await world.clock.sleep(0.1)
            assert (await call(Ask(0))).message == Told(0)

    run(works_for_long, main)


def test_a_caller_that_was_paused_first_reads_what_has_arrived() -> None:
    world, answers = World(1), []

    async def call(address: str, env) -> None:
        async with trio.open_nursery() as nursery:
            pool = Pool(Stage(env, env, world.run).client_endpoint(), nursery)
            while True:
                await pool.call(address, Ask(1), timeout_s=SILENCE_S, silence_s=SILENCE_S)
                answers.append(world.clock.monotonic())

    async def play(stage: Stage) -> None:
        async with meeting(stage, {Ask: partial(works_for_long, world)}) as met:
            world.spawn("caller", partial(call, met.address))
            for _ in range(8):  # tasks wake in any order
                await world.clock.sleep(0.5)
                world.pause("caller")
                await world.clock.sleep(SILENCE_S)
                world.resume("caller")
            await world.clock.sleep(0.5)

    Stage(world.env("master-1"), world.env("client-7"), world.run).run(play)
    assert len(answers) == 8


def test_a_slow_connect_does_not_shorten_the_tolerated_silence() -> None:
    world = World(1)

    async def play(stage: Stage) -> None:
        async with meeting(stage, {Ask: partial(works_for_long, world)}) as met:
            world.delay_link("master-1", "client-7", 0.4)
            pool = Pool(stage.client_endpoint(), met.nursery)
            answer = await pool.call(met.address, Ask(3), timeout_s=SILENCE_S, silence_s=SILENCE_S)
            assert answer.message == Told(3)

    Stage(world.env("master-1"), world.env("client-7"), world.run).run(play)


@pytest.mark.parametrize("name", names_in("busy_peers"))
def test_a_mutant_is_found(name: str) -> None:
    with Taps() as taps:
        DIRECTED[name].plant(taps)
        with pytest.raises((Failure, BaseExceptionGroup)) as raised:
            globals()[DIRECTED[name].test]()
    assert innermost(raised.value).code is Code.TIMEOUT
