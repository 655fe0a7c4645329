"""Locks of ranges against a table that has an entry for each byte."""

from unittest.mock import Mock

from hypothesis import given
from hypothesis import strategies as st

from dfs.messages.locks import ENDLESS, Lock, LockKind
from dfs.rules.namespace.locks import Locks, _place, exclude, first_conflict, with_lock, without

BYTES = 8
OWNERS = 3

Table = dict[tuple[int, int], bool]  # owner, byte -> exclusive


@st.composite
def ranges(draw: st.DrawFn) -> tuple[int, int]:
    start = draw(st.integers(0, BYTES - 1))
    return start, draw(st.integers(start + 1, BYTES))


steps = st.lists(st.tuples(st.integers(1, OWNERS), ranges(), st.sampled_from((None, False, True))))


def as_table(held: Locks) -> Table:
    table: Table = {}
    for lock in held:
        for byte in range(lock.start, lock.end):
            assert (lock.owner, byte) not in table, "an owner has a byte twice"
            table[lock.owner, byte] = lock.exclusive
    return table


@given(steps)
def test_ranges_are_what_a_table_of_bytes_says(
    taken: list[tuple[int, tuple[int, int], bool | None]],
) -> None:
    held: Locks = ()
    table: Table = {}
    for owner, (start, end), exclusive in taken:
        bytes_of = range(start, end)
        if exclusive is None:
            held = without(held, LockKind.RANGE, owner, start, end)
            table = {
                at: is_ex for at, is_ex in table.items() if at[0] != owner or at[1] not in bytes_of
            }
        else:
            wanted = Lock(LockKind.RANGE, owner, exclusive, start, end)
            others = {
                is_ex for (o, byte), is_ex in table.items() if o != owner and byte in bytes_of
            }
            is_free = not others if exclusive else True not in others
            assert (first_conflict(wanted, held) is None) == is_free
            if is_free:
                held = with_lock(held, wanted)
                table |= {(owner, byte): exclusive for byte in bytes_of}
        assert as_table(held) == table
        assert list(held) == sorted(held, key=lambda lock: (lock.start, lock.owner))


def test_ranges_that_touch_become_one() -> None:
    held: Locks = ()
    for start, end in ((0, 10), (20, ENDLESS), (10, 20)):
        held = with_lock(held, Lock(LockKind.RANGE, 1, True, start, end))
    assert held == (Lock(LockKind.RANGE, 1, True),)


def test_locks_of_files_and_of_ranges_do_not_see_each_other() -> None:
    assert not exclude(Lock(LockKind.WHOLE, 1, True), Lock(LockKind.RANGE, 2, True))
    assert exclude(Lock(LockKind.WHOLE, 1, True), Lock(LockKind.WHOLE, 2, False))


def test_one_more_range_among_thousands_is_placed_without_sorting_them(monkeypatch) -> None:
    """A mount does nothing else meanwhile."""
    held = tuple(Lock(LockKind.RANGE, 1, True, 2 * at, 2 * at + 1) for at in range(5000))
    wanted = Lock(LockKind.RANGE, 1, True, 10_000, 10_001)
    monkeypatch.setattr("dfs.rules.namespace.locks._place", place := Mock(wraps=_place))
    assert with_lock(held, wanted) == (*held, wanted)
    assert 0 < place.call_count < 20
