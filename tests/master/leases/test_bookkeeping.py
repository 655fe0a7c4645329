"""What a leadership counts about leases: who holds what, who wants the same, who is waited for."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dfs.errors import Failure
from master.leases import contention as limits
from master.leases.contention import Contention
from master.leases.holders import LeaseHolders
from master.leases.overdue import OverdueRecall, OverdueRecalls
from master.leases.table import LeaseTable


def test_the_book_knows_who_holds_and_owns_how_much() -> None:
    table = LeaseTable()
    for session, inode in ((7, 1), (8, 1), (9, 1), (7, 2), (8, 2), (7, 3)):
        table.grant(session, inode)
    table.grant(7, 3, own=True)
    table.grant(8, 4, own=True)
    assert (table.sessions, table.count, table.owned) == (3, 7, 2)
    assert table.owned_by_session() == {7: 1, 8: 1}
    assert table.most_shared(10) == [1, 2]
    assert table.most_shared(1) == [1]
    table.take_back(9, [1])
    table.end(8)
    assert (table.sessions, table.count, table.owned) == (1, 3, 1)
    assert table.most_shared(10) == []


def test_an_inode_lost_twice_in_a_short_time_is_fought_over_for_a_while() -> None:
    contention = Contention(fought_over_s=1.0)
    contention.note_loss(5, now=10.0)
    assert not contention.is_fought_over(5, now=10.0)
    contention.note_loss(5, now=10.8)
    contention.note_loss(6, now=10.9)
    assert contention.is_fought_over(5, now=11.7)
    assert contention.fought_over(now=11.7) == 1
    assert not contention.is_fought_over(5, now=11.8)
    assert contention.fought_over(now=11.8) == 0


def test_recalls_count_for_about_a_minute() -> None:
    contention = Contention(fought_over_s=1.0)
    for tenth in range(3000):
        contention.note_recall(5, now=tenth / 10)
    for _ in range(10):
        contention.note_recall(6, now=300.0)
    contention.note_recall(7, now=300.0)
    assert contention.recalls(5, now=300.0) == pytest.approx(600, rel=0.02)
    assert contention.most_wanted(10, now=300.0) == [5, 6]
    assert contention.most_wanted(10, now=480.0) == [5]
    assert contention.most_wanted(10, now=900.0) == []


def test_what_is_remembered_is_bounded() -> None:
    contention = Contention(fought_over_s=1.0)
    for inode in range(limits.REMEMBERED + 5):
        for _ in range(4):
            contention.note_recall(inode, now=1.0)
    found = contention.most_wanted(2 * limits.REMEMBERED, now=1.0)
    assert found == list(range(5, limits.REMEMBERED + 5))


def test_a_debt_lasts_while_somebody_asks_again() -> None:
    overdue = OverdueRecalls(forgotten_s=10.0)
    for now in (0.0, 8.0, 16.0):
        overdue.ask(7, [1, 2], now)
    overdue.ask(8, [1], 17.0)
    assert overdue.oldest(20.0) == [
        OverdueRecall(7, 1, 20.0),
        OverdueRecall(7, 2, 20.0),
        OverdueRecall(8, 1, 3.0),
    ]
    overdue.resolve(7, [1])
    overdue.resolve(8, [1])
    assert overdue.oldest(26.0) == [OverdueRecall(7, 2, 26.0)]
    assert overdue.oldest(26.1) == []


def test_a_debt_asked_for_after_it_was_settled_begins_anew() -> None:
    overdue = OverdueRecalls(forgotten_s=10.0)
    overdue.ask(7, [1], 0.0)
    overdue.resolve(7, [1])
    overdue.ask(7, [1], 5.0)
    assert overdue.oldest(6.0) == [OverdueRecall(7, 1, 1.0)]


@given(st.lists(st.tuples(st.integers(0, 3), st.integers(1, 3), st.integers(1, 2))))
def test_the_book_is_a_table_of_sessions_and_inodes(steps: list[tuple[int, int, int]]) -> None:
    """Whether an inode has no holder, one or more."""
    table, pairs = LeaseTable(), set[tuple[int, int]]()
    for step, session, inode in steps:
        match step:
            case 0 | 1:
                table.grant(session, inode)
                pairs.add((session, inode))
            case 2:
                table.take_back(session, [inode])
                pairs.discard((session, inode))
            case 3:
                table.end(session)
                pairs = {pair for pair in pairs if pair[0] != session}
        holders = {i: [s for s in (1, 2, 3) if (s, i) in pairs] for i in (1, 2)}
        assert {i: sorted(table.holders(i)) for i in (1, 2)} == holders
        assert table.count == len(pairs)
        shared = [i for i in (1, 2) if len(holders[i]) > 1]
        assert sorted(table.most_shared(9)) == shared


def test_a_late_report_is_refused_after_the_leases_have_lapsed() -> None:
    holders, connection = LeaseHolders(5.0, [7], now=0.0), object()
    assert holders.introduce(7, connection, 3, now=1.0)
    holders.lapse(7)
    with pytest.raises(Failure, match="newer report"):
        holders.introduce(7, connection, 2, now=9.0)
    assert not holders.introduce(7, connection, 4, now=9.0)
