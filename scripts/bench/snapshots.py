#!/usr/bin/env python3
"""What snapshots cost a master, in processor time.

    snapshots.py [--files 1000000] [--snapshots 1000] [--changes 100]

Runs the state machine on the real store in one process, without Raft and network. The files are
empty, 1,000 to a directory, and are written in bulk. A change is a chmod of a random file; 100 of
them are one log entry. Their time includes writing the store.
"""

import argparse
import stat
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from random import Random
from typing import Any

from dfs.config import Raft
from dfs.layout import ROOT_INODE
from dfs.messages.common import ROOT, Attributes, Refused
from dfs.messages.metadata import Numbered
from dfs.messages.operations import MakeDirectory, SetAttributes
from dfs.net.rpc.codec import encode
from dfs.rules.namespace import queries, records
from dfs.rules.namespace.records import key, key2
from dfs.rules.namespace.tables import DENTRIES, DIRINDEX, INODES, Readable
from dfs.runtime import WriteBatch
from dfs.runtime.real import RealEnv
from master.state import StateMachine, commands, snapshots
from master.state.snapshots import past
from master.store import Store

PER_DIRECTORY, PER_ENTRY, SESSION = 1000, 100, 1
LOOKUPS, LISTINGS, CHANGES, SWEPT = 30_000, 100, 10_000, 1000


@contextmanager
def measured(what: str, count: int) -> Iterator[None]:
    """Print the processor time for each of `count` steps."""
    begun_s = time.process_time()
    yield
    print(f"{what:58}{(time.process_time() - begun_s) / count * 1e6:10.1f} µs", flush=True)


class Bench:
    """A master's state with many files."""

    def __init__(self, directory: str) -> None:
        self.env, self.random = RealEnv("bench"), Random(1)
        self.store = Store.open(self.env, f"{directory}/state.mdb", Raft())
        self.machine, self.sequence = StateMachine(self.store), 0
        self.directories: list[int] = []
        self.files: list[int] = []
        self.apply(commands.BeginSession(SESSION, "bench"))
        self.apply(commands.RaiseLevel(snapshots.LEVEL))

    def apply(self, command: object) -> Any:
        batch = commands.CommandBatch(time.time_ns(), (encode(command),))
        [answer] = self.machine.apply(encode(batch))
        assert not isinstance(answer, Refused), answer
        if self.store.full:
            self.flush()
        return answer

    def flush(self) -> None:
        self.store.flush_now(self.env)

    def perform(self, operations: Sequence[Any]) -> Attributes:
        first, self.sequence = self.sequence + 1, self.sequence + len(operations)
        numbered = tuple(Numbered(*pair) for pair in enumerate(operations, first))
        answer = self.apply(commands.ApplyOperations(SESSION, first, numbered)).answers[-1]
        assert isinstance(answer, Attributes), answer
        return answer

    def fill(self, directories: int) -> None:
        for number in range(directories):
            made = self.perform([MakeDirectory(ROOT_INODE, b"%d" % number, 0o755, ROOT)])
            self.directories.append(made.inode)
        firsts = [self.apply(commands.TakeNumbers(PER_DIRECTORY)).first for _ in self.directories]
        self.apply(commands.AdjustCounts(inodes=directories * PER_DIRECTORY))
        self.flush()
        for directory, first in zip(self.directories, firsts, strict=True):
            self.files += range(first, first + PER_DIRECTORY)
            self.store.write_now(self._rows(directory, first))

    def _rows(self, directory: int, first: int) -> WriteBatch:
        batch, parent = WriteBatch(), queries.inode_record(self.store, directory)
        file = records.new_inode(0, stat.S_IFREG | 0o644, 0, 0, time.time_ns())
        file.nlink = 1
        for place in range(PER_DIRECTORY):
            inode, name, cookie = first + place, b"file-%d" % place, parent.next_cookie + place
            batch.put(INODES, key(inode), file.encode())
            batch.put(DENTRIES, key(directory) + name, records.encode_entry(inode, cookie))
            batch.put(DIRINDEX, key2(directory, cookie), records.encode_index(inode, name))
        parent.entries, parent.next_cookie = PER_DIRECTORY, parent.next_cookie + PER_DIRECTORY
        batch.put(INODES, key(directory), parent.encode())
        return batch

    def some(self, count: int) -> list[int]:
        return self.random.sample(self.files, min(count, len(self.files)))

    def change(self, files: list[int]) -> None:
        for at in range(0, len(files), PER_ENTRY):
            some = files[at : at + PER_ENTRY]
            self.perform([SetAttributes(file, ROOT, mode=0o600) for file in some])

    def take(self) -> int:
        name = b"%d" % snapshots.catalog(self.store).last
        number: int = self.apply(commands.TakeSnapshot(name, 0, 0)).number
        return number

    # -- measuring

    def time_changes(self, what: str, files: list[int]) -> None:
        self.flush()
        with measured(what, len(files)):
            self.change(files)
            self.flush()

    def time_reads(self, tables: Readable, where: str) -> None:
        self.flush()
        random = Random(2)
        directories = random.choices(self.directories, k=LOOKUPS)
        names = [b"file-%d" % random.randrange(PER_DIRECTORY) for _ in directories]
        with measured(f"look-up, {where}", LOOKUPS):
            for directory, name in zip(directories, names, strict=True):
                queries.lookup(tables, directory, name)
        with measured(f"listing, for each entry, {where}", LISTINGS * PER_DIRECTORY):
            for directory in directories[:LISTINGS]:
                queries.read_directory(tables, directory, 2, PER_DIRECTORY)

    def time_sweep(self, what: str, numbers: Sequence[int]) -> None:
        held = sum(1 for number in numbers for _ in past.held_by(self.store, number))
        self.flush()
        with measured(f"sweep, for each of {held} rows, {what}", max(1, held)):
            for number in numbers:
                self.apply(commands.DropSnapshot(number))
            while next(snapshots.deleting(self.store), 0):
                self.apply(commands.SweepPast(SWEPT))
            self.flush()


