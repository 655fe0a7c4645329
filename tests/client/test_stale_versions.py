"""What a writer makes of its chunk's version: whom it blames, and which syncs it believes."""

from types import SimpleNamespace
from typing import Any

import pytest

from dfs.client.chunks.writer import ChunkWriter, _check_syncs, _Request
from dfs.config import Rpc
from dfs.errors import Code, Failure
from dfs.messages.metadata import ChunkLocation, Replica
from dfs.net.rpc.retry import Backoff
from tests.simulation.world import World

TIMEOUT_S = 2.6
STALE = Failure(Code.STALE_VERSION, "yet to be resynced", detail="one:1")


def at_version(version: int) -> ChunkLocation:
    return ChunkLocation(0, 7, version, 0, (Replica(1, "one:1"), Replica(2, "two:1")))


class Writer(ChunkWriter):
    """One whose chunk's map is always the newest; notes what it would drop."""

    def __init__(self, world: World) -> None:
        limits = SimpleNamespace(data_timeout_s=TIMEOUT_S)
        session = SimpleNamespace(current=SimpleNamespace(number=1, is_over=False))
        access: Any = SimpleNamespace(env=world.env("client"), limits=limits, sessions=session)
        locations: Any = SimpleNamespace(refetch=self._known_already)
        super().__init__(access, locations)
        self.dropped: list[int] = []

    async def _known_already(self, location: ChunkLocation) -> bool:
        return False

    async def _drop(
        self, location: ChunkLocation, failure: Failure, failed: tuple[int, ...] = ()
    ) -> bool:
        self.dropped.append(location.version)
        return True


def dropped(*tries: tuple[float, int]) -> list[int]:
    """At which versions a server is dropped, of tries at a time with a version."""
    world = World(1, drift=0.0)
    writer = Writer(world)

    async def main() -> None:
        env = world.env("client")
        request = _Request(0, Backoff(env, Rpc()))
        for at_s, version in tries:
            await world.clock.sleep(at_s - world.clock.monotonic())
            await writer._repair_stale(at_version(version), STALE, request)

    world.run(main)
    return writer.dropped


def test_a_server_that_never_hears_of_a_version_is_dropped() -> None:
    assert dropped((1.0, 1), (2.0, 1), (3.5, 1)) == []
    assert dropped((1.0, 1), (2.0, 1), (4.0, 1)) == [1]


def test_every_version_is_waited_for_anew() -> None:
    """Or a writer and the repair undo each other's work, hundreds of times a second.

    The later ones for a short time: the writer has waited already.
    """
    assert dropped((1.0, 1), (4.0, 2), (4.1, 3), (4.3, 3)) == []
    assert dropped((1.0, 1), (4.0, 2), (4.4, 2)) == [2]


def test_a_sync_that_succeeds_where_one_has_failed_is_not_believed() -> None:
    """Unless the chunk has another version: then the replica was made equal to the others."""
    request = _Request(0, Backoff(World(1).env("client"), Rpc()))
    request.unsynced[2, 1] = Failure(Code.DISK, "the disk is broken")
    with pytest.raises(Failure, match="is broken"):
        _check_syncs(at_version(1), request)
    _check_syncs(at_version(2), request)
