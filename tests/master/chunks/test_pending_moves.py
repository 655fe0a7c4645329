"""Moves that wait for repair are remembered for a while."""

from dfs.config import MasterLimits
from master.chunks.repair_queue import PendingMoves

LIMITS = MasterLimits()


def test_a_departure_is_known_for_a_while() -> None:
    leaving = PendingMoves(LIMITS)
    assert leaving.note(1, (3,), 0.0, hurried=True)
    assert leaving.note(2, (3, 4), 0.0, hurried=False)
    until = LIMITS.repair_retry_max_s
    assert (leaving.of(1, until - 1), leaving.of(1, until)) == ((3,), ())
    assert [leaving.is_urgent(handle, 1.0) for handle in (1, 2, 3)] == [True, False, False]
    assert leaving.chunks() == [1, 2]
    leaving.forget(1)
    assert leaving.chunks() == [2]