def run(bench: Bench, count: int, changes: int) -> None:
    bench.change(bench.some(CHANGES))  # so the file has free pages, as one in use does
    bench.time_reads(bench.store, "no snapshot, first pass")
    bench.time_reads(bench.store, "no snapshot")
    bench.time_changes("change, no snapshot", bench.some(CHANGES))
    taken, taking_s = [], 0.0
    for _ in range(count):
        begun_s = time.process_time()
        taken.append(bench.take())
        taking_s += time.process_time() - begun_s
        bench.change(bench.some(changes))
    print(f"{'TakeSnapshot':58}{taking_s / count * 1e6:10.1f} µs")
    bench.time_reads(bench.store, f"the present, {count} snapshots")
    bench.time_reads(past.AsOf(bench.store, taken[0]), "the oldest snapshot")
    newest, files = bench.take(), bench.some(CHANGES)
    bench.time_changes("first change after a snapshot", files)
    bench.time_changes("second change after a snapshot", files)
    bench.time_sweep("newest snapshot", [newest])
    bench.time_sweep("all others", taken)
    bench.time_changes("change, no snapshot any more", bench.some(CHANGES))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--files", type=int, default=1_000_000)
    parser.add_argument("--snapshots", type=int, default=1000)
    parser.add_argument("--changes", type=int, default=100, help="between two snapshots")
    options = parser.parse_args()
    if options.files < PER_DIRECTORY or not 0 < options.snapshots < snapshots.SNAPSHOTS_MAX:
        most = snapshots.SNAPSHOTS_MAX - 1
        parser.error(f"give at least {PER_DIRECTORY} files, and from 1 to {most} snapshots")
    with tempfile.TemporaryDirectory(prefix="dfs-snapshots-") as directory:
        bench = Bench(directory)
        try:
            bench.fill(options.files // PER_DIRECTORY)
            run(bench, options.snapshots, max(0, options.changes))
        finally:
            bench.store.close()


if __name__ == "__main__":
    main()
