"""Damage to the records of snapshots is found and mended, and no repair harms a snapshot."""

from collections.abc import Callable

import pytest

from dfs.layout import ROOT_INODE
from dfs.messages.common import ROOT, Refused
from dfs.messages.operations import CommitWrite
from dfs.rules.namespace import snapshot_inodes
from dfs.rules.namespace.records import NUMBER_END, key, key2, range_of
from master import tables as names
from master.check.collector import FindingCollector
from master.check.past import starting_with
from master.check.snapshot_paths import SnapshotPaths, find_scope
from master.scanning import findings
from master.state import snapshots
from master.state.commands import MendRecords
from master.state.records import encode_number
from master.state.snapshots.past import INDEX, PAST, Old
from master.tables import SETTINGS
from tests.master.check.planting import Planted
from tests.master.state.history_model import Snapshotting


class Kept(Planted, Snapshotting):
    """Only the snapshots "first" and "second" have /sub/gone and /small."""

    def __init__(self) -> None:
        super().__init__()
        self.gone, self.small = self.written(b"gone", self.sub), self.file(b"small")
        self.store(self.small, b"bytes")
        self.done(CommitWrite(self.inode, 1000, ROOT))
        self.handle = self.chunks(self.gone).chunks[0].handle
        self.first, self.second = self.take(b"first"), self.take(b"second")
        self.remove(b"gone", self.sub)
        self.remove(b"small")
        self.forget_trash()
        self.extent = Old(names.EXTENTS, key2(self.gone, 0), self.second).encode()

    def told(self) -> list[tuple[str, bytes]]:
        collector = FindingCollector(100)
        for found in self.findings():
            collector.add(found)
        paths = SnapshotPaths(self.tables, collector.unpublished)
        list(paths.search())
        collector.publish(None, paths)
        return [(finding.kind, finding.path) for finding in collector.findings]


@pytest.fixture
def kept() -> Kept:
    return Kept()


def lost_name(k: Kept) -> None:
    k.tables.delete(SETTINGS, snapshots.BY_NAME + b"first")


def false_slot(k: Kept) -> None:
    k.tables.put(SETTINGS, snapshots.BY_SLOT + key(9), encode_number(k.first))


def wrong_catalog(k: Kept) -> None:
    wrong = snapshots.catalog(k.tables)._replace(kept=5, frontier=1, contents_bytes=0, last=1)
    snapshots.put_catalog(k.tables, wrong)


def unreadable_catalog(k: Kept) -> None:
    k.tables.put(SETTINGS, snapshots.CATALOG, b"\1")


def unindexed_row(k: Kept) -> None:
    k.tables.delete(SETTINGS, INDEX + key(k.second) + k.extent)


def unindexed_row_of_a_removed_snapshot(k: Kept) -> None:
    k.drop(k.second)
    k.sweep()
    k.tables.delete(SETTINGS, INDEX + key(k.first) + k.extent)


def indexed_twice(k: Kept) -> None:
    k.tables.put(SETTINGS, INDEX + key(k.first) + k.extent, b"\1")


def index_without_row(k: Kept) -> None:
    k.tables.put(SETTINGS, INDEX + key(k.first) + Old(names.INODES, key(99), 1).encode(), b"\1")


def forgotten_sweep(k: Kept) -> None:
    k.drop(k.second)
    k.tables.delete(SETTINGS, snapshots.DELETING + key(k.second))


def too_few_references(k: Kept) -> None:
    k.set(k.inode, size_bytes=5)  # the present and the past have its first chunk
    k.put_chunk(0, references=1)


@pytest.mark.parametrize(
    ("plant", "kind"),
    [
        (lost_name, "snapshot-catalog"),
        (false_slot, "snapshot-catalog"),
        (wrong_catalog, "snapshot-catalog"),
        (unreadable_catalog, "snapshot-catalog"),
        (unindexed_row, "snapshot-index"),
        (unindexed_row_of_a_removed_snapshot, "snapshot-index"),
        (indexed_twice, "snapshot-index"),
        (index_without_row, "snapshot-index"),
        (forgotten_sweep, "snapshot-index"),
        (too_few_references, "reference-count"),
    ],
)
def test_damage_is_found_and_mended(kept: Kept, plant: Callable[[Kept], None], kind: str) -> None:
    assert kept.kinds() == []
    plant(kept)
    assert kept.kinds() == [kind]
    assert kept.mend() == []
    for number in reversed(list(kept.copies)):
        kept.sweep()
        kept.check_snapshots()
        kept.check_references()
        kept.drop(number)
    kept.sweep()
    assert kept.kinds() == []
    assert not kept.records()


