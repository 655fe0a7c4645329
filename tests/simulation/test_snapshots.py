"""A snapshot has what clients had written, and keeps it whatever they write later."""

from pathlib import Path

from dfs.client import snapshots
from dfs.messages.snapshots import RemoveSnapshot
from dfs.rules.namespace import extents, queries
from master.history.snapshots.service import LOOK_S
from master.state import queries as state
from master.state.snapshots.past import AsOf
from tests.client.scene import Scene, create, pattern, play


def test_a_writer_copies_a_chunk_that_a_snapshot_has(tmp_path: Path) -> None:
    old, new = pattern(100_000), pattern(50_000, 1)

    async def main(s: Scene) -> None:
        await s.clock.sleep(3.0)
        async with s.mount() as client, s.command() as operator:
            file = await create(client)
            await file.write(0, old)
            taken = (await snapshots.create(operator, b"first")).snapshot
            assert taken is not None
            assert s.stored(synced=True) == [old]
            await file.write(60_000, new)
            await file.close()
            assert await s.content(file) == old[:60_000] + new
            assert s.stored()[0] == old
            tables = s.cluster.leading().tables
            then = AsOf(tables, taken.number)
            assert queries.lookup(then, client.root_inode, b"file").size_bytes == len(old)
            [(_, extent)] = extents.between(then, file.inode, 0, 1)
            await operator.cluster_call(RemoveSnapshot(taken.number))
            await s.clock.sleep(LOOK_S + 1.0)
            assert state.chunk_by_handle(tables, extent.handle) is None

    play(tmp_path, main)
