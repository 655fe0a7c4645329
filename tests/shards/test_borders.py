"""Older features of the gateways at the border of a shard, and beside a move's other copy."""

from dfs.admin import volumes
from dfs.files import trees
from dfs.files.user_files import Files
from dfs.gateway.common.election import Holder
from dfs.gateway.s3.store.documents import Documents
from dfs.gateway.s3.store.expiry import Expiry
from dfs.messages.common import ROOT
from dfs.messages.operations import Keep, RemoveDirectory, Rename, SetAttributes, Unlink
from dfs.rules.namespace.shard_inodes import numbers
from dfs.volume_moves import leftovers, steps
from tests.gateway.s3.inside import Inside
from tests.gateway.s3.simulated import VERSIONED
from tests.gateway.web.site import ANN, BOB, User
from tests.shards.gateways import (
    SOON_S,
    all_of_v,
    begin_upload,
    listed,
    restore,
    s3_on,
    site_on,
    volume_of,
)
from tests.shards.moving import after_hold
from tests.shards.rig import AWAY, Rig, case, names, refusal
from tests.support import sim_recovery, sim_shards, web_files
from tests.support.short_waits import short_retries
from tests.support.web_files import id_at
from tests.support.web_shares import share
from tests.support.web_uploads import begin
from tests.volumes.rig import mkdir

# -- the web gateway


async def trash_under(user: User, folder: str) -> list[dict]:
    return (await user.good("GET", f"trash?under={folder}"))["kept"]


@case()
async def test_a_share_hides_what_a_volume_has_lost_before_it_came_into_the_folder(rig: Rig):
    site = await site_on(rig)
    ann, bob = await site.user(ANN), await site.user(BOB)
    team, private = await site.folder(ANN, "/team", 0o700), await site.folder(ANN, "/private")
    await site.folder(ANN, "/private/above")
    await site.mount.commit()
    await share(ann, team, users=["bob"], permission="edit")
    places = "private/renamed", "private/above/carried", "private/attached"
    roots = [await volume_of(rig, ANN, f"/{place}", 1) for place in places]
    for place in places:
        await ann.good("PUT", f"content/{place}/secret", b"secret")
        await ann.good("DELETE", f"content/{place}/secret")
    secrets = await trash_under(ann, private)
    await rig.clock.sleep(1)
    for name in (b"renamed", b"above"):
        await rig.client.perform(Rename(int(private), name, int(team), name, 0, ROOT))
    await volumes.detach(rig, b"/private/attached")
    await volumes.attach(rig, roots[2], b"/team/attached")
    await rig.client.commit()
    await ann.good("PUT", "content/team/renamed/later", b"later")
    await ann.good("DELETE", "content/team/renamed/later")

    assert [one["file_name"] for one in await trash_under(bob, team)] == ["later"]
    assert len(await trash_under(ann, team)) == 4
    for secret in secrets:
        assert (await bob.ask("GET", f"kept/{secret['kept_id']}/download")).status == 404


@case()
async def test_a_folder_of_such_a_volume_comes_back_without_what_it_lost_before(rig: Rig):
    site = await site_on(rig)
    ann, bob, team = (
        await site.user(ANN),
        await site.user(BOB),
        await site.folder(ANN, "/team", 0o700),
    )
    await share(ann, team, users=["bob"], permission="edit")
    root = await volume_of(rig, ANN, "/far", 1)
    await site.folder(ANN, "/far/d")
    for name in ("secret", "other"):
        await ann.good("PUT", f"content/far/d/{name}", b"text")
    folder = (await rig.tree.find(b"/far/d")).inode
    await rig.client.perform(Unlink(folder, b"secret", ROOT, keep=int(Keep.IN_RUN)))
    await rig.client.commit()
    await rig.clock.sleep(1)
    await rig.client.perform(Rename(rig.client.root_inode, b"far", int(team), b"far", 0, ROOT))
    await rig.clock.sleep(1)
    await rig.client.perform(Unlink(folder, b"other", ROOT, keep=int(Keep.IN_RUN)))
    await rig.client.perform(RemoveDirectory(root, b"d", ROOT, keep=int(Keep.IN_RUN)))
    await rig.client.commit()
    (kept,) = await trash_under(bob, team)
    await bob.good("POST", f"kept/{kept['kept_id']}/restore")
    assert await names(rig.client, b"/team/far/d") == [b"other"]


@case()
async def test_an_upload_in_the_old_copy_of_a_volume_holds_up_nothing(rig: Rig):
    site = await site_on(rig)
    ann, bob = await site.user(ANN), await site.user(BOB)
    await begin(ann, await id_at(ann, "/ann"), 4)
    await begin(bob, await id_at(bob, "/bob"), 4)
    given = await share(bob, await site.folder(BOB, "/bob/d"), users=["ann"], permission="edit")
    move = await steps.move(await rig.command(), b"/ann", 0)

    await bob.good("DELETE", f"shares/{given['share_id']}")
    uploads = site.gateways[0].parts.uploads
    await uploads.expire()
    await leftovers.discard(rig, move.source)
    await uploads.expire()
    assert await uploads.in_shard(1).open.names() == []
    assert len(await uploads.in_shard(2).open.names()) == 1


