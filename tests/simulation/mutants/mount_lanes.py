"""Broken rules of a mount's grants. The carrier's are broken in its twin."""

from dfs.client.chunks.locations import ChunkLocations
from dfs.client.file.open_file import OpenFile
from dfs.client.file.snapshot_file import SnapshotFile
from dfs.client.file.state import FileState
from dfs.client.lanes import granting
from dfs.client.lanes.granting import Granter
from dfs.client.lanes.pool import LanePool
from dfs.client.rows.cache import HeldRows
from dfs.client.rows.writes import Writes
from tests.simulation.mount_lanes import TwinCarrier, verified
from tests.simulation.mutants.kinds import directed
from tests.simulation.taps import Taps

REVOKE = "self._shared.leases.granted.revoke(self.inode)"


@directed("changes_of_other_clients_revoke_grants")
def keep_grants_of_a_dropped_row(taps: Taps) -> None:
    """A recall leaves a file's grants."""
    taps.edit(HeldRows.drop, "self.granted.revoke(inode)", "pass")


@directed("own_changes_revoke_grants")
def keep_grants_of_an_invalid_row(taps: Taps) -> None:
    """An operation at the leader leaves a file's grants."""
    taps.edit(HeldRows.invalidate, "self.granted.revoke(inode)", "pass")


@directed("changes_of_other_clients_revoke_grants")
def keep_grants_of_dropped_locations(taps: Taps) -> None:
    """Grants outlive the locations from which they were made."""
    taps.edit(ChunkLocations.invalidate, REVOKE, "pass")


@directed("changes_of_other_clients_revoke_grants")
def answer_a_revoked_read(taps: Taps) -> None:
    """Revocation leaves the reads that are in flight."""
    taps.edit(TwinCarrier.revoke, "inode in (ALL_INODES, sent.grant.inode)", "False")


@directed("changes_of_other_clients_revoke_grants")
def reuse_a_revoked_grant(taps: Taps) -> None:
    """Revocation leaves the grants of runs."""
    taps.edit(TwinCarrier.revoke, "inode in (ALL_INODES, grant.inode)", "False")


@directed("own_changes_revoke_grants")
def keep_grants_while_writing(taps: Taps) -> None:
    """An own write leaves the file's grants."""
    taps.edit(Writes.begin, "self._granted.revoke(inode)", "pass")


@directed("own_changes_revoke_grants")
def keep_grants_while_truncating(taps: Taps) -> None:
    """A local truncate leaves the file's grants."""
    taps.edit(ChunkLocations._extents_changed, REVOKE, "pass")


@directed("own_changes_revoke_grants")
def keep_grants_of_a_closed_file(taps: Taps) -> None:
    """Grants outlive the file's last handle."""
    taps.edit(FileState._let_go, "self.shared.leases.granted.revoke(self.inode)", "pass")


@directed("own_changes_revoke_grants")
def grant_a_dirty_file(taps: Taps) -> None:
    """A lane reads past unsent writes."""
    taps.edit(FileState.settled, "not self.writes.is_clean", "False")


@directed("own_changes_revoke_grants")
def grant_during_a_write(taps: Taps) -> None:
    """A write that still waits does not prevent a grant."""
    taps.edit(FileState.settled, "self.shared.leases.writes.is_writing(self.inode)", "False")


@directed("a_grant_ends_with_its_lease")
def grant_without_a_lease(taps: Taps) -> None:
    """A cached row is enough for a grant."""
    taps.edit(FileState.settled, "look_at_once()", "shared.leases.held.attributes(self.inode)")


@directed("a_grant_ends_with_its_lease")
def grant_beyond_the_lease(taps: Taps) -> None:
    """A grant has no deadline."""
    taps.edit(granting._grant, "shared.leases.left_s()", "math.inf")


@directed("a_grant_ends_with_its_lease")
def check_the_deadline_early(taps: Taps) -> None:
    """The deadline counts for the request, not for the answer."""
    taps.edit(TwinCarrier.answer, "now_s >= sent.grant", "sent.sent_s >= sent.grant")


@directed("a_stale_handle_gets_no_grant")
def grant_a_lost_handle(taps: Taps) -> None:
    """A handle of an expired session gets grants."""
    taps.edit(FileState.settled, "self.lost is not None", "False")


