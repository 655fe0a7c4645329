"""Broken overlays: what is borrowed, and when a block stops being borrowed."""

from contextlib import asynccontextmanager
from typing import Any

from msgspec.structs import replace

from chunkserver import data_path
from dfs.client.chunks import bases, overlays, small_copies, whole_blocks, writer
from dfs.client.chunks.copy_on_write import Copies
from dfs.client.chunks.first_writes import Change, FirstWrites
from dfs.client.chunks.locations import ChunkLocations
from dfs.client.chunks.writer import ChunkWriter
from dfs.client.file.write_back import WriteBack
from dfs.messages.chunks import WriteChunk
from master.state.chunks import file_chunks, references
from tests.simulation.mutants.kinds import directed, mutant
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
    taps.replace(file_chunks, "_note_taken", lambda *_: None)


@mutant("overlays", HOLD, seeds=3)
def borrow_beyond_a_truncation(taps: Taps) -> None:
    """An overlay still borrows truncated blocks when the truncation is done."""
    taps.replace(file_chunks, "_truncate_map", lambda *_: True)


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


POWER_CUT = "a_power_cut_loses_no_byte_beside_a_first_write"
EVERY_REPLICA = "a_chunk_counts_as_durable_only_if_every_replica_is"


@directed(POWER_CUT)
def commit_a_copy_without_a_sync(taps: Taps) -> None:
    """The last piece of a copy is not synced."""
    taps.edit(Copies.fill, "sync=is_synced", "sync=False")


@directed("a_copy_that_one_replica_refuses_is_made_anew_along_the_chain")
def commit_a_copy_that_a_replica_lacks(taps: Taps) -> None:
    """A copy that goes to all replicas at once counts as made if any of them has it."""
    taps.edit(small_copies.fan_out, "if failures:", "if not answers:")


@directed(POWER_CUT)
def widen_a_write_with_zeros(taps: Taps) -> None:
    """A write to a borrowed block lacks the old bytes around it."""
    taps.edit(whole_blocks.widened, "bytearray(data)", "bytearray(len(data))")


@directed(POWER_CUT)
def commit_a_copy_without_its_write(taps: Taps) -> None:
    """The masters put a copy in the file, and ignore the size that comes with it."""
    taps.replace(file_chunks, "commits_write", lambda *_: False)


@directed("a_carried_write_has_the_effects_of_any_other")
def borrow_the_block_of_a_carried_write(taps: Taps) -> None:
    """A new overlay borrows a block that its first write has changed."""
    taps.edit(Copies._copy, "some & untouched", "some")


@directed("a_write_into_a_block_without_data_is_not_carried")
def carry_a_write_into_a_hole(taps: Taps) -> None:
    """A copy takes along a write to a block that it does not have."""
    taps.edit(Copies._copy, "& ~with_data", "& 0")


@directed("a_write_is_sent_again_if_the_masters_have_not_taken_its_copy")
def trust_a_copy_that_was_not_taken(taps: Taps) -> None:
    """A carried write counts as done whatever the masters answer."""
    taps.edit(Copies._copy, " and now.handle == target.handle", "")


@directed("a_carried_write_does_not_undo_a_later_mtime")
def set_times_beside_a_carried_write(taps: Taps) -> None:
    """Times are set while a copy carries older ones."""

    @asynccontextmanager
    async def carrying(original: Any, self: WriteBack, packet: Any) -> Any:
        async with original(self, packet) as write:
            self.committing.release()
            yield write
            await self.committing.acquire()

    taps.around(WriteBack, "_carrying", carrying)


@directed("a_copy_commits_no_size_before_earlier_writes_have_arrived")
def carry_a_write_past_earlier_ones(taps: Taps) -> None:
    """A copy commits a size while an earlier write is in flight."""
    taps.edit(WriteBack._may_be_carried, "self._dirty.has_one_message", "True")


@directed("an_append_under_a_quota_spends_its_reservation")
def carry_a_write_past_its_reservation(taps: Taps) -> None:
    """A copy makes a file longer, and the client keeps the quota that it had reserved for that."""
    taps.edit(WriteBack._may_be_carried, "if row.quota and", "if False and")


@directed("no_part_of_a_divided_message_has_the_end_of_the_file")
def send_the_end_with_a_part(taps: Taps) -> None:
    """A part of a divided message has the file's size, although another part may be lost."""
    taps.edit(WriteBack._send_scattered, "packet.note = packet.end_bytes = 0", "pass")


@directed(EVERY_REPLICA)
def borrow_what_one_replica_has_synced(taps: Taps) -> None:
    """A base counts as durable if any replica is."""
    taps.edit(bases.durable_shape, " or len(durable) < len(chunk.replicas)", "")


@directed(EVERY_REPLICA)
def call_a_dirty_replica_durable(taps: Taps) -> None:
    """A server says that a replica needs no sync, although it was written."""
    taps.edit(data_path._data_map, "not replica.dirty and ", "")
