"""Broken queues for files and locks: places that are lost, and dead members that keep theirs."""

import math

from master.leases.queued_requests import QueuedRequests
from master.leases.queues import LeaseQueues, Place
from master.locks.service import LockService
from master.locks.table import LockedFile
from tests.simulation.mutants.kinds import directed


def _ignore_earlier_waits(taps):
    taps.edit(QueuedRequests.reply, " - message.waited_ms / 1000", "")


@directed("no_writer_of_sixteen_waits_while_another_has_three_turns")
def send_refused_writers_to_the_back(taps):
    """A request that has waited for `recall_wait_s` loses its place."""
    _ignore_earlier_waits(taps)
    taps.replace(LeaseQueues, "keep", lambda self, place, now: None)


@directed("the_order_of_writers_survives_a_failover")
def queue_writers_anew_at_a_new_leader(taps):
    """A new leader serves writers in the order in which they have found it."""
    _ignore_earlier_waits(taps)


@directed("readers_that_wait_together_are_served_together")
def serve_readers_one_by_one(taps):
    """Each reader waits for the writers before it, although others may read just now."""
    taps.replace(LeaseQueues, "note_granted", lambda self, place: None)


@directed("a_writer_does_not_starve_beside_a_stream_of_operations")
def let_operations_pass_the_queue(taps):
    """Operations at the gate never let a waiting client go first."""
    taps.replace(QueuedRequests, "goes_first", lambda self, inode, session: False)


@directed("a_writer_waits_for_no_dead_one_before_it")
def keep_places_for_ever(taps):
    """A client that never asks again keeps its place."""
    taps.replace(Place, "is_abandoned", lambda self, now: False)


@directed("lock_waiters_keep_their_order_over_a_failover")
def line_up_anew_for_locks(taps):
    """A new leader serves lock waiters in the order in which they have found it."""
    taps.replace(LockedFile, "place", lambda self, session, lock, since: None)


@directed("who_releases_a_lock_and_wants_it_again_goes_to_the_back")
def decide_on_locks_before_the_line(taps):
    """A request that releases a lock and asks for it again gets it at once."""
    taps.edit(LockService._decide, "self._promise_next(file)", "pass")


@directed("a_lock_passes_a_dead_waiter")
def wait_for_dead_lock_waiters(taps):
    """A promise of a lock lasts until the session ends."""

    def promise(original, self, until, *more):
        return original(self, math.inf, *more)

    taps.around(LockedFile, "promise_next", promise)