def test_a_repair_of_the_present_leaves_snapshots_as_they_are(kept: Kept) -> None:
    kept.set(kept.inode, mode=0o600)  # now snapshots have its inode, and share its other rows
    kept.tables.delete(names.INODES, key(kept.inode))
    assert {"dangling-name", "stray-extent", "stray-xattr"} <= set(kept.kinds())
    assert kept.mend() == []
    assert not list(kept.tables.scan(names.EXTENTS, *range_of(kept.inode)))
    kept.check_snapshots()
    kept.check_references()


def test_a_restored_row_is_back_in_snapshots_too(kept: Kept) -> None:
    [(at, _)] = list(kept.tables.scan(names.DIRINDEX, *range_of(kept.sub)))[:1]
    kept.tables.delete(names.DIRINDEX, at)
    assert kept.mend() == []
    kept.check_snapshots()


def test_no_reference_is_taken_away_while_an_old_row_is_unreadable(kept: Kept) -> None:
    kept.set(kept.inode, size_bytes=5)
    kept.tables.put(SETTINGS, PAST + Old(names.EXTENTS, key2(kept.inode, 0), 2).encode(), b"\1\1")
    assert sorted(found.kind for found in kept.mend()) == ["reference-count", "unreadable-record"]
    assert kept.chunk().references == 2


def test_the_rows_of_a_snapshot_without_a_record_are_left_alone(kept: Kept) -> None:
    kept.tables.delete(SETTINGS, snapshots.BY_NUMBER + key(NUMBER_END - kept.second))
    assert [found.text for found in kept.mend()] == ["snapshot b'second' has lost its record"]
    assert not list(snapshots.deleting(kept.tables))


def test_no_command_of_a_repair_changes_an_old_row(kept: Kept) -> None:
    at, value = next(starting_with(kept.tables, PAST))
    answer = kept.command(MendRecords((findings.drop(SETTINGS, PAST + at, value),)))
    assert isinstance(answer, Refused)


def test_lost_data_is_told_with_its_path_in_the_newest_snapshot(kept: Kept) -> None:
    at = PAST + Old(names.CONTENTS, key(kept.small), kept.second).encode()
    kept.tables.put(SETTINGS, at, (kept.tables.get(SETTINGS, at) or b"")[:-1] + b"?")
    kept.tables.delete(names.CHUNKS, key(kept.handle))
    for number, root in ((kept.second, b"/.snapshots/second"), (kept.first, b"/.snapshots/first")):
        assert ("dangling-extent", root + b"/sub/gone") in kept.told()
        assert ("bad-contents", root + b"/small") in kept.told()
        kept.drop(number)
    assert ("dangling-extent", b"") in kept.told()


def test_a_check_may_be_restricted_to_a_directory_of_a_snapshot(kept: Kept) -> None:
    for top, has_small in (
        (snapshot_inodes.in_slot(1, kept.sub), False),
        (snapshot_inodes.SNAPSHOTS, True),
    ):
        scope: dict[int, None] = {}
        list(find_scope(kept.tables, top, scope))
        assert kept.gone in scope
        assert (kept.small in scope) == (ROOT_INODE in scope) == has_small


@pytest.mark.parametrize("table", [names.INODES, names.CONTENTS])
def test_a_lost_old_row_is_told_as_long_as_a_snapshot_lacks_it(kept: Kept, table: str) -> None:
    kept.tables.delete(SETTINGS, PAST + Old(table, key(kept.small), kept.second).encode())
    for number, root in ((kept.second, b"/.snapshots/second"), (kept.first, b"/.snapshots/first")):
        assert {found.kind for found in kept.mend()} == {"damaged-snapshot"}
        assert ("damaged-snapshot", root + b"/small") in kept.told()
        kept.drop(number)
        kept.mend()
        kept.sweep()
    assert kept.kinds() == []


@pytest.mark.parametrize("table", [names.DENTRIES, names.DIRINDEX, names.INODES])
def test_an_old_name_must_agree_with_its_twin_and_lead_somewhere(kept: Kept, table: str) -> None:
    inode = kept.gone if table == names.INODES else kept.sub
    [old] = [old for old in kept.records() if (old.table, old.row_key[:8]) == (table, key(inode))]
    kept.tables.delete(SETTINGS, PAST + old.encode())
    kept.tables.delete(SETTINGS, INDEX + key(kept.second) + old.encode())
    assert set(kept.told()) == {("damaged-snapshot", b"/.snapshots/second/sub")}


def test_a_frontier_beyond_all_handles_is_mended(kept: Kept) -> None:
    right = snapshots.catalog(kept.tables)
    snapshots.put_catalog(kept.tables, right._replace(frontier=1 << 60))
    assert kept.kinds() == ["snapshot-catalog"]
    assert kept.mend() == []
    assert snapshots.catalog(kept.tables) == right
