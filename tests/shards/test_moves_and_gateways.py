"""Shares, links, S3 versions, credentials and synced folders follow a volume that moves (S11)."""

import base64
import hashlib
import itertools
from dataclasses import replace
from functools import partial

import pytest
import trio

from dfs.admin import volumes
from dfs.client import snapshots
from dfs.client.paging import entries_of
from dfs.client.shards import erasures, moves
from dfs.client.shards.erasures import Erasing
from dfs.client.shards.router import open_router
from dfs.client.tree import Tree
from dfs.gateway.common.history import History
from dfs.gateway.search import process as search
from dfs.gateway.search.embedded import Embedded
from dfs.gateway.web.sharing.staged_backups import StagedBackups
from dfs.layout import ROOT_INODE
from dfs.messages.common import ROOT
from dfs.messages.erasure import PlanErasure
from dfs.messages.operations import Rename
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.rules.namespace.snapshot_inodes import SNAPSHOTS
from dfs.volume_moves import buckets, leftovers, steps, switching
from dfs.volume_moves.buckets import BucketMover
from dfs.volume_moves.copying import ShardCopier
from dfs.volume_moves.records import RecordMover
from dfs.volume_moves.steps import Mover
from tests.drive.devices import decide, in_turn, two_devices
from tests.gateway.s3.simulated import VERSIONED
from tests.gateway.web.site import ANN, BOB, User
from tests.shards.gateways import (
    FILES,
    all_of_v,
    begin_upload,
    changes,
    drives_of,
    listed,
    restore,
    s3_on,
    site_on,
)
from tests.shards.moving import after_change, after_hold, before, before_hold, fail, with_versions
from tests.shards.rig import AWAY, Rig, case, erase, interrupted, names, play, refusal, tenant
from tests.support import sim_recovery, web_reading
from tests.support.scenarios import content
from tests.support.sim_snapshots import take
from tests.support.sweeps import moments
from tests.support.web_files import id_at
from tests.support.web_shares import share
from tests.support.web_uploads import begin
from tests.volumes.rig import get, outcome, put

LARGE = content(1, 70_000)
KEY = bytes(range(32))
OWN_KEY = {
    "x-amz-server-side-encryption-customer-algorithm": "AES256",
    "x-amz-server-side-encryption-customer-key": base64.b64encode(KEY).decode(),
    "x-amz-server-side-encryption-customer-key-md5": base64.b64encode(
        hashlib.md5(KEY).digest()
    ).decode(),
}


@case((RecordMover.follow, "self._identities", "{}"))
async def test_shares_links_comments_and_tokens_follow(rig: Rig):
    site = await site_on(rig)
    ann, bob = await site.user(ANN), await site.user(BOB, 1)
    folder, file = await site.folder(ANN, "/ann/d"), await site.put(ANN, "/ann/d/a", b"old")
    await share(ann, folder, users=["bob"], permission="edit")
    link = (await share(ann, file, link=True))["url"].removeprefix("http://localhost")
    await ann.good("POST", f"files/{file}/comments", {"text": "fine"})
    await bob.good("PUT", f"files/{file}/favourite")
    made = await ann.good("POST", "tokens", {"name": "one", "folder_id": str(folder)})
    program = User(ann.gateway, {"authorization": f"Bearer {made['token']}"})
    await site.gateways[0].parts.teams.add(str(await site.folder(ANN, "/ann/team")), 77)
    await bob.good("PUT", "/dav/Shared with me/d/a", b"1")

    async def while_read_only(saved: bytes) -> None:
        assert await web_reading.read(site.stranger(), f"{link}?download") == saved
        assert (await bob.ask("PUT", "/dav/Shared with me/d/a", b"refused")).status >= 400

    for saved, shard in ((b"1", 0), (b"0", 2)):
        with after_hold(1, partial(while_read_only, saved)):
            await steps.move(await rig.command(), b"/ann", shard)
        await bob.good("PUT", "/dav/Shared with me/d/a", b"%d" % shard)
        file = await id_at(ann, "/ann/d/a")
        assert shard_of(int(file)) == shard
        assert await web_reading.read(site.stranger(), f"{link}?download") == b"%d" % shard
        assert len((await program.good("GET", f"files/{file}/comments"))["comments"]) == 1
        assert [one["file_id"] for one in (await bob.good("GET", "favourites"))["files"]] == [file]
        assert await site.gateways[0].parts.teams.names() == [await id_at(ann, "/ann/team")]


