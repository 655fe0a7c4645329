"""New small files and removals are not tried one by one, and damage still keeps them out."""

import struct
from functools import partial

import pytest

from dfs.errors import Code, Failure
from dfs.layout import ROOT_INODE
from dfs.messages.common import ROOT, Done
from dfs.messages.identities import AssignIdentity
from dfs.messages.metadata import Numbered
from dfs.messages.operations import (
    AllocateChunks,
    Create,
    CreateSmallFile,
    RemoveDirectory,
    SetContents,
    Unlink,
)
from dfs.net.rpc.codec import encode
from dfs.rules.chunk.checksums import checksum
from dfs.rules.levels import HIGHEST
from dfs.rules.namespace.records import key
from master.leases.dry_run import (
    Scratch,
    _after_early_unlinks,
    _is_plain,
    _without_new_small_files,
    dry_run,
)
from master.state import StateMachine
from master.state.activity import feed
from master.state.commands import (
    ApplyOperations,
    CommandBatch,
    RaiseLevel,
    SetFeed,
    TakeNumbers,
    TakeSnapshot,
)
from master.state.old_levels import SYNC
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


def command_of(state, operations):
    numbered = enumerate(operations, state.sequence + 1)
    return ApplyOperations(SESSION, 1, tuple(Numbered(*pair) for pair in numbered), 1)


def tree_removal(*commands):
    """A state with a tree, to which the commands were applied, and the rest of its `rm -r`."""
    state = Driver()
    state.command(RaiseLevel(HIGHEST))
    top = state.directory(b"top")
    sub = state.directory(b"sub", top)
    names = [(parent, name) for parent in (sub, top) for name in (b"a", b"b", b"c")]
    for parent, name in names:
        state.file(name, parent)
    for command in commands:
        state.command(command)
    first, *unlinks = (Unlink(parent, name, ROOT) for parent, name in names)
    state.done(first)
    directories = RemoveDirectory(top, b"sub", ROOT), RemoveDirectory(ROOT_INODE, b"top", ROOT)
    return state, command_of(state, (*unlinks, *directories))


def fails(attempt):
    try:
        attempt()
    except Failure, struct.error, IndexError:
        return True
    return False


def test_of_a_removed_tree_the_directories_and_their_last_files_are_tried() -> None:
    state, command = tree_removal()
    scratch = Scratch(state.tables)
    rest = _after_early_unlinks(scratch, command, state.now_ns)
    assert [one.operation.name for one in rest.operations] == [b"c", b"c", b"sub", b"top"]
    (tried,) = StateMachine(scratch).apply(encode(CommandBatch(state.now_ns, (encode(rest),))))
    assert tried.answers == (Done(),) * 4
    assert state.names() == [b"top"]


def test_the_removal_of_a_file_with_an_identity_is_tried() -> None:
    sub, file = NEW + 1, NEW + 3
    state, command = tree_removal(AssignIdentity(file, sub))
    assert _after_early_unlinks(Scratch(state.tables), command, state.now_ns) == command


@pytest.mark.parametrize("commands", [(), (TakeSnapshot(b"s", 0, 0), SetFeed(True))])
def test_any_damaged_row_that_a_tree_s_removal_needs_keeps_it_out_of_the_log(commands) -> None:
    state, command = tree_removal(*commands)
    batch = encode(CommandBatch(state.now_ns, (encode(command),)))
    needed = 0
    for rows in state.tables.tables.values():
        for at, row in list(rows.items()):
            for damaged in (b"\x63" + row[1:], row[:-1]):
                rows[at] = damaged
                is_needed = fails(partial(StateMachine(Scratch(state.tables)).apply, batch))
                assert fails(partial(dry_run, state.tables, command, state.now_ns)) == is_needed, at
                needed += is_needed
            rows[at] = row
    assert needed > 30


def test_an_unlink_at_a_time_that_no_record_can_hold_stays_out_of_the_log() -> None:
    state = Driver()
    state.command(RaiseLevel(HIGHEST))
    state.file(b"f")
    command = command_of(state, [Unlink(ROOT_INODE, b"f", ROOT, called_ns=2**63)])
    with pytest.raises(Failure) as raised:
        dry_run(state.tables, command, state.now_ns)
    assert raised.value.code is Code.DISK
