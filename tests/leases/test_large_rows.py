"""Directories whose rows do not fit into one answer."""

from pathlib import Path

import pytest

from dfs.messages.common import ROOT
from dfs.messages.operations import MakeSymlink, SetXattr
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import simulate
from tests.support.sim_files import make, mkdir


@pytest.mark.parametrize(("count", "value_bytes"), [(1040, 4000), (100, 60_000)])
def test_files_with_large_attributes_are_listed(
    tmp_path: Path, count: int, value_bytes: int
) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one:
            directory = await mkdir(one, b"d")
            expected = [b"%05d" % number for number in range(count)]
            for name in expected:
                inode = await make(one, name, directory)
                await one.perform(SetXattr(inode, b"user.x", bytes(value_bytes), 0, ROOT))
        async with cluster.client("b", sync=False) as two:
            page = await two.read_directory(directory, 0, count + 2)
            assert [entry.name for entry in page.entries][2:] == expected[: len(page.entries) - 2]
            found: list[bytes] = []
            ends = False
            while not ends:
                after = found[-1] if found else b""
                listed, ends = await two.entries_after(directory, after, 1000, b"user.x")
                assert all(entry.xattr == bytes(value_bytes) for entry in listed)
                found += [entry.name for entry in listed]
            assert found == expected

    simulate(tmp_path, scenario)


def test_long_links_are_listed(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one:
            directory = await mkdir(one, b"d")
            for number in range(1040):
                name = b"%04d" % number
                await one.perform(MakeSymlink(directory, name, b"t" * 4000, ROOT))
        async with cluster.client("b", sync=False) as two:
            after, count = 0, 0
            while True:
                page = await two.read_directory(directory, after, 1024)
                count += len(page.entries)
                if page.complete:
                    break
                after = page.entries[-1].cookie
            assert count == 1042

    simulate(tmp_path, scenario)