@case((History._may_be_version, "not await self._was_in_folder(frozen)", "False"))
async def test_an_earlier_file_of_the_name_does_not_become_a_version(rig: Rig):
    site = await site_on(rig)
    ann = await site.user(ANN)
    await site.put(ANN, "/ann/a", b"another file")
    await snapshots.create(rig.client, b"before")
    await ann.good("MOVE", "/dav/a", destination="/dav/b")
    await site.put(ANN, "/ann/a", b"new")
    for shard in (2, 1):
        done = await steps.move(await rig.command(), b"/ann", shard)
        await leftovers.discard(await rig.command(), done.source)
        file = await id_at(ann, "/ann/a")
        assert (await ann.good("GET", f"files/{file}/versions"))["versions"] == []


@case(
    (RecordMover.follow, "await self._follow_backups()", "pass"),
    (StagedBackups._purge, "await self._is_moving(inode, backup)", "False"),
)
async def test_a_backup_of_a_shared_file_still_ends_with_the_share(rig: Rig):
    site = await site_on(rig)
    ann, bob = await site.user(ANN), await site.user(BOB, 1)
    given = await share(ann, await site.put(ANN, "/ann/a"), users=["bob"], permission="edit")
    await bob.good("COPY", "/dav/Shared with me/a", destination="/dav/Shared%20with%20me/a.bak")
    purge = site.gateways[0].parts.backups.purge
    for home, shard in ((b"/bob", 1), (b"/ann", 2)):
        with before(RecordMover, "follow", purge):
            await steps.move(await rig.command(), home, shard)
        await purge()
        assert await names(rig.client, b"/bob/.webdav-saves") == [b"a.bak"]
    await ann.good("DELETE", f"shares/{given['share_id']}")
    assert await names(rig.client, b"/bob/.webdav-saves") == []


@case()
async def test_an_editor_that_opens_during_the_copy_aborts_the_move(rig: Rig):
    site = await site_on(rig)
    ann, file = await site.user(ANN), await site.put(ANN, "/ann/a.txt", b"old")
    await share(ann, file, link=True)  # so it has an identity, which the editor needs
    with after_hold(1, partial(ann.good, "POST", f"files/{file}/edit")):
        line = await refusal(steps.move(rig, b"/ann", 2))
    assert line == "a.txt is open in the editor: wait until it is closed; the move is aborted"
    assert await refusal(steps.move(rig, b"/ann", 2)) == line.partition(";")[0]
    await put(rig.client, (await rig.tree.find(b"/ann")).inode, b"writable")


@case()
async def test_an_upload_that_ends_just_before_the_hold_is_copied(rig: Rig):
    site = await site_on(rig)
    ann = await site.user(ANN)
    upload = await begin(ann, await id_at(ann, "/ann"), 4)
    await ann.good("PUT", f"{upload}/0", b"data")
    with before_hold(partial(ann.good, "POST", f"{upload}/complete")):
        await begin(ann, await id_at(ann, "/ann"), 5)  # this one stays unfinished
        await steps.move(await rig.command(), b"/ann", 2)
    found = await names(rig.client, b"/ann")
    assert [await get(rig.client, b"/ann/" + name) for name in found] == [b"data"]


@case()
async def test_a_bucket_that_begins_to_keep_versions_aborts_the_move(rig: Rig):
    s3 = await s3_on(rig)
    await s3.parts.buckets.adopt("one", rig.roots[1], 0)

    async def make_versions() -> None:
        await s3.do("PUT", "/one?versioning", VERSIONED, user="root")
        for data in (b"old", b"new"):
            await s3.do("PUT", "/one/key", data, user="root")

    with before_hold(make_versions):
        ended = await outcome(steps.move(await rig.command(), b"/v/1", 2))
    assert (len(await listed(s3, "/one?versions", "VersionId")), ended) == (2, "CONFIG")
    await steps.move(await rig.command(), b"/v/1", 2)
    assert len(await listed(s3, "/one?versions", "VersionId")) == 2


