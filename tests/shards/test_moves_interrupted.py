"""A move, its abort or a discard is interrupted, stalls, or meets an older dump (S11)."""

import pytest

from dfs.admin import junctions, volumes
from dfs.client.shards import moves
from dfs.files.user_files import Files
from dfs.messages import operations as ops
from dfs.messages.common import ROOT
from dfs.volume_moves import buckets, leftovers, steps, switching
from dfs.volume_moves.buckets import BucketMover
from dfs.volume_moves.records import RecordMover
from dfs.volume_moves.sides import Side
from dfs.volume_moves.steps import Mover
from tests.shards.gateways import listed, restore
from tests.shards.moving import before, count_versions, fail, move_until, with_versions
from tests.shards.rig import AWAY, Rig, case, names, refusal
from tests.support import sim_recovery
from tests.volumes.rig import discard, get, mkdir, outcome, put


@case(logs=AWAY)
async def test_a_copy_whose_old_versions_are_not_in_place_counts_as_lost(rig: Rig):
    s3, dumps = await with_versions(rig), []

    async def dump() -> None:
        dumps.append(await sim_recovery.make_dump(rig.shards[2]))

    with before(BucketMover, "put_in_place", dump):
        await steps.move(await rig.command(), b"/v/1", 2)
    await restore(rig, 2, dumps[0])
    session = await rig.command()
    assert "the new copy is lost" in await refusal(leftovers.discard(session, rig.roots[1]))
    assert "incomplete copy" in await refusal(names(session.client, b"/v/1"))
    await leftovers.abort(session, b"/v/1")
    assert await count_versions(s3) == 2


@case()
async def test_an_abort_that_stalls_leaves_the_versions_of_a_later_move(rig: Rig):
    s3 = await with_versions(rig)
    with before(leftovers, "remove_copy", fail):
        await move_until(rig, Mover, "_must_have_same_buckets")
    (aborted,) = await moves.listed(rig.client)
    with before(Side, "empty", lambda: move_until(rig, BucketMover, "put_in_place")):
        await outcome(leftovers.remove_copy(rig.client, aborted))
    assert "overtaken" in await refusal(leftovers.remove_copy(rig.client, aborted))
    await steps.move(await rig.command(), b"/v/1", 2)
    assert await count_versions(s3) == 2


@case()
async def test_an_abort_that_stalls_does_not_take_a_bucket_back(rig: Rig):
    s3 = await with_versions(rig)

    async def move_again() -> None:
        await steps.move(await rig.command(), b"/v/1", 2)
        await s3.do("PUT", "/one/later", b"new", user="root")

    with before(buckets, "give_back", move_again):
        await move_until(rig, Mover, "_must_have_same_buckets")
    assert await listed(s3, "/one") == ["key", "later"]
    old = await rig.client.client_in(1)
    assert await names(old, moves.path_in(rig.roots[1], moves.VERSIONS, "one")) == [b"key"]
    assert await leftovers.why_unusable(old, rig.roots[1]) == leftovers.MOVED


@case()
async def test_a_move_whose_copied_versions_are_missing_can_only_be_aborted(rig: Rig):
    s3 = await with_versions(rig)
    await move_until(rig, BucketMover, "put_in_place")
    await (await Side.of(rig.client, 2)).remove(moves.path_in(rig.roots[1], moves.VERSIONS))
    assert "--abort" in await refusal(steps.move(rig, b"/v/1", 2))
    await leftovers.abort(rig, b"/v/1")
    assert await count_versions(s3) == 2


@case()
async def test_an_interrupted_discard_leaves_the_old_copy_read_only(rig: Rig):
    mount = await rig.mount()
    for number in (0, 1):
        root = rig.roots[number]
        inner = await mkdir(mount, root, b"inner")
        await put(mount, inner, b"file")
        await steps.move(await rig.command(), b"/v/%d" % number, 2)
        with before(Files, "unlink", fail):
            await refusal(leftovers.discard(rig, root))
        assert await outcome(put(mount, inner, b"late")) == "EROFS"
        assert await outcome(put(mount, inner, b"file", b"late")) == "EROFS"
        assert await outcome(mount.perform(ops.SetAttributes(root, ROOT, mode=0))) == "EROFS"
        assert (await rig.health()).notes == ()
        await leftovers.discard(rig, root)
        assert await get(mount, b"/v/%d/inner/file" % number) == b"x"


