"""A volume moves to another shard with all that it has, and no acknowledged byte is lost (S11)."""

from functools import partial

import msgspec
import pytest
import trio

from dfs.admin import audit_settings, junctions, shard_settings, volumes
from dfs.cli.operators import fsck_shards
from dfs.client import Client, classes
from dfs.client.paging import entries_of
from dfs.client.shards import crossings, moves
from dfs.client.shards.erasures import Erasing
from dfs.client.shards.old_copies import OldCopies
from dfs.client.shards.places import Places
from dfs.client.trash import TrashCan
from dfs.client.tree import Tree
from dfs.files.content import transfer
from dfs.messages import operations as ops
from dfs.messages.audit import AuditSettings
from dfs.messages.classes import StorageClass
from dfs.messages.common import ROOT
from dfs.messages.erasure import PlanErasure
from dfs.messages.trash import SetKeep
from dfs.rules.namespace.flags import IMMUTABLE
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.rules.namespace.vacated import VACATED
from dfs.volume_moves import comparing, leftovers, steps
from dfs.volume_moves.copying import ShardCopier
from master.erasure.removal import Removal
from master.shards.holds import HoldService
from master.state.volumes import volume_holds
from tests.shards.gateways import restore
from tests.shards.moving import LARGE, after_hold, before_hold, everything, fill
from tests.shards.rig import AWAY, Rig, case, erase, names, refusal
from tests.simulation.cluster import KEYS_DIR
from tests.support import audit_trail, sim_recovery, sim_shards
from tests.support.short_waits import short_retries
from tests.support.sim_snapshots import take
from tests.volumes.rig import discard, get, mkdir, outcome, put


@case((ShardCopier.reset_directory, "self._class_for(like)", "0"), logs=AWAY, chunkservers=3)
async def test_a_volume_moves_through_all_shards_and_stays_the_same(rig: Rig):
    for shard in rig.shards:
        shard.files[f"{KEYS_DIR}/key.key"] = b"ab" * 32
        sim_shards.stop(shard)
        await sim_shards.start_again(shard)
    home, *others = await rig.client.clients()
    await classes.define(others[0], StorageClass(0, "first", 0), ROOT, creates=True)
    cold = StorageClass(0, "cold", 86_400, key="key")  # it gets another number in shard 1
    await classes.define(home, cold, ROOT, creates=True, force=True)
    for other in others:
        await shard_settings.copy(home, other)
    await fill(rig, rig.roots[0], b"/v/0")
    await audit_settings.change(rig.client, AuditSettings(True, (rig.roots[0],)))
    expected, mount, old = await everything(rig, b"/v/0"), await rig.mount(), []
    taken = await take(rig.client, b"before")

    async def review(found) -> None:
        assert not any("plain text" in warning for warning in found.warnings)

    for shard in (1, 2, 0):
        assert await get(mount, b"/v/0/d/large") == LARGE
        old.append((await Tree(mount, ROOT).find(b"/v/0")).inode)
        assert await outcome(steps.move(await rig.command(), b"/v/0", shard, review=review)) == "ok"
        root = await Tree(mount, ROOT).find(b"/v/0")
        assert (shard_of(root.inode), await everything(rig, b"/v/0")) == (shard, expected)
        await discard(mount, root.inode, await written(mount, root.inode))
        assert await outcome(put(mount, old[-1], b"late")) == "EROFS"
        expected = await everything(rig, b"/v/0")
    assert (await rig.tree.find(b"/v/0/sparse")).allocated_bytes < 1_000_000
    assert await outcome(Tree(mount, ROOT, taken.root).find(b"v/0/d/large")) == "ok"
    assert "VOLUME_MOVING" not in [one.code for one in (await rig.health()).findings]
    assert await junctions.detached(rig.client, await rig.client.client_in(1)) == {}
    moved = [one for one in await audit_trail.records(rig.client) if one.action == "volume-move"]
    assert [(one.path, one.detail[-1]) for one in moved] == [("/v/0", n) for n in "120"]
    assert "no old copy" in await refusal(leftovers.discard(rig, root.inode))
    for inode in (*old, *old):
        await leftovers.discard(rig, inode)
    assert [one.path for one in await volumes.listed(rig.client) if one.path] == [
        b"/v/0",
        b"/v/0/nested",
        b"/v/1",
        b"/v/2",
    ]
    assert await everything(rig, b"/v/0") == expected


@case()
async def test_a_program_that_stays_in_a_discarded_copy_cannot_write_there(rig: Rig):
    mount = await rig.mount()
    await put(mount, rig.roots[0], b"file")
    await steps.move(await rig.command(), b"/v/0", 1)
    for _ in range(2):
        await leftovers.discard(rig, rig.roots[0])
        assert await outcome(put(mount, rig.roots[0], b"late")) == "EROFS"


