"""The storage class of inodes and of their chunks, in the state machine."""

import msgspec
import pytest

from dfs.errors import Code, Failure
from dfs.layout import CHUNK_BYTES, ROOT_INODE
from dfs.messages.classes import StorageClass
from dfs.messages.common import ROOT, Done
from dfs.messages.metadata import ClassSet, Numbered
from dfs.messages.operations import CloneChunks, MakeLink, Rename, ReplaceChunk, SetClass
from dfs.rules.namespace.records import Inode, decode_blob, key, key2, new_inode
from master.leases.dry_run import dry_run
from master.state import queries, trash
from master.state.commands import ApplyOperations, RaiseLevel, RestoreName
from master.state.old_levels import AT_REST
from master.state.packs.inode_classes import CHUNKS_AT_ONCE
from master.state.packs.pack_commands import PutClass
from master.tables import ANSWERS, CHUNKS
from tests.master.state.machine_driver import ALICE, BOB, SESSION, Driver

HOT, SECRET = 1, 0x10002


@pytest.fixture
def state() -> Driver:
    made = Driver()
    for level in range(1, AT_REST + 1):
        assert made.command(RaiseLevel(level, is_new=True)) == Done()
    made.command(PutClass(StorageClass(SECRET, "secret", 0, key="k")))
    made.set(ROOT_INODE, mode=0o777)
    return made


def of_chunks(state: Driver, inode: int) -> list[int]:
    found = state.chunks(inode).chunks
    return [queries.readable_chunk(state.tables, one.handle).storage_class for one in found]


def written(state: Driver, name: bytes, parent: int = ROOT_INODE, caller=ROOT) -> int:
    inode = state.file(name, parent, caller=caller)
    state.set(inode, size_bytes=CHUNK_BYTES)
    state.allocate(inode, 0, 1)
    return inode


def directory_of(state: Driver, name: bytes, number: int) -> int:
    inode = state.directory(name)
    assert state.perform(SetClass(inode, number, ROOT)) == ClassSet()
    return inode


@pytest.mark.parametrize("acls", [(b"", b""), (b"own", b""), (b"own", b"default")])
def test_only_a_class_other_than_0_makes_a_row_longer(acls: tuple[bytes, bytes]) -> None:
    inode = new_inode(5, 0o40755, 1, 2, 3)
    inode.acl, inode.default_acl = acls
    plain, inode.storage_class = inode.encode(), SECRET
    assert inode.encode() == plain + SECRET.to_bytes(4)
    assert Inode.decode(5, inode.encode()) == inode
    assert Inode.attributes_of(5, inode.encode()).storage_class == SECRET


def test_below_level_4_there_are_no_classes() -> None:
    state = Driver()
    inode = state.file(b"f")
    stored = decode_blob(state.tables.get(ANSWERS, key2(SESSION, state.sequence)))
    assert len(msgspec.msgpack.decode(stored)) == 18  # as the last release stores attributes
    assert "0.5.0" in state.perform(SetClass(inode, 0, ROOT)).message


def test_the_owner_sets_a_known_class_and_no_time_changes(state: Driver) -> None:
    inode = written(state, b"f", caller=ALICE)
    before = state.attributes(inode)
    assert state.fails(SetClass(inode, HOT, BOB)) == "EPERM"
    assert "dfs class list" in state.perform(SetClass(inode, 77, ALICE)).message
    assert state.perform(SetClass(inode, HOT, ALICE)) == ClassSet()
    assert state.attributes(inode) == msgspec.structs.replace(before, storage_class=HOT)
    state.allocate(inode, 1, 1)
    assert of_chunks(state, inode) == [HOT, HOT]


def test_a_sparse_file_with_many_chunks_takes_several_steps(state: Driver) -> None:
    inode = written(state, b"f")
    state.allocate(inode, 10**9, CHUNKS_AT_ONCE)
    last = 10**9 + CHUNKS_AT_ONCE - 1
    assert state.perform(SetClass(inode, HOT, ROOT)) == ClassSet(last)
    handle = state.chunks(inode, last, 1).chunks[0].handle
    assert queries.readable_chunk(state.tables, handle).storage_class == 0
    assert state.perform(SetClass(inode, HOT, ROOT, last)) == ClassSet()
    assert queries.readable_chunk(state.tables, handle).storage_class == HOT


def test_a_clone_cannot_change_the_class_of_data_that_its_source_needs(state: Driver) -> None:
    source, clone = written(state, b"source"), state.file(b"clone", caller=BOB)
    state.perform(CloneChunks(source, clone, 0, 0, 1, CHUNK_BYTES, BOB))
    state.perform(SetClass(clone, HOT, BOB))
    assert of_chunks(state, source) == [0]
    [old] = state.chunks(source).chunks
    chunk = queries.readable_chunk(state.tables, old.handle)
    chunk.fresh = False
    state.tables.put(CHUNKS, key(old.handle), chunk.encode())
    bases = ((old.handle, b"\x01"),)
    state.perform(ReplaceChunk(source, 0, old.handle, old.generation, 0, (1, 2), 2, 1, bases))
    assert state.chunks(source).chunks[0].bases
    state.perform(SetClass(clone, HOT, BOB))
    assert of_chunks(state, clone) == [0]  # its only extent is the clone's, but it is a base


def test_nothing_gets_into_an_encrypted_directory_without_a_copy(state: Driver) -> None:
    secret, file = directory_of(state, b"secret", SECRET), written(state, b"f")
    inside = written(state, b"inside", secret)
    assert of_chunks(state, inside) == [SECRET]
    assert state.fails(Rename(ROOT_INODE, b"f", secret, b"f", 0, ROOT)) == "EXDEV"
    assert state.fails(MakeLink(file, secret, b"f", ROOT)) == "EXDEV"
    assert state.fails(CloneChunks(file, inside, 0, 0, 1, CHUNK_BYTES, ROOT)) == "EOPNOTSUPP"
    state.rename((ROOT_INODE, b"f"), (directory_of(state, b"hot", HOT), b"f"))
    assert state.attributes(file).storage_class == 0


@pytest.mark.parametrize(("there", "expected"), [(0, HOT), (SECRET, SECRET)])
def test_a_restored_file_keeps_its_class_unless_it_needs_a_key(state, there, expected) -> None:
    hot, to = directory_of(state, b"hot", HOT), directory_of(state, b"to", there)
    file = written(state, b"f", hot)
    state.now_ns += 3600 * 10**9
    state.remove(b"f", hot)
    [(id, _)] = trash.of_name(state.tables, hot, b"f")
    restore = RestoreName(hot, b"f", id, to_directory=to, to_name=b"f", caller=ROOT, replaces=False)
    assert state.command(restore).storage_class == expected
    assert (state.attributes(file).storage_class, of_chunks(state, file)) == (expected, [expected])


def test_a_damaged_chunk_keeps_the_operation_out_of_the_log(state: Driver) -> None:
    inode = written(state, b"f")
    state.tables.put(CHUNKS, key(state.chunks(inode).chunks[0].handle), b"\x09")
    numbered = Numbered(state.sequence + 1, SetClass(inode, HOT, ROOT))
    with pytest.raises(Failure) as raised:
        dry_run(state.tables, ApplyOperations(SESSION, 1, (numbered,), 1), state.now_ns)
    assert raised.value.code is Code.DISK
