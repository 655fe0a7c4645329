"""`dfs snapshot diff` shows one tree, also when volumes are renamed or move (S9)."""

from dfs.client import snapshots
from dfs.client.shards import diffs
from dfs.messages.common import ROOT
from dfs.messages.operations import Rename, SetAttributes, Unlink
from dfs.volume_moves import leftovers, steps
from tests.shards.rig import Rig, case
from tests.support.sim_snapshots import take
from tests.volumes.rig import put


async def differences(rig: Rig, start: bytes, end: bytes | None = None, top=b"/v/") -> dict:
    client = (await rig.command()).client
    found = await diffs.details(client, diffs.Side(client, start), diffs.Side(client, end), top)
    return {one.difference.path.decode(): one.difference.how for one in found}


async def move_between_snapshots(rig: Rig, source: int, target: int) -> None:
    client, root, top = rig.client, rig.roots[source], f"/v/{source}"
    for name in (b"kept", b"gone"):
        await put(client, root, name)
    await take(client, b"first")
    await client.perform(Unlink(root, b"gone", ROOT))
    await put(client, root, b"new")
    await take(client, b"second")
    done = await steps.move(await rig.command(), top.encode(), target)
    await leftovers.discard(await rig.command(), done.source)
    await take(client, b"third")

    earlier = {f"{top}/gone": "removed", f"{top}/new": "added"}
    whole = earlier | {top: "changed", f"{top}/kept": "changed"}
    below = top.encode() + b"/"
    assert await differences(rig, b"first", None, below) == whole
    assert await differences(rig, b"first", b"third", below) == whole
    assert await differences(rig, b"first", b"second", below) == earlier
    assert await differences(rig, b"third", None, below) == {}


@case()
async def test_a_volume_that_has_left_shard_0(rig: Rig):
    await move_between_snapshots(rig, 0, 1)


@case()
async def test_a_volume_that_has_moved_to_shard_0(rig: Rig):
    await move_between_snapshots(rig, 1, 0)


@case()
async def test_a_volume_that_has_moved_between_other_shards(rig: Rig):
    await move_between_snapshots(rig, 1, 2)


@case()
async def test_a_renamed_volume_is_listed_with_its_files(rig: Rig):
    file = await put(rig.client, rig.roots[1], b"file")
    await take(rig.client, b"first")
    await rig.client.perform(SetAttributes(file, ROOT, mode=0o400))
    await take(rig.client, b"second")
    await rig.client.perform(Rename(rig.above, b"1", rig.above, b"one", 0, ROOT))
    await rig.client.commit()
    assert await differences(rig, b"second") == {
        "/v/1": "removed",
        "/v/1/file": "removed",
        "/v/one": "added",
        "/v/one/file": "added",
    }
    assert await differences(rig, b"first", b"second") == {"/v/1/file": "changed"}


@case()
async def test_a_shard_needs_no_snapshot_from_before_its_first_volume(rig: Rig):
    await put(rig.client, rig.roots[1], b"file")
    await take(rig.client, b"first")
    target = await rig.client.client_in(2)
    await snapshots.remove(target, snapshots.named(await snapshots.listed(target), b"first"))
    await steps.move(await rig.command(), b"/v/1", 2)
    found = await differences(rig, b"first", None, b"/v/1/")
    assert found == {"/v/1": "changed", "/v/1/file": "changed"}
