"""The S3 gateway on three shards: buckets as volumes, and records beside their objects (S8)."""

import trio

from dfs.admin import volumes
from dfs.client import classes
from dfs.client.shards import isolation
from dfs.client.shards.erasures import Erasing
from dfs.client.trash import TrashCan
from dfs.gateway.common.election import Holder
from dfs.gateway.s3.store.buckets import Buckets
from dfs.gateway.s3.store.documents import Documents
from dfs.gateway.s3.store.expiry import Expiry
from dfs.gateway.s3.store.objects import Objects
from dfs.gateway.s3.store.sections import Sections
from dfs.messages.common import ROOT, Credentials
from dfs.messages.erasure import PlanErasure
from dfs.messages.operations import Rename
from dfs.rules.namespace.shard_inodes import shard_of
from tests.erasure.rig import files_of, marked
from tests.gateway.s3.inside import USERS, Inside
from tests.gateway.s3.simulated import VERSIONED
from tests.shards.gateways import (
    SOON_S,
    all_of_v,
    begin_upload,
    listed,
    restore,
    s3_on,
    with_unequal_classes,
)
from tests.shards.rig import AWAY, Rig, case, erase, names
from tests.support import sim_recovery, sim_shards
from tests.support.s3_keys import DENIED, OK, new_key, policy_of, statement
from tests.support.scenarios import content
from tests.support.short_waits import short_retries
from tests.support.sim_snapshots import take
from tests.volumes.rig import discard, get, mkdir, put

LARGE = content(1, 70_000)


async def three_buckets(rig: Rig, s3: Inside) -> list[str]:
    """Return new buckets that keep versions, by shard."""
    found = {}
    for bucket in ("/one", "/two", "/three"):
        await s3.do("PUT", bucket)
        await s3.do("PUT", f"{bucket}?versioning", VERSIONED)
        found[shard_of((await rig.tree.find(b"/s3" + bucket.encode())).inode)] = bucket
    return [found[shard] for shard in range(3)]


async def records_in(rig: Rig, shard: int) -> list[bytes]:
    return await names(await rig.client.client_in(shard), b"/.dfs-s3/buckets")


@case()
async def test_the_limits_of_a_key_hold_in_all_shards(rig: Rig):
    s3 = await s3_on(rig)
    buckets = await three_buckets(rig, s3)
    parent = await new_key(s3.gateway, USERS["alice"], buckets=(buckets[1][1:],))
    key = await parent.assume()
    assert [await key.tries("PUT", f"{one}/k") for one in buckets] == [DENIED, OK, DENIED]


@case()
async def test_new_buckets_are_volumes_in_all_shards(rig: Rig):
    s3 = await s3_on(rig)
    buckets = await three_buckets(rig, s3)
    assert await s3.refusal("PUT", buckets[1], user="bob") == "BucketAlreadyExists"
    for shard, bucket in enumerate(buckets):
        top = await rig.tree.find(b"/s3" + bucket.encode())
        assert (top.uid, top.mode & 0o777, top.quota) == (USERS["alice"], 0o700, top.inode)
        await s3.do("PUT", f"{bucket}/a/key", b"old")
        await s3.do(*await begin_upload(s3, f"{bucket}/a/key", LARGE, "alice"))
        following = buckets[(shard + 1) % 3]
        await s3.do("PUT", f"{following}/copy", b"", {"x-amz-copy-source": f"{bucket}/a/key"})
        assert await get(rig.client, b"/s3%b/copy" % following.encode()) == LARGE
        _, old = await listed(s3, f"{bucket}?versions&prefix=a/", "VersionId")
        assert await s3.read(f"{bucket}/a/key?versionId={old}") == b"old"
        if shard:
            assert await records_in(rig, shard) == [b"%b@%d" % (bucket[1:].encode(), top.inode)]
            assert await names(rig.client, b"/.dfs-s3/buckets" + bucket.encode()) == [b"settings"]
    for bucket in buckets:
        assert await s3.refusal("DELETE", bucket) == "BucketNotEmpty"
        every = f"{bucket}?versions"
        for key, id in zip(
            await listed(s3, every), await listed(s3, every, "VersionId"), strict=True
        ):
            await s3.do("DELETE", f"{bucket}/{key}?versionId={id}")
        await s3.do("DELETE", bucket)
    assert [one.path for one in await volumes.listed(rig.client)] == [b"/v/0", b"/v/1", b"/v/2"]
    assert await names(rig.client, b"/s3") == await records_in(rig, 1) == []


