"""The target of a move runs out of space in the middle (S11)."""

from functools import partial

import pytest

from dfs.config import MasterLimits
from dfs.volume_moves import leftovers, steps
from dfs.volume_moves.buckets import BucketMover
from dfs.volume_moves.copying import ShardCopier
from dfs.volume_moves.steps import Mover
from tests.shards.moving import before, count_versions, everything, interrupt, with_versions
from tests.shards.rig import AWAY, Rig, case, refusal
from tests.support.scenarios import content
from tests.volumes.rig import mkdir, outcome, put

FULL = AWAY + "|space|full"
ROOM_BYTES = 1 << 40


async def fill_chunkservers(rig: Rig, shard: int) -> None:
    for name in rig.shards[shard].storing:
        disk = rig.world.disk(name)
        disk.capacity_bytes -= disk.free_bytes()


async def fill_masters(rig: Rig, shard: int) -> None:
    for name in rig.shards[shard].running:
        disk = rig.world.disk(name)
        disk.capacity_bytes += MasterLimits().names_reserve_bytes // 2 - disk.free_bytes()
    await rig.clock.sleep(5)  # clients learn of it, and no longer answer changes themselves


async def make_room(rig: Rig, shard: int) -> None:
    for name in (*rig.shards[shard].running, *rig.shards[shard].storing):
        rig.world.disk(name).capacity_bytes = ROOM_BYTES
    await rig.clock.sleep(3)


async def with_files(rig: Rig) -> dict[bytes, object]:
    for name in (b"a", b"b"):
        await put(rig.client, await mkdir(rig.client, rig.roots[1], name), name, content(1, 70_000))
    return await everything(rig, b"/v/1")


async def is_aborted(rig: Rig, shard: int, fill, cause: str) -> None:
    expected = await with_files(rig)
    with before(ShardCopier, "fill", partial(fill, rig, shard)):
        line = await refusal(steps.move(await rig.command(), b"/v/1", shard))
    assert line.endswith("the move is aborted")
    assert line.startswith(f"shard {shard} has no space for the copy")
    assert cause in line
    assert await everything(rig, b"/v/1") == expected
    await put(rig.client, rig.roots[1], b"writable")
    await make_room(rig, shard)
    await steps.move(await rig.command(), b"/v/1", shard)


@case(logs=FULL)
async def test_full_chunkservers_abort_a_move(rig: Rig):
    await is_aborted(rig, 2, fill_chunkservers, "chunkserver")


@case(logs=FULL)
async def test_full_masters_abort_a_move(rig: Rig):
    await is_aborted(rig, 2, fill_masters, "the masters' disks are full")


@pytest.mark.long(covered_by="test_full_masters_abort_a_move")
@case(logs=FULL)
async def test_a_later_command_can_abort_while_all_masters_are_full(rig: Rig):
    s3 = await with_versions(rig)
    for shard in (0, 2):
        await interrupt(rig, shard)
        for full in (0, 2):
            await fill_masters(rig, full)
        await rig.clock.sleep(15)
        await leftovers.abort(await rig.command(), b"/v/1")
        await put(rig.client, rig.roots[1], b"writable")
        for full in (0, 2):
            await make_room(rig, full)
    assert await count_versions(s3) == 2


@pytest.mark.long(covered_by="test_full_masters_abort_a_move")
@case(logs=FULL)
async def test_whenever_the_masters_fill_up_the_line_says_how_to_go_on(rig: Rig):
    s3, session = await with_versions(rig), await rig.command()
    aborted, to_repeat = "the move is aborted", "read-only until you repeat the command"
    for owner, name, end in (
        (Mover, "_make_root", aborted),
        (BucketMover, "copy", aborted),
        (BucketMover, "put_in_place", to_repeat),
    ):
        for shard in (0, 2):
            with before(owner, name, partial(fill_masters, rig, shard)):
                line = await refusal(steps.move(session, b"/v/1", shard))
            assert ("disks are full" in line, line.endswith(end)) == (True, True), line
            root = (await rig.tree.find(b"/v/1")).inode
            is_writable = await outcome(put(rig.client, root, b"file")) == "ok"
            assert is_writable == (end == aborted)
            await make_room(rig, shard)
            await steps.move(session, b"/v/1", shard)
            assert await count_versions(s3) == 2