@case(logs=AWAY)
async def test_an_erasure_that_was_planned_before_a_move_does_not_begin(rig: Rig):
    await put(rig.client, rig.roots[1], b"secret")
    erasing = Erasing(rig.client, asked := PlanErasure((b"/v/1/secret",), "one"))
    await erasing.plan()

    async def confirm() -> None:
        assert "nothing was erased" in await refusal(erasing.begin(is_urgent=True, uid=0, via=""))

    with after_hold(1, confirm):
        await steps.move(await rig.command(), b"/v/1", 2)
    await confirm()
    await erase(rig, rig.client, asked)
    assert await names(rig.client, b"/v/1") == []


@case(logs=AWAY)
async def test_an_erasure_reaches_what_an_aborted_move_has_left_in_shard_0(rig: Rig):
    for name in (b"secret", b"later", b"stays"):
        await put(rig.client, rig.roots[1], name)
    await rig.client.cluster_call(SetKeep(rig.roots[1], 3, ROOT))
    taken = []

    async def abort() -> None:
        taken.append(await take(rig.client, b"one"))
        await leftovers.abort(rig, b"/v/1")

    with after_hold(2, abort):
        await refusal(steps.move(await rig.command(), b"/v/1", 0))
    await erase(rig, rig.client, PlanErasure((b"/v/1/secret",), "one"))
    (move,) = await moves.listed(rig.client)
    then = await Tree(rig.client, ROOT, taken[0].root).find(move.new_path)
    assert {one.name async for one in entries_of(rig.client, then.inode)} == {b"later", b"stays"}
    await steps.move(await rig.command(), b"/v/1", 0)
    report = await erase(rig, rig.client, PlanErasure((b"/v/1/later",), "two"))
    assert [one.name async for one in entries_of(rig.client, then.inode)] == [b"stays"]
    assert (report.kept, await names(rig.client, b"/v/1")) == ((), [b"stays"])


async def written(client: Client, directory: int) -> bytes:
    await put(client, directory, b"new", LARGE)
    return b"new"


@short_retries
@case(logs=AWAY)
async def test_an_impossible_move_gets_one_line_and_changes_nothing(rig: Rig):
    await volumes.create(rig, b"/eu", region="eu")
    await volumes.create(rig, b"/v/1/bound", region="eu")
    await put(rig.client, rig.roots[0], b"large", LARGE)
    before = await volumes.listed(rig.client)
    for path, shard, why in (
        (b"/eu", 2, "bound to the region 'eu', and shard 2 is not in it"),
        (b"/v/1", 0, "bound to the region 'eu'"),
        (b"/v/1/bound", 2, "below a quota or volume"),
        (b"/v/2", 2, "in shard 2 already"),
        (b"/v/2", 7, "no shard 7"),
        (b"/v", 1, "no volume"),
        (b"/", 1, "no volume"),
        (b"/typo", 1, "No such file"),
    ):
        assert why in await refusal(steps.move(rig, path, shard))
    assert "is not being moved" in await refusal(leftovers.abort(rig, b"/v/0"))
    for server in rig.shards[1].storing:
        rig.world.disk(server).capacity_bytes = len(LARGE) // 2
    await rig.clock.sleep(3)
    assert "of free space" in await refusal(steps.move(rig, b"/v/0", 1))
    await classes.define(rig.client, StorageClass(0, "only-here", 0), ROOT, creates=True)
    assert "lacks the class only-here" in await refusal(steps.move(rig, b"/v/0", 1))
    assert await volumes.listed(rig.client) == before
    sim_shards.stop(rig.shards[2])
    assert "shard 2" in await refusal(steps.move(await rig.command(), b"/v/0", 2))
    assert await moves.listed(rig.client) == []
    await put(rig.client, rig.roots[0], b"writable")


