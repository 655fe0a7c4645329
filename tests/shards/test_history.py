"""Snapshots (S9), the trash, versions and storage classes in several shards."""

import trio

from dfs.admin import shard_settings, usage, volumes
from dfs.client import classes, snapshots, versions
from dfs.client.restore import Restore
from dfs.client.shards import crossings
from dfs.client.trash import TrashCan
from dfs.client.tree import Tree
from dfs.messages.classes import Returns, StorageClass
from dfs.messages.common import ROOT
from dfs.messages.operations import Keep, Unlink
from dfs.volume_moves import steps
from master.state import trash
from tests.shards.rig import AWAY, Rig, case, names, refusal
from tests.support import sim_shards
from tests.support.short_waits import advance_wall_time, short_retries
from tests.support.sim_snapshots import take
from tests.volumes.rig import discard, get, put


async def snapshot_names(rig: Rig) -> list[list[bytes]]:
    listed = [await snapshots.listed(shard) for shard in await rig.client.clients()]
    return [[one.name for one in found.snapshots] for found in listed]


async def read_in(client, snapshot, path: bytes) -> bytes:
    found = await Tree(client, ROOT, snapshot.root).find(path)
    file = await client.open_file(found.inode, ROOT, write=False)
    try:
        return bytes(await file.read(0, 100))
    finally:
        await file.close()


@case((crossings.namesake, "    name = await", "    return slot\n    name = await"))
async def test_a_junction_in_a_snapshot_leads_into_its_namesake(rig: Rig):
    await put(rig.client, rig.roots[1], b"file", b"earlier")
    await take(await rig.client.client_in(1), b"only-there")  # so the slots differ
    for root in rig.roots:
        await put(rig.client, root, b"file", b"for the snapshot")
    taken = await take(rig.client, b"all")
    for root in rig.roots:
        await put(rig.client, root, b"file", b"what is there now")
    reader = await rig.mount()
    for shard in range(3):
        assert (
            await read_in(reader, taken, b"v/%d/../%d/file" % (shard, shard)) == b"for the snapshot"
        )
        (version,) = await versions.in_snapshots(reader, ROOT, b"/v/%d/file" % shard)
        assert version.snapshot.name == b"all"
    await snapshots.remove(rig.client, taken)
    assert await snapshot_names(rig) == [[], [b"only-there"], []]


@short_retries
@case((snapshots.create, "for shard in made:", "for shard in ():"), logs=AWAY)
async def test_a_snapshot_is_taken_in_all_shards_or_in_none(rig: Rig):
    await take(await rig.client.client_in(2), b"taken")
    assert "shard 2" in await refusal(take(rig.client, b"taken"))
    assert await snapshot_names(rig) == [[], [], [b"taken"]]
    partial = await take(await rig.client.client_in(0), b"partial")
    assert "shard 1 has no snapshot" in await refusal(read_in(rig.client, partial, b"v/1/file"))
    sim_shards.stop(rig.shards[1])
    assert "no leader of shard 1" in await refusal(take(rig.client, b"never"))
    await sim_shards.start_again(rig.shards[1])
    assert await snapshot_names(rig) == [[b"partial"], [], [b"taken"]]


@case()
async def test_scheduled_snapshots_have_the_same_names(rig: Rig):
    await snapshots.schedule(rig.client, 60, 1)
    await advance_wall_time(rig.clock, 60)
    await rig.clock.sleep(10)
    first, *others = await snapshot_names(rig)
    assert first
    assert others == [first, first]
    assert await rig.problems() == []


@case((Restore._across_junction, "not in self._roots", "is not None"))
async def test_a_restore_goes_on_behind_junctions(rig: Rig):
    for root in rig.roots:
        await put(rig.client, root, b"file", b"%d" % root)
    await rig.clock.sleep(1)
    since_ns = rig.client.now_ns()
    await rig.clock.sleep(1)
    for root in rig.roots:
        await discard(rig.client, root, b"file")
    can = TrashCan(rig.client, ROOT)
    lost = [one.path async for one in can.below(b"/v", recursive=True)]
    assert sorted(lost) == [b"/v/%d/file" % shard for shard in range(3)]
    assert (await Restore(rig.client, ROOT).since(b"/v", since_ns)).names == 3
    for shard, root in enumerate(rig.roots):
        assert await get(rig.client, b"/v/%d/file" % shard) == b"%d" % root
        await rig.client.perform(Unlink(root, b"file", ROOT, keep=Keep.ALONE))
    await Restore(rig.client, ROOT).path(b"/v/2/file")
    assert await names(rig.client, b"/v/2") == [b"file"]
    assert (await can.empty(None)).names == 2


