"""Connections while the cluster's key is replaced step by step."""

from functools import partial
from pathlib import Path

import pytest
import trio

from dfs.config.key_file import Keyring, fingerprint
from dfs.errors import Code, Failure
from dfs.net.rpc import Connection, Endpoint, Identity, Pool, Request, connect, serve
from dfs.net.rpc.key_report import GetKeys, Keys, key_handlers
from tests.conftest import ExpectedLogs
from tests.rpc.stage import SOON_S, Ask, Stage, Told, limits, simulated_stage

OLD, NEW = b"0" * 32, b"1" * 32
LIMITS = limits(idle_probe_s=1.0)
LOOKED_AGAIN_S = 3.0  # by then every connection has seen the file


def write(path: Path, *keys: bytes) -> None:
    path.write_bytes(b"\n".join(keys))


async def told(connection: Connection) -> tuple[tuple[str, ...], list[str]]:
    """What the server accepts, and which keys its connections have proven."""
    keys: Keys = (await connection.call(GetKeys(), timeout_s=SOON_S)).message
    return keys.accepted, [each.key for each in keys.connections]


def test_a_key_is_replaced_step_by_step_without_a_failed_call(tmp_path: Path) -> None:
    here, there = tmp_path / "here", tmp_path / "there"
    old, new = fingerprint(OLD), fingerprint(NEW)

    async def main(stage: Stage) -> None:
        write(here, OLD)
        write(there, OLD)
        server = Endpoint(stage.server, Keyring.load(str(there)), Identity("master", 1, ""), LIMITS)
        client = Endpoint(stage.client, Keyring.load(str(here)), Identity("client", 7, ""), LIMITS)
        released = trio.Event()

        async def answer(request: Request) -> Told:
            await released.wait()
            return Told(request.message.number)

        async with trio.open_nursery() as nursery:
            handlers = {Ask: answer, **key_handlers(server)}
            address = await nursery.start(partial(serve, server, "127.0.0.1:0", handlers))
            pool = Pool(client, nursery)
            first = await pool.get(address)
            assert await told(first) == ((old,), [old])

            write(there, OLD, NEW)
            assert await told(first) == ((old, new), [old])

            async with trio.open_nursery() as asking:
                asking.start_soon(partial(pool.call, address, Ask(1), timeout_s=SOON_S))
                write(here, NEW, OLD)
                await stage.client.clock.sleep(LOOKED_AGAIN_S)
                second = await pool.get(address)
                assert second is not first
                assert await told(second) == ((old, new), [old, new])
                released.set()  # the call on the first connection still gets its answer
            await first.closed.wait()

            write(there, NEW)
            await stage.client.clock.sleep(LOOKED_AGAIN_S)
            assert await told(await pool.get(address)) == ((new,), [new])
            assert await pool.get(address) is second
            nursery.cancel_scope.cancel()

    simulated_stage().run(main)


def test_a_connection_ends_when_its_key_is_gone(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("master-1: refused")
    there = tmp_path / "there"

    async def main(stage: Stage) -> None:
        write(there, OLD, NEW)
        server = Endpoint(stage.server, Keyring.load(str(there)), Identity("master", 1, ""), LIMITS)
        async with trio.open_nursery() as nursery:
            address = await nursery.start(partial(serve, server, "127.0.0.1:0", {}))
            client = Endpoint(stage.client, OLD, Identity("client", 7, ""), LIMITS)
            connection = await connect(client, address, nursery)
            write(there, NEW)
            await connection.closed.wait()
            with pytest.raises(Failure, match="does not accept this side's cluster key") as caught:
                await connect(client, address, nursery)
            assert caught.value.code is Code.UNAUTHENTICATED
            nursery.cancel_scope.cancel()

    simulated_stage().run(main)
