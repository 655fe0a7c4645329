"""The first page of a directory that is likely to be wanted next."""

from pathlib import Path

from dfs.client import Client
from dfs.messages.common import ROOT
from dfs.messages.operations import Create, MakeDirectory
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import simulate

NAMES = (b"a", b"b", b"c", b"d")


async def in_turn(client: Client, directories: tuple[bytes, ...]) -> None:
    """As the kernel asks for a program that takes them in turn."""
    for name in directories:
        inode = (await client.lookup(client.root_inode, name)).inode
        client.entered(client.root_inode, name)
        await client.lookup(inode, b"f")


def test_it_is_fetched_ahead_unless_somebody_is_at_work_there(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        clock = cluster.world.clock
        async with cluster.client("b", sync=False) as two:
            inodes = {}
            for name in NAMES:
                made = await two.perform(MakeDirectory(two.root_inode, name, 0o755, ROOT))
                inodes[name] = made.inode  # type: ignore[union-attr]
                await two.perform(Create(inodes[name], b"f", 0o644, True, ROOT))
            await two.commit()
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            await in_turn(one, (b"a",))
            await clock.sleep(1)
            assert one.known_name(inodes[b"b"], b"f") is None
            await in_turn(one, (b"b",))
            await clock.sleep(1)
            assert one.known_name(inodes[b"c"], b"f")
            await two.perform(Create(inodes[b"d"], b"of two", 0o644, True, ROOT))
            recalls = two.shared.meter.recalls
            await in_turn(one, (b"c",))
            await clock.sleep(1)
            assert one.known_name(inodes[b"d"], b"f") is None
            assert two.shared.meter.recalls == recalls
            found = await one.lookup(inodes[b"d"], b"of two")
            assert found.size_bytes == 0

    simulate(tmp_path, scenario)
