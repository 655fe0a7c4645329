"""Random histories of the state machine, with a full copy of the rows for each snapshot."""

import stat
from collections import Counter
from collections.abc import Callable
from random import Random
from typing import Any

from dfs.layout import CHUNK_BYTES, ROOT_INODE
from dfs.messages import operations as ops
from dfs.messages.common import ROOT
from dfs.messages.metadata import Numbered
from dfs.messages.snapshots import Snapshot
from dfs.messages.trash import How
from dfs.rules.chunk.checksums import checksum
from dfs.rules.namespace.records import Extent, Inode, decode_entry, key, key_number, range_of
from dfs.rules.namespace.tables import DENTRIES, EXTENTS, INODES, ROW_TABLES, Readable
from master.check.past import starting_with
from master.state import commands, queries, snapshots, trash
from master.state.records import Chunk
from master.state.snapshots import past
from master.state.snapshots.past import AsOf, Old
from master.tables import CHUNKS
from tests.master.state.machine_driver import SESSION, Driver

Copy = dict[tuple[str, bytes], bytes]
NAMES = (b"a", b"a\1", b"ab", b"b\xff")  # some begin with others


def walked(tables: Readable) -> Copy:
    """Return all rows that the root leads to."""
    found: Copy = {}
    due = [ROOT_INODE]
    for inode in due:
        for table in ROW_TABLES:
            rows = list(tables.scan(table, *range_of(inode)))
            found.update(((table, at), value) for at, value in rows)
            if table == DENTRIES:
                due += [decode_entry(value)[0] for _, value in rows]
    return found


class Snapshotting(Driver):
    """A state machine with snapshots. `copies` is what each must contain."""

    def __init__(self) -> None:
        super().__init__()
        self.command(commands.RaiseLevel(snapshots.LEVEL))
        self.copies: dict[int, Copy] = {}

    def take(self, name: bytes = b"") -> int:
        taken = self.command(commands.TakeSnapshot(name or b"%d" % self.now_ns, 0, 0))
        assert isinstance(taken, Snapshot), taken
        self.command(commands.ShowSnapshot(taken.number))
        self.copies[taken.number] = walked(self.tables)
        return taken.number

    def drop(self, number: int) -> None:
        self.command(commands.DropSnapshot(number))
        del self.copies[number]

    def sweep(self) -> None:
        while next(snapshots.deleting(self.tables), 0):
            self.command(commands.SweepPast(1000))

    def store(self, inode: int, data: bytes) -> None:
        self.perform(ops.SetContents(inode, data, len(data), checksum(data), ROOT))

    def written(self, name: bytes, parent: int = ROOT_INODE) -> int:
        """Create a file with a chunk."""
        inode = self.file(name, parent)
        self.allocate(inode, 0, 1)
        self.done(ops.CommitWrite(inode, 1000, ROOT, blocks=(0, 1, 0)))
        return inode

    def forget_trash(self) -> None:
        self.command(commands.ForgetLost(trash.ending(self.tables, 2**63 - 1, 10**6), True))
        self.reap()

    def records(self) -> list[Old]:
        return [Old.decode(at) for at, _ in starting_with(self.tables, past.PAST)]

    def check_snapshots(self) -> None:
        """Each snapshot must have its rows, by `scan` and by `get`, and no others."""
        rows = dict.fromkeys((old.table, old.row_key) for old in self.records())
        for number, copy in self.copies.items():
            then = AsOf(self.tables, number)
            assert walked(then) == copy, f"snapshot {number}"
            for table, at in (*rows, *copy):
                if (INODES, at[:8]) in copy:
                    assert then.get(table, at) == copy.get((table, at)), f"snapshot {number}"

    def check_references(self) -> None:
        """Each chunk counts the extents of the present and of the past."""
        values = [value for _, value in self.tables.scan(EXTENTS)]
        for at, stored in starting_with(self.tables, past.PAST):
            if Old.decode(at).table == EXTENTS and (value := past.value_of(stored)):
                values.append(value)
        chunks = (Chunk.decode(value) for _, value in self.tables.scan(CHUNKS))
        counted = Counter(Extent.decode(value).handle for value in values)
        assert {chunk.handle: chunk.references for chunk in chunks} == counted

    def check_nothing_is_wasted(self) -> None:
        """After a sweep, every old row beside inodes is one that some snapshot has."""
        needed = {pair for copy in self.copies.values() for pair in copy.items()}
        for at, stored in starting_with(self.tables, past.PAST):
            old, value = Old.decode(at), past.value_of(stored)
            if old.table != INODES and value is not None:
                assert ((old.table, old.row_key), value) in needed, old


