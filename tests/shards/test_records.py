"""A sample of each kind of record follows its file, and goes with its file or person."""

from unittest.mock import patch

from dfs.admin import shards, volumes
from dfs.cli.operators.user import people_of
from dfs.client import snapshots
from dfs.client.trash import TrashCan
from dfs.errors import Code, Failure
from dfs.files.identities import IdentityFinder
from dfs.files.records.catalogue import KINDS, SHARES
from dfs.files.records.schema import DOCUMENT_NAME, WHOLE, Copies
from dfs.files.records.upkeep import Records
from dfs.messages import operations as ops
from dfs.messages.common import ROOT
from dfs.messages.erasure import PlanErasure
from dfs.messages.shards import Shard
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.volume_moves import retiring, steps
from master.erasure.documents import Finder
from tests.shards.rig import AWAY, Rig, case, erase, refusal, session_of
from tests.support.short_waits import advance_wall_time
from tests.volumes.rig import discard, mkdir, put

UID = 1234
ABOUT_FILES = [kind for kind in KINDS if kind.file and not kind.is_sharded]


async def add_samples(rig: Rig, parent: int) -> Records:
    """Make the directory `d`, and a record of each kind about it."""
    records, inode = Records(rig.client), await mkdir(rig.client, parent, b"d")
    await rig.client.commit()
    identity = await IdentityFinder(rig.client).assign(inode, parent)
    for kind in ABOUT_FILES:
        name, fields = str(UID), kind.file
        entry = {fields.inode or fields.folder: inode, fields.identity or "unused": identity}
        entry |= {"uid": UID, "maker": UID, "staging": 0, "of a later release": True}
        if fields.inode == DOCUMENT_NAME:
            name = str(inode)
        record = kind.with_entries({}, [identity if fields.identity == WHOLE else entry])
        for folder in kind.dependents:
            await records.documents(folder).add(name, [])
        for key in kind.index_keys(record):
            await records.documents(kind.index.folder).add(key, [name])
        await records.documents(kind.folder).add(name, record)
    return records


async def assert_gone(records: Records, is_gone) -> None:
    for kind in ABOUT_FILES:
        files = [file async for record in records.each(kind) for file in record.files]
        assert bool(files) != is_gone(kind), kind.folder
        for folder in (*kind.dependents, kind.index.folder) if kind.index else ():
            assert bool(await records.documents(folder).names()) != is_gone(kind), folder


@case(logs=AWAY)
async def test_records_follow_a_move_and_are_erased_with_their_indexes(rig: Rig):
    records = await add_samples(rig, rig.roots[1])
    await steps.move(await rig.command(), b"/v/1", 2)
    for kind in ABOUT_FILES:
        (record,) = [one async for one in records.each(kind)]
        shards = {shard_of(number) for number in record.files[0][:3] if number}
        assert shards == {2 if kind.follows_copy else 1}, kind.folder
        assert kind.file.identity == WHOLE or "of a later release" in str(record.value)
        if kind.index:
            keys = await records.documents(kind.index.folder).names()
            assert keys == kind.index_keys(record.value)
    await erase(rig, rig.client, PlanErasure((b"/v/1/d",), "one"))
    await assert_gone(records, lambda kind: kind.is_erased_with_file or kind.quotes_files)