@case()
async def test_an_id_of_a_shard_that_does_not_exist_is_not_found(rig: Rig):
    ann = await (await site_on(rig)).user(ANN)
    assert await web_files.refusal(ann, "GET", f"files/{numbers(7).start + 5}") == "404 not_found"


# -- S3


async def lifecycle_pass(s3: Inside) -> None:
    await Expiry(s3.parts, Documents(s3.parts.env, s3.client, Holder, "state")).pass_once()


@short_retries
@case(logs=AWAY)
async def test_listings_of_a_bucket_need_only_the_shards_that_they_show(rig: Rig):
    s3 = await s3_on(rig)
    bucket = await all_of_v(rig, s3)
    for key in ("d/a", "0/d/a", "1/d/a", "2/d/a"):
        await s3.do("PUT", f"{bucket}/{key}", b"data", user="root")
    await begin_upload(s3, f"{bucket}/2/unfinished/a", b"data")
    sim_shards.stop(rig.shards[1])
    await rig.clock.sleep(10)
    with rig.clock.fail_after(SOON_S):
        assert await listed(s3, f"{bucket}?delimiter=/", "Prefix") == ["0/", "1/", "2/", "d/"]
        assert await listed(s3, f"{bucket}?delimiter=/&prefix=2/", "Prefix") == ["2/", "2/d/"]
        assert await listed(s3, f"{bucket}?versions&prefix=0/") == ["0/d/a"]
        assert await listed(s3, f"{bucket}?uploads&prefix=2/") == ["2/unfinished/a"]
    assert await s3.refusal("GET", f"{bucket}?uploads", user="root") == "ServiceUnavailable"
    await sim_shards.start_again(rig.shards[1])


@case(logs=".")
async def test_gateways_do_not_list_an_incomplete_copy(rig: Rig):
    s3, dumps = await s3_on(rig), []
    await s3.parts.buckets.adopt("all", rig.above, 0)
    await s3.parts.buckets.adopt("inner", await mkdir(rig.client, rig.roots[1], b"d"), 0)
    await s3.do("PUT", "/inner/key", b"data", user="root")

    async def dump() -> None:
        dumps.append(await sim_recovery.make_dump(rig.shards[2]))

    with after_hold(2, dump):
        await steps.move(await rig.command(), b"/v/1", 2)
    await restore(rig, 2, dumps[0])
    for target in ("/all", "/inner", "/inner/missing"):
        assert await s3.refusal("GET", target, user="root") == "ServiceUnavailable", target
    assert await listed(s3, "/", "Name") == ["all", "inner"]
    files = Files(s3.parts.env, s3.client, ROOT)
    walking = trees.survey(files, trees.Item(1, b"v", await rig.tree.find(b"/v")), trees.Progress())
    assert "incomplete copy" in await refusal(walking)  # as for a copy, a zip or a size
    await leftovers.abort(await rig.command(), b"/v/1")
    assert await listed(s3, "/all") == ["1/d/key"]


@case(logs=".")
async def test_a_bucket_whose_move_shard_0_has_forgotten_waits_for_the_new_copy(rig: Rig):
    s3 = await s3_on(rig)
    await volumes.create(rig, b"/s3/work", shard=1)
    await s3.do("PUT", "/work", user="root")
    await s3.do("PUT", "/work?versioning", VERSIONED, user="root")
    await s3.do("PUT", "/work/key", b"old", user="root")
    dump = await sim_recovery.make_dump(rig.home)
    move = await steps.move(await rig.command(), b"/s3/work", 2)
    await s3.do("PUT", "/work/key", b"new", user="root")
    await restore(rig, 0, dump)
    assert await s3.refusal("GET", "/work/key", user="root") == "ServiceUnavailable"

    session = await rig.command()
    await volumes.detach(session, b"/s3/work")
    await volumes.attach(session, move.target, b"/s3/work")
    await leftovers.discard(session, move.source)
    assert await s3.read("/work/key", "root") == b"new"
    assert await listed(s3, "/work?versions") == ["key", "key"]


@case()
async def test_the_clean_up_of_s3_leaves_the_old_copy_of_a_volume_alone(rig: Rig):
    s3 = await s3_on(rig)
    completing = await begin_upload(s3, f"{await all_of_v(rig, s3)}/0/large", b"data")
    (hidden,) = await names(rig.client, b"/v/0")
    file = await rig.tree.find(b"/v/0/" + hidden)
    await rig.client.perform(SetAttributes(file.inode, ROOT, mtime_ns=0))
    await rig.client.commit()
    await steps.move(await rig.command(), b"/v/0", 1)
    await lifecycle_pass(s3)
    await s3.do(*completing)