@case(
    (HoldService._recall_owners, "while owned := self._owned_in(volume)", "while owned := []"),
    (volume_holds.check, "for inode in changed", "for inode in ()"),
    logs=AWAY,
    masters=3,
)
async def test_what_writers_were_told_arrives_and_the_rest_is_refused(rig: Rig):
    mount, root, told = await rig.mount(), rig.roots[1], dict[bytes, bytes]()
    await put(mount, root, b"large", LARGE)
    await put(mount, root, b"gone")
    await discard(mount, root, b"gone")
    log = await mount.create_file(ops.Create(root, b"log", 0o644, True, ROOT))
    told[b"log"] = b""
    idle_mount = await rig.mount("idle")
    buffered = await idle_mount.create_file(ops.Create(root, b"buffered", 0o644, True, ROOT))

    async def write() -> None:
        for number in range(10_000):
            await log.write(len(told[b"log"]), LARGE[:999])
            told[b"log"] += LARGE[:999]
            await mount.perform(ops.MakeSymlink(root, b"%d" % number, b"log", ROOT))
            told[b"%d" % number] = b""
            await rig.clock.sleep(0.01)

    async def write_until_refused() -> None:
        assert await outcome(write()) == "EROFS"

    async def leave_buffered() -> None:
        await buffered.write(0, LARGE)

    async def while_read_only() -> None:
        assert await outcome(buffered.close()) == "ok"
        assert "VOLUME_MOVING" in [one.code for one in (await rig.health()).notes]
        for work in (
            partial(log.write, 0, b"late"),
            partial(mkdir, mount, root, b"late"),
            partial(discard, mount, root, b"large"),
            partial(mount.perform, ops.SetAttributes(root, ROOT, mode=0)),
            partial(volumes.create, rig, b"/v/1", files=5),
        ):
            assert await outcome(work()) == "EROFS"
        other = await volumes.create(rig, b"/other", shard=1)
        copy = await mount.create_file(ops.Create(other, b"copy", 0o644, True, ROOT))
        source = await mount.open_file(
            (await mount.lookup(root, b"large")).inode, ROOT, write=False
        )
        await transfer(source, copy, 0, len(LARGE))
        await copy.close()
        await source.close()
        await mount.perform(ops.Rename(rig.above, b"1", rig.above, b"renamed", 0, ROOT))
        rig.world.crash(rig.shards[1].leader())
        assert await outcome(log.write(0, b"late")) == "EROFS"

    session = await rig.command()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(write_until_refused)
        await rig.clock.sleep(0.3)
        with after_hold(1, while_read_only, before=leave_buffered):
            await steps.move(session, b"/v/1", 2)
    await log.close()
    assert await names(mount, b"/v/renamed") == sorted([*told, b"large", b"buffered"])
    assert await get(mount, b"/v/renamed/buffered") == LARGE
    assert await get(mount, b"/v/renamed/log") == told[b"log"]
    assert await get(mount, b"/other/copy") == LARGE


@case((comparing.compare_one, "elif old.size_bytes and", "elif False and"))
async def test_a_copy_that_differs_aborts_the_move(rig: Rig):
    await put(rig.client, rig.roots[1], b"file", LARGE)

    async def fill_wrongly(_copier, new, like) -> None:
        await new.write(0, bytes(like.size_bytes))

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ShardCopier, "fill", fill_wrongly)
        line = await refusal(steps.move(rig, b"/v/1", 2))
    assert "differs from the original in its contents" in line
    assert line.endswith("the move is aborted")
    await put(rig.client, rig.roots[1], b"writable")
    assert len(await names(await rig.client.client_in(2), b"/")) == 1


@case((OldCopies.twins, "if move.is_decided:", "if False:"), logs=AWAY)
async def test_an_erasure_reaches_the_old_copies(rig: Rig):
    for name in (b"present", b"removed", b"later", b"stays"):
        await put(rig.client, rig.roots[0], name, b"TEXT-" + name)
    taken = await take(rig.client, b"one")
    await discard(rig.client, rig.roots[0], b"removed")

    async def erase_too_early() -> None:
        plan = await Erasing(rig.client, PlanErasure((b"/v/0/present",))).plan()
        assert "is being moved" in plan.refusal

    with after_hold(1, erase_too_early):
        first = await steps.move(await rig.command(), b"/v/0", 1)
    second = await steps.move(await rig.command(), b"/v/0", 2)
    lost = TrashCan(rig.client, ROOT).below(first.old_path, recursive=False)
    assert [one.lost.name async for one in lost] == [b"removed"]
    await rig.client.perform(ops.Rename(rig.above, b"0", rig.above, b"new", 0, ROOT))
    plan = await Erasing(rig.client, PlanErasure((b"/v/new/typo",))).plan()
    assert plan.missing == (b"/v/new/typo",)
    report = await erase(rig, rig.client, PlanErasure((b"/v/new/present", b"/v/new/removed"), "a"))
    assert any(first.old_path.decode() in one.text for one in report.places)
    for shard, path in ((0, first.old_path), (1, second.old_path), (2, second.new_path)):
        assert await names(await rig.client.client_in(shard), path) == [b"later", b"stays"]
    await leftovers.discard(rig, first.source)
    await erase(rig, rig.client, PlanErasure((b"/v/new/later",), "b"))
    then = await Tree(rig.client, ROOT, taken.root).find(b"v/0")
    assert [one.name async for one in entries_of(rig.client, then.inode)] == [b"stays"]


