"""A volume is copied while it is writable, and every change of that time arrives (S11)."""

from contextlib import suppress
from random import Random

import pytest
import trio

from dfs.admin import quota_trees
from dfs.client import classes
from dfs.client.trash import TrashCan
from dfs.errors import Failure
from dfs.messages import operations as ops
from dfs.messages.common import ROOT
from dfs.messages.operations import Unlink
from dfs.messages.trash import SetKeep
from dfs.rules.namespace import acls, flags
from dfs.volume_moves import comparing, incremental, steps
from dfs.volume_moves.copying import Progress, ShardCopier
from dfs.volume_moves.incremental import IncrementalCopy
from dfs.volume_moves.sides import Side
from master.state import trash
from tests.shards.gateways import with_unequal_classes
from tests.shards.moving import ACL, LARGE, before, everything, fill
from tests.shards.rig import Rig, case, play
from tests.support.short_waits import advance_wall_time
from tests.volumes.rig import discard, mkdir, put


async def move_and_compare(rig: Rig, command) -> None:
    expected = {}

    async def look() -> None:
        expected.update(await everything(rig, b"/v/0"))

    with before(IncrementalCopy, "finish", look):
        await steps.move(command, b"/v/0", 1)
    assert await everything(rig, b"/v/0") == expected


async def change_one_of_everything(rig: Rig, owner, step: str) -> None:
    client, root = rig.client, rig.roots[0]
    await with_unequal_classes(rig)
    await fill(rig, root, b"/v/0")
    tree, gone = await mkdir(client, root, b"tree"), await mkdir(client, root, b"gone")
    files = {name: await put(client, tree, name) for name in (b"data", b"class", b"read", b"link")}
    inner = await mkdir(client, root, b"old name")
    await client.perform(ops.MakeLink(files[b"link"], inner, b"link", ROOT))
    await put(client, gone, b"file", LARGE)

    async def change() -> None:
        large, locked = [await rig.tree.find(b"/v/0/" + name) for name in (b"d/large", b"locked")]
        mtime_ns = (await client.attributes(files[b"data"])).mtime_ns
        await put(client, tree, b"data", b"y")
        await discard(client, gone, b"file")
        for operation in (
            ops.SetAttributes(files[b"data"], ROOT, mtime_ns=mtime_ns),
            ops.RemoveDirectory(root, b"gone", ROOT),
            ops.RemoveXattr(root, acls.DEFAULT, ROOT),
            ops.RemoveXattr(large.inode, b"user.a", ROOT),
            ops.SetAttributes(locked.inode, ROOT, flags=flags.APPEND),
            ops.Rename(root, b"old name", tree, b"new name", 0, ROOT),
            ops.Rename(root, b"link", root, b"device", int(ops.RenameFlags.EXCHANGE), ROOT),
        ):
            await client.perform(operation)
        await put(client, root, b"gone", LARGE)
        cold = await classes.number_of(client, "cold")
        await classes.set_class(client, files[b"class"], cold, ROOT)
        await client.cluster_call(SetKeep(tree, 5, ROOT))

    with before(owner, step, change):
        await move_and_compare(rig, await rig.command())


@case((incremental._fingerprint, "clones=0", "clones=0, storage_class=0"))
async def test_changes_after_the_first_copy_arrive(rig: Rig):
    await change_one_of_everything(rig, Side, "hold")


@pytest.mark.parametrize("step", [(ShardCopier, "copy_one"), (comparing, "compare_one")])
def test_changes_in_the_middle_of_a_pass_arrive(step, tmp_path):
    play(tmp_path, lambda rig: change_one_of_everything(rig, *step), chunkservers=1)


@case()
async def test_only_what_has_changed_is_copied_while_the_volume_is_read_only(rig: Rig):
    for number in range(10):
        await put(rig.client, rig.roots[1], b"%d" % number)
    progress, last_pass = Progress(), []

    async def count() -> None:
        last_pass.append((progress.files, progress.size_bytes))

    with (
        before(Side, "hold", lambda: put(rig.client, rig.roots[1], b"3", b"new")),
        before(IncrementalCopy, "_copy_retention", count),
    ):
        await steps.move(await rig.command(), b"/v/1", 2, progress)
    assert last_pass == [(2, len(b"new"))]  # the file and its directory


@pytest.mark.seeds(0)
def test_random_changes_during_a_move_arrive(seed, tmp_path, monkeypatch):
    monkeypatch.setattr(steps, "SHORT_PASS_S", 0)
    chance = Random(seed)

    async def scenario(rig: Rig) -> None:
        mount, folders, is_moved = await rig.mount(), [rig.roots[0]], trio.Event()

        async def change() -> None:
            here, there = [(chance.choice(folders), b"%d" % chance.randrange(4)) for _ in range(2)]
            try:
                inode = (await mount.lookup(*here)).inode
            except Failure:
                inode = 0
            if not inode and len(folders) < 8 and chance.random() < 0.4:
                folders.append(await mkdir(mount, *here))
            elif not inode or chance.random() < 0.2:
                await put(mount, *here, chance.randbytes(chance.choice((9, 20_000))))
            else:
                operations = (
                    ops.Unlink(*here, ROOT),
                    ops.RemoveDirectory(*here, ROOT),
                    ops.Rename(*here, *there, 0, ROOT),
                    ops.MakeLink(inode, *there, ROOT),
                    ops.SetAttributes(inode, ROOT, size_bytes=chance.randrange(30_000)),
                    ops.SetXattr(inode, chance.choice((acls.ACCESS, acls.DEFAULT)), ACL, 0, ROOT),
                )
                await mount.perform(chance.choice(operations))

        async def keep_changing() -> None:
            while not is_moved.is_set():
                with suppress(Failure):
                    await change()
                await rig.clock.sleep(0.005)

        for _ in range(50):
            with suppress(Failure):
                await change()
        command = await rig.command()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(keep_changing)
            await move_and_compare(rig, command)
            is_moved.set()

    play(tmp_path, scenario)


@case(logs=".")
async def test_a_rename_between_quotas_and_a_move_get_through_on_slow_disks(rig: Rig):
    client, root, command = rig.client, rig.roots[0], await rig.command()
    old, new = await mkdir(client, root, b"old"), await mkdir(client, root, b"new")
    file = await put(client, await mkdir(client, old, b"tree"), b"file", LARGE)
    for path in (b"/v/0/old", b"/v/0/new"):
        await quota_trees.set_quota(command, path, None, 100)
    for media in rig.world._media.values():
        media.sync_delay_s = 0.4

    async def rename() -> None:
        await client.perform(ops.Rename(old, b"tree", new, b"tree", 0, ROOT))
        assert (await rig.tree.find(b"/v/0/new/tree/file")).inode == file

    with before(Side, "hold", rename):
        await move_and_compare(rig, command)


@case()
async def test_the_trash_keeps_a_moved_file_as_long_as_one_of_its_age(rig: Rig):
    async def kept_ns(name: bytes) -> int:
        await rig.client.perform(Unlink((await rig.tree.find(b"/v/0")).inode, name, ROOT))
        await rig.client.commit()
        (found,) = await TrashCan(rig.client, ROOT).versions(b"/v/0/" + name)
        return found.lost.ends_ns - found.lost.lost_ns

    for name in (b"before", b"after"):
        await put(rig.client, rig.roots[0], name)
    await advance_wall_time(rig.clock, 45)
    before_ns = await kept_ns(b"before")
    await steps.move(await rig.command(), b"/v/0", 1)
    assert trash.DAY_NS > await kept_ns(b"after") >= before_ns > 0
