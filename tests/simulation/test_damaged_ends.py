"""Damage to the newest end that a replica was told costs no synced append."""

from pathlib import Path

import pytest

from chunkserver.disk import deferred_size
from tests.conftest import ExpectedLogs
from tests.support.deferred_sizes import Log, kill_writer, run


@pytest.mark.parametrize("spared", [1, 2, 3])
def test_the_end_of_another_replica_counts(
    tmp_path: Path, spared: int, expected_logs: ExpectedLogs
) -> None:
    expected_logs("")

    async def meanwhile(log: Log) -> None:
        world = log.cluster.world
        await kill_writer(log)
        for n in log.cluster.chunkservers:
            media = world.disk(name := f"chunkserver-{n}")
            (path,) = (path for path in media.files("/") if "/replicas/" in path)
            slots = media.inode(path).read_all()[deferred_size.OFFSET :]
            newest = max((0, deferred_size.SLOT_BYTES), key=lambda at: slots[at + 16 : at + 24])
            if n != spared:
                media.flip_bit(path, deferred_size.OFFSET + newest + 39)
            world.restart(name)

    run(tmp_path, meanwhile)
