"""New small files are not tried one by one, and damage to the feed still keeps them out."""

from __future__ import annotations

import pytest

from dfs.chunk.checksums import checksum
from dfs.errors import Code, Failure
from dfs.layout import ROOT_INODE
from dfs.messages.common import ROOT
from dfs.messages.metadata import Numbered
from dfs.messages.operations import AllocateChunks, Create, CreateSmallFile, SetContents
from dfs.namespace.records import key
from dfs.upgrade.levels import SYNC
from master.leases.dry_run import _is_plain, _without_new_small_files, dry_run
from master.state import feed
from master.state.commands import ApplyOperations, RaiseLevel, SetFeed, TakeNumbers
from master.tables import SERVERS, SETTINGS
from tests.master.state.machine_driver import SESSION, Driver

NEW = ROOT_INODE + 1
GONE = b"\1" + key(1) + key(1)  # though the feed counts no such entry
DAMAGE = {
    "state": (feed.ON, b"\x63"),
    "counter": (feed.ON, b"\1" + key(1) + b"\xff" * 8 + bytes(16)),
    "parent": (feed.BY_THING + feed.INODE + key(ROOT_INODE), GONE),
    "inode": (feed.BY_THING + feed.INODE + key(NEW), GONE),
    "name": (feed.BY_THING + feed.NAME + key(ROOT_INODE) + b"f", GONE),
}


@pytest.mark.parametrize("what", DAMAGE)
def test_a_damaged_feed_keeps_a_small_file_out_of_the_log(what) -> None:
    state = Driver()
    for command in (*map(RaiseLevel, range(1, SYNC + 1)), SetFeed(True), TakeNumbers(1)):
        state.command(command)
    create = CreateSmallFile(ROOT_INODE, b"f", 0o644, b"x", checksum(b"x"), ROOT, 0, 0)
    command = ApplyOperations(SESSION, 1, (Numbered(1, create, (), NEW, state.now_ns),), 1)
    assert _is_plain(state.tables, command)
    state.tables.put(SETTINGS, *DAMAGE[what])
    with pytest.raises(Failure) as raised:
        dry_run(state.tables, command, state.now_ns)
    assert raised.value.code is Code.DISK


def test_of_copied_files_those_with_chunks_are_tried() -> None:
    state = Driver()
    state.command(TakeNumbers(2))
    steps = [
        (Create(ROOT_INODE, b"small", 0o644, True, ROOT), NEW),
        (SetContents(NEW, b"x", 1, checksum(b"x"), ROOT), 0),
        (Create(ROOT_INODE, b"large", 0o644, True, ROOT), NEW + 1),
        (AllocateChunks(NEW + 1, 0, 1, (), ((1,),), 1), 0),
    ]
    operations = tuple(
        Numbered(sequence, operation, (), number, state.now_ns)
        for sequence, (operation, number) in enumerate(steps, 1)
    )
    command = ApplyOperations(SESSION, 1, operations, 1)
    assert _without_new_small_files(state.tables, command).operations == operations[2:]
    dry_run(state.tables, command, state.now_ns)
    state.tables.put(SERVERS, key(1), b"\x63")
    with pytest.raises(Failure) as raised:
        dry_run(state.tables, command, state.now_ns)
    assert raised.value.code is Code.DISK
