"""Repair that is too slow, that scatters chunks, or that relies on the wrong servers."""

from chunkserver.resync.peers import Peers
from dfs.config import growing
from master.chunks import copysets, repair_plan, sound_sets
from master.chunks.repair import Repair
from master.chunks.work_queue import WorkQueue
from master.packs.placing import Placing
from master.packs.upkeep import Upkeep
from tests.simulation.mutants.kinds import directed
from tests.simulation.taps import Taps

LIMITS = "limits_grow_with_the_disks_unless_they_are_set"
COPYSETS = "replacements_keep_chunks_on_copysets"
SLOW = "slow_servers_are_the_last_choice_of_repair"
JUDGED = "sound_sets_are_judged_again_only_after_a_change"


@directed(LIMITS)
def repair_at_a_fixed_rate(taps: Taps) -> None:
    """Repair is no faster with more disks."""
    taps.edit(growing.grown, "isinstance(limit, AtLeast)", "False")


@directed(LIMITS)
def exceed_configured_repair_limits(taps: Taps) -> None:
    """Limits grow although the operator has set them."""
    taps.edit(growing.grown, "isinstance(limit, AtLeast)", "True")


@directed("a_copy_overtakes_those_whose_servers_are_busy")
def wait_behind_a_blocked_copy(taps: Taps) -> None:
    """A copy whose servers are busy holds up all others."""
    taps.edit(WorkQueue._give_turn, "isinstance(answer, Blocked)", "False")


@directed(COPYSETS)
def place_on_any_set(taps: Taps) -> None:
    """New chunks ignore copysets."""
    taps.edit(copysets._set_with, "_RANKS // len(candidates)", "_RANKS")


@directed(COPYSETS)
def repair_onto_any_set(taps: Taps) -> None:
    """Repair ignores copysets."""
    taps.edit(repair_plan._best_placed, "_tier_size(best[0].tier, fleet)", "0")


@directed(COPYSETS)
def rebalance_onto_any_set(taps: Taps) -> None:
    """Rebalancing ignores copysets."""
    taps.edit(repair_plan._partners, "_tier_size(tier, fleet)", "0")


@directed(COPYSETS)
def remove_the_fullest_member(taps: Taps) -> None:
    """After a move, a member leaves that belongs to the new copyset."""
    taps.edit(repair_plan._dispensable, "leaves_copyset, ", "")


@directed(SLOW)
def repair_onto_a_slow_server(taps: Taps) -> None:
    """A slow server is as good a target as any."""
    taps.edit(repair_plan._best_placed, "view.is_slow", "False")


@directed(SLOW)
def repair_from_a_slow_server(taps: Taps) -> None:
    """A slow server is as good a source as any."""
    taps.edit(repair_plan.sources_of, "v.is_slow", "False")


@directed(SLOW)
def never_repair_from_a_slow_server(taps: Taps) -> None:
    """A chunk that only slow servers have gets no copy."""
    taps.edit(repair_plan._first_sources, " or ready", "")


@directed(SLOW)
def rebalance_onto_a_slow_server(taps: Taps) -> None:
    """Rebalancing fills a slow server."""
    taps.edit(repair_plan.find_shift, " and not v.is_slow", "")


@directed("packs_avoid_slow_servers_unless_they_need_them")
def pack_onto_a_slow_server(taps: Taps) -> None:
    """A slow server gets its share of new packs."""
    taps.edit(Placing.ranked, "one.is_slow", "False")


@directed(JUDGED)
def judge_all_sets_every_time(taps: Taps) -> None:
    """The leader forgets which replica sets are sound."""
    taps.edit(Repair._assess, "self._sound.add(holders)", "pass")


@directed(JUDGED)
def keep_a_set_sound_for_ever(taps: Taps) -> None:
    """A replica set stays sound although its server is lost."""
    taps.edit(sound_sets.SoundSets.others, "premises != self._premises", "False")


@directed("status_estimates_durability_from_live_copies_and_pieces")
def estimate_with_dead_pieces(taps: Taps) -> None:
    """The estimate of durability counts pieces on dead servers."""
    taps.edit(Upkeep._judge, "body.m, verdict.sound", "body.m, len(pieces)")


@directed("a_long_queue_at_a_member_fails_no_resync")
def wait_for_a_busy_member_in_silence(taps: Taps) -> None:
    """The leader hears nothing of a resync that waits for a busy member."""
    taps.edit(Peers.ask, "if orders else", "if False else")
