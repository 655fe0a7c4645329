"""Faults in what saves seeks. The tests are in `test_seeks.py`."""

from chunkserver.disk import indexing
from chunkserver.disk.datadir import DataDir
from chunkserver.disk.disk_choice import DiskChoice
from chunkserver.disk.disk_scans import DiskScans
from chunkserver.disk.entries import ReplicaEntry
from chunkserver.disk.group_commit import GroupCommit
from chunkserver.disk.header_index import HeaderIndex
from chunkserver.disk.headers import Headers
from chunkserver.disk.incoming import IncomingReplicas
from chunkserver.disk.syncs import Syncs
from dfs.client.chunks.write_batches import WriteBatches
from tests.simulation.mutants.kinds import directed
from tests.simulation.taps import Taps


@directed("the_index_agrees_with_the_headers_after_any_crash")
def keep_record_of_changed_header(taps: Taps) -> None:
    """A replica changes while the index has its old header."""
    taps.edit(Headers._write_slot, "self.index.erase(header.handle)", "pass")


@directed("the_index_agrees_with_the_headers_after_any_crash")
def keep_record_of_replaced_file(taps: Taps) -> None:
    """A new replica inherits the record of a deleted one."""
    taps.edit(DataDir._open_new, "self.index.erase(handle)", "pass")


@directed("a_replica_from_a_batch_does_not_inherit_a_record")
def keep_record_at_rename(taps: Taps) -> None:
    """A replica that is renamed into place inherits the record of a deleted one."""
    taps.edit(DataDir.rename_to_replica, "self.index.erase(handle)", "pass")


@directed("the_index_agrees_with_the_headers_after_any_crash")
def erase_record_without_sync(taps: Taps) -> None:
    """An erased record can return after a power loss."""
    taps.edit(HeaderIndex.erase_records, "sectors.datasync(file)", "pass")


@directed("the_index_agrees_with_the_headers_after_any_crash")
def index_unsynced_headers(taps: Taps) -> None:
    """A record is written before its header is durable."""
    taps.edit(indexing._add_pending, "disk.sync_file_system", "disk.exists")


@directed("the_index_agrees_with_the_headers_after_any_crash")
def index_outdated_headers(taps: Taps) -> None:
    """A record is written although its replica has changed since the sync."""
    taps.edit(
        HeaderIndex.add,
        "self.pending.get(header.handle) is header",
        "self.pending.setdefault(header.handle, header)",
    )


@directed("a_record_that_a_killed_process_has_erased_does_not_return")
def trust_cached_index(taps: Taps) -> None:
    """A start does not sync the index."""
    taps.edit(HeaderIndex._read, "sectors.datasync(file)", "pass")


@directed("a_file_that_was_replaced_from_outside_is_not_served_as_indexed")
def trust_index_over_header(taps: Taps) -> None:
    """The first opening does not compare header and record."""
    taps.edit(ReplicaEntry.open, "not self.describes(replica)", "False")


@directed("a_server_starts_without_a_hung_disk_and_adds_it_later")
def start_waits_for_hung_disk(taps: Taps) -> None:
    """One hung disk keeps a server from starting."""
    taps.edit(DiskScans._cancel_if_hung, "waiting.cancel()", "pass")


@directed("a_hung_disk_keeps_no_other_from_syncing")
def rest_across_disks(taps: Taps) -> None:
    """Each disk's task also syncs the replicas of others."""
    taps.edit(Syncs._longest_in_use, "index[h].directory is directory", "True")


@directed("disks_take_turns_by_their_free_space_up_to_a_cap")
def new_disk_takes_most(taps: Taps) -> None:
    """A disk's weight has no cap."""
    taps.edit(DiskChoice.choose, "min(free_bytes, cap)", "free_bytes")


@directed("sequential_reads_reach_a_spinning_disk_in_order")
def reads_overtake(taps: Taps) -> None:
    """Read-ahead reaches a spinning disk in any order."""
    taps.replace(DataDir, "seems_to_spin", False)


@directed("a_power_cut_in_a_group_commit_leaves_no_damage")
def rename_unsynced_replicas(taps: Taps) -> None:
    """A group commit takes the write-out for a sync."""
    taps.edit(GroupCommit._sync, "replica.datasync()", "pass")


@directed("waiting_batches_share_a_commit_and_fail_alone")
def commit_batches_singly(taps: Taps) -> None:
    """Batches share no commit."""
    taps.edit(GroupCommit._commit_group, "GROUP_BATCHES", "1")


@directed("files_stay_in_batches_while_the_disks_are_behind")
def slow_writer_leaves_batches(taps: Taps) -> None:
    """A writer that the disks slow down sends its files singly."""
    taps.edit(WriteBatches.offer, "bool(self._unfinished)", "False")


@directed("a_power_cut_in_a_group_commit_leaves_no_damage")
def admit_unsynced_replicas(taps: Taps) -> None:
    """A start renames the files of a killed group commit without a sync."""
    taps.edit(IncomingReplicas.take_in, "sectors.datasync(file)", "pass")


@directed("a_start_notices_many_damaged_files_despite_the_index")
def sample_no_records(taps: Taps) -> None:
    """A start compares no record with its file."""
    taps.replace(DataDir, "_agrees_with", lambda *_: True)


@directed("a_bad_sector_in_the_index_costs_only_the_index")
def keep_unwritable_index(taps: Taps) -> None:
    """An index stays although a record could not be erased."""
    taps.edit(HeaderIndex.erase_records, "if self.is_given_up:", "if False:")
