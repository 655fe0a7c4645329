"""Clients read snapshots as inodes that nobody can change, and restore files by cloning them."""

import errno
import stat
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
import trio

from dfs.client import Client, OpenFile, snapshots
from dfs.client.tree import Tree
from dfs.errors import Failure
from dfs.messages import operations as ops
from dfs.messages.common import ROOT, Attributes, Credentials
from dfs.messages.metadata import Submit
from dfs.messages.rows import GetRows, Rows, Wanted
from dfs.messages.snapshots import RemoveSnapshot, SetAccess, Snapshot
from dfs.rules.namespace import snapshot_inodes
from master.state import snapshots as catalog
from tests.client.scene import MIB, Scene, create, pattern, play

SOMEBODY = Credentials(1000, 1000)
OLD, NEW = pattern(100_000), pattern(100_000, 1)
Check = Callable[[Scene, Client, Client], Awaitable[None]]


def with_snapshot(tmp_path: Path, check: Check) -> None:
    """Run with a mount and a command. The snapshot `one` has /file and /a/b/small."""

    async def main(s: Scene) -> None:
        await s.clock.sleep(3.0)
        async with s.mount() as mount, s.command() as command:
            await write(mount, mount.root_inode, b"file", OLD)
            below = await make_directory(mount, await make_directory(mount, 1, b"a"), b"b")
            await write(mount, below, b"small", b"small")
            await take(command, b"one")
            await check(s, mount, command)

    play(tmp_path, main)


async def make_directory(client: Client, parent: int, name: bytes) -> int:
    made = await client.perform(ops.MakeDirectory(parent, name, 0o755, ROOT))
    assert isinstance(made, Attributes)
    return made.inode


async def write(client: Client, parent: int, name: bytes, data: bytes) -> int:
    file = await client.create_file(ops.Create(parent, name, 0o644, False, ROOT))
    await file.write(0, data)
    await file.flush()
    await file.close()
    return file.inode


async def take(client: Client, name: bytes) -> Snapshot:
    taken = (await snapshots.create(client, name)).snapshot
    assert taken is not None
    return taken


async def remove(client: Client, name: bytes) -> None:
    [number] = [s.number for s in (await snapshots.listed(client)).snapshots if s.name == name]
    await client.cluster_call(RemoveSnapshot(number))


async def find(client: Client, path: bytes, caller: Credentials = ROOT) -> Attributes:
    return await Tree(client, caller).find(path)


async def opened(client: Client, path: bytes) -> OpenFile:
    return await client.open_file((await find(client, path)).inode, ROOT, write=False)


async def read(client: Client, path: bytes) -> bytes:
    file = await opened(client, path)
    data = bytes(await file.read(0, MIB))
    await file.close()
    return data


async def names(client: Client, path: bytes) -> list[bytes]:
    return [e.name async for e in Tree(client, ROOT).entries(await find(client, path), path)]


async def error_of(call: Awaitable[object]) -> int:
    with pytest.raises(Failure) as raised:
        await call
    return raised.value.errno


def test_a_snapshot_is_a_tree_as_it_was(tmp_path: Path) -> None:
    async def check(s: Scene, mount: Client, command: Client) -> None:
        file, below = await find(mount, b"/file"), (await find(mount, b"/a/b")).inode
        await write(mount, 1, b"file", NEW)
        await mount.perform(ops.Unlink(below, b"small", ROOT))
        later = await write(mount, below, b"later", b"later")
        for client in (mount, command):
            assert await names(client, b"/") == [b"file", b"a"]
            assert await names(client, b"/.snapshots/one/a/b") == [b"small"]
            assert await read(client, b"/.snapshots/one/file") == OLD
            assert await read(client, b"/.snapshots/one/a/b/../b/small") == b"small"
            assert await read(client, b"/.snapshots/one/../../file") == NEW
        old = await find(mount, b"/.snapshots/one/file")
        assert (old.mtime_ns, old.atime_ns) == (file.mtime_ns, file.mtime_ns)
        top = await find(mount, b"/.snapshots")
        listed, _ = await command.entries_after(top.inode, b"", 10, b"")
        assert ([entry.name for entry in listed], top.nlink) == ([b"one"], 3)
        for missing in (later, snapshot_inodes.INODE_END - 1):
            in_one = snapshot_inodes.in_slot(snapshot_inodes.slot_of(old.inode), missing)
            assert await error_of(mount.attributes(in_one)) == errno.ENOENT
        assert await error_of(find(mount, b"/.snapshots/one/.snapshots")) == errno.ENOENT
        asked = s.doors.count(GetRows)
        await read(mount, b"/.snapshots/one/a/b/small")
        assert s.doors.count(GetRows) == asked

    with_snapshot(tmp_path, check)


