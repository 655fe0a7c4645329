"""What a session says it has changed has to be its own."""

import pytest

from dfs.messages.common import ROOT
from dfs.messages.metadata import Numbered
from dfs.messages.operations import (
    DropReplicas,
    MakeDirectory,
    MakeLink,
    Operation,
    Rename,
    SetAttributes,
    Unlink,
)
from dfs.rules.namespace.records import encode_entry, key
from dfs.rules.namespace.tables import DENTRIES
from master.leases.claims import first_violation
from master.leases.table import LeaseTable
from tests.master.state.memory_tables import MemoryTables

OURS, THEIRS, SUB, LED_TO, NEW = 10, 11, 12, 20, 30


def judged(*operations: Operation, number: int = 0) -> str:
    """In OURS `x` leads to THEIRS and `y` to LED_TO, which is ours like SUB."""
    tables = MemoryTables()
    tables.put(DENTRIES, key(OURS) + b"x", encode_entry(THEIRS, 2))
    tables.put(DENTRIES, key(OURS) + b"y", encode_entry(LED_TO, 3))
    numbered = [Numbered(n, operation, (), number) for n, operation in enumerate(operations)]
    return first_violation(tables, numbered, lambda inode: inode in (OURS, SUB, LED_TO))


@pytest.mark.parametrize(
    "operation",
    [
        SetAttributes(THEIRS, ROOT, mode=0),
        MakeDirectory(THEIRS, b"new", 0o755, ROOT),
        MakeLink(THEIRS, OURS, b"new", ROOT),
        MakeLink(LED_TO, THEIRS, b"new", ROOT),
        Unlink(OURS, b"x", ROOT),  # the count of links of what it leads to
        Rename(OURS, b"x", SUB, b"z", 0, ROOT),
        Rename(OURS, b"y", THEIRS, b"z", 0, ROOT),
        Rename(OURS, b"y", OURS, b"x", 0, ROOT),
    ],
)
def test_what_is_not_ones_own_may_not_be_changed(operation: Operation) -> None:
    assert f"inode {THEIRS}" in judged(operation)


def test_what_is_ones_own_may_be_changed_and_what_one_has_made() -> None:
    assert not judged(
        MakeDirectory(OURS, b"new", 0o755, ROOT),
        SetAttributes(NEW, ROOT, mode=0),
        Rename(OURS, b"new", SUB, b"y", 0, ROOT),
        Unlink(OURS, b"y", ROOT),
        number=NEW,
    )


def test_what_the_leader_decides_nobody_does_by_himself() -> None:
    assert "DropReplicas" in judged(DropReplicas(OURS, 0, 1, 1, (1,)))


def test_claims_have_to_agree_with_what_others_hold() -> None:
    table = LeaseTable()
    table.grant(7, 1)
    table.grant(7, 2, own=True)
    assert table.may_hold(8, 1, own=False)
    assert not table.may_hold(8, 1, own=True)
    assert not table.may_hold(8, 2, own=False)
    assert table.may_hold(7, 1, own=True)
    assert table.may_hold(7, 2, own=True)
