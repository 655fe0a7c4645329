"""Broken rules for the choice of a replica, for hedged reads, and for a sick cache disk."""

from dfs.client.chunks import hedging
from dfs.client.chunks.local_reads import LocalChunks
from dfs.client.chunks.servers import Servers
from dfs.client.disk_cache.health import CacheHealth
from dfs.client.disk_cache.updater import Updater
from dfs.client.prefetch import whole_chunks
from tests.simulation.mutants.kinds import directed, mutant
from tests.simulation.taps import Taps


@mutant("sick-reads", "reads.progress", seeds=1, seconds=12.0, faults=("delay_first_replica",))
def never_hedge(taps: Taps) -> None:
    """A late read waits for its replica."""
    taps.replace(hedging.Hedger, "_is_late", lambda *_: False)


@directed("reads_stay_in_their_zone")
def read_from_any_zone(taps: Taps) -> None:
    """The order of replicas ignores the client's zone."""
    taps.edit(Servers._rank, "server not in self.nearby()", "False")


@directed("a_late_replica_is_left_and_taken_back")
def forget_lost_hedges(taps: Taps) -> None:
    """A server that has lost a hedge is asked first again."""
    taps.replace(Servers, "lost_hedge", lambda *_: None)


@directed("a_late_batch_is_hedged")
def hedge_no_batch(taps: Taps) -> None:
    """A batch of small files waits for its server."""
    taps.replace(whole_chunks, "_ask_hedged", whole_chunks._ask)


@directed("a_hung_local_replica_holds_no_reader")
def hedge_no_local_read(taps: Taps) -> None:
    """A read waits for a replica on its own machine."""
    taps.replace(LocalChunks, "may_wait", lambda *_: False)


@directed("equally_slow_servers_get_few_hedges")
def hedge_after_a_fixed_time(taps: Taps) -> None:
    """Whether a read is late does not depend on the usual time."""
    taps.replace(hedging, "LATE_FACTOR", 0)


@directed("hedges_that_do_not_help_have_a_budget")
def hedge_without_a_budget(taps: Taps) -> None:
    """Every late read is hedged."""
    taps.edit(hedging.Hedger._hedge_late_reads, "self._tokens < 1", "False")


@directed("a_failing_cache_is_bypassed")
def overlook_bad_cache_reads(taps: Taps) -> None:
    """Only a timeout makes a cache's disk sick."""
    taps.replace(CacheHealth, "note_bad_read", lambda *_: None)


@directed("a_slow_cache_is_bypassed_until_it_is_well")
def take_a_slow_cache_back(taps: Taps) -> None:
    """Any answer to the probe ends the verdict on a cache's disk."""
    taps.edit(CacheHealth.probe_if_due, "self._is_slow(env.clock.monotonic() - began)", "False")


@directed("a_hung_cache_is_bypassed_until_it_is_well")
def bypass_a_cache_for_ever(taps: Taps) -> None:
    """The verdict on a cache's disk never ends."""
    taps.edit(CacheHealth.probe_if_due, "self._is_sick = False", "pass")


@directed("a_fast_index_does_not_hide_slow_data")
def judge_a_cache_by_its_index(taps: Taps) -> None:
    """Any fast read ends a series of slow ones."""
    taps.edit(CacheHealth.note_read, "elif is_data:", "else:")


@directed("a_failing_cache_is_probed_seldom")
def probe_a_cache_without_a_pause(taps: Taps) -> None:
    """A failed probe is repeated at once."""
    taps.edit(CacheHealth.probe_if_due, "began + AVOID_MIN_S", "began")


@directed("a_hung_close_of_the_cache_stops_no_unmount")
def wait_for_a_cache_to_close(taps: Taps) -> None:
    """A client does not end while its cache's disk hangs."""
    taps.edit(Updater.end, "run_abandonable", "run_blocking")
