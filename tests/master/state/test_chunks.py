"""Chunks: allocation, replicas, cuts, truncation small and large."""

import errno
import random
import stat

import pytest

from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES, CHUNK_BYTES, ROOT_INODE
from dfs.messages.common import ROOT, Refused
from dfs.messages.metadata import ChunkMap, Replica
from dfs.messages.operations import (
    AllocateChunks,
    CloneChunks,
    CommitWrite,
    DropReplicas,
    ReplaceChunk,
    SetAttributes,
    SetContents,
)
from dfs.rules.chunk.checksums import checksum
from dfs.rules.namespace.extents import DROPS_AT_ONCE, INDEX_END
from dfs.rules.namespace.records import key
from dfs.rules.namespace.tables import Tables
from master import tables as names
from master.chunks.missing_replicas import Lacks, MissingReplicas
from master.state import queries
from master.state.commands import ForgetDeletions, SetServer, TakeNumbers
from tests.master.state import invariants
from tests.master.state.machine_driver import Driver

FULL = ((1, 2, 3),)


def indexes(chunks: ChunkMap) -> list[int]:
    return [chunk.index for chunk in chunks.chunks]


def test_new_chunks_take_the_next_replicas_and_fresh_handles(machine: Driver) -> None:
    machine.command(SetServer(1, "one:1", "z"))
    inode = machine.file(b"f")
    answer = machine.perform(AllocateChunks(inode, 5, 2, (), ((1, 2), (2, 3))))
    first, second = answer.chunks
    assert (first.index, first.handle, first.version, first.generation) == (5, 1, 1, 0)
    assert first.replicas == (Replica(1, "one:1"), Replica(2, ""))
    assert first.cut_bytes is None
    assert (second.index, second.handle) == (6, 2)
    assert [r.server for r in second.replicas] == [2, 3]
    assert machine.chunks(inode) == answer
    assert queries.chunk_by_handle(machine.tables, 2) is not None
    invariants.check(machine.tables)


def test_chunks_that_are_there_are_answered_as_they_are(machine: Driver) -> None:
    inode = machine.file(b"f")
    before = machine.perform(AllocateChunks(inode, 1, 1, (), FULL))
    answer = machine.perform(AllocateChunks(inode, 0, 3, (), ((4,), (5,), (6,))))
    assert [r.server for c in answer.chunks for r in c.replicas] == [4, 1, 2, 3, 5]
    assert answer.chunks[1] == before.chunks[0]
    assert queries.counts(machine.tables).chunks == 3


def test_too_few_replicas_are_refused_and_the_number_may_be_tried_again(machine: Driver) -> None:
    inode = machine.file(b"f")
    refused = machine.submit(50, AllocateChunks(inode, 0, 2, (), FULL))
    assert isinstance(refused, Refused)
    assert refused.code == Code.UNAVAILABLE
    assert machine.chunks(inode).chunks == ()
    answer = machine.submit(50, AllocateChunks(inode, 0, 2, (), FULL * 2))
    assert indexes(answer) == [0, 1]


def test_allocations_that_cannot_be(machine: Driver) -> None:
    inode = machine.file(b"f")
    last = INDEX_END - 1
    for first, count, expected in [
        (-1, 1, "EINVAL"),
        (0, -1, "EINVAL"),
        (0, 5000, "EINVAL"),
        (last, 2, "EFBIG"),
        (2**64 - 1, 1, "EFBIG"),
    ]:
        replicas = FULL * max(count, 0)
        assert machine.fails(AllocateChunks(inode, first, count, (), replicas)) == expected
    for servers in ((), (1, 1), (-1,), (2**32,), tuple(range(17))):
        assert machine.fails(AllocateChunks(inode, 0, 1, (), (servers,))) == "EPROTO"
    assert machine.fails(AllocateChunks(ROOT_INODE, 0, 1, (), FULL)) == "EISDIR"
    assert machine.fails(AllocateChunks(4711, 0, 1, (), FULL)) == "ENOENT"
    assert indexes(machine.allocate(inode, last, 1)) == [last]


def test_allocated_bytes_follow_the_blocks_that_were_written(machine: Driver) -> None:
    inode = machine.file(b"f")
    assert machine.set(inode, size_bytes=10 * CHUNK_BYTES).allocated_bytes == 0
    machine.allocate(inode, 3, 1)
    assert machine.attributes(inode).allocated_bytes == 0
    machine.done(CommitWrite(inode, 10 * CHUNK_BYTES, ROOT, blocks=(3, 5, 0)))
    assert machine.attributes(inode).allocated_bytes == 5 * BLOCK_BYTES
    assert machine.set(inode, size_bytes=0).allocated_bytes == 0


