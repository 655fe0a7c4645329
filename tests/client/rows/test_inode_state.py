"""The records of what a client owns, and of what is under way there."""

import pytest
import trio

from dfs.client.rows.inode_state import NONE, OWNED, RELEASING, InodeState, InodeStates

INODE = 5
COUNTS = ("writes", "uncommitted", "requests", "invalidating")


def owned() -> InodeStates:
    states = InodeStates()
    states.own(INODE, turn_ends=10.0, now=9.0)
    return states


def test_an_inode_without_a_record_is_not_owned() -> None:
    states = InodeStates()
    assert states.ownership(INODE) is NONE
    assert not states


def test_a_dropped_inode_leaves_no_record() -> None:
    states = owned()
    assert states.ownership(INODE) is OWNED
    states.drop(INODE)
    assert not states


def test_a_release_ends_with_its_own_event_only() -> None:
    states, released = owned(), trio.Event()
    states.release(INODE, released)
    states.end_release(INODE, trio.Event())
    assert states.ownership(INODE) is RELEASING
    states.end_release(INODE, released)
    assert not states


def test_a_release_goes_on_when_the_inode_is_dropped() -> None:
    states = owned()
    states.release(INODE, trio.Event())
    states.drop(INODE)
    assert states.ownership(INODE) is RELEASING


def test_uncommitted_changes_of_an_inode_that_is_not_owned_are_released() -> None:
    states, released = InodeStates(), trio.Event()
    states.add(INODE).uncommitted += 1
    states.release(INODE, released)
    assert states.ownership(INODE) is RELEASING
    states.end_release(INODE, released)
    assert states[INODE].is_ahead
    assert states.ownership(INODE) is NONE


def test_a_release_of_a_lost_session_does_not_end_that_of_the_next_one() -> None:
    states, before, after = owned(), trio.Event(), trio.Event()
    states.release(INODE, before)
    states.lose()
    assert not states
    states.own(INODE, 0.0, 0.0)
    states.end_release(INODE, before)
    assert states.ownership(INODE) is OWNED
    states.release(INODE, after)
    states.end_release(INODE, before)
    assert states.ownership(INODE) is RELEASING


@pytest.mark.parametrize("count", COUNTS)
def test_a_record_stays_until_everything_has_ended(count: str) -> None:
    states = owned()
    setattr(states[INODE], count, 2)
    states.lose()
    assert states.ownership(INODE) is NONE
    for left in (1, 0):
        assert INODE in states
        setattr(states[INODE], count, left)
        states.tidy(INODE)
    assert not states


def test_the_masters_may_not_know_what_is_owned_released_or_uncommitted() -> None:
    states = owned()
    states.release(INODE + 1, trio.Event())
    states.add(INODE + 2).uncommitted += 1
    states.add(INODE + 3).requests += 1
    states.add(INODE + 4).invalidating += 1
    assert list(states.ahead()) == [INODE, INODE + 1, INODE + 2]
    assert [i for i, state in states.items() if state.is_awaited] == [INODE + 1, INODE + 2]


def test_a_recall_waits_for_an_inode_in_use_until_its_turn_ends() -> None:
    state = InodeState(OWNED, turn_ends=10.0, last_used=9.0)
    assert state.turn_left_s(9.0, pause_s=0.25) == 0.25
    assert state.turn_left_s(9.5, pause_s=0.25) < 0  # it was not used for too long
    assert state.turn_left_s(9.0, pause_s=5.0) == 1.0
    state.ownership = RELEASING
    assert state.turn_left_s(9.0, pause_s=5.0) == 0.0
