"""Broken rules of a chunkserver's lanes. Those that the C enforces are broken in its twin."""

from chunkserver.access.admission import ChunkserverAdmission
from chunkserver.disk.blocks import Blocks
from chunkserver.disk.chunk_queues import ChunkQueues
from chunkserver.disk.open_replicas import OpenReplicas
from chunkserver.disk.store import Store
from chunkserver.lanes.service import Lanes
from chunkserver.lanes.sources import Sources, _Published
from chunkserver.packs.reader import PackReader
from chunkserver.reads.batched_reads import BatchedReads
from tests.simulation.mutants.kinds import directed
from tests.simulation.server_lane import Reading, TwinServerLane
from tests.simulation.taps import Taps


@directed("a_lane_sees_each_change")
def serve_during_a_turn(taps: Taps) -> None:
    """G2: A chunk's turn revokes nothing."""
    taps.edit(ChunkQueues.enter, "self.on_work(handle)", "pass")


@directed("a_lane_sees_each_change")
def serve_during_a_quick_write(taps: Taps) -> None:
    """G2: A write without a turn revokes nothing."""
    taps.edit(Store.write_at_once, "self.turns.on_work(entry.handle)", "pass")


@directed("a_lane_sees_each_change")
def send_from_a_revoked_source(taps: Taps) -> None:
    """G3: A read that overlaps a change is sent."""
    taps.edit(TwinServerLane._read, "reading.release()", "pass")


@directed("a_lane_sees_each_change")
def serve_any_version(taps: Taps) -> None:
    """G1: A thread ignores the version of a request."""
    taps.edit(Reading.replica, "version == read.version and ", "")


@directed("a_lane_leaves_a_damaged_replica_to_python")
def serve_after_damage(taps: Taps) -> None:
    """G2: Damage that a read finds revokes nothing."""
    taps.edit(Store._note_damage, "self.turns.on_work(entry.handle)", "pass")


@directed("a_lane_leaves_a_damaged_replica_to_python")
def publish_a_damaged_file(taps: Taps) -> None:
    """G1: A replica with known damage is published."""
    taps.edit(Sources._publish_file, " or entry.damaged", "")


@directed("a_lane_leaves_a_damaged_replica_to_python")
def give_damage_a_new_checksum(taps: Taps) -> None:
    """G4: A part of a block is sent without a check of the whole."""
    taps.edit(Blocks._edge, "if checksum(whole)", "if False and checksum(whole)")


@directed("the_files_that_lanes_read_stay_open_and_no_others")
def serve_a_closed_file(taps: Taps) -> None:
    """G2: Closing a replica leaves the lanes' descriptor open."""
    taps.edit(OpenReplicas.close, "self._turns.on_work(entry.handle)", "pass")


@directed("the_files_that_lanes_read_stay_open_and_no_others")
def close_what_lanes_read(taps: Taps) -> None:
    """G10: A file that only lanes read counts as idle."""
    taps.edit(Lanes.count_reads, "self._store.note_use(handle)", "pass")


@directed("lanes_leave_a_sick_disk")
def serve_from_a_sick_disk(taps: Taps) -> None:
    """G5: A disk that hangs or fails keeps its sources."""
    taps.edit(Lanes.look, "self._sources.revoke_on_sick_disks()", "pass")


@directed("lanes_leave_a_sick_disk")
def publish_on_a_sick_disk(taps: Taps) -> None:
    """G5: Such a disk gets new sources."""
    taps.edit(Sources._publish_file, " or not _is_well(entry.directory)", "")


@directed("a_cold_read_revokes_nothing")
def read_cold_in_a_turn(taps: Taps) -> None:
    """A lane's read waits for the disk with the chunk's turn."""
    taps.edit(BatchedReads._read, "single and single.recipe is None", "False")


@directed("a_withdrawn_key_leaves_the_lanes")
def serve_with_a_withdrawn_key(taps: Taps) -> None:
    """G6: Lanes keep packs that the reader has dropped."""
    taps.replace(Sources, "_revoke_packed", lambda _: None)