def test_the_last_block_of_a_file_counts_as_far_as_the_file_goes(machine: Driver) -> None:
    inode = machine.file(b"f")
    machine.allocate(inode, 0, 1)
    machine.done(CommitWrite(inode, 1000, ROOT, blocks=(0, 1, 0)))
    assert machine.attributes(inode).allocated_bytes == 1024


# -- replicas


def test_failed_replicas_leave_the_set_and_raise_the_version(machine: Driver) -> None:
    inode = machine.file(b"f")
    machine.allocate(inode, 0, 1)
    answer = machine.perform(DropReplicas(inode, 0, 1, 1, (2, 9)))
    (chunk,) = answer.chunks
    assert (chunk.version, [r.server for r in chunk.replicas]) == (2, [1, 3])
    assert queries.replica_version(machine.tables, 1, 1) == 2
    assert queries.replica_version(machine.tables, 1, 2) is None
    assert machine.doomed(2, 10) == (1,)
    invariants.check(machine.tables)


def test_a_second_report_of_the_same_failure_changes_nothing(machine: Driver) -> None:
    inode = machine.file(b"f")
    machine.allocate(inode, 0, 1)
    first = machine.perform(DropReplicas(inode, 0, 1, 1, (2,)))
    before = machine.namespace()
    for operation in (
        DropReplicas(inode, 0, 1, 1, (2,)),
        DropReplicas(inode, 0, 1, 1, (3,)),
        DropReplicas(inode, 0, 99, 2, (3,)),
        DropReplicas(inode, 0, 1, 2, (9,)),
        DropReplicas(inode, 0, 1, 2, ()),
        DropReplicas(inode, 0, 1, 2, (1, 3)),
    ):
        assert machine.perform(operation) == first
    assert machine.perform(DropReplicas(inode, 7, 1, 2, (1,))).chunks == ()
    assert machine.namespace() == before


def test_deletions_are_remembered_until_they_are_done(machine: Driver) -> None:
    inode = machine.file(b"f")
    machine.allocate(inode, 0, 3, servers=2)
    machine.set(inode, size_bytes=0)
    assert machine.doomed(1, 2) == ()  # the file was empty: nothing to cut
    machine.done(CommitWrite(inode, 3 * CHUNK_BYTES, ROOT))
    machine.set(inode, size_bytes=0)
    assert machine.doomed(1, 2) == (1, 2)
    assert machine.doomed(1, 10) == (1, 2, 3)
    machine.command(ForgetDeletions(1, (1, 3, 77)))
    assert machine.doomed(1, 10) == (2,)
    assert machine.doomed(2, 10) == (1, 2, 3)
    assert machine.doomed(-1, 10) == ()


def lacks(tables: Tables, alive: tuple[int, ...]) -> Lacks:
    return MissingReplicas().lacks(queries.replica_sets(tables), alive)


def test_under_replicated_chunks_are_counted(machine: Driver) -> None:
    inode = machine.file(b"f")
    machine.allocate(inode, 0, 5)
    machine.perform(AllocateChunks(inode, 5, 1, (), ((4, 5),)))
    tables = machine.tables
    assert lacks(tables, (1, 2, 3, 4, 5)).lacking == 0
    assert lacks(tables, (1, 2, 4, 5)).lacking == 5
    assert lacks(tables, ()).lacking == 6


def test_last_copies_and_chunks_without_a_living_copy_are_told_apart(machine: Driver) -> None:
    inode = machine.file(b"f")
    machine.allocate(inode, 0, 5)
    machine.perform(AllocateChunks(inode, 5, 1, (), ((4, 5),)))
    machine.perform(AllocateChunks(inode, 6, 2, (), ((4,), (4,)), wanted=1))
    for alive, expected in (
        ((1, 2, 3, 4, 5), Lacks(0, 0, 0)),
        ((1, 2, 4), Lacks(6, 1, 0)),
        ((1, 4, 5), Lacks(5, 5, 0)),
        ((1, 2, 3), Lacks(3, 0, 3)),
        ((), Lacks(8, 0, 8)),
    ):
        assert lacks(machine.tables, alive) == expected