@case((classes.translated, "if client.first_client is client or", "if True or"))
async def test_classes_go_by_their_names(rig: Rig):
    home, other = await rig.client.client_in(0), await rig.client.client_in(1)
    await classes.define(other, StorageClass(0, "local", 0), ROOT, creates=True)
    made = await classes.define(home, StorageClass(0, "archive", 0), ROOT, creates=True)
    await classes.set_class(home, rig.above, made.storage_class.number, ROOT)
    assert set(await rig.problems()) == {"SHARD_DIFFERS"}
    assert "lacks the class archive" in await refusal(volumes.create(rig, b"/v/new", shard=1))
    for shard in (await rig.client.clients())[1:]:
        await shard_settings.copy(home, shard)
    assert await rig.problems() == []
    file = await put(rig.client, await volumes.create(rig, b"/v/new", shard=1), b"file")
    found = await rig.client.attributes(file)
    assert found.storage_class != made.storage_class.number
    assert await classes.Names(rig.client).of(found) == "archive"
    clients = await rig.client.clients()
    counts = {one: (await usage.fresh(one, lambda _: None)).count for one in clients}
    count = await usage.summed(rig.client, counts)
    assert count.volumes[0].name == b"/v/new"
    assert sorted(one.name for one in count.classes) == [b"archive", b"standard"]


@case()
async def test_a_cold_file_returns_in_the_shard_to_which_its_volume_has_moved(rig: Rig):
    async def class_name() -> str:
        return await classes.Names(rig.client).of(await rig.tree.find(b"/v/0/file"))

    home, *others = await rig.client.clients()
    await classes.define(others[0], StorageClass(0, "shifts-the-numbers"), ROOT, creates=True)
    smart = StorageClass(0, "smart", then=0, idle_s=20, returns=Returns(has_guard=False))
    smart = (await classes.define(home, smart, ROOT, creates=True)).storage_class
    for shard in others:
        await shard_settings.copy(home, shard)
    assert await rig.problems() == []
    file = await put(rig.client, rig.roots[0], b"file")
    await classes.set_class(home, file, 0, ROOT, home_class=smart.number)
    await steps.move(await rig.command(), b"/v/0", 1)
    await rig.clock.sleep(8)
    assert await class_name() == "standard"  # the move is no use
    await get(rig.client, b"/v/0/file")
    await rig.clock.sleep(8)
    assert await class_name() == "smart"
    counts = {one: (await usage.fresh(one, lambda _: None)).count for one in (home, *others)}
    [use] = (await usage.summed(rig.client, counts)).tiers
    assert (use.name, use.reads, use.cold_reads) == ("smart", 1, 1)


@case()
async def test_days_of_the_trash_reach_volumes_of_other_shards_that_have_none(rig: Rig):
    can = TrashCan(rig.client, ROOT)

    async def days() -> list[int]:
        return [(await can.keep(b"/v/%d" % shard)).days for shard in range(3)]

    await can.keep(b"/v", 365)
    assert await days() == [365, 365, 365]
    await can.keep(b"/v/2", 7)
    await can.keep(b"/", 90)
    assert await days() == [365, 365, 7]
    await can.keep(b"/v", -1)
    assert await days() == [90, 90, 7]
    await can.keep(b"/v/2", -1)
    assert await days() == [90, 90, 90]


@case(logs=AWAY)
async def test_a_repeated_trash_keep_reaches_a_shard_that_died_between_its_steps(rig: Rig):
    can = TrashCan(rig.client, ROOT)
    await can.keep(b"/v/2", 7)

    async def days(*paths: bytes) -> list[int]:
        return [(await can.keep(path)).days for path in paths]

    async def interrupt(new_days: int) -> None:
        """Shard 1 stops at the moment when shard 0 has the new days."""
        command = TrashCan((await rig.command()).client, ROOT)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(command.keep, b"/v", new_days)
            while trash.days_of(rig.home.leading().tables, rig.above) != new_days:
                await rig.clock.sleep(0.0001)
            sim_shards.stop(rig.shards[1])
            nursery.cancel_scope.cancel()
        await sim_shards.start_again(rig.shards[1])

    await interrupt(365)
    assert await days(b"/v", b"/v/1") == [365, 30]
    await can.keep(b"/v", 365)
    assert await days(b"/v", b"/v/1", b"/v/2") == [365, 365, 7]

    await interrupt(90)
    await can.keep(b"/v/1", 365)  # from now on these days are its own
    await can.keep(b"/v", 90)
    assert await days(b"/v", b"/v/1") == [90, 365]
