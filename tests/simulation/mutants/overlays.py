"""Broken overlays: what is borrowed, and when a block stops being borrowed."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from dfs.client.chunks import overlays, writer
from dfs.client.chunks.copy_on_write import Copies
from dfs.client.chunks.first_writes import Change, FirstWrites
from dfs.client.chunks.locations import ChunkLocations
from dfs.client.chunks.writer import ChunkWriter
from dfs.client.file.write_back import WriteBack
from dfs.messages.chunks import WriteChunk
from master.state import chunks, references
from tests.simulation.mutants.kinds import mutant
from tests.simulation.taps import Taps

HOLD = "overlays hold"


async def _yes(*_: Any) -> bool:
    return True


@mutant("overlays", "overlays.base", seeds=6, faults=("kill_leader_in_snapshot",))
def borrow_without_a_sync(taps: Taps) -> None:
    """An overlay borrows from a chunk that may not be durable."""
    taps.replace(Copies, "_sync", _yes)


@mutant("overlays", HOLD, seeds=8, faults=("blackout_in_snapshot",))
def borrow_what_was_lost(taps: Taps) -> None:
    """fsync does not report what a base had lost before it was borrowed."""
    taps.replace(WriteBack, "_copied", lambda self, source: None)


@mutant("overlays", HOLD, seeds=2)
def write_part_of_a_borrowed_block(taps: Taps) -> None:
    """The first write into a borrowed block sends only its own bytes."""
    taps.replace(Change, "kept", lambda self, location: 0)


@mutant("overlays", HOLD, "overlays.durable", seeds=3, knobs={"packet_bytes": 48_000})
def fill_a_block_twice(taps: Taps) -> None:
    """A write does not wait for the first write into its block."""

    async def claim(self: FirstWrites, change: Change) -> None:
        change.is_claimed = True

    taps.replace(FirstWrites, "_claim", claim)
    taps.replace(FirstWrites, "release", lambda self, change: None)


@mutant("overlays", "overlays.durable", seeds=2)
def take_a_block_without_a_sync(taps: Taps) -> None:
    """A block leaves the map before the overlay has it durably."""

    def call(original: Any, self: ChunkWriter, location: Any, message: Any, *payload: Any) -> Any:
        if location.bases and isinstance(message, WriteChunk):
            message = replace(message, sync=False)
        return original(self, location, message, *payload)

    taps.around(ChunkWriter, "_call", call)


@mutant("overlays", HOLD, seeds=2)
def commit_no_taken_blocks(taps: Taps) -> None:
    """The masters never learn that a borrowed block was written."""
    taps.replace(chunks, "_note_taken", lambda *_: None)


@mutant("overlays", HOLD, seeds=3)
def borrow_beyond_a_truncation(taps: Taps) -> None:
    """An overlay still borrows truncated blocks when the truncation is done."""
    taps.replace(chunks, "_truncate_map", lambda *_: True)


@mutant("overlays", HOLD, seeds=3)
def drop_a_partly_truncated_block(taps: Taps) -> None:
    """What a truncation leaves of a borrowed block is not copied."""
    taps.replace(writer, "split_block", lambda location: 0)


@mutant("overlays", "no error", "masters are sound", "logs", seeds=2)
def hold_no_base(taps: Taps) -> None:
    """A map does not count as a reference to its bases."""
    taps.replace(references, "borrow", lambda *_: None)


@mutant("overlays", "masters are sound", seeds=2, seconds=15.0)
def keep_the_map_of_a_base(taps: Taps) -> None:
    """A map outlives its chunk's last extent."""
    taps.replace(references, "drop_map", lambda *_: None)


@mutant("overlays", HOLD, seeds=2)
def read_fresh_overlays_as_zeros(taps: Taps) -> None:
    """An overlay that was never written has no borrowed blocks for readers."""
    parts = overlays.parts

    def only_own(location: Any, start: int, stop: int) -> Any:
        return parts(replace(location, bases=()) if location.fresh else location, start, stop)

    taps.replace(overlays, "parts", only_own)


@mutant("overlays", HOLD, seeds=2)
def believe_old_maps(taps: Taps) -> None:
    """A writer takes a map from the masters as it is, without its own uncommitted blocks."""
    taps.replace(ChunkLocations, "_corrected", lambda self, overlay, is_truncated: overlay)