def test_a_chunk_for_which_servers_lacked_counts_as_under_replicated(machine: Driver) -> None:
    inode = machine.file(b"f")
    machine.perform(AllocateChunks(inode, 0, 1, (), ((1, 2),), wanted=3))
    assert lacks(machine.tables, (1, 2)).lacking == 1


# -- cuts


def test_truncate_inside_a_chunk_leaves_a_cut_pending(machine: Driver) -> None:
    inode = machine.file(b"f")
    machine.allocate(inode, 0, 2)
    machine.done(CommitWrite(inode, 2 * CHUNK_BYTES, ROOT))
    machine.set(inode, size_bytes=CHUNK_BYTES + 100)
    machine.set(inode, size_bytes=CHUNK_BYTES + 200)  # growing leaves it pending
    second = machine.chunks(inode).chunks[1]
    assert (second.generation, second.cut_bytes) == (1, 100)
    machine.set(inode, size_bytes=CHUNK_BYTES + 150)  # beyond the cut: zeros are there already
    second = machine.chunks(inode).chunks[1]
    assert (second.generation, second.cut_bytes) == (2, 100)
    machine.set(inode, size_bytes=CHUNK_BYTES)
    assert indexes(machine.chunks(inode)) == [0]
    assert machine.chunks(inode).chunks[0].cut_bytes is None
    invariants.check(machine.tables)


def test_a_commit_ends_the_cuts_that_it_names_unless_cut_again(machine: Driver) -> None:
    inode = machine.file(b"f")
    machine.allocate(inode, 0, 1)
    machine.done(CommitWrite(inode, 1000, ROOT))
    machine.set(inode, size_bytes=500)
    machine.done(CommitWrite(inode, 600, ROOT))
    assert machine.chunks(inode).chunks[0].cut_bytes == 500
    machine.set(inode, size_bytes=400)
    machine.done(CommitWrite(inode, 600, ROOT, cuts=(0, 1)))
    assert machine.chunks(inode).chunks[0].cut_bytes == 400
    machine.done(CommitWrite(inode, 600, ROOT, cuts=(0, 2, 7, 1)))
    chunk = machine.chunks(inode).chunks[0]
    assert (chunk.cut_bytes, chunk.generation) == (None, 2)


def test_a_chunk_is_fresh_until_a_commit_names_it(machine: Driver) -> None:
    inode = machine.file(b"f")
    first, second = machine.allocate(inode, 0, 2).chunks
    assert (first.fresh, second.fresh) == (True, True)
    machine.done(CommitWrite(inode, 10, ROOT))
    machine.done(CommitWrite(inode, 10, ROOT, written=(0, second.handle, 5, 1)))
    assert [c.fresh for c in machine.chunks(inode).chunks] == [True, True]
    machine.done(CommitWrite(inode, 10, ROOT, written=(0, first.handle)))
    assert [c.fresh for c in machine.chunks(inode).chunks] == [False, True]
    assert machine.fails(CommitWrite(inode, 10, ROOT, written=(0,))) == "EINVAL"


# -- growing


def test_a_file_that_grows_is_cut_at_its_old_end_first(machine: Driver) -> None:
    """A client may have written beyond it and died."""
    inode = machine.file(b"f")
    machine.allocate(inode, 0, 3)
    machine.done(CommitWrite(inode, 1000, ROOT))
    machine.set(inode, size_bytes=5 * CHUNK_BYTES)
    assert indexes(machine.chunks(inode)) == [0]
    first = machine.chunks(inode).chunks[0]
    assert (first.generation, first.cut_bytes) == (1, 1000)
    assert [h for h, _ in queries.deletions(machine.tables, 1, 10)] == [2, 3]
    machine.set(inode, size_bytes=6 * CHUNK_BYTES)
    assert machine.chunks(inode).chunks == (first,)
    invariants.check(machine.tables)


def test_an_empty_file_that_grows_has_no_chunks(machine: Driver) -> None:
    inode = machine.file(b"f")
    machine.allocate(inode, 0, 2)
    machine.set(inode, size_bytes=1000)
    assert machine.chunks(inode).chunks == ()


def test_a_tail_that_may_be_of_use_is_kept(machine: Driver) -> None:
    inode = machine.file(b"f")
    before = machine.allocate(inode, 0, 2).chunks
    machine.done(CommitWrite(inode, 1000, ROOT))
    machine.set(inode, size_bytes=2000, keep_tail=True)
    assert machine.chunks(inode).chunks == before
    machine.set(inode, size_bytes=500, keep_tail=True)  # that is a cut, all the same
    assert machine.chunks(inode).chunks[0].cut_bytes == 500
    assert indexes(machine.chunks(inode)) == [0]


