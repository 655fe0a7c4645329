"""Files without a name, as of open(O_TMPFILE): gone once they are closed, unless they get one."""

from pathlib import Path

import pytest

from dfs.client import Client
from dfs.messages.common import ROOT
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import names, simulate
from tests.support.sim_files import create_nameless, link

LARGE = b"x" * 3_000_000


async def contents(client: Client, name: bytes) -> bytes:
    row = await client.lookup(client.root_inode, name)
    file = await client.open_file(row.inode, ROOT, write=False)
    try:
        return bytes(await file.read(0, len(LARGE) + 1))
    finally:
        await file.close()


def test_what_got_a_name_stays_though_it_is_closed_at_once(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            await cluster.until_registered(one, 3)
            for name, data in ((b"small", b"y"), (b"large", LARGE)):
                file = await create_nameless(one)
                await file.write(0, data)
                assert name not in await names(two)
                await link(one, file, name)
                await file.close()
                assert await contents(two, name) == data
            await cluster.until_clean()
            assert await contents(two, b"small") == b"y"

    simulate(tmp_path, scenario)


def test_what_got_none_is_gone_with_its_last_handle(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one:
            await cluster.until_registered(one, 3)
            before = (await one.stat_fs()).inodes_used
            file = await create_nameless(one)
            await file.write(0, LARGE)
            await file.sync()
            await cluster.world.clock.sleep(10)  # nobody takes it for left behind
            assert await file.read(0, 5) == b"xxxxx"
            await file.close()
            await cluster.until_clean()
            assert (await one.stat_fs()).inodes_used == before

    simulate(tmp_path, scenario)


@pytest.mark.three_masters
def test_it_outlives_the_leader_and_gets_its_name_from_the_next(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one:
            await cluster.until_registered(one, 3)
            file = await create_nameless(one)
            await file.write(0, b"kept")
            cluster.world.crash(cluster.leader())
            await cluster.until_leader()
            await cluster.world.clock.sleep(10)
            await link(one, file, b"f")
            await file.close()
            assert await contents(one, b"f") == b"kept"

    simulate(tmp_path, scenario)
