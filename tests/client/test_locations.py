"""What a client knows of a file's chunks while answers about them are on their way."""

from types import SimpleNamespace
from typing import Any

import trio

from dfs.client.chunks.locations import ChunkLocations
from dfs.messages.metadata import ChunkLocation, ChunkMap, GetChunks, Replica

FRESH = ChunkLocation(16, 7, 1, 0, (Replica(1, "one:1"),), fresh=True)


def test_an_answer_from_before_a_commit_does_not_empty_a_chunk() -> None:
    """A fresh chunk reads as zeros: the neighbour's question brings the old answer for both."""

    class Leader:
        async def call(self, message: GetChunks, _: type) -> ChunkMap:
            if message.first_index == 15:  # the commit of 16 overtakes it
                locations.changed(FRESH, 1)
                locations.reported(locations.report())
            return ChunkMap(1, 1, (FRESH,))

    async def drained() -> None:
        return None

    commits = SimpleNamespace(drained=drained)
    access: Any = SimpleNamespace(leader=Leader(), sessions=SimpleNamespace(commits=commits))
    locations = ChunkLocations(access, 1, 1 << 40)

    async def main() -> None:
        assert await locations.for_read(16) == FRESH
        assert await locations.for_read(15) is None
        known = await locations.for_read(16)
        assert known is not None
        assert not locations.is_fresh(known)
        assert known.blocks == 1

    trio.run(main)