@case((Sections.of_key, "if at.flags & JUNCTION:", "if False:"))
async def test_one_bucket_spans_shards(rig: Rig):
    s3 = await s3_on(rig)
    bucket = await all_of_v(rig, s3)
    keys = ["0/x", "1-x", "1/d/x", "1/x", "10", "2/x"]
    for data in (b"old", b"new"):
        for key in keys:
            await s3.do("PUT", f"{bucket}/{key}", data, user="root")
    completing = await begin_upload(s3, f"{bucket}/1/d/large", LARGE)
    await s3.do("DELETE", f"{bucket}/2/x", user="root")
    assert await listed(s3, bucket) == keys[:-1]
    assert await listed(s3, f"{bucket}?versions") == sorted([*keys, *keys, "2/x"])
    assert await listed(s3, f"{bucket}?versions&key-marker=1/x") == ["10", "10", *["2/x"] * 3]
    assert await listed(s3, f"{bucket}?uploads") == ["1/d/large"]
    assert await records_in(rig, 1) == [b"all@%d" % rig.roots[1]]
    await s3.do(*completing)
    assert await get(rig.client, b"/v/1/d/large") == LARGE
    below = await mkdir(rig.client, rig.above, b"below")
    await rig.client.perform(Rename(rig.above, b"2", below, b"two", 0, ROOT))
    await rig.client.commit()
    marker = min(await listed(s3, f"{bucket}?versions&prefix=below/", "VersionId"))
    await s3.do("DELETE", f"{bucket}/below/two/x?versionId={marker}", user="root")
    assert await get(rig.client, b"/v/below/two/x") == b"new"


@short_retries
@case((isolation.used_clients, "request is None or one.shard in request.shards", "True"), logs=AWAY)
async def test_a_stopped_shard_fails_its_own_requests_only(rig: Rig):
    s3 = await s3_on(rig)
    buckets, spanning = await three_buckets(rig, s3), await all_of_v(rig, s3)
    for bucket in buckets:
        await s3.do("PUT", f"{bucket}/key", b"data")
        await s3.read(f"{bucket}/key")
    sim_shards.stop(rig.shards[1])

    async def refused(method: str, target: str, user: str = "alice") -> None:
        assert await s3.refusal(method, target, user=user) == "ServiceUnavailable", target

    async with trio.open_nursery() as nursery:
        nursery.start_soon(refused, "PUT", f"{buckets[1]}/new")
        for _ in range(2):  # while the gateway has leases there, and after that
            await rig.clock.sleep(0.1)
            began_s = rig.clock.monotonic()
            for bucket in (buckets[0], buckets[2]):
                await s3.do("PUT", f"{bucket}/key", b"more")
                old = (await listed(s3, f"{bucket}?versions", "VersionId"))[-1]
                await s3.do("DELETE", f"{bucket}/key?versionId={old}")
            assert rig.clock.monotonic() < began_s + SOON_S
            await rig.clock.sleep(10)
        with rig.clock.fail_after(SOON_S):
            assert await listed(s3, "/", "Name", "alice") == ["one", "three", "two"]
            assert await listed(s3, f"{spanning}?delimiter=/", "Prefix") == ["0/", "1/", "2/"]
            await s3.do("PUT", "/four")
            holders = Documents(s3.parts.env, s3.client, Holder, "state")
        await Expiry(s3.parts, holders).pass_once()
        for method, target in (("GET", ""), ("GET", "/key"), ("DELETE", "")):
            nursery.start_soon(refused, method, buckets[1] + target)
        nursery.start_soon(refused, "GET", spanning, "root")
    await sim_shards.start_again(rig.shards[1])
    assert await s3.read(f"{buckets[1]}/key") == b"data"


@case((Objects.classes_of, "shard := shard_of(inode)", "shard := 0"))
async def test_classes_go_by_their_names(rig: Rig):
    s3, cold = await s3_on(rig), {"x-amz-storage-class": "COLD"}
    await with_unequal_classes(rig)
    bucket, known = await all_of_v(rig, s3), classes.Names(rig.client)
    for shard in range(3):
        await s3.do("PUT", f"{bucket}/{shard}/key", b"data", cold, "root")
        await s3.do("PUT", f"{bucket}/{shard}/key", b"newer", None, "root")
        newer, _ = await listed(s3, f"{bucket}?versions&prefix={shard}", "VersionId")
        await s3.do("DELETE", f"{bucket}/{shard}/key?versionId={newer}", user="root")
        assert await known.of(await rig.tree.find(b"/v/%d/key" % shard)) == "cold"
    assert await listed(s3, bucket, "StorageClass") == ["COLD"] * 3