@case((Removal._is_untraceable, "is None", "is not None"), logs=AWAY)
async def test_an_erasure_leaves_webdavs_note_of_an_earlier_name_in_neither_copy(rig: Rig):
    client, old = rig.client, rig.roots[1]

    async def has_note(folder: int) -> bool:
        return VACATED in await client.list_xattrs(folder, ROOT)

    await put(client, old, b"file")
    file = await Tree(client, ROOT).find(b"/v/1/file")
    note = msgspec.json.encode([[1000, b"earlier name", file.inode, 0, None]])
    await client.perform(ops.SetXattr(old, VACATED, note, 0, ROOT))
    await steps.move(await rig.command(), b"/v/1", 2)
    new = (await Tree(client, ROOT).find(b"/v/1")).inode
    assert (await has_note(old), await has_note(new)) == (True, False)
    await client.perform(ops.SetXattr(new, VACATED, note, 0, ROOT))  # as older moves have
    await erase(rig, client, PlanErasure((b"/v/1/file",), "a"))
    assert (await has_note(old), await has_note(new)) == (False, False)


@case(logs=AWAY)
async def test_an_erasure_asks_to_discard_an_old_copy_that_has_the_file_locked(rig: Rig):
    async def set_flags(flags: int) -> None:
        file = await Tree(rig.client, ROOT).find(b"/v/1/file")
        await rig.client.perform(ops.SetAttributes(file.inode, ROOT, flags=flags))
        await rig.client.commit()

    await put(rig.client, rig.roots[1], b"file")
    await set_flags(IMMUTABLE)
    move = await steps.move(await rig.command(), b"/v/1", 2)
    await set_flags(0)
    asked = PlanErasure((b"/v/1/file",), "a")
    assert "`dfs volume discard`" in (await Erasing(rig.client, asked).plan()).refusal
    await leftovers.discard(rig, move.source)
    await erase(rig, rig.client, asked)
    assert await names(rig.client, b"/v/1") == []


@case(
    (crossings.Crossings.cross, "if why := await why_unusable(client, root)", "if why := b''"),
    (leftovers._was_never_used, "return is_empty and", "return True or"),
    logs=AWAY,
)
async def test_an_old_dump_of_shard_0_shows_no_stale_files_and_loses_no_new_ones(rig: Rig):
    await put(rig.client, rig.roots[1], b"old", LARGE)
    dumps = []

    async def dump() -> None:
        dumps.append(await sim_recovery.make_dump(rig.home))

    with after_hold(2, dump):
        done = await steps.move(await rig.command(), b"/v/1", 2)
    await put(rig.client, done.target, b"new", LARGE)
    await restore(rig, 0, dumps[0])
    session = await rig.command()
    for _ in range(2):  # the second time the junction is cached
        assert "has moved to another shard" in await refusal(names(session.client, b"/v/1"))
    old, known = await session.client.client_in(1), await Places.of(session.client)
    (finding,) = await fsck_shards.of_junctions(session.client, old, known)
    assert (finding.path, finding.kind) == (b"/v/1", "dangling-junction")
    assert "has moved" in await refusal(steps.move(session, b"/v/1", 2))
    await leftovers.abort(session, b"/v/1")
    assert await names(session.client, b"/v/1") == [b"old"]
    assert await outcome(volumes.attach(session, done.target, b"/newer")) == "ok"
    assert await get(session.client, b"/newer/new") == LARGE


@case(logs=AWAY)
async def test_the_old_copy_comes_back_if_the_target_has_lost_the_new_one(rig: Rig):
    for source in (0, 1):
        path, dumps = b"/v/%d" % source, []
        session = await rig.command()
        await put(session.client, rig.roots[source], b"file", LARGE)

        async def dump(dumps=dumps) -> None:
            dumps.append(await sim_recovery.make_dump(rig.shards[2]))

        with after_hold(2, dump) if source else before_hold(dump):
            done = await steps.move(await rig.command(), path, 2)
        await restore(rig, 2, dumps[0])
        session = await rig.command()
        assert await outcome(names(session.client, path)) == "UNAVAILABLE"
        why = "remove them first" if source else "has left an old copy"
        assert why in await refusal(volumes.remove(session, path))
        assert "the new copy is lost" in await refusal(leftovers.discard(session, done.source))
        await leftovers.abort(session, path)
        assert await get(session.client, path + b"/file") == LARGE
        await put(session.client, rig.roots[source], b"writable")
