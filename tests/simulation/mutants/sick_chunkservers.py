"""Servers and clients that misjudge slow, hung or busy chunkservers."""

from chunkserver.control.epochs import DiskEpochs
from chunkserver.data_path import DataPath
from chunkserver.disk.disk_scans import DiskScans
from chunkserver.disk.health import DiskHealth
from chunkserver.disk.io_threads import Lane
from chunkserver.disk.isolation import Isolation
from chunkserver.disk.monitor import DiskMonitor
from chunkserver.disk.moving import ReplicaMover
from chunkserver.disk_requests import DiskRequests
from chunkserver.scrub.service import Scrub
from chunkserver.writes.fence import Fence
from chunkserver.writes.new_replicas import NewReplicas
from chunkserver.writes.next_links import NextLinks
from dfs.client.chunks import holes
from dfs.client.chunks.servers import Servers
from dfs.client.chunks.write_batches import WriteBatches
from master.chunks import resync_plan
from master.chunks.servers import LiveServer
from master.health import chunkservers
from master.health.chunkservers import ChunkserverHealth
from master.health.links import LinkTests, locate
from master.health.relief import Relief
from master.health.verdicts import Verdicts, outliers
from master.packs.packer import Packer
from tests.simulation.mutants.kinds import directed
from tests.simulation.taps import Taps


@directed("a_server_with_slow_disks_is_avoided")
def ignore_service_times(taps: Taps) -> None:
    """A slow disk is never suspect."""
    taps.edit(chunkservers._slow_disks, "if disk.service_s and", "if False and")


@directed("a_server_with_slow_disks_is_avoided")
def keep_written_chunks_on_a_suspect(taps: Taps) -> None:
    """Chunks that are being written stay on a slow server."""
    taps.edit(Relief.begin, "if not named or", "if True or")


@directed("a_server_with_slow_disks_is_avoided")
def never_end_a_verdict(taps: Taps) -> None:
    """A part that is well again stays suspect."""
    taps.edit(Verdicts.update, "now < self._records[part].until", "True")


@directed("a_server_with_a_slow_link_is_avoided")
def ignore_slow_writes(taps: Taps) -> None:
    """A slow write causes no test of its link."""
    taps.edit(LinkTests._due, "if address in ids:", "if False:")


@directed("one_of_two_servers_that_are_cut_apart_is_avoided")
def ignore_a_cut_path(taps: Taps) -> None:
    """Two servers that cannot reach each other stay in the same chains."""
    taps.edit(locate, "return Fault.PATH if", "return None if")


@directed("an_unsteady_server_is_named")
def forget_outages(taps: Taps) -> None:
    """A server may go silent any number of times."""
    taps.edit(chunkservers._unsteady, "if not recent:", "if True:")


@directed("written_chunks_move_to_the_servers_other_disk")
def keep_written_chunks_on_a_slow_disk(taps: Taps) -> None:
    """A server does not use its sound disks for chunks that are being written."""
    taps.edit(ReplicaMover.relieve, "has, handles", "has, ()")


@directed("a_slow_server_keeps_copies_that_have_no_other_place")
def drop_a_slow_copy_without_a_target(taps: Taps) -> None:
    """A verdict costs a copy that no sound server can replace."""
    taps.edit(Relief._may_leave, "return target is not None and", "return True or")


@directed("a_clients_complaint_is_shown_and_condemns_nobody")
def believe_clients(taps: Taps) -> None:
    """A client's complaint makes a server suspect."""
    taps.edit(
        ChunkserverHealth._judge,
        "**self._links.accused()",
        "**{one.id: 'unreached' for one in alive if one.condition.unreached_by}",
    )


@directed("a_clients_complaint_is_shown_and_condemns_nobody")
def forget_an_unreached_server(taps: Taps) -> None:
    """A client uses a server again that it still cannot reach."""
    taps.edit(Servers.to_avoid, ", *self.unreached()", "")


@directed("a_hung_disk_is_repaired_and_taken_back")
def never_give_up_a_hung_disk(taps: Taps) -> None:
    """Only an errno fails a disk."""
    taps.edit(ChunkserverHealth._hung, "self._limits.repair_grace_s", "1e9")


@directed("a_hung_disk_is_repaired_and_taken_back")
def stall_the_whole_server(taps: Taps) -> None:
    """A server with one hung disk gets no new chunks."""
    taps.edit(LiveServer.take_heartbeat, "min(stalls_s", "max(stalls_s")


