"""When servers fall silent, the other nodes wait for them only once."""

from contextlib import suppress
from pathlib import Path

import pytest
import trio
from msgspec.structs import replace

from dfs.errors import Failure
from dfs.messages.common import ROOT
from dfs.messages.metadata import Registered, RegisterOpens
from dfs.messages.operations import Create, MakeDirectory, Unlink
from dfs.rules.levels import OURS
from master.state import queries
from master.state.commands import KeepLost
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import CHUNKS, SYNC, SYNC_CHUNKS, SimCluster
from tests.support.scenarios import simulate

pytestmark = pytest.mark.three_masters

STALL_MAX_S = 3.0
RETURNS_S = 1.6


def test_calls_that_wait_for_an_introduction_do_not_wait_in_turn(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """Each of them would introduce the client to the silent master anew, one after the other."""
    expected_logs("gone silent|heartbeat to")
    took_s: list[float] = []

    async def scenario(cluster: SimCluster) -> None:
        world = cluster.world
        async with cluster.client() as client:

            async def make(name: bytes, after_s: float) -> None:
                await world.clock.sleep(after_s)
                began = world.clock.monotonic()
                await client.perform(MakeDirectory(client.root_inode, name, 0o755, ROOT))
                took_s.append(world.clock.monotonic() - began)

            await make(b"first", 0.0)
            world.silence(cluster.leader())
            client.shared.leader.reset_introduction()
            async with trio.open_nursery() as nursery:
                for number in range(4):
                    nursery.start_soon(make, b"d%d" % number, 0.6 * number)
        assert len(took_s) == 5
        assert max(took_s) < STALL_MAX_S, took_s

    simulate(tmp_path, scenario, knobs=SYNC)


def test_a_chunkserver_that_is_back_is_not_talked_to_on_connections_from_before(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """It fell silent and was started anew: its chunks have it again before the writer gives up."""
    expected_logs("chunkserver-|dfs.client|not resynced")
    took_s: list[float] = []

    async def scenario(cluster: SimCluster) -> None:
        world = cluster.world
        async with cluster.client() as client:
            await cluster.until_registered(client, 3)
            file = await client.create_file(Create(client.root_inode, b"f", 0o644, False, ROOT))

            async def write() -> None:
                while len(took_s) < 20:
                    began = world.clock.monotonic()
                    await file.write(0, b"data")
                    await file.sync()
                    took_s.append(world.clock.monotonic() - began)
                    await world.clock.sleep(0.1)

            async with trio.open_nursery() as nursery:
                nursery.start_soon(write)
                await world.clock.sleep(0.5)
                (chunk,) = (await client.chunk_map(file.inode, 0, 1)).chunks
                last = f"chunkserver-{chunk.replicas[-1].server}"
                world.partition(last, "*")
                world.crash(last)
                await world.clock.sleep(RETURNS_S)
                world.restart(last)
                world.heal_between(last, "*")
            await file.close()
        assert max(took_s) < STALL_MAX_S, took_s

    simulate(tmp_path, scenario, knobs=CHUNKS)


def test_a_delayed_report_of_open_files_frees_none_that_was_opened_since(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("")

    async def scenario(cluster: SimCluster) -> None:
        world = cluster.world
        async with cluster.client() as client, cluster.client("link") as link:
            await cluster.until_registered(client, 3)
            await cluster.leading().raft.propose(KeepLost(client.root_inode, 0))
            file = await client.create_file(Create(client.root_inode, b"f", 0o644, False, ROOT))
            await file.write(0, b"data")
            await file.sync()
            await client.perform(Unlink(client.root_inode, b"f", ROOT))
            world.isolate("client")
            world.crash(cluster.leader())
            delayed = RegisterOpens(client.shared.sessions.id, (), introduces=1, release=OURS)
            await link.cluster_call(delayed)
            await world.clock.sleep(5.0)
            assert queries.orphans(cluster.leading().tables, 10) == (file.inode,)
            world.heal()
            await file.close()
            await world.clock.sleep(8.0)
            assert queries.orphans(cluster.leading().tables, 10) == ()

    simulate(tmp_path, scenario, knobs=SYNC_CHUNKS)


async def send_once(link, message: RegisterOpens) -> None:
    with suppress(Failure):
        await link.shared.leader.ask(lambda: message, Registered, retry_for_s=0)


def test_a_delayed_report_of_leases_lets_nobody_change_what_was_cached_since(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("")

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client() as client, cluster.client("link") as link:
            root, leases = client.root_inode, client.shared.leases
            await client.attributes(root)
            assert leases.attributes(root) is not None
            cluster.world.isolate("client")
            cluster.world.crash(cluster.leader())
            await link.shared.leader.learn_masters()
            delayed = RegisterOpens(client.shared.sessions.id, (), introduces=1, release=OURS)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(send_once, link, delayed)
                nursery.start_soon(send_once, link, replace(delayed, introduces=2))
            assert leases.attributes(root) is not None
            await link.perform(MakeDirectory(root, b"d", 0o755, ROOT))
            assert leases.attributes(root) is None
            cluster.world.heal()

    simulate(tmp_path, scenario, knobs=SYNC)


def test_delayed_messages_of_an_earlier_connection_free_no_file_and_undo_no_silence(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("")

    async def scenario(cluster: SimCluster) -> None:
        world = cluster.world
        async with cluster.client() as client, cluster.client("link") as link:
            root, session = client.root_inode, client.shared.sessions.id
            await cluster.until_registered(client, 3)
            await cluster.leading().raft.propose(KeepLost(root, 0))
            file = await client.create_file(Create(root, b"f", 0o644, False, ROOT))
            await file.write(0, b"data")
            await file.sync()
            await link.perform(Unlink(root, b"f", ROOT))
            await link.attributes(file.inode)
            world.isolate("client")
            heartbeat = RegisterOpens(session, (), release=OURS)
            for _ in range(2):
                await send_once(link, heartbeat)
            await world.clock.sleep(8.0)
            tables = cluster.leading().tables
            assert queries.orphans(tables, 10) == (file.inode,)
            assert queries.is_silent(tables, session)
            await send_once(link, replace(heartbeat, introduces=1))
            assert queries.is_silent(tables, session)
            world.heal()
            await file.close()

    simulate(tmp_path, scenario, knobs=SYNC_CHUNKS)
