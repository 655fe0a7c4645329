"""Nobody keeps leases, or rows, of what is removed."""

from pathlib import Path

import pytest

from dfs.client import Client
from dfs.messages.common import ROOT
from dfs.messages.operations import RemoveDirectory, Unlink
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import simulate, write_file
from tests.support.sim_files import make, mkdir
from tests.support.sim_leases import leases

FILES = 50


async def held_after(cluster: SimCluster, client: Client) -> tuple[int, int]:
    """How many inodes the client knows, and of how many the leader has leases, once removed inodes
    have been freed."""
    await client.commit()
    await cluster.world.clock.sleep(5)
    return len(client.shared.leases.held), (await leases(client)).leases


@pytest.mark.parametrize("by", ["its creator", "another client"])
def test_who_removes_files_keeps_nothing_of_them(tmp_path: Path, by: str) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            await mkdir(one, b"first")  # while inode numbers are being fetched
            directory = await mkdir(one, b"d")
            for number in range(FILES):
                await make(one, b"%d" % number, directory)
            remover = one if by == "its creator" else two
            for number in range(FILES):
                await remover.perform(Unlink(directory, b"%d" % number, ROOT))
            await remover.perform(RemoveDirectory(remover.root_inode, b"d", ROOT))
            for client in (one, two):
                known, leased = await held_after(cluster, client)
                assert known < 10
                assert leased < 10

    simulate(tmp_path, scenario)


def test_a_removed_file_is_known_until_it_is_closed(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one:
            await write_file(one, b"f", b"data")
            inode = (await one.lookup(one.root_inode, b"f")).inode
            file = await one.open_file(inode, ROOT, write=False)
            await one.perform(Unlink(one.root_inode, b"f", ROOT))
            await held_after(cluster, one)
            assert (await one.attributes(inode)).nlink == 0
            assert bytes(await file.read(0, 10)) == b"data"
            await file.close()
            await held_after(cluster, one)
            assert inode not in one.shared.leases.held

    simulate(tmp_path, scenario)