@directed("a_hung_disk_is_repaired_and_taken_back")
def keep_a_disk_failed(taps: Taps) -> None:
    """A disk that answers again is not used until a restart."""
    taps.edit(DiskMonitor._take_back, "is_hung = False", "is_hung = True")


@directed("a_disk_that_has_hung_is_an_old_copy_after_a_reboot")
def keep_the_epoch_of_a_hung_disk(taps: Taps) -> None:
    """Replaced replicas of a hung disk count as current after a reboot."""
    taps.edit(DiskEpochs.outdate_hung, "last + 2", "last")


@directed("a_hung_disk_stops_no_snapshot_and_no_failover")
def wait_for_a_stuck_disk(taps: Taps) -> None:
    """Tasks that use all disks wait for one that hangs."""
    taps.edit(Isolation.note_stuck, "over.set()", "pass")


@directed("a_dead_clients_write_at_a_hung_disk_holds_up_nobody")
def fence_waits_for_a_hung_disk(taps: Taps) -> None:
    """A file gets no new owner while a write of the old one is stuck."""
    taps.edit(Fence._fence, "self.count_stuck(message.session)", "0")


@directed("a_write_that_was_stuck_is_not_forwarded_later")
def forward_a_stuck_write(taps: Taps) -> None:
    """A write for which the fence has not waited goes on when its disk does."""
    taps.edit(DataPath._in_turn, "entry.directory.must_not_be_stuck(since=arrived)", "pass")


@directed("writers_wait_while_all_disks_hang")
def fail_disks_below_min_replicas(taps: Taps) -> None:
    """Hung disks are given up although too few others work."""
    taps.edit(ChunkserverHealth._hung, "self._limits.min_replicas", "0")


@directed("a_server_whose_event_loop_hangs_is_repaired")
def trust_heartbeats_of_a_hung_process(taps: Taps) -> None:
    """A server counts as alive although only its heartbeats go on."""
    taps.edit(LiveServer.take_heartbeat, "_FROZEN_S", "1e9")


@directed("one_overloaded_server_loses_no_copy_and_is_not_blamed")
def say_nothing_while_a_disk_works(taps: Taps) -> None:
    """Waiting for a busy disk counts as silence."""
    taps.edit(DiskRequests.look, "pending.request.is_at_work()", "pass")


@directed("one_overloaded_server_loses_no_copy_and_is_not_blamed")
def ignore_the_devices_progress(taps: Taps) -> None:
    """A disk counts as stuck while it works off a long queue."""
    taps.edit(DiskHealth._note_progress, "if is_busy and", "if False and")


@directed("one_overloaded_server_loses_no_copy_and_is_not_blamed")
def blame_spinning_disks_among_ssds(taps: Taps) -> None:
    """Any disk that is five times slower than the others is suspect."""
    taps.edit(chunkservers._slow_disks, "floors_s[disk[0]]", "0")


@directed("a_writer_waits_for_a_resync_on_busy_disks")
def drop_the_source_of_a_long_resync(taps: Taps) -> None:
    """A writer gives up a replica whose resync waits for a busy disk."""
    taps.edit(DiskRequests._is_long_resync, "_LONG_RESYNC_S", "1e9")


@directed("full_chains_in_a_circle_do_not_wait_for_each_other")
def share_one_window_for_a_link(taps: Taps) -> None:
    """Requests for the last link wait behind those that have further ones."""
    taps.edit(NextLinks.window, "chain[0], len(chain)", "chain[0], 0")


@directed("batches_grow_while_a_disk_is_busy")
def send_any_number_of_batches(taps: Taps) -> None:
    """Each file gets a batch of its own while the disks are behind."""
    taps.edit(WriteBatches._gather_and_send, "in_flight < _IN_FLIGHT", "True")


@directed("the_leader_waits_for_deletions_on_a_busy_disk")
def report_no_progress_of_deletions(taps: Taps) -> None:
    """An order to delete times out on a busy disk."""
    taps.edit(DiskRequests.around, "in _TRACKED", "in _TRACKED[:-1]")


@directed("batches_grow_while_a_disk_is_busy")
def relay_no_progress(taps: Taps) -> None:
    """A server does not pass on the progress of a batch at the next link."""
    taps.edit(NewReplicas._create_on_chain, "at_work(self._env.clock, request, ", "(")