@case()
async def test_records_end_with_their_account(rig: Rig):
    records = await add_samples(rig, rig.roots[0])
    for other in (UID // 10, UID + 1, UID * 10):
        await records.forget_account(other)
    await assert_gone(records, lambda _: False)
    await records.forget_account(UID)
    await assert_gone(records, lambda kind: kind.ends_with_account)


@case(logs="is damaged")
async def test_intact_records_behind_a_damaged_index_follow_a_copy(rig: Rig):
    records, identities = await add_samples(rig, rig.roots[1]), IdentityFinder(rig.client)
    kind = next(one for one in KINDS if one.index and one.index.key_of_identity)
    (old,) = [one.files[0].identity async for one in records.each(kind)]
    index = await rig.tree.find(f"/.dfs-s3/{kind.index.folder}".encode())
    await put(rig.client, index.inode, kind.index.key_of_identity(old).encode(), b"{?")
    copy = await put(rig.client, rig.roots[1], b"copy")
    await rig.client.commit()
    new = await identities.assign(copy, rig.roots[1])
    await records.follow(Copies({}, {old: await identities.locate(new)}))
    assert [one.files[0].identity async for one in records.each(kind)] == [new]


@case(logs="is damaged")
async def test_damaged_records_hold_up_neither_a_move_nor_the_end_of_an_account(rig: Rig):
    records = await add_samples(rig, rig.roots[1])
    damaged = [(b"shares", b"0"), (b"tokens", b"0"), (b"share-lists", b"from-%d" % UID)]
    for folder, name in damaged:
        await put(rig.client, (await rig.tree.find(b"/.dfs-s3/" + folder)).inode, name, b"{?")
    await steps.move(await rig.command(), b"/v/1", 2)
    assert [shard_of(one.files[0].inode) async for one in records.each(SHARES)] == [2]
    skipped = await people_of(await session_of(rig)).delete(UID)
    assert len(skipped) == len(damaged)
    assert await records.documents("shares").names() == ["0"]
    assert "shares/0 is damaged" in await refusal(
        erase(rig, rig.client, PlanErasure((b"/v/0",), "one"))
    )


@case((Finder._is_taken, "identity not in self._restorable and", ""), logs=AWAY)
async def test_an_erasure_spares_the_share_of_a_file_that_was_deleted_elsewhere(rig: Rig):
    root, shares = rig.roots[1], Records(rig.client).documents("shares")

    async def share_new_file(id: str) -> None:
        inode = await put(rig.client, root, b"report")
        identity = await IdentityFinder(rig.client).assign(inode, root)
        about = {"inode": inode, "identity": identity, "folder": root, "name": b"report".hex()}
        await shares.add(id, about)

    await share_new_file("in-snapshot")
    await rig.client.perform(ops.Rename(root, b"report", root, b"old", 0, ROOT))
    await rig.client.commit()
    await snapshots.create(rig.client, b"daily")
    await rig.client.perform(ops.Unlink(root, b"old", ROOT))
    await rig.client.commit()
    await TrashCan(rig.client, ROOT).empty(None)
    await advance_wall_time(rig.clock, 61)
    await share_new_file("other")
    await rig.client.perform(ops.Rename(root, b"report", root, b"renamed", 0, ROOT))
    await discard(rig.client, root, b"renamed")
    await advance_wall_time(rig.clock, 61)  # or the next file would be a save of that one
    await share_new_file("erased")
    await erase(rig, rig.client, PlanErasure((b"/v/1/report",), "one"))
    assert await shares.names() == ["in-snapshot", "other"]


@case(logs=AWAY)
async def test_records_end_with_their_shard(rig: Rig):
    records = await add_samples(rig, rig.roots[1])
    assert "has volumes" in await refusal(retiring.remove(rig.client, 1))
    assert "no shard 7" in await refusal(retiring.remove(rig.client, 7))
    await assert_gone(records, lambda _: False)
    await volumes.detach(rig, b"/v/1")
    assert "1 detached volume" in (await retiring.warnings(rig.client, 1))[-1]
    await retiring.remove(rig.client, 1)
    await assert_gone(records, lambda _: True)


@case(logs=AWAY)
async def test_records_end_before_another_shard_takes_the_number_unless_it_is_refused(rig: Rig):
    def born_later(number, masters, born_ns):
        return Shard(number, masters, born_ns + 1)

    records = await add_samples(rig, rig.roots[1])
    addresses = tuple(rig.shards[1].masters.values())
    with patch.object(shards, "Shard", born_later):
        assert "lack the state" in await refusal(retiring.add(rig.client, 1, addresses))
        await assert_gone(records, lambda _: False)
        await volumes.detach(rig, b"/v/1")
        with patch.object(shards, "PutShard", side_effect=Failure(Code.UNAVAILABLE, "cut off")):
            assert "cut off" in await refusal(retiring.add(rig.client, 1, addresses))
    await assert_gone(records, lambda _: True)
