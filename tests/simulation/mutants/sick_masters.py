"""Broken rules for masters that are slow, hung or busy."""

from master.health import master_probes, masters
from master.health.master_watch import MasterWatch
from master.leadership import Leadership
from master.raft import succession
from master.raft.long_flushes import LongFlushes
from master.raft.transport import PeerTransport
from tests.simulation.mutants.kinds import directed, mutant
from tests.simulation.taps import Taps


@directed("a_server_that_counts_as_dead_takes_no_writes")
def confirm_without_a_lease(taps: Taps) -> None:
    """A deposed leader confirms the heartbeats of chunkservers."""
    taps.edit(Leadership.answer, "message is Heartbeat", "False")


@directed("a_short_lapse_of_the_lease_ends_no_registration")
def refuse_heartbeats_at_once(taps: Taps) -> None:
    """A heartbeat does not wait for the lease."""
    taps.edit(Leadership._once_leased, "raft.limits.election_timeout_max_s", "0.0")


@directed("all_leave_a_leader_whose_disk_hangs")
def overlook_the_successor(taps: Taps) -> None:
    """A leadership cannot end during a flush."""
    taps.replace(LongFlushes, "_note_successor", lambda *_: None)


@directed("all_leave_a_leader_whose_disk_hangs")
def send_heartbeats_while_hung(taps: Taps) -> None:
    """A leader's flush never counts as hung."""
    taps.edit(LongFlushes.is_busy, " < self.patience_s", "")


@directed("equally_slow_disks_start_no_election")
def lead_silently_while_flushing(taps: Taps) -> None:
    """A leader sends no heartbeats during a flush."""
    taps.replace(PeerTransport, "send_bare_heartbeats", lambda self: None)


@directed("equally_slow_disks_start_no_election")
def follow_silently_while_flushing(taps: Taps) -> None:
    """The lease is not renewed during a flush."""
    taps.replace(PeerTransport, "renew_lease", lambda *_: None)


@directed("equally_slow_disks_start_no_election")
def judge_masters_without_peers(taps: Taps) -> None:
    """A master's disk is compared with a fast one, not with those of the others."""
    taps.edit(masters._slow_disk, "_other_flushes_s(id, reports)", "{0: 0.001}")


@directed("a_slow_link_between_two_masters_blames_neither")
def believe_one_master(taps: Taps) -> None:
    """One master's slow probes make another one suspect."""
    taps.edit(masters._slow_answers, "min(witnessed_s)", "max(witnessed_s)")


@mutant("sick-masters", "masters.progress", seeds=2, faults=("sicken_master_process",))
def lead_while_suspect(taps: Taps) -> None:
    """A suspect leader does not hand over."""
    taps.edit(MasterWatch._round, "raft.serves()", "False")


@directed("a_leader_without_large_frames_hands_over")
def probe_masters_with_small_frames(taps: Taps) -> None:
    """The probes between masters have no padding."""
    taps.replace(master_probes, "PADDING", b"")


@directed("a_leader_with_a_slow_disk_hands_over")
def leave_idle_master_disks_untested(taps: Taps) -> None:
    """Without changes, a master's disk cannot show that it is well again."""
    taps.edit(master_probes.MasterProbes.measure, "self._raft.exercise_disk()", "pass")


@directed("a_suspect_master_is_passed_over")
def elect_a_suspect(taps: Taps) -> None:
    """A suspect master gets support like any other."""
    taps.edit(PeerTransport._is_fit_to_lead, " or core.host.is_suspect(node.id)", "")


@directed("a_suspect_master_is_passed_over")
def hand_over_to_a_suspect(taps: Taps) -> None:
    """A leader chooses its successor regardless of verdicts."""
    taps.edit(succession.successor, "not core.host.is_suspect(peer)", "True")


@directed("a_suspect_master_completes_a_majority")
def hand_over_in_vain(taps: Taps) -> None:
    """A suspect leader hands over although every commit needs it."""
    taps.edit(MasterWatch._hand_over, "<= len(raft.members())", "== 0")


@directed("failed_hand_overs_become_rare")
def hand_over_without_pauses(taps: Taps) -> None:
    """A suspect leader tries to hand over in every round."""
    taps.edit(MasterWatch._hand_over, "passed_s < 0", "False")
