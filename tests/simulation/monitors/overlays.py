"""Nothing is read from a chunk through a map unless it is durable there.

overlays.base     a chunk is durable on its replicas when an overlay begins to borrow from it
overlays.durable  a block is durable on an overlay's replicas when it stops being borrowed
overlays.blocks   a new overlay's extent counts the borrowed blocks
"""

from collections.abc import Awaitable, Callable

from dfs.client.chunks import overlays
from dfs.client.chunks.locations import ChunkLocations
from dfs.layout import BLOCK_BYTES
from dfs.messages.chunks import ReplicaState
from dfs.messages.metadata import ChunkLocation
from dfs.messages.operations import ReplaceChunk
from dfs.rules.chunk import bitmaps
from tests.simulation.monitors.snapshots import SnapshotMonitor
from tests.simulation.taps import Taps
from tests.simulation.world.disk import Media

WATCHED = bitmaps.span(0, 8)


class OverlayMonitor(SnapshotMonitor):
    """Looks at the disks whenever a client changes a map."""

    def attach(self, taps: Taps) -> None:
        taps.around(ChunkLocations, "change", self._replace)
        taps.around(ChunkLocations, "took", self._took)
        for harm in ("wipe", "flip_bit", "spoil", "fail"):
            taps.around(Media, harm, self._harm)

    async def _replace(
        self,
        original: Callable[..., Awaitable[None]],
        locations: ChunkLocations,
        operation: ReplaceChunk,
        session: object,
    ) -> None:
        old, lent = locations.known(operation.index), dict(operation.bases)
        if old is not None and old.handle in lent:
            self._must_be_durable("overlays.base", old, bitmaps.decode(lent[old.handle]))
        await original(locations, operation, session)
        new = locations.known(operation.index)
        if new is not None and new.handle == operation.handle and new.bases:
            self._stage.reach["saw.overlay"] += 1
            if new.blocks < overlays.borrowed(new).bit_count():
                self._stage.broken("overlays.blocks", f"{new} counts too few blocks")

    def _took(
        self,
        original: Callable[..., None],
        locations: ChunkLocations,
        overlay: ChunkLocation,
        blocks: int,
    ) -> None:
        self._must_be_durable("overlays.durable", overlay, blocks)
        original(locations, overlay, blocks)

    def _must_be_durable(self, rule: str, chunk: ChunkLocation, blocks: int) -> None:
        length = (blocks & WATCHED).bit_length() * BLOCK_BYTES
        for replica in chunk.replicas if chunk.recipe is None else ():
            name = f"chunkserver-{replica.server}"
            entry = self._stage.cluster.storing[name].store.index.get(chunk.handle)
            if entry is None or (entry.version, entry.state) != (
                chunk.version,
                ReplicaState.SETTLED,
            ):
                continue
            found = self._bytes(name, entry, length) or b""
            durable = self._bytes(name, entry, length, durable=True) or b""
            for at, count in bitmaps.pieces(blocks & WATCHED, length or 1):
                if found[at : at + count] != durable[at : at + count]:
                    self._stage.broken(rule, f"chunk {chunk.handle:x} is not synced on {name}")