@case()
async def test_an_abort_that_stalls_does_not_undo_a_later_move(rig: Rig):
    s3, store = await s3_on(rig), switching.store
    await s3.parts.buckets.adopt("one", rig.roots[1], 0)
    await s3.do("PUT", "/one?versioning", VERSIONED, user="root")

    async def abort() -> None:
        async def stalling(*arguments):
            patch.undo()
            stored = await store(*arguments)
            await steps.move(await rig.command(), b"/v/1", 2)
            await s3.do("PUT", "/one/later", b"new", user="root")
            return stored

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(switching, "store", stalling)
            assert "overtaken" in await refusal(leftovers.abort(rig, b"/v/1"))

    with after_hold(1, abort):
        await refusal(steps.move(await rig.command(), b"/v/1", 2))
    assert await listed(s3, "/one") == ["later"]


async def objects_follow(rig: Rig, s3, bucket: str, prefix: str, path: bytes, shards, user: str):
    key, ask, s3.is_secure = f"{bucket}/{prefix}a/key", partial(s3.do, user=user), True
    ids = [(await ask("PUT", key, data)).headers["x-amz-version-id"] for data in (LARGE, b"new")]
    for data in (b"sealed", LARGE):
        await ask("PUT", f"{key}-sealed", data, OWN_KEY)
    await ask("PUT", f"{key}-gone", b"gone")
    await ask("DELETE", f"{key}-gone")

    async def while_read_only() -> None:
        await s3.refusal("DELETE", f"{key}?versionId={ids[0]}", user=user)
        await s3.refusal("PUT", key, b"refused", user=user)
        assert await s3.read(key, user) == b"new"

    for shard in shards:
        completion = await begin_upload(s3, f"{key}-{shard}", LARGE, user)
        versions = await s3.read(f"{bucket}?versions", user)
        with after_hold(2, while_read_only):
            await steps.move(await rig.command(), path, shard)
        assert await s3.read(f"{bucket}?versions", user) == versions
        assert await s3.read(f"{key}?versionId={ids[0]}", user) == LARGE
        sealed = (await listed(s3, f"{bucket}?versions&prefix={prefix}a/key-s", "VersionId", user))[
            1
        ]
        answer = await ask("GET", f"{key}-sealed?versionId={sealed}", headers=OWN_KEY)
        assert b"".join([bytes(piece) async for piece in answer.pieces]) == b"sealed"
        await answer.pieces.aclose()
        assert len(await listed(s3, f"{bucket}?uploads", "UploadId", user)) == 1
        await s3.do(*completion)
        assert await s3.read(f"{key}-{shard}", user) == LARGE
    await ask("DELETE", f"{key}?versionId={ids[1]}")
    assert await s3.read(key, user) == LARGE


@case(
    (BucketMover.hold, "for part in move.buckets", "for part in ()"),
    (ShardCopier._stamp_record, "if found.record.inode and", "if False and"),
)
async def test_a_bucket_moves_with_its_versions_and_uploads(rig: Rig):
    s3 = await s3_on(rig)
    await s3.do("PUT", "/one", headers={"x-amz-bucket-object-lock-enabled": "true"})
    for data in (b"held", b"later"):
        await s3.do("PUT", "/one/held", data, {"x-amz-object-lock-legal-hold": "ON"})
    held = (await listed(s3, "/one?versions", "VersionId", "alice"))[1]
    first = shard_of((await rig.tree.find(b"/s3/one")).inode)
    shards = [(first + step) % 3 for step in (1, 2, 3)]
    await objects_follow(rig, s3, "/one", "", b"/s3/one", shards, "alice")
    assert await s3.refusal("DELETE", f"/one/held?versionId={held}") == "AccessDenied"
    for move in await moves.listed(rig.client):
        await leftovers.discard(rig, move.source)
    assert await s3.read(f"/one/held?versionId={held}") == b"held"


