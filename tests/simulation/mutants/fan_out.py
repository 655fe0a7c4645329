"""Broken rules of writes that go to all replicas at once, and of answers without a task."""

from typing import Any

from chunkserver.data_path import DataPath
from chunkserver.disk.syncs import Syncs
from dfs.client.chunks import fan_out
from dfs.client.chunks.fan_out import FanOut
from dfs.client.file.write_back import WriteBack
from dfs.client.files import Files
from master.chunks.resync import Resync
from tests.simulation.mutants.kinds import directed, mutant
from tests.simulation.taps import Taps

CHAINED = " or self._chained != (series, location.handle, location.version)"


async def _done(*_: Any) -> bool:
    return True


@mutant("blocks", "chunks.ack", seconds=10.0)
def skip_the_sync_without_a_task(taps: Taps) -> None:
    """A replica that answers without a task has not synced."""
    taps.replace(Syncs, "sync_at_once", lambda self, entry, is_alone: True)


@mutant("blocks", "chunks.chain", knobs={"sync": False})
def fan_out_to_some(taps: Taps) -> None:
    """A write that fans out leaves a replica out."""
    taps.edit(FanOut._send, "in links:", "in links[1:]:")


@directed("a_write_without_a_task_does_not_overtake_the_chunks_turn")
def write_at_once_out_of_turn(taps: Taps) -> None:
    """A replica that forwards nothing writes while other work has the chunk's turn."""
    taps.edit(DataPath._write_at_once, "store.turns.busy(message.handle) or ", "")


@directed("only_small_writes_fan_out")
def fan_out_large_writes(taps: Taps) -> None:
    """Messages of any size fan out."""
    taps.replace(fan_out, "MESSAGE_MAX_BYTES", 1 << 30)


@directed("what_was_synced_survives_a_power_loss_of_all")
def await_one_answer(taps: Taps) -> None:
    """A write that fans out is done when one replica has answered."""
    taps.edit(FanOut._send, "in calls:", "in calls[-1:]:")


@directed("a_write_without_a_note_leaves_no_difference")
def fan_out_without_a_note(taps: Taps) -> None:
    """Every small synced write fans out, though no leader would resync its chunk."""
    taps.edit(WriteBack._send, "message[0].note", "message[0].sync")
    taps.edit(WriteBack._write_with_end, "self._deferred_size.is_noted_as(series.note)", "True")
    taps.edit(FanOut.write, CHAINED, "")


@directed("a_commit_waits_for_all_answers")
def void_the_note_meanwhile(taps: Taps) -> None:
    """A commit voids the note while a replica has not answered."""
    taps.edit(WriteBack._write_with_end, "async with self.committing:", "if True:")


@directed("the_chain_comes_first_after_a_lost_write_and_after_a_resync")
def fan_out_before_the_chain(taps: Taps) -> None:
    """Writes fan out while older packets may be between two links."""
    taps.edit(FanOut.write, CHAINED, "")


@directed("the_last_replica_refuses_a_session_that_is_over")
def fan_out_without_a_session(taps: Taps) -> None:
    """Replicas take a write that fans out for one of another link."""
    taps.edit(FanOut._send, "session=self._session.number", "session=0")


@directed("a_late_copy_does_not_replace_what_came_down_the_chain")
def repeat_under_the_same_version(taps: Taps) -> None:
    """After a missing answer the client goes on without a resync."""
    taps.replace(FanOut, "_has_next_version", _done)


@directed("a_snapshot_waits_for_all_answers")
def pause_before_all_answers(taps: Taps) -> None:
    """The pause for a snapshot begins while a write is on only some replicas."""
    taps.replace(Files, "hand_over", _done)


@directed("frozen_chunks_and_borrowed_blocks_are_copied_first")
def fan_out_to_frozen_chunks(taps: Taps) -> None:
    """Small synced writes go to a frozen chunk."""
    fan_out_without_a_note(taps)
    taps.edit(fan_out._suits, " or location.shared", "")


@directed("frozen_chunks_and_borrowed_blocks_are_copied_first")
def fan_out_to_borrowed_blocks(taps: Taps) -> None:
    """A write into a block that an overlay borrows fans out."""
    taps.edit(fan_out._suits, "if location.bases", "if False")


@directed("a_snapshot_does_not_show_replicas_that_await_a_size_recovery")
def freeze_a_half_done_write(taps: Taps) -> None:
    """A snapshot's readers are sent to replicas that a dead client has left different."""
    taps.replace(Resync, "retire_version", _done)