@directed("a_lane_relies_on_a_place_no_longer_than_python")
def serve_an_expired_place(taps: Taps) -> None:
    """G6: A thread reads a body for as long as its file exists."""
    taps.edit(Reading._item, "< valid_until", "< math.inf")


@directed("a_lane_relies_on_a_place_no_longer_than_python")
def keep_the_old_place_published(taps: Taps) -> None:
    """G6: A new place does not replace the published one."""
    taps.edit(PackReader._place, "self.on_located(pack)", "pass")


@directed("a_lane_tells_the_forms_of_a_chunk_apart")
def serve_any_recipe(taps: Taps) -> None:
    """G1: A thread ignores which recipe a request names."""
    taps.edit(Reading.packed, "at == read.recipe and ", "")


@directed("a_lane_leaves_a_faulty_pack_to_python")
def serve_an_unverified_item(taps: Taps) -> None:
    """G4: A thread does not compare an item with the index."""
    taps.edit(Reading._item, "index.split(at, at + 1, ", "(lambda data: [data])(")


@directed("a_lane_leaves_a_faulty_pack_to_python")
def publish_a_recipe_with_wrong_lengths(taps: Taps) -> None:
    """G1: A recipe is published although its positions may be wrong."""
    taps.edit(Sources._publish_packed, " or not recipe.adds_up", "")


@directed("lanes_get_only_idle_pieces_that_serve")
def publish_during_a_turn(taps: Taps) -> None:
    """G1: A file is published while somebody works on it."""
    taps.edit(Sources._publish_file, " or store.turns.busy(handle)", "")


@directed("lanes_get_only_idle_pieces_that_serve")
def publish_a_fenced_piece(taps: Taps) -> None:
    """G1: A file is published although it does not serve."""
    taps.edit(Sources._publish_file, "check_version(entry, entry.version)", "pass")


@directed("python_serves_the_lanes_beyond_the_limit")
def give_every_lane_a_thread(taps: Taps) -> None:
    """G9: Threads have no limit."""
    taps.edit(Lanes.open_lane, "self._most_lanes", "math.inf")


@directed("a_thread_that_a_disk_holds_keeps_its_place")
def replace_threads_that_hang(taps: Taps) -> None:
    """G9: A disk that hangs collects ever more threads."""
    taps.edit(Lanes.open_lane, " + len(self._lingering)", "")


@directed("the_oldest_sources_give_way")
def publish_without_a_limit(taps: Taps) -> None:
    """G9: Sources have no limit."""
    taps.edit(_Published.add, "self._left < 0", "False")


@directed("a_lanes_reads_count_like_those_of_python")
def overlook_chunks_busy_on_lanes(taps: Taps) -> None:
    """G10: A chunk that only lanes read counts as quiet."""
    taps.edit(Lanes.count_reads, "not is_of_pack(handle)", "False")


@directed("each_lane_shows_a_token_for_each_chunk")
def serve_without_a_permit(taps: Taps) -> None:
    """G7: A credential reads whatever is published."""
    taps.edit(Lanes._admit, "needs_permits=True", "needs_permits=False")


@directed("each_lane_shows_a_token_for_each_chunk")
def keep_permits_of_old_keys(taps: Taps) -> None:
    """G7: Permits outlast the keys of their tokens."""
    taps.edit(Lanes._admit, "peer.thread.drop_permits()", "pass")


@directed("a_lane_lasts_until_its_credential_gets_a_rate_limit")
def serve_beyond_a_rate_limit(taps: Taps) -> None:
    """G8: Threads serve a credential with a rate limit."""
    taps.edit(ChunkserverAdmission.unthrottled_lease, " or lease.throttle.rate", "")


@directed("a_lane_that_is_cut_off_ends_with_its_lease")
def serve_beyond_the_lease(taps: Taps) -> None:
    """G8: Permits have no deadline."""
    taps.edit(Lanes._admit, "admit(until,", "admit(math.inf,")


@directed("a_lane_that_is_cut_off_ends_with_its_lease")
def send_after_the_lease(taps: Taps) -> None:
    """G3: A thread checks its deadline only before it reads."""
    taps.edit(TwinServerLane._read, "self._check_permission(read)  # again", "pass")
