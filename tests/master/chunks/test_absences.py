"""Chunks are counted by who has a copy of them, not by who should."""

from dfs.rules.chunk.redundancy import Redundancy
from master.chunks.missing_replicas import Holders, Lacks, MissingReplicas
from master.chunks.replica_notes import MISSING, Note
from master.state.records import Chunk

THREE = Redundancy(3)
SETS = [(THREE, (1, 2, 3), 10)]


def chunk(handle: int, *servers: int, fresh: bool = False) -> Chunk:
    return Chunk(handle, 1, 1, 0, 7, 0, fresh, THREE, servers)


def seen(*notes: dict[int, Note], fresh: bool = False) -> MissingReplicas:
    made = MissingReplicas()
    for handle, of in enumerate(notes):
        made.see(chunk(handle, 3, 1, 2, fresh=fresh), of)
    made.end_round()
    return made


def test_a_replica_that_is_no_copy_does_not_count() -> None:
    on_dead_disk = seen({1: MISSING}, {1: MISSING}, {1: MISSING, 2: MISSING})
    assert on_dead_disk.lacks(SETS, (1, 2, 3)) == Lacks(3, 1, 0)
    assert on_dead_disk.lacks(SETS, (1, 2)) == Lacks(10, 2, 1)
    assert on_dead_disk.lacks(SETS, (1,)) == Lacks(10, 7, 3)


def test_one_that_can_still_be_read_is_the_last_copy_where_no_other_is() -> None:
    read_only = Note(0, readable=True)
    absences = seen({1: read_only}, {1: MISSING})
    assert absences.lacks(SETS, (1, 2, 3)) == Lacks(2, 0, 0)
    assert absences.lacks([(THREE, (1, 2, 3), 2)], (1,)) == Lacks(2, 1, 1)


def test_what_is_behind_is_a_copy_and_what_nobody_has_written_lacks_none() -> None:
    assert seen({1: Note(4)}).lacks(SETS, (1, 2, 3)) == Lacks(0, 0, 0)
    assert seen({1: MISSING}, fresh=True).lacks(SETS, (1, 2, 3)) == Lacks(0, 0, 0)


def test_sets_that_have_changed_since_are_not_counted_twice() -> None:
    absences = seen(*[{1: MISSING}] * 20)
    assert list(absences.apply(SETS)) == [
        (Holders(THREE, (1, 2, 3), (1,)), 10),
        (Holders(THREE, (1, 2, 3)), 0),
    ]
    assert list(absences.apply([(THREE, (2, 3, 4), 5)])) == [(Holders(THREE, (2, 3, 4)), 5)]


def test_a_round_that_goes_on_counts_once_it_knows_more() -> None:
    absences = seen({1: MISSING})
    for handle in range(5):
        absences.see(chunk(handle, 1, 2, 3), {2: MISSING})
    assert absences.lacks(SETS, (1, 2, 3)).lacking == 5
    absences.end_round()
    absences.end_round()
    assert absences.lacks(SETS, (1, 2, 3)).lacking == 0