@case(logs=".")
async def test_an_upload_goes_back_with_its_shard(rig: Rig):
    """A record elsewhere would complete an object from parts that are lost."""
    s3 = await s3_on(rig)
    bucket = (await three_buckets(rig, s3))[1]
    await s3.do("PUT", f"{bucket}/key", b"first")
    dump = await sim_recovery.make_dump(rig.shards[1])
    await s3.do("PUT", f"{bucket}/key", b"second")
    completing = await begin_upload(s3, f"{bucket}/key", LARGE)
    await restore(rig, 1, dump)
    assert await s3.refusal(*completing) == "NoSuchUpload"
    assert await listed(s3, f"{bucket}?versions") == ["key"]
    assert await s3.read(f"{bucket}/key") == b"first"


@case()
async def test_a_bucket_that_is_made_again_has_its_old_versions(rig: Rig):
    s3 = await s3_on(rig)
    bucket = (await three_buckets(rig, s3))[1]
    await s3.do("PUT", f"{bucket}/key", b"old")
    await s3.do("DELETE", f"{bucket}/key")
    await volumes.remove(rig, b"/s3" + bucket.encode())
    assert await s3.refusal("GET", bucket) == "NoSuchBucket"
    assert await s3.refusal("PUT", bucket, user="bob") == "BucketAlreadyExists"
    await s3.do("PUT", bucket)
    assert await listed(s3, f"{bucket}?versions") == ["key", "key"]


@case((Sections.prepare, "if section.shard and", "if False and"), logs=AWAY)
async def test_erasing_an_object_leaves_nothing_of_its_versions_and_uploads(rig: Rig):
    s3 = await s3_on(rig)
    own, spanning = (await three_buckets(rig, s3))[1], await all_of_v(rig, s3)
    for top in (own, f"{spanning}/1"):
        for number in range(3):
            await s3.do("PUT", f"{top}/d/NAME-4711", marked(b"TEXT-4711", number), user="root")
            await s3.do("PUT", f"{top}/d/other", b"kept", user="root")
        await begin_upload(s3, f"{top}/d/NAME-4711", marked(b"TEXT-4711"))
    await take(rig.client, b"one")

    def found(marker: bytes) -> list[str]:
        nodes = (node for shard in rig.shards for node in sim_shards.servers_of(shard))
        return [at for node in nodes for at, data in files_of(rig.world, node) if marker in data]

    assert {path[:3] for path in found(b"TEXT-4711") + found(b"NAME-4711")} == {"s1-"}
    paths = b"/s3%b/d/NAME-4711" % own.encode(), b"/v/1/d/NAME-4711"
    await erase(rig, rig.client, PlanErasure(paths, "case-1"))
    assert found(b"TEXT-4711") == found(b"NAME-4711") == []
    assert await listed(s3, f"{own}?versions") == ["d/other"] * 3


@case()
async def test_a_locked_old_version_refuses_an_erasure_under_its_s3_name(rig: Rig):
    async def refusal() -> str:
        await s3.client.commit()
        return (await Erasing(rig.client, PlanErasure((b"/s3/locked/d",), "case-1")).plan()).refusal

    s3, key = await s3_on(rig), "/locked/d/file"
    await s3.do("PUT", "/locked", headers={"x-amz-bucket-object-lock-enabled": "true"})
    lock = {
        "x-amz-object-lock-mode": "GOVERNANCE",
        "x-amz-object-lock-retain-until-date": "2100-01-01T00:00:00Z",
    }
    first = (await s3.do("PUT", key, b"locked", lock)).headers["x-amz-version-id"]
    await s3.do("PUT", key, b"free")
    assert "an old version of s3://locked/d/file has an object lock until 2100" in await refusal()
    bypass = {"x-amz-bypass-governance-retention": "true"}
    await s3.do("DELETE", f"{key}?versionId={first}", headers=bypass)
    assert await refusal() == ""


@case((Buckets._set_marks, "await self._set_mark(volume.top, name, value)", "pass"))
async def test_a_grant_opens_no_trash_of_a_volume_in_the_bucket(rig: Rig):
    s3 = await s3_on(rig)
    await all_of_v(rig, s3)  # it stands for a bucket that was made before there were shards
    await s3.parts.buckets.change("all", lambda one: setattr(one, "as_mounted", False))
    await put(rig.client, rig.roots[1], b"secret")
    await discard(rig.client, rig.roots[1], b"secret")
    everybody = statement(["s3:GetObject", "s3:ListBucket"], "all", "all/*", Principal="*")
    await s3.do("PUT", "/all?policy", policy_of(everybody).encode(), user="root")
    for uid, count in (0, 1), (USERS["bob"], 0):
        can = TrashCan(rig.client, Credentials(uid, uid))
        assert len(await can.versions(b"/v/1/secret")) == count