@directed("a_busy_ssd_does_not_count_as_spinning")
def take_any_slow_sync_for_a_seek(taps: Taps) -> None:
    """An SSD whose probes wait for other work is treated like a spinning disk."""
    taps.replace(DiskHealth, "may_seek", True)


@directed("equally_slow_disks_are_not_blamed")
def judge_disks_without_comparing(taps: Taps) -> None:
    """A disk is suspect although all others are as slow."""
    taps.edit(outliers, "SLOW_FACTOR * usual_s", "0")


@directed("verdicts_are_capped_and_last_longer_after_a_relapse")
def suspect_any_number(taps: Taps) -> None:
    """More than a third of the parts can be suspect."""
    taps.edit(Verdicts.update, "parts // SUSPECT_ONE_IN", "parts")


@directed("a_third_server_tells_a_slow_link_from_a_busy_one")
def blame_a_busy_link(taps: Taps) -> None:
    """A link that carries much data counts as slow."""
    taps.edit(locate, "moves_enough or ", "")


@directed("a_disk_that_hangs_with_all_its_threads_is_given_up")
def take_cancelled_work_for_progress(taps: Taps) -> None:
    """Work that never got a thread counts as completed."""
    taps.edit(Lane.run, "has_run = False", "pass")


@directed("a_last_copy_is_taken_back_although_its_replacement_had_begun")
def forget_half_replaced_replicas(taps: Taps) -> None:
    """A replica on a hung disk is gone once its copy has begun."""
    taps.edit(DiskMonitor._take_back, "await self._store.take_back(directory)", "pass")


@directed("an_old_copy_does_not_replace_one_on_a_hung_disk")
def prefer_an_old_copy_to_a_hung_disk(taps: Taps) -> None:
    """A resync does not wait for the only current replica."""
    taps.edit(resync_plan._may_be_current, " or member.may_return", "")


@directed("a_disk_may_hang_at_any_step_of_a_start")
def wait_for_interrupted_moves(taps: Taps) -> None:
    """A start waits for a disk that hangs after its headers were read."""
    taps.edit(
        DiskScans.scan,
        "await self._run_unless_hung(directory, work)",
        "await self._env.run_blocking(work, directory.path)",
    )


@directed("a_disk_may_hang_at_any_step_of_a_start")
def wait_for_the_scrubs_state(taps: Taps) -> None:
    """A start waits for the scrub's file on a hung disk."""
    taps.edit(Scrub.load, "STUCK_S", "1e9")


@directed("a_dead_server_costs_all_batches_one_timeout")
def let_each_batch_time_out(taps: Taps) -> None:
    """Batches are still sent to a server that another one has found silent."""
    taps.edit(WriteBatches._give_up_on, "batch.sending.cancel()", "pass")


@directed("snapshots_packing_and_holes_wait_for_a_busy_disk")
def report_no_progress_of_snapshots(taps: Taps) -> None:
    """A snapshot fails on a busy disk."""
    taps.edit(DiskRequests.around, "in _TRACKED", "in {*_TRACKED} - {SyncFrozen}")


@directed("snapshots_packing_and_holes_wait_for_a_busy_disk")
def report_no_progress_to_packing(taps: Taps) -> None:
    """Packing gives up a replica on a busy disk."""
    taps.edit(DiskRequests.around, "in _TRACKED", "in {*_TRACKED} - {packs.DescribeReplicas}")


@directed("snapshots_packing_and_holes_wait_for_a_busy_disk")
def ignore_progress_of_a_search_for_holes(taps: Taps) -> None:
    """A question for holes has a fixed timeout."""
    taps.edit(holes.ask_any, ", silence_s=timeout_s", "")


@directed("a_link_test_that_times_out_still_knows_the_load")
def take_a_silent_link_for_idle(taps: Taps) -> None:
    """A link that is too busy to answer a test seems to carry nothing."""
    taps.edit(LinkTests._time_with_load, "moved / passed_s", "test.bytes_per_s")


@directed("a_slow_server_keeps_copies_that_have_no_other_place")
def pack_from_slow_servers(taps: Taps) -> None:
    """Packing reads from a slow server although others have the chunk."""
    taps.edit(Packer._locate, "replica.server in slow", "False")


@directed("a_request_that_has_not_tried_a_link_does_not_count_against_it")
def blame_a_link_without_trying(taps: Taps) -> None:
    """One failure of a link spreads to all requests that follow."""
    taps.edit(NextLinks.blame, " and error.message != _NOT_TRIED", "")