@case()
async def test_a_volume_in_a_bucket_moves_with_its_versions_and_these_can_be_erased(rig: Rig):
    s3 = await s3_on(rig)
    bucket = await all_of_v(rig, s3)
    await objects_follow(rig, s3, bucket, "0/", b"/v/0", (1, 2, 0), "root")
    await erase(rig, rig.client, PlanErasure((b"/v/0/a/key-sealed",), "one"))
    for move in await moves.listed(rig.client):
        shard = await rig.client.client_in(shard_of(move.source))
        kept = await names(shard, moves.path_in(move.source, "versions", "all", "a"))
        assert (b"key" in kept, b"key-sealed" in kept) == (True, False)


@case((BucketMover._copy_parts, ", without=document.inode", ""), logs=AWAY)
async def test_no_snapshot_gets_the_key_of_an_upload_while_that_is_copied(rig: Rig):
    await begin_upload(await with_versions(rig), "/one/key", LARGE, "root")
    staged = moves.path_in(rig.roots[1], moves.UPLOADS)
    found = []

    async def look() -> None:
        target = await rig.client.client_in(2)
        if await Tree(target, ROOT).find_or_none(staged):
            for id in await names(target, staged):
                found.extend(await names(target, staged + b"/" + id))

    with before(buckets, "_rename", look):
        await steps.move(await rig.command(), b"/v/1", 2)
    assert any(name.startswith(b"part-") for name in found)
    assert b"meta" not in found


async def staged_in(rig: Rig, shard: int, snapshot: bytes, bucket: str) -> list[bytes]:
    """Return the keys whose old versions a move of /v/1 had copied when a snapshot was taken."""
    client, path = await rig.client.client_in(shard), moves.path_in(rig.roots[1], "versions")
    then = Tree(client, ROOT, (await client.lookup(SNAPSHOTS, snapshot)).inode)
    top = await then.find(path + b"/" + bucket.encode())
    return sorted([one.name async for one in entries_of(client, top.inode)])


async def abort_with_snapshot(rig: Rig, shard: int, snapshot: bytes) -> None:
    async def abort() -> None:
        await take(rig.client, snapshot)
        await fail()

    with before(Mover, "_must_have_same_buckets", abort):
        await refusal(steps.move(await rig.command(), b"/v/1", shard))


@case(logs=AWAY)
async def test_an_erasure_reaches_the_versions_that_an_aborted_move_has_copied(rig: Rig):
    s3 = await with_versions(rig)
    for data in (b"old", b"new"):
        await s3.do("PUT", "/one/stays", data, user="root")
    await abort_with_snapshot(rig, 2, b"one")
    await erase(rig, rig.client, PlanErasure((b"/v/1/key",), "one"))
    assert await staged_in(rig, 2, b"one", "one") == [b"stays"]


@pytest.mark.long(covered_by="test_an_erasure_reaches_the_versions_that_an_aborted_move_has_copied")
@case(logs=AWAY)
async def test_and_those_of_earlier_attempts_with_other_shards_and_buckets(rig: Rig):
    s3 = await s3_on(rig)
    bucket = await all_of_v(rig, s3)
    for key, data in itertools.product(("key", "stays"), (b"old", b"new")):
        await s3.do("PUT", f"{bucket}/1/{key}", data, user="root")
    await abort_with_snapshot(rig, 0, b"one")
    await rig.client.perform(Rename(rig.above, b"1", ROOT_INODE, b"out", 0, ROOT))
    await s3.parts.buckets.adopt("one", rig.roots[1], 0)
    await s3.do("PUT", "/one?versioning", VERSIONED, user="root")
    for key in ("key", "stays"):
        await s3.do("PUT", f"/one/{key}", b"newer", user="root")
    with before(Mover, "_must_have_same_buckets", partial(take, rig.client, b"two")):
        await steps.move(await rig.command(), b"/out", 2)
    plan = await Erasing(rig.client, asked := PlanErasure((b"/out/key",), "one")).plan()
    assert (plan.kept, (await erase(rig, rig.client, asked)).kept) == ((), ())
    assert await staged_in(rig, 0, b"one", "all") == [b"stays"]
    assert await staged_in(rig, 2, b"two", "one") == [b"stays"]