class History(Snapshotting):
    """Takes random steps. Many operations are refused, which does no harm."""

    def __init__(self, seed: int) -> None:
        super().__init__()
        self.random = Random(seed)
        first = self.command(commands.TakeNumbers(1000)).first
        self._reserved = list(range(first, first + 1000))
        steps: dict[Callable[[], object], int] = {
            self._create: 8,
            self._link: 3,
            self._remove: 6,
            self._rename: 3,
            self._change: 8,
            self._write: 4,
            self._copy_chunk: 2,
            self._reap: 3,
            self._restore: 5,
            self._forget: 1,
            self.take: 5,
            self._drop: 3,
            self._sweep: self.random.choice((1, 6)),
        }
        self._steps, self._weights = list(steps), list(steps.values())

    def step(self) -> None:
        self.now_ns += self.random.choice((0, 0, 3600 * 10**9))  # so the trash keeps some names
        self.random.choices(self._steps, self._weights)[0]()

    def _some(self, kind: int = 0) -> int:
        """Return an inode of that kind, with or without a name."""
        rows = self.tables.scan(INODES)
        found = [at for at, row in rows if kind in (0, stat.S_IFMT(Inode.mode_of(row)))]
        return key_number(self.random.choice(found or [key(ROOT_INODE)]))

    def _writable(self) -> int:
        """Return a file, but not the trash's copy of truncated contents: nobody can open that."""
        file = self._some(stat.S_IFREG)
        lost = (trash.find(self.tables, at) for at in trash.ending(self.tables, 2**63 - 1, 10**6))
        is_copy = any(one.inode == file and one.how == How.EMPTIED for one in lost)
        return ROOT_INODE if is_copy else file

    def _place(self) -> tuple[int, bytes]:
        return self._some(stat.S_IFDIR), self.random.choice(NAMES)

    def _entry(self) -> tuple[int, bytes]:
        at = self.random.choice([at for at, _ in self.tables.scan(DENTRIES)] or [key(ROOT_INODE)])
        return key_number(at), at[8:]

    def _one_of(self, *operations: ops.Operation, number: int = 0) -> None:
        self.sequence += 1
        numbered = Numbered(self.sequence, self.random.choice(operations), number=number)
        self.command(commands.ApplyOperations(SESSION, self.sequence, (numbered,)))

    def _create(self) -> None:
        parent, name = self._place()
        self._one_of(
            *[ops.Create(parent, name, 0o644, True, ROOT)] * 3,
            ops.Create(parent, b"", 0o644, True, ROOT, nameless=True),
            ops.MakeDirectory(parent, name, 0o755, ROOT),
            ops.MakeSymlink(parent, name, b"target", ROOT),
            number=self.random.choice((0, self._reserved.pop())),
        )

    def _link(self) -> None:
        inode, place = self._some(stat.S_IFREG), self._place()
        is_open = not trash.is_kept(self.tables, inode)  # only an open file gets a first name
        self.perform(ops.MakeLink(inode, *place, ROOT, first=is_open))

    def _remove(self) -> None:
        self.perform(ops.RemoveDirectory(*(entry := self._entry()), ROOT))
        self.perform(ops.Unlink(*entry, ROOT))

    def _rename(self) -> None:
        self._one_of(*(ops.Rename(*self._entry(), *self._place(), how, ROOT) for how in (0, 2)))

    def _change(self) -> None:
        inode, file, data = self._some(), self._writable(), self.random.randbytes(5)
        name = b"user." + self.random.choice(NAMES)
        size_bytes = self.random.choice((0, 3, CHUNK_BYTES, CHUNK_BYTES + 7))
        self._one_of(
            ops.SetXattr(inode, name, data, 0, ROOT),
            ops.RemoveXattr(inode, name, ROOT),
            ops.SetAttributes(inode, ROOT, mode=self.random.randrange(0o1000)),
            ops.SetAttributes(file, ROOT, size_bytes=size_bytes),
            ops.SetContents(file, data, len(data), checksum(data), ROOT),
            ops.CloneChunks(file, self._writable(), 0, 0, 1, CHUNK_BYTES, ROOT),
        )

    def _write(self) -> None:
        file, index = self._writable(), self.random.randrange(2)
        self.perform(ops.AllocateChunks(file, index, 1, (), ((1, 2, 3),)))
        self.perform(ops.CommitWrite(file, (index + 1) * CHUNK_BYTES, ROOT, blocks=(index, 1, 0)))

    def _copy_chunk(self) -> None:
        for at, value in self._sample(list(self.tables.scan(EXTENTS))):
            old, place = Extent.decode(value), (key_number(at), key_number(at, 8))
            self.perform(ops.ReplaceChunk(*place, old.handle, old.generation, 0, (1, 2), 2, 1))

    def _sample(self, items: list[Any]) -> list[Any]:
        return self.random.sample(items, min(1, len(items)))

    def _reap(self) -> None:
        orphans = queries.orphans(self.tables, 100)
        some = tuple(inode for inode in orphans if self.random.random() < 0.7)
        self.command(commands.ReapOrphans(some, self.random.choice((1, 2, 100))))

    def _lost(self) -> list[bytes]:
        return self._sample(list(trash.ending(self.tables, 2**63 - 1, 100)))

    def _restore(self) -> None:
        for at in self._lost():
            lost = key_number(at), at[8:-9], key_number(at, len(at) - 8)
            self.command(commands.RestoreName(*lost, *self._place(), ROOT, True))

    def _forget(self) -> None:
        self.command(commands.ForgetLost(tuple(self._lost()), True))

    def _drop(self) -> None:
        for number in self._sample(list(self.copies)):
            self.drop(number)

    def _sweep(self) -> None:
        self.command(commands.SweepPast(self.random.choice((1, 3, 100))))

    def remove_all_files(self) -> None:
        while next(self.tables.scan(DENTRIES), None):
            self._remove()
        self.forget_trash()
