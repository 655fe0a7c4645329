"""What a mount still does when its kernel is gone."""

import errno
from pathlib import Path

import pytest

from dfs.config import Mount
from dfs.messages.chunks import Clearing
from fuse.coherence.kernel_cache import KernelCache
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import SimCluster
from tests.support.kernel_cache import Kernel
from tests.support.scenarios import read_file, simulate, write_file
from tests.support.sim_leases import begin
from tests.support.write_failures import opened


class Gone(Kernel):
    """Nobody is there who could be told anything."""

    def invalidate_inode(self, inode: int, attr_only: bool) -> None:
        raise OSError(errno.EINVAL, "no session")


@pytest.mark.parametrize("is_over", [False, True])
def test_what_was_written_is_safe_though_a_hole_is_made_only_after_the_unmount(
    tmp_path: Path, expected_logs: ExpectedLogs, is_over: bool
) -> None:
    """Chunkservers were away, so somebody has killed the program, and unmounted."""
    expected_logs("inode .* chunk|peer was silent|heartbeat|during the handshake")

    async def scenario(cluster: SimCluster) -> None:
        clock, world = cluster.world.clock, cluster.world
        async with cluster.client("a", sync=False) as one:
            async with cluster.client("b", hard=True, sync=False) as two:
                kernel = Gone() if is_over else Kernel()
                told = two.shared.leases.caches = KernelCache(two.shared.env, Mount(), two, kernel)
                await begin(cluster, two)
                await write_file(two, b"f", b"x" * (1 << 20), sync=True)
                file, other = await opened(two, b"f"), await opened(two, b"f")
                for name in cluster.storing:
                    world.partition("b", name)
                with clock.move_on_after(1):
                    await file.clear(0, 1 << 19, Clearing.HOLE)
                await write_file(two, b"g", b"new" * 100_000)
                for queue in (told.names, told.pages):
                    queue.stop()
                if is_over:
                    told.mount_is_over()
                await file.close()
                await other.close()
                world.heal(reset=True)
                await two.sync_all()
            assert await read_file(one, b"g") == b"new" * 100_000

    simulate(tmp_path, scenario)
