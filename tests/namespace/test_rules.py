"""What holds of every operation: whoever runs the rules, master or client, counts on it."""

import random
import stat
import typing
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
import trio

from dfs.config import Raft
from dfs.errors import Failure
from dfs.layout import CHUNK_BYTES, ROOT_INODE
from dfs.messages.common import ROOT, Attributes, Refused
from dfs.messages.operations import CommitWrite, Operation
from dfs.messages.snapshots import Schedule, SetAccess, SetSchedule
from dfs.rules.namespace import extents
from dfs.rules.namespace.operations import RULES
from dfs.rules.namespace.records import Inode, key, key_number, new_root
from dfs.rules.namespace.rows import Changes, Rows, write
from dfs.rules.namespace.tables import INODES, ROW_TABLES, Tables
from dfs.runtime.real import RealEnv
from master.state import commands, trash
from master.store import Store
from tests.master.state.machine_driver import SESSION, Driver
from tests.master.state.memory_tables import MemoryTables
from tests.namespace.random_operations import random_operation

FIRST_NUMBER = ROOT_INODE + 1


class Missing(Exception):
    """A row that is not held here."""


class Held:
    """Rows as a client may hold them: nothing but rows, and at one point one that is missing."""

    def __init__(self, tables: Tables, missing_at: int = -1) -> None:
        self._tables, self._missing_at = tables, missing_at
        self.reads = 0

    def get(self, table: str, key: bytes) -> bytes | None:
        self._read(table)
        return self._tables.get(table, key)

    def scan(
        self, table: str, start: bytes = b"", end: bytes | None = None
    ) -> Iterator[tuple[bytes, bytes]]:
        self._read(table)
        return self._tables.scan(table, start, end)

    def _read(self, table: str) -> None:
        assert table in ROW_TABLES, f"the rules read {table}"
        self.reads += 1
        if self.reads - 1 == self._missing_at:
            raise Missing

    def put(self, table: str, key: bytes, value: bytes) -> None:
        raise AssertionError("the rules write to the tables themselves")

    def delete(self, table: str, key: bytes) -> None:
        raise AssertionError("the rules write to the tables themselves")


class Runner:
    """A file system of rows alone, changed by one operation after the other."""

    def __init__(self, tables: Tables) -> None:
        self.tables = tables
        self.now_ns, self.next_number = 1_000, FIRST_NUMBER
        tables.put(INODES, key(ROOT_INODE), new_root(self.now_ns).encode())

    def work_out(self, operation: Operation, held: Held | None = None) -> tuple[object, Changes]:
        """What the operation answers and changes; nothing is written."""
        rows = Rows(held or Held(self.tables), self.now_ns, self.next_number)
        try:
            return RULES[type(operation)](rows, operation), rows.changes()
        except Failure as refusal:
            return (refusal.errno, refusal.message), {}

    def perform(self, operation: Operation) -> object:
        """What it answers. New files get some chunks, for truncates to find."""
        answer, changes = self.work_out(operation)
        write(self.tables, changes)
        if isinstance(answer, Attributes) and stat.S_ISREG(answer.mode) and not answer.size_bytes:
            rows = Rows(self.tables, self.now_ns)
            if not extents.between(rows, answer.inode, 0, 3):
                for index in range(3):
                    extents.add(rows, rows.inode(answer.inode), index, 10 * answer.inode + index)
                write(self.tables, rows.changes())
        self.now_ns += 1
        self.next_number += key(self.next_number) in changes.get(INODES, {})
        return answer


def operations(seed: int, count: int) -> Iterator[Operation]:
    choose = random.Random(seed)
    while count:
        operation = random_operation(choose)
        if type(operation) in RULES:
            yield operation
            count -= 1


def test_over_lmdb_and_in_memory_the_same_operations_make_the_same_rows(tmp_path: Path) -> None:
    env = RealEnv("test")
    store = Store.open(env, str(tmp_path / "state.mdb"), Raft())
    durable, memory = Runner(store), Runner(MemoryTables())
    done = 0
    for step, operation in enumerate(operations(1, 3500)):
        answer = memory.perform(operation)
        assert durable.perform(operation) == answer, operation
        done += type(answer) is not tuple
        if step % 100 == 0:
            trio.run(store.flush, env)
    trio.run(store.flush, env)
    assert done > 400
    for table in ROW_TABLES:
        assert list(store.scan(table)) == list(memory.tables.scan(table)), table
    store.close()


def test_an_operation_that_misses_a_row_has_changed_nothing_and_can_be_run_again() -> None:
    runner = Runner(MemoryTables())
    missed = 0
    for operation in operations(2, 600):
        whole = Held(runner.tables)
        expected = runner.work_out(operation, whole)
        for at in range(whole.reads):
            with pytest.raises(Missing):
                runner.work_out(operation, Held(runner.tables, missing_at=at))
            missed += 1
        assert runner.work_out(operation) == expected
        runner.perform(operation)
    assert missed > 800