@case(logs=AWAY)
async def test_an_erasure_names_the_folder_of_a_move_that_shard_0_has_forgotten(rig: Rig):
    await with_versions(rig)
    dump = await sim_recovery.make_dump(rig.home)
    await abort_with_snapshot(rig, 2, b"one")
    await restore(rig, 0, dump)
    client, folder = (await rig.command()).client, moves.path_in(rig.roots[1], "versions")
    report = await erase(rig, client, PlanErasure((b"/v/1/key",), "one"))
    assert any(folder.decode() in one.text and "--shard 2" in one.text for one in report.places)
    narrow = (await rig.command()).client
    narrow.narrow(2)
    await erase(rig, narrow, PlanErasure((folder,), "one"))
    assert await outcome(staged_in(rig, 2, b"one", "one")) == "ENOENT"
    assert folder.decode() not in str(await erasures.report(client, "one", with_files=True))


@case(logs=AWAY + "|revoked|refused")
async def test_credentials_are_issued_anew(rig: Rig):
    old, secrets = await tenant(rig, 1), {}
    await put(old, old.root_inode, b"file", LARGE)
    assert "add --keys" in await refusal(steps.move(rig, b"/v/1", 2))

    async def while_read_only() -> None:
        assert await outcome(put(old, old.root_inode, b"file", b"late")) == "EROFS"
        assert await get(old, b"/file") == LARGE

    with after_hold(1, while_read_only):
        await steps.move(await rig.command(), b"/v/1", 2, keep_secret=secrets.__setitem__)
    assert await outcome(get(old, b"/file")) != "ok"
    (rig.directory / "new").write_bytes(secrets["tenant-1"])
    config = replace(rig.home.client_config(), key_file=str(rig.directory / "new"))
    new = await rig.enter(open_router(rig.world.env("new"), config, "new"))
    await put(new, new.root_inode, b"more")
    assert (await get(new, b"/file"), await get(rig.client, b"/v/1/more")) == (LARGE, b"x")


@pytest.mark.long_except("True")
@pytest.mark.parametrize("spans", [True, False])
def test_sync_clients_lose_nothing(spans: bool, tmp_path):
    async def scenario(rig: Rig) -> None:
        path, wanted = b"/ann/one" if spans else b"/ann", dict(FILES)
        sessions = [(shard, await rig.command()) for shard in (0, 2)]
        del wanted["one/a"]
        async with drives_of(rig, spans=spans) as drives:
            one, two = await two_devices(drives, FILES)
            for shard, session in sessions:

                async def while_read_only(shard=shard) -> None:
                    one.write("one/a", b"edited %d" % shard)
                    one.write(f"one/d/new-{shard}", b"new")
                    wanted[f"one/d/new-{shard}"] = b"new"
                    await one.run(once=True)

                with after_hold(1, while_read_only):
                    root = (await steps.move(session, path, shard)).target
                for device in () if spans else (one, two):
                    await decide(device, lambda engine, root=root: engine.confirm([0, 0], root))
                await in_turn(one, two, one)
                assert one.files() == two.files()
                assert one.files().items() >= wanted.items()
                assert b"edited %d" % shard in one.files().values()  # perhaps as a conflict copy

    play(tmp_path, scenario, chunkservers=1)


@case(logs=AWAY)
async def test_searches_and_changes_show_a_moved_volume_once(rig: Rig):
    site = await site_on(rig)
    ann = await site.user(ANN)
    await site.folder(ANN, "/ann/d")
    await site.put(ANN, "/ann/d/a.txt", b"a heron")
    await site.mount.commit()
    for shard in range(3):
        (directory := rig.directory / f"index-{shard}").mkdir()
        wanted = search.Wanted(Embedded(str(directory)), f"search-{shard}:7020", shard=shard)

        async def main(env, task_status=trio.TASK_STATUS_IGNORED, wanted=wanted) -> None:
            settings = rig.home.client_config()
            await search.run(env, settings, wanted, trio.Event(), task_status=task_status)

        await rig.world.start(f"search-{shard}", main)
    _, cursor = await changes(rig, b"/")
    for shard in (0, 2):
        await rig.clock.sleep(3)
        outdated = (await ann.good("GET", "find?limit=1"))["next_cursor"]
        await steps.move(await rig.command(), b"/ann", shard)
        await rig.clock.sleep(10)
        assert (await ann.ask("GET", f"find?cursor={outdated}")).status == 410
        assert len((await ann.good("GET", "find"))["files"]) == 2
        hits = (await ann.good("GET", "search?q=heron"))["files"]
        assert [(one["path"], shard_of(int(one["file_id"]))) for one in hits] == [
            ("/ann/d/a.txt", shard)
        ]
        found, cursor = await changes(rig, b"/", cursor)
        assert found >= {b"/ann", b"/ann/d", b"/ann/d/a.txt"}
        assert not any(path.startswith(b"-/ann") for path in found)
    for shard in range(3):
        rig.world.crash(f"search-{shard}")


