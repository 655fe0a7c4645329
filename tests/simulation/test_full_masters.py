"""Names and attributes cannot fill the masters' disks: new ones are refused at a limit."""

import errno
from pathlib import Path

import pytest

from dfs.client import Client, open_client
from dfs.config import MasterLimits
from dfs.errors import Failure
from dfs.messages.common import ROOT, Attributes
from dfs.messages.operations import MakeDirectory, RemoveDirectory, SetXattr
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import read_file, simulate, write_file

LARGE = b"x" * 60_000
LEFT_BYTES = 1 << 20
MANY = 4 * LEFT_BYTES // len(LARGE)


async def make_until_refused(cluster: SimCluster, client: Client) -> int:
    """How many directories there was room for, or at least their names."""
    for n in range(MANY):
        name = b"%d" % n
        try:
            made = await client.perform(MakeDirectory(client.root_inode, name, 0o755, ROOT))
            assert isinstance(made, Attributes)
            await client.perform(SetXattr(made.inode, b"user.large", LARGE, 0, ROOT))
        except Failure as refused:
            if refused.errno != errno.ENOSPC:
                raise
            page = await client.read_directory(client.root_inode, 0, MANY)
            return sum(entry.name.isdigit() for entry in page.entries)
        await cluster.world.clock.sleep(0.1)  # clients are told once a second
    raise AssertionError("nothing is refused")


@pytest.mark.three_masters
@pytest.mark.parametrize("sync", [True, False])
def test_what_needs_room_is_refused_and_removals_make_some(tmp_path: Path, *, sync: bool) -> None:
    async def scenario(cluster: SimCluster) -> None:
        world, config = cluster.world, cluster.client_config()
        async with open_client(world.env("a"), config, "a", sync=sync) as client:
            await cluster.until_registered(client, 3)
            await write_file(client, b"file", b"x" * 1000)
            free_bytes = MasterLimits().names_reserve_bytes + LEFT_BYTES
            for n in cluster.masters:
                media = world.disk(f"master-{n}")
                media.capacity_bytes += free_bytes - media.free_bytes()
            made = await make_until_refused(cluster, client)
            with pytest.raises(Failure, match="full"):
                await client.perform(MakeDirectory(client.root_inode, b"more", 0o755, ROOT))
            await client.commit()
            for n in range(made):
                await client.perform(RemoveDirectory(client.root_inode, b"%d" % n, ROOT))
            await client.commit()
            assert await read_file(client, b"file") == b"x" * 1000
            assert all(world.is_alive(f"master-{n}") for n in cluster.masters)

    simulate(tmp_path, scenario)