def test_whatever_changes_of_an_inode_changes_its_own_row() -> None:
    """Clients find out from these rows alone whose business an operation is."""
    runner = Runner(MemoryTables())
    for operation in operations(3, 3000):
        rows = Rows(runner.tables, runner.now_ns, runner.next_number)
        with suppress(Failure):
            RULES[type(operation)](rows, operation)
            touched = {key(inode.number) for inode in rows.touched()}
            changed = {row_key[:8] for found in rows.changes().values() for row_key in found}
            assert touched == changed, operation
        runner.perform(operation)


# -- what a cluster does by itself does not show in the rows

OF_OPERATIONS = commands.ApplyOperations
OF_REPAIRS = (
    commands.MendRecords,
    commands.AdjustInode,
    commands.AttachInode,
    commands.AdjustCounts,
)
OF_READS = commands.NoteAccesses  # a time that nobody relies on
OF_RECOVERY = (commands.AdoptReplicas, commands.EndRecovery)
OF_DEAD_CLIENTS = commands.CloseEnd  # they had changed the file, and told it to chunkservers
OF_TRASH = (commands.RestoreName, commands.WakeKept, commands.EvictLost)  # see its own tests
OF_UPGRADES = commands.RaiseLevel


def housekeeping(machine: Driver) -> list[object]:
    """One of every other command, each of which finds something to do."""
    return [
        commands.BeginSession(SESSION + 1, "another"),
        commands.NoteSilence(SESSION + 1, True),
        commands.TakeNumbers(10),
        commands.EndSession(SESSION + 1),
        commands.ReapOrphans(tuple(range(1, 100)), 1000),
        commands.SetServer(1, "one:1", "z"),
        commands.NoteEpochs(1, (("a directory", 7),)),
        commands.ForgetDeletions(1, tuple(range(1, 100))),
        commands.ChangeReplicas(
            tuple(commands.ReplicaChange(handle, 1, (4, 5)) for handle in range(1, 100))
        ),
        commands.RaiseCopies(5, tuple(range(1, 100))),
        commands.SetMode(1, "", 1, 0),
        commands.StrikeServer(1),
        commands.KeepLost(1, 7),
        commands.SetFeed(True),
        commands.IndexNames(100),
        commands.OddNamesFlagged(),
        commands.PruneFeed(()),
        commands.ForgetLost(trash.ending(machine.tables, 1 << 62, 100)),
        SetSchedule(Schedule(3600, 2)),
        SetAccess(True),
        commands.TakeSnapshot(b"one", 0, 0),
        commands.ShowSnapshot(1),
        commands.DropSnapshot(1),
        commands.SweepPast(100),
    ]


def living_rows(machine: Driver) -> dict[tuple[str, bytes], bytes]:
    """All rows of inodes that have a name."""
    tables = machine.tables
    living = {k for k, value in tables.scan(INODES) if Inode.links_of(value)}
    return {(t, k): v for t in ROW_TABLES for k, v in tables.scan(t) if k[:8] in living}


def test_only_operations_repairs_and_recovery_change_rows_of_what_has_a_name() -> None:
    machine = Driver()
    machine.command(commands.RaiseLevel(trash.LEVEL))
    for operation in operations(3, 300):
        machine.perform(operation)
    lost = machine.file(b"lost")
    machine.now_ns += 10**15
    machine.remove(b"lost")
    assert trash.leads_to(machine.tables, lost)
    kept, gone = machine.file(b"kept"), machine.file(b"gone")
    for inode in (kept, gone):
        machine.allocate(inode, 0, 5)
        machine.perform(CommitWrite(inode, 5 * CHUNK_BYTES, ROOT))
    machine.set(kept, size_bytes=CHUNK_BYTES)
    machine.remove(b"gone")
    tried = housekeeping(machine)
    for command in tried:
        rows, everything = living_rows(machine), machine.tables.copy()
        assert not isinstance(machine.command(command), Refused), command
        assert machine.tables.copy() != everything, f"{command} found nothing to do"
        assert living_rows(machine) == rows, command
    assert key_number(key(gone)) not in {key_number(k) for k, _ in machine.tables.scan(INODES)}
    of_others = {OF_OPERATIONS, OF_READS, OF_DEAD_CLIENTS, *OF_TRASH, OF_UPGRADES}
    known = {*of_others, *OF_REPAIRS, *OF_RECOVERY, *map(type, tried)}
    assert known == set(typing.get_args(commands.Command)), "a new command belongs here, too"