@directed("a_stale_handle_gets_no_grant")
def grant_a_removed_snapshot(taps: Taps) -> None:
    """A handle reads the snapshot that has replaced its own."""
    taps.replace(SnapshotFile, "settled", OpenFile.settled)


@directed("a_grant_covers_only_bytes_of_the_file")
def grant_beyond_the_end(taps: Taps) -> None:
    """A grant covers what replicas have behind the file's end."""
    taps.edit(granting._source_of, "file.size_bytes", "math.inf")


@directed("a_grant_covers_only_bytes_of_the_file")
def grant_beyond_a_truncation(taps: Taps) -> None:
    """A grant ignores a pending truncation."""
    taps.edit(granting._source_of, "location.cut_bytes is None", "True")


@directed("a_grant_covers_only_bytes_of_the_file")
def grant_a_fresh_chunk(taps: Taps) -> None:
    """A lane reads writes that were never committed."""
    taps.edit(granting._source_of, "file.locations.is_fresh(source)", "False")


@directed("a_grant_covers_only_bytes_of_the_file")
def grant_an_inline_file(taps: Taps) -> None:
    """A lane reads the chunk of a file whose bytes the masters have."""
    taps.edit(Granter.offer, "not file.is_in_chunks", "False")


@directed("lanes_read_packs_and_overlays")
def grant_all_blocks_of_an_overlay(taps: Taps) -> None:
    """A grant covers blocks that another chunk has."""
    taps.edit(granting._grant, "source.blocks", "bitmaps.ALL_BLOCKS")


@directed("a_failed_read_returns_and_pauses_its_file")
def answer_unverified(taps: Taps) -> None:
    """A lane passes on a damaged answer."""
    taps.edit(TwinCarrier.answer, "verified(sent.read, answer)", "answer.payload")


@directed("a_failed_read_returns_and_pauses_its_file")
def answer_short(taps: Taps) -> None:
    """A lane passes on the end of a replica as that of the file."""
    taps.edit(verified, "len(data) == read.length_bytes", "data")


@directed("a_failed_read_returns_and_pauses_its_file")
def grant_again_after_a_failure(taps: Taps) -> None:
    """Each read of a bad replica is made twice."""
    taps.edit(Granter.take_back, "cause != Cause.REVOKED", "False")


@directed("lanes_leave_a_late_server")
def wait_for_a_late_lane(taps: Taps) -> None:
    """A read on a lane is never hedged."""
    taps.edit(granting._grant, "min(late_s,", "max(late_s,")


@directed("a_late_read_is_cancelled_at_its_server")
def leave_a_late_read_at_its_server(taps: Taps) -> None:
    """A slow disk keeps the reads that others have answered."""
    taps.edit(TwinCarrier.return_late_reads, "sent.thread.send", "bool")


@directed("lanes_leave_a_late_server")
def keep_a_grant_despite_verdicts(taps: Taps) -> None:
    """Runs stay with a server that is known to be slow."""
    taps.edit(Granter.offer, "now_s + REUSE_S", "math.inf")


@directed("runs_carry_a_stream_unless_it_waits")
def keep_a_slow_stream_in_runs(taps: Taps) -> None:
    """A stream that waits for disks never gets the client's read-ahead."""
    taps.edit(Granter.offer, "not (is_far or are_streams_slow)", "not is_far")


@directed("lanes_are_bounded_and_give_their_memory_back")
def open_lanes_without_a_limit(taps: Taps) -> None:
    """Every server gets a lane."""
    taps.edit(LanePool._has_places, "count <= self._lanes_max", "True")


@directed("a_credential_has_lanes_unless_its_rate_is_limited")
def grant_under_a_rate_limit(taps: Taps) -> None:
    """Throttled reads go on lanes."""
    taps.edit(granting._may_use_lanes, "shared.sessions.rate_limits.bytes_per_s", "False")


@directed("lanes_do_not_wait_long_for_the_location_of_a_stream")
def wait_for_a_location_without_a_limit(taps: Taps) -> None:
    """Each read of a stream leaves a task that waits for silent masters."""
    taps.edit(Granter._open_when_located, "LOCATE_S", "math.inf")
