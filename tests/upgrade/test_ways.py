"""When data is converted, when it can go back, and what becomes of rare rows and headers."""

import copy
import errno
import struct
from collections.abc import Callable

import msgpack
import pytest

from chunkserver.disk import format as layout
from chunkserver.disk.datadir import DataDir
from dfs.config import ChunkserverLimits
from dfs.errors import Code, Failure
from dfs.layout import CHUNK_BYTES
from dfs.migrate import directories, headers
from dfs.migrate.rows import NEW_TABLES
from dfs.rules.chunk.checksums import checksum
from dfs.rules.namespace.records import Extent, Inode, key, key2
from dfs.runtime import WriteBatch
from master.state.records import Chunk, Counters
from tests.simulation.world import World
from tests.upgrade.worlds import MAP_BYTES, RAFT_TABLES, SERVERS, Files, convert, files, world_with

STATE, REPLICA = "/master-1/state.mdb", "/chunkserver-1/replicas/0/0000000000000003"

EPOCH = "/chunkserver-1/epoch"


def claimed(world: World) -> list[directories.Directory]:
    """As a new process does, when the last one has ended."""
    world.disk("node").locks.clear()
    return directories.claimed(world.env("node"), SERVERS)


def refused(world: World, work: Callable[[], object]) -> str:
    """Why; nothing may have changed."""
    before = files(world)
    with pytest.raises(Failure) as caught:
        work()
    assert caught.value.code is Code.CONFIG
    assert files(world) == before
    return caught.value.message


def use(world: World) -> None:
    """What servers leave that have used the new data."""
    disk = world.env("node").disk
    disk.write_file(EPOCH, b"dfsepoch 1 1\n")
    store = disk.open_key_value(STATE, (*NEW_TABLES, *RAFT_TABLES), MAP_BYTES)
    store.write(WriteBatch({"raft": {b"term": b"another one"}}))


def test_a_log_with_changes_that_were_not_applied_is_refused(old: Files) -> None:
    state = copy.deepcopy(old)
    applied = int.from_bytes(state[STATE]["raft"][b"applied"], "big")
    state[STATE]["raft"][b"applied"] = key(applied - 1)
    world = world_with(state)
    assert "the last 1 changes" in refused(world, lambda: convert(world.env("node")))


def test_a_master_may_lack_what_most_others_have(old: Files) -> None:
    state = copy.deepcopy(old[STATE])
    for id in (1, 2, 3):
        state["members"][key(id)] = msgpack.packb([f"here:{id}", b"", True])
    behind = copy.deepcopy(state)
    applied = int.from_bytes(state["raft"][b"applied"], "big")
    behind["raft"][b"applied"] = key(applied - 1)
    paths = [f"/master-{id}" for id in (1, 2, 3)]
    world = world_with({f"{at}/state.mdb": behind if "3" in at else state for at in paths})

    def convert(*wanted: str) -> None:
        world.disk("node").locks.clear()
        found = directories.claimed(world.env("node"), wanted)
        directories.convert(found, lambda _: None)

    assert "/master-3: this master has not" in refused(world, lambda: convert(*paths[1:]))
    convert(*paths[:2])  # and there it was interrupted
    convert(*paths)
    found = [files(world)[f"{at}/state.mdb"]["raft"][b"applied"] for at in paths]
    assert found == [key(applied), key(applied), key(applied - 1)]


def test_entries_without_content_do_not_count(old: Files) -> None:
    """Masters differ in how many they have, and their states must be equal at an equal index."""
    state = copy.deepcopy(old)
    applied = int.from_bytes(state[STATE]["raft"][b"applied"], "big")
    for index in (applied + 1, applied + 2):
        state[STATE]["journal"][key(index)] = struct.pack(">QB", 2, 1)
    state[STATE]["raft"][b"applied"] = key(applied + 1)
    with_them, without = world_with(state), world_with(old)
    for world in (with_them, without):
        convert(world.env("node"))
    assert files(with_them)[STATE] == files(without)[STATE]


def test_a_server_that_runs_keeps_its_data(old: Files) -> None:
    world = world_with(old)
    world.disk("node").locks["/master-1/lock"] = world.env("server")
    assert "/master-1 is in use" in refused(world, lambda: convert(world.env("node")))


def test_there_is_no_way_back_for_replicas_that_were_changed(old: Files) -> None:
    world = world_with(old)
    convert(world.env("node"))
    file = world.env("node").disk.open(REPLICA, write=True)
    file.pwrite([b"another header"], 0)
    found = claimed(world)
    assert "no way back" in refused(world, lambda: directories.check_can_undo(found))


def test_who_goes_back_after_use_is_asked(old: Files) -> None:
    world = world_with(old)
    convert(world.env("node"))
    assert not directories.check_can_undo(claimed(world))
    use(world)
    assert directories.check_can_undo(claimed(world))
    directories.undo(claimed(world), lambda _: None)
    found = files(world)
    assert found.pop(EPOCH) == b"dfsepoch 1 1\n"  # the old version does not know it
    assert found == old