def test_links_lead_to_the_same_path_and_a_real_name_wins(tmp_path: Path) -> None:
    async def check(s: Scene, mount: Client, command: Client) -> None:
        link = await Tree(mount, ROOT).find(b"/a/b/.snapshots/one", follow=False)
        for client in (mount, command):  # the command has not come that way
            assert await client.read_link(link.inode) == b"../../../.snapshots/one/a/b"
        assert await read(mount, b"/a/b/.snapshots/one/small") == b"small"
        await take(command, b"two")
        assert await names(mount, b"/a/.snapshots") == [b"one", b"two"]
        await mount.perform(ops.Rename(1, b"a", 1, b"c", 0, ROOT))
        assert await command.read_link(link.inode) == b"../../../.snapshots/one/c/b"
        new = await make_directory(mount, 1, b"new")  # the masters do not know it yet
        assert await names(mount, b"/new/.snapshots") == [b"one", b"two"]
        assert (await find(mount, b"/new/.snapshots/..")).inode == new
        real = await make_directory(mount, new, snapshot_inodes.NAME)
        assert (await find(command, b"/new/.snapshots")).inode == real

    with_snapshot(tmp_path, check)


def test_nobody_changes_or_owns_a_snapshot(tmp_path: Path) -> None:
    async def check(s: Scene, mount: Client, command: Client) -> None:
        top = (await find(mount, b"/.snapshots/one")).inode
        file, present = (await mount.lookup(top, b"file")).inode, await find(mount, b"/file")
        changes: dict[int, list[ops.Operation]] = {
            errno.EXDEV: [ops.MakeLink(file, 1, b"x", ROOT)],
            errno.EROFS: [
                ops.Create(top, b"x", 0o644, True, ROOT),
                ops.MakeDirectory(snapshot_inodes.SNAPSHOTS, b"x", 0o755, ROOT),
                ops.MakeLink(present.inode, top, b"x", ROOT),
                ops.Unlink(top, b"file", ROOT),
                ops.RemoveDirectory(snapshot_inodes.SNAPSHOTS, b"one", ROOT),
                ops.Rename(top, b"file", 1, b"x", 0, ROOT),
                ops.Rename(1, b"file", top, b"x", 0, ROOT),
                ops.SetAttributes(file, ROOT, size_bytes=0),
                ops.SetXattr(file, b"user.x", b"", 0, ROOT),
                ops.CloneChunks(present.inode, file, 0, 0, 1, len(OLD), ROOT),
            ],
        }
        for expected, operations in changes.items():
            for operation in operations:
                asked = s.doors.count(Submit)
                assert await error_of(mount.perform(operation)) == expected
                assert s.doors.count(Submit) == asked
                assert await error_of(mount.shared.sessions.perform(operation)) == expected
        assert await error_of(mount.open_file(file, ROOT, write=True)) == errno.EROFS
        wanted = Wanted(top, listing=10, own=True)
        rows: Rows = await command.cluster_call(GetRows(command.session, (wanted,)))
        assert all(told.leased and not told.owned for told in rows.inodes)

    with_snapshot(tmp_path, check)