def crashing(crash, stride: int):
    """A bucket with an old version and a link moves on and on. Every other crash is aborted."""

    async def scenario(rig: Rig, seed: int) -> None:
        site, s3 = await site_on(rig), await s3_on(rig)
        file = await site.put(ANN, "/ann/linked", LARGE)
        link = (await share(await site.user(ANN), file, link=True))["url"].removeprefix(
            "http://localhost"
        )
        await s3.parts.buckets.adopt("all", (await rig.tree.find(b"/ann")).inode, 0)
        await s3.do("PUT", "/all?versioning", VERSIONED, user="root")
        old = (await s3.do("PUT", "/all/key", b"old", user="root")).headers["x-amz-version-id"]
        await s3.do("PUT", "/all/key", b"new", user="root")
        for turn, step in enumerate(moments(seed, stride=stride)):
            source = (await rig.tree.find(b"/ann")).inode
            move = partial(steps.move, path=b"/ann", shard=(shard_of(source) + 1) % 3)
            has_crashed = await crash(rig, step, move)
            await rig.clock.sleep(6)  # for the command's leases
            found = await rig.tree.find(b"/ann")
            assert has_crashed or found.inode != source
            is_told = await outcome(put(rig.client, found.inode, b"late", b"%d" % step)) == "ok"
            if turn % 2:
                await outcome(leftovers.abort(rig, b"/ann"))
            if not turn % 2 or any(one.is_unfinished for one in await moves.listed(rig.client)):
                await outcome(move(rig))
                assert shard_of((await rig.tree.find(b"/ann")).inode) != shard_of(source), step
            assert not is_told or await get(rig.client, b"/ann/late") == b"%d" % step
            await put(rig.client, (await rig.tree.find(b"/ann")).inode, b"writable")
            assert await web_reading.read(site.stranger(), f"{link}?download") == LARGE
            assert await s3.read(f"/all/key?versionId={old}", "root") == b"old"
            assert len(await listed(s3, "/all?versions&prefix=key", "VersionId")) == 2
            await outcome(leftovers.discard(rig, source))
            known = [one for one in await volumes.listed(rig.client) if one.path]
            assert (len(known), (await rig.health()).notes) == (6, ()), step
            if not has_crashed:
                break
        assert turn > 2

    return scenario


async def command_dies(rig: Rig, step: int, move) -> bool:
    with after_change(step, partial(rig.world.crash_at_step, "command", 1)):
        return await interrupted(rig, "command", 0, move)


def master_dies(shard_for):
    """`shard_for` chooses the master's shard by the target, which follows the source."""

    def crash(rig: Rig, step: int, move):
        victim = rig.shards[shard_for(move.keywords["shard"])].leader()
        return interrupted(rig, victim, step, move)

    return crash


CRASHES = {
    "the command after each of its changes": crashing(command_dies, stride=7),
    "the master of shard 0": crashing(master_dies(lambda _: 0), stride=83),
    "the source's master": crashing(master_dies(lambda target: target - 1), stride=47),
    "the target's master": crashing(master_dies(lambda target: target), stride=47),
}


@pytest.mark.long(covered_by="test_moves_interrupted.py")
@pytest.mark.seeds(0)
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("victim", CRASHES)
def test_a_move_that_crashes_can_be_repeated_or_aborted(victim: str, seed, tmp_path, expected_logs):
    expected_logs("")
    play(tmp_path, partial(CRASHES[victim], seed=seed))