def test_the_old_data_stays_until_the_new_was_used(old: Files) -> None:
    world = world_with(old)
    convert(world.env("node"))
    found = claimed(world)
    assert "was not used" in refused(world, lambda: directories.finish(found, lambda _: None))
    use(world)
    directories.finish(found, lambda _: None)
    assert not [path for path in files(world) if "before-upgrade" in path]
    assert "has no old data" in refused(world, lambda: directories.check_can_undo(found))


def test_no_server_starts_on_a_half_converted_directory(old: Files) -> None:
    world = world_with(old)
    world.disk("node").fail(REPLICA, errno.ENOSPC, "write")
    with pytest.raises(OSError, match="No space"):
        convert(world.env("node"))
    world.disk("node").locks.clear()
    directory = DataDir(world.env("node"), "/chunkserver-1", ChunkserverLimits(), "here:1")
    with pytest.raises(Failure, match="`dfs upgrade /chunkserver-1`"):
        directory.claim("local", 1)


def test_a_disk_without_replicas_goes_back_with_the_others(old: Files) -> None:
    world = world_with({path: old[path] for path in old if "/replicas/" not in path})
    before = files(world)
    convert(world.env("node"))
    assert not directories.check_can_undo(claimed(world))
    directories.undo(claimed(world), lambda _: None)
    assert files(world) == before


def test_a_replica_made_since_gets_the_old_format_too(old: Files) -> None:
    """So the old version takes it for one that no file needs, and not for a damaged one."""
    world = world_with(old)
    convert(world.env("node"))
    disk = world.env("node").disk
    disk.write_file(f"{REPLICA[:-1]}f", disk.read_file(REPLICA))
    directories.undo(claimed(world), lambda _: None)
    assert files(world).pop(f"{REPLICA[:-1]}f") == old[REPLICA]


def test_a_replica_that_cannot_be_read_stops_no_other(old: Files) -> None:
    world = world_with(old)
    world.disk("node").spoil(REPLICA, 0, 512)
    convert(world.env("node"))
    found = files(world)
    assert found[REPLICA] == old[REPLICA]
    others = [path for path in found if "/replicas/" in path and path != REPLICA]
    assert all(headers.is_new(found[path]) for path in others)


def test_what_a_truncate_left_is_deleted(old: Files) -> None:
    state = copy.deepcopy(old)
    rows = state[STATE]
    [place] = [at for at, value in rows["chunks"].items() if value[1:9] == key(3)]
    inode, index = struct.unpack(">QQ", place)
    rows["trims"][key2(inode, 1)] = b"\x01" + key(0)
    value = rows["inodes"][key(inode)]
    rows["inodes"][key(inode)] = value[:-16] + struct.pack(">2I", 1, 1) + value[-8:]
    world = world_with(state)
    convert(world.env("node"))
    found = files(world)[STATE]
    assert Inode.decode(inode, found["inodes"][key(inode)]).extents == 0
    assert key2(inode, index) not in found["extents"]
    assert key(3) not in found["chunks"]
    assert key2(1, 3) in found["deletions"]
    assert Counters.decode(found["counters"][b"counters"]).chunks == len(found["chunks"])


def test_rows_are_those_of_this_version(old: Files) -> None:
    world = world_with(old)
    convert(world.env("node"))
    found = files(world)[STATE]
    for place, value in found["extents"].items():
        extent, number = Extent.decode(value), int.from_bytes(place[:8], "big")
        inode = Inode.decode(number, found["inodes"][place[:8]])
        chunk = Chunk.decode(found["chunks"][key(extent.handle)])
        assert (chunk.inode, chunk.references, chunk.servers) == (number, 1, (1,))
        assert inode.blocks == extent.blocks > 0
        assert inode.size_bytes < CHUNK_BYTES


def test_the_oldest_headers_are_converted(old: Files) -> None:
    """f1cdf44 read what earlier versions had written, and changed it only with the replica."""
    slot = max(old[REPLICA][at : at + 512] for at in (0, 512, 1024))
    fields = struct.pack(">8sI", b"dfsreplc", 1) + slot[12:184]
    oldest = (fields + struct.pack(">Q", checksum(fields))).ljust(512, b"\0")
    assert headers.is_old(oldest)
    converted = headers.convert(oldest)
    assert headers.is_new(converted)
    assert not headers.is_old(converted)
    assert converted[12:184] == slot[12:184]


def test_a_damaged_header_does_not_look_like_another_version(old: Files) -> None:
    slots = bytearray(old[REPLICA][:1536])
    for at in (100, 612, 1124):
        slots[at] ^= 1
    assert not layout.is_of_unknown_format(headers.convert(bytes(slots)))