def test_growing_only_leaves_a_longer_file_alone(machine: Driver) -> None:
    inode = machine.file(b"f")
    machine.allocate(inode, 0, 1)
    machine.done(CommitWrite(inode, 1000, ROOT))
    before = machine.attributes(inode)
    for size in (0, 999, 1000):
        after = machine.set(inode, size_bytes=size, grow_only=True)
        assert (after.size_bytes, after.data_version) == (1000, before.data_version)
        assert after.mtime_ns == before.mtime_ns
    assert machine.chunks(inode).chunks[0].cut_bytes is None
    assert machine.set(inode, size_bytes=1001, grow_only=True).size_bytes == 1001
    assert machine.chunks(inode).chunks[0].cut_bytes == 1000


# -- large truncates


def huge_file(machine: Driver, chunks: int) -> int:
    inode = machine.file(b"huge")
    for first in range(0, chunks, 1000):
        machine.allocate(inode, first, min(1000, chunks - first))
    machine.done(CommitWrite(inode, chunks * CHUNK_BYTES, ROOT))
    return inode


def test_a_huge_truncate_goes_in_bounded_steps_from_the_end(machine: Driver) -> None:
    inode = huge_file(machine, 2 * DROPS_AT_ONCE + 500)
    operation = SetAttributes(inode, ROOT, size_bytes=100 * CHUNK_BYTES + 1, mode=0o400)
    sizes: list[int] = []
    while len(sizes) < 5:
        attributes = machine.perform(operation)
        sizes.append(attributes.size_bytes)
        left = -(-sizes[-1] // CHUNK_BYTES)
        assert indexes(machine.chunks(inode)) == list(range(left))
        invariants.check(machine.tables)
        if sizes[-1] == operation.size_bytes:
            break
        assert stat.S_IMODE(attributes.mode) == 0o644, "the rest waits for the size"
    assert sizes == [
        (DROPS_AT_ONCE + 500) * CHUNK_BYTES,
        500 * CHUNK_BYTES,
        100 * CHUNK_BYTES + 1,
    ]
    assert stat.S_IMODE(machine.attributes(inode).mode) == 0o400
    assert queries.counts(machine.tables).chunks == 101
    assert machine.doomed(1, 1) == (102,)


def test_holes_cost_a_huge_truncate_nothing(machine: Driver) -> None:
    inode = machine.file(b"f")
    few, many = 10, DROPS_AT_ONCE + 1
    machine.allocate(inode, 0, many)
    machine.done(CommitWrite(inode, many * CHUNK_BYTES, ROOT))
    for index in range(few):
        at = (index + 1) * 2**30
        machine.allocate(inode, at, 1)
        machine.done(CommitWrite(inode, (at + 1) * CHUNK_BYTES, ROOT))
    steps = 1
    while machine.perform(SetAttributes(inode, ROOT, size_bytes=0)).size_bytes:
        steps += 1
    assert steps <= 3
    assert queries.counts(machine.tables).chunks == 0


def test_what_lies_beyond_the_end_goes_in_steps_before_a_file_grows(machine: Driver) -> None:
    inode = machine.file(b"f")
    machine.allocate(inode, 1, DROPS_AT_ONCE + 1)  # by a client that died before it wrote
    operation = SetAttributes(inode, ROOT, size_bytes=10 * CHUNK_BYTES)
    assert machine.perform(operation).size_bytes == 0
    assert machine.perform(operation).size_bytes == 10 * CHUNK_BYTES
    assert machine.chunks(inode).chunks == ()
    invariants.check(machine.tables)


def test_any_sequence_of_truncates_and_allocations_shows_what_a_plain_map_would(
    machine: Driver,
) -> None:
    """Against a set of indexes, small and large, with reaping at any time."""
    choose = random.Random(1)
    inode, model = machine.file(b"f"), set[int]()
    for _ in range(150):
        step = choose.randrange(4)
        at = choose.randrange(1500)
        if step == 0:
            machine.set(inode, size_bytes=at * CHUNK_BYTES)
            model = {index for index in model if index < at}
        elif step < 3:
            count = choose.randrange(1, 400)
            machine.allocate(inode, at, count)
            machine.done(CommitWrite(inode, (at + count) * CHUNK_BYTES, ROOT))
            model |= set(range(at, at + count))
        else:
            machine.reap(choose.randrange(1, 200))
        assert indexes(machine.chunks(inode)) == sorted(model)
    invariants.check(machine.tables)


def test_a_chunk_that_the_map_has_lost_is_an_error_and_no_hole(machine: Driver) -> None:
    inode = machine.file(b"f")
    machine.allocate(inode, 0, 2)
    machine.tables.delete(names.CHUNKS, key(1))
    with pytest.raises(Failure, match=r"chunk 1 .* not in the chunk map") as caught:
        machine.chunks(inode)
    assert caught.value.errno == errno.EIO
    assert indexes(machine.chunks(inode, 1)) == [1]
    assert machine.fails(AllocateChunks(inode, 0, 3, (), FULL)) == "EIO"


def test_chunks_are_known_by_handle_for_as_long_as_a_file_has_them(machine: Driver) -> None:
    inode = machine.file(b"f")
    machine.allocate(inode, 0, 5)
    machine.done(CommitWrite(inode, 5 * CHUNK_BYTES, ROOT))
    assert queries.replica_version(machine.tables, 5, 1) == 1
    machine.set(inode, size_bytes=0)
    assert queries.replica_version(machine.tables, 5, 1) is None
    assert queries.replica_version(machine.tables, 2**64, 1) is None


# -- shared chunks


def test_a_shared_chunk_lives_as_long_as_somebody_has_it(machine: Driver) -> None:
    source, clone = machine.file(b"f"), machine.file(b"g")
    machine.allocate(source, 0, 2)
    machine.done(CommitWrite(source, 2 * CHUNK_BYTES, ROOT, blocks=(0, 5, 0, 1, 6, 0)))
    before = machine.attributes(source)
    machine.perform(CloneChunks(source, clone, 0, 1, 2, 3 * CHUNK_BYTES, ROOT))
    assert machine.attributes(source).data_version == before.data_version  # it has the same bytes
    assert machine.attributes(clone).allocated_bytes == 11 * BLOCK_BYTES
    shared = machine.chunks(clone).chunks
    assert [(c.index, c.handle, c.shared) for c in shared] == [(1, 1, True), (2, 2, True)]
    machine.remove(b"f")
    machine.reap()
    assert [c.shared for c in machine.chunks(clone).chunks] == [True, True]  # for good
    assert machine.doomed(1) == ()
    machine.remove(b"g")
    machine.reap()
    assert machine.doomed(1) == (1, 2)
    invariants.check(machine.tables)


def test_a_copy_takes_the_place_of_a_shared_chunk_once(machine: Driver) -> None:
    source, clone = machine.file(b"f"), machine.file(b"g")
    machine.allocate(source, 0, 1)
    machine.done(CommitWrite(source, 100, ROOT, blocks=(0, 1, 0)))
    machine.perform(CloneChunks(source, clone, 0, 0, 1, 100, ROOT))
    taken = machine.command(TakeNumbers(2, handles=True))
    copy = ReplaceChunk(clone, 0, 1, 1, taken.first, (1, 2, 3), 3, 1)
    (found,) = machine.perform(copy).chunks
    assert (found.handle, found.shared, found.fresh) == (taken.first, False, False)
    late = ReplaceChunk(clone, 0, 1, 1, taken.first + 1, (1, 2, 3), 3, 1)
    assert machine.perform(late).chunks[0].handle == taken.first
    assert machine.fails(ReplaceChunk(clone, 0, found.handle, 1, 99, (1, 2, 3), 3, 1)) == "EINVAL"
    invariants.check(machine.tables)


def test_clones_that_cannot_be(machine: Driver) -> None:
    inode, small = machine.file(b"f"), machine.file(b"small")
    machine.allocate(inode, 0, 3)
    machine.done(SetContents(small, b"x", 1, checksum(b"x"), ROOT))
    for operation, expected in (
        (CloneChunks(inode, inode, 0, 1, 2, 0, ROOT), "EINVAL"),  # into itself
        (CloneChunks(small, inode, 0, 0, 1, 0, ROOT), "EOPNOTSUPP"),
        (CloneChunks(inode, ROOT_INODE, 0, 0, 1, 0, ROOT), "EISDIR"),
        (CloneChunks(inode, 99, 0, 0, 1, 0, ROOT), "ENOENT"),
        (CloneChunks(inode, inode, 0, INDEX_END, 1, 0, ROOT), "EFBIG"),
    ):
        assert machine.fails(operation) == expected
