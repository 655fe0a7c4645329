"""A kernel knows more names and inodes than notices may wait for it."""

from pathlib import Path

import pytest
import trio

from dfs.config import Mount
from dfs.errors import Failure
from dfs.messages.common import ROOT
from fuse.coherence.kernel_cache import KernelCache
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import SimCluster
from tests.support.kernel_cache import Kernel
from tests.support.scenarios import read_file, simulate, write_file
from tests.support.sim_files import make


@pytest.mark.three_masters
def test_a_mount_outlives_its_session_whatever_its_kernel_knows(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("is silent|session|lost|peer was silent|not all changes|has been silent")

    async def scenario(cluster: SimCluster) -> None:
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            await cluster.until_registered(one, 3)
            told = KernelCache(one.shared.env, Mount(invalidation_queue=10), one, Kernel())
            one.shared.leases.caches = told
            for number in range(20):
                await make(one, b"%d" % number)
                found = await one.lookup(one.root_inode, b"%d" % number)
                told.entry(one.root_inode, b"%d" % number, found)
            await write_file(one, b"f", b"old")
            await one.commit()
            file = await one.open_file((await one.lookup(1, b"f")).inode, ROOT, write=True)
            for master in cluster.masters:
                cluster.world.partition("a", f"master-{master}")
            await write_file(two, b"f", b"new")  # waits until the other one's time is over
            cluster.world.heal()
            await cluster.world.clock.sleep(3)
            assert one.shared.meter.lost_sessions == 1
            assert await read_file(one, b"f") == b"new"
            assert one.open_count == 0  # the file open before is lost
            with pytest.raises(Failure):
                await file.write(0, b"more")

    simulate(tmp_path, scenario)


def test_who_changes_a_directory_waits_for_more_names_than_notices(tmp_path: Path) -> None:
    """Those for which there is no room are believed until their time is over."""

    async def scenario(cluster: SimCluster) -> None:
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
            trio.open_nursery() as nursery,
        ):
            await cluster.until_registered(one, 3)
            told = KernelCache(one.shared.env, Mount(invalidation_queue=10), one, Kernel())
            one.shared.leases.caches = told
            nursery.start_soon(told.names.run)
            for number in range(20):
                await make(one, b"%d" % number)
                found = await one.lookup(one.root_inode, b"%d" % number)
                told.entry(one.root_inode, b"%d" % number, found)
            began = cluster.world.clock.monotonic()
            for name in (b"x", b"y"):  # this one, and then as many as there are
                await make(two, name)
            assert cluster.world.clock.monotonic() - began < 5
            for name in (b"x", b"y"):
                assert await one.lookup(one.root_inode, name)
            nursery.cancel_scope.cancel()

    simulate(tmp_path, scenario)
