"""Callers that take a busy peer, or their own delay, for the peer's silence."""

from dfs.net.rpc import Connection, Pool
from tests.simulation.mutants.kinds import directed
from tests.simulation.taps import Taps


@directed("a_call_waits_for_a_slot_while_the_peer_works_on_others")
def time_out_in_the_queue(taps: Taps) -> None:
    """The peer's progress does not count for a call that waits for a slot."""
    taps.edit(Connection._wait_for_slot, "self._postpone(call)", "pass")


@directed("a_caller_that_was_paused_first_reads_what_has_arrived")
def expire_calls_right_after_a_pause(taps: Taps) -> None:
    """A call fails although its answer waits to be read."""
    taps.edit(Connection._watchdog, "_LATE_S", "1e9")


@directed("a_slow_connect_does_not_shorten_the_tolerated_silence")
def subtract_connecting_from_each_wait(taps: Taps) -> None:
    """After a slow connect, progress reports would have to come more often."""
    taps.edit(Pool.call, "if silence_s is None:", "if True:")