def test_old_programs_have_no_rights_and_root_may_keep_others_out(tmp_path: Path) -> None:
    async def check(s: Scene, mount: Client, command: Client) -> None:
        inode = (await find(mount, b"/file")).inode
        await mount.set_attributes(ops.SetAttributes(inode, ROOT, mode=0o6755))
        for name in (b"security.capability", b"user.kept"):
            await mount.perform(ops.SetXattr(inode, name, b"x", 0, ROOT))
        await take(command, b"two")
        old = await find(mount, b"/.snapshots/two/file", SOMEBODY)
        assert stat.S_IMODE(old.mode) == 0o755
        assert await mount.list_xattrs(old.inode, ROOT) == (b"user.kept",)
        await command.cluster_call(SetAccess(root_only=True))
        for path in (b"/.snapshots/two", b"/a/.snapshots/two", b"/a/b/.snapshots/one/small"):
            assert await error_of(find(mount, path, SOMEBODY)) == errno.EACCES
            await find(mount, path)

    with_snapshot(tmp_path, check)


@pytest.mark.three_masters
def test_a_clone_restores_a_file_and_outlives_its_snapshot(tmp_path: Path) -> None:
    async def check(s: Scene, mount: Client, command: Client) -> None:
        source = await opened(mount, b"/.snapshots/one/file")
        for name in (b"copy", b"file"):
            target = await create(mount, name)
            assert await target.clone(source, 0, 0, MIB) == len(OLD)
            await target.close()
        assert sorted(s.stored()) == [OLD]  # no data has moved
        assert await find(command, b"/.snapshots/one/file") == source.attributes
        await remove(command, b"one")
        await s.clock.sleep(1.0)
        await write(mount, 1, b"file", NEW)
        assert [await read(command, name) for name in (b"/copy", b"/file")] == [OLD, NEW]
        target = await create(mount, b"late")
        assert await error_of(target.clone(source, 0, 0, MIB)) == errno.ESTALE
        await s.cluster.until_agreed()

    with_snapshot(tmp_path, check)


@pytest.mark.long_except("none", "new leader")
@pytest.mark.three_masters
@pytest.mark.parametrize("trouble", ["none", "new leader", "silent", "same slot"])
def test_an_open_file_of_a_removed_snapshot_is_stale(
    tmp_path: Path, trouble: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    if trouble == "same slot":
        monkeypatch.setattr(catalog, "slot_for", lambda number: 1)

    async def check(s: Scene, mount: Client, command: Client) -> None:
        file = await opened(mount, b"/.snapshots/one/file")
        for path in (b"/a/b/small", b"/file"):  # a silent owner would lose its session
            await read(command, path)
        assert bytes(await file.read(0, 10)) == OLD[:10]
        if trouble == "new leader":
            await s.change_leader()
        if trouble == "silent":
            for master in s.masters:
                s.world.partition("mount", master)
        await remove(command, b"one")
        await write(command, 1, b"file", NEW)
        assert s.stored()[-1].startswith(NEW)
        assert mount.known_row(file.inode) is None
        s.world.heal()
        if trouble == "same slot":
            await take(command, b"two")
            again = await opened(mount, b"/.snapshots/two/file")
            assert (again.inode, bytes(await again.read(0, MIB))) == (file.inode, NEW)
        assert await error_of(file.read(0, MIB)) == errno.ESTALE
        assert await error_of(find(mount, b"/.snapshots/one")) == errno.ENOENT
        await file.close()

    with_snapshot(tmp_path, check)


def test_a_read_that_a_removal_overtakes_returns_nothing(tmp_path: Path) -> None:
    async def check(s: Scene, mount: Client, command: Client) -> None:
        async def read_late() -> None:
            assert await error_of(file.read(0, MIB)) == errno.ESTALE

        file = await opened(mount, b"/.snapshots/one/file")
        for server in s.servers:
            s.world.partition("mount", server)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(read_late)
            await s.clock.sleep(0.1)  # it knows the chunk by now
            await remove(command, b"one")
            await write(command, 1, b"file", NEW)
            assert s.stored()[-1].startswith(NEW)
            s.world.heal()

    with_snapshot(tmp_path, check)
