"""Small syncs run in the event loop while the disk is fast, and in threads while it is not."""

from collections.abc import Callable
from typing import Any, cast

import trio

from chunkserver.disk.io_threads import Lane
from dfs.config import ChunkserverLimits
from dfs.runtime import Env

FAST_S, SLOW_S = 0.0002, 1.0


class Disk:
    """An environment whose clock moves only while something is synced. It counts the threads."""

    def __init__(self, sync_s: float) -> None:
        self.sync_s, self.now_s, self.threads = sync_s, 0.0, 0
        self.lane = Lane(cast(Env, self), "/a", ChunkserverLimits())

    name = "node"

    @property
    def clock(self) -> Disk:
        return self

    def monotonic(self) -> float:
        return self.now_s

    async def run_blocking(self, work: Callable[[], Any], _: str) -> Any:
        self.threads += 1
        return work()

    def sync(self) -> None:
        self.now_s += self.sync_s

    def threads_for(self, syncs: int, *, is_small: bool = True) -> int:
        """How many of so many syncs ran in threads."""

        async def main() -> None:
            for _ in range(syncs):
                await self.lane.sync(self.sync, is_small=is_small)

        before = self.threads
        trio.run(main)
        return self.threads - before


def test_a_disk_that_has_proved_fast_needs_no_threads() -> None:
    disk = Disk(FAST_S)
    assert 0 < disk.threads_for(20) < 10  # it has to prove it first
    assert disk.threads_for(100) == 0


def test_a_slow_disk_never_syncs_in_the_event_loop() -> None:
    disk = Disk(SLOW_S)
    assert disk.threads_for(100) == 100


def test_a_disk_that_becomes_slow_stops_the_event_loop_once() -> None:
    disk = Disk(FAST_S)
    disk.threads_for(20)
    disk.sync_s = SLOW_S
    assert disk.threads_for(100) == 99
    disk.sync_s = FAST_S
    disk.threads_for(100)
    disk.now_s += ChunkserverLimits().slow_memory_s
    assert disk.threads_for(100) == 0


def test_the_only_writer_may_keep_the_event_loop_a_little_longer() -> None:
    disk = Disk(0.003)
    assert disk.threads_for(20) == 20
    assert disk.lane.syncs_fast(is_alone=True)
    disk.sync_s = 0.008
    disk.threads_for(5)
    assert not disk.lane.syncs_fast(is_alone=True)


def test_much_data_is_synced_in_a_thread_and_does_not_count() -> None:
    disk = Disk(FAST_S)
    disk.threads_for(20)
    disk.sync_s = SLOW_S
    assert disk.threads_for(10, is_small=False) == 10
    disk.sync_s = FAST_S
    assert disk.threads_for(10) == 0