@case(logs=AWAY)
async def test_a_half_discarded_copy_does_not_come_back(rig: Rig):
    await put(rig.client, rig.roots[1], b"file")
    dump = await sim_recovery.make_dump(rig.shards[2])
    await steps.move(await rig.command(), b"/v/1", 2)
    with before(Files, "unlink", fail):
        await refusal(leftovers.discard(rig, rig.roots[1]))
    await restore(rig, 2, dump)
    assert "is discarded" in await refusal(leftovers.abort(await rig.command(), b"/v/1"))


async def restored_while_switching(rig: Rig, owner, name: str) -> None:
    for file in (b"shared", b"private"):
        await put(rig.client, rig.roots[1], file, file)
    dumps = []

    async def dump() -> None:
        dumps.append(await sim_recovery.make_dump(rig.home))

    with before(owner, name, dump):
        new = (await steps.move(await rig.command(), b"/v/1", 2)).target
    await rig.client.perform(ops.Rename(new, b"private", new, b"shared", 0, ROOT))
    await rig.client.commit()
    await restore(rig, 0, dumps[0])
    session = await rig.command()
    assert "has been in use" in await refusal(steps.move(session, b"/v/1", 2))
    await leftovers.abort(session, b"/v/1")
    await volumes.attach(session, new, b"/newer")
    assert await get(session.client, b"/v/1/shared") == b"shared"
    assert await get(session.client, b"/newer/shared") == b"private"


@case(logs=AWAY)
async def test_records_do_not_follow_into_a_copy_that_has_been_in_use(rig: Rig):
    await restored_while_switching(rig, switching, "exchange")


@pytest.mark.long(covered_by="test_records_do_not_follow_into_a_copy_that_has_been_in_use")
@case(logs=AWAY)
async def test_nor_do_they_if_the_name_leads_to_that_copy_already(rig: Rig):
    await restored_while_switching(rig, RecordMover, "follow")


@case(logs=AWAY)
async def test_an_old_dump_does_not_make_an_abort_remove_a_copy_that_moves_on(rig: Rig):
    dumps = []

    async def dump() -> None:
        dumps.append(await sim_recovery.make_dump(rig.home))

    with before(Mover, "_must_have_same_buckets", dump):
        new = (await steps.move(await rig.command(), b"/v/1", 2)).target
    await put(rig.client, new, b"new", b"only here")
    with before(BucketMover, "hold", fail), before(leftovers, "release_source", fail):
        await refusal(steps.move(await rig.command(), b"/v/1", 0))
    await restore(rig, 0, dumps[0])
    session = await rig.command()
    await leftovers.abort(session, b"/v/1")
    await volumes.attach(session, new, b"/newer")
    assert await get(session.client, b"/newer/new") == b"only here"
    await leftovers.abort(session, b"/newer")
    await put(session.client, new, b"writable")


@case(logs=AWAY)
async def test_nor_one_that_has_all_its_files_in_the_trash(rig: Rig):
    await put(rig.client, rig.roots[1], b"file")
    dumps = []

    async def dump() -> None:
        dumps.append(await sim_recovery.make_dump(rig.home))

    with before(Mover, "_must_have_same_buckets", dump):
        new = (await steps.move(await rig.command(), b"/v/1", 2)).target
    await discard(rig.client, new, b"file")
    await restore(rig, 0, dumps[0])
    session = await rig.command()
    await leftovers.abort(session, b"/v/1")
    assert await outcome(volumes.attach(session, new, b"/newer")) == "ok"


@case()
async def test_a_discarded_root_is_read_only_until_it_is_gone(rig: Rig):
    mount, root = await rig.mount(), rig.roots[1]
    await steps.move(await rig.command(), b"/v/1", 2)

    async def write() -> None:
        assert await outcome(put(mount, root, b"late")) == "EROFS"

    with before(junctions, "remove_root", write):
        await leftovers.discard(rig, root)
    assert await names(await rig.client.client_in(1), b"/") == []
    await leftovers.discard(rig, root)
    assert (await rig.health()).findings == ()
