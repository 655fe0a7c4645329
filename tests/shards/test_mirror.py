"""A second site with the same shards, and a link for each."""

from dataclasses import replace
from unittest.mock import patch
from urllib.parse import urlsplit

import msgspec
import pytest

from dfs.admin import shards, volumes
from dfs.client.shards.router import Router, open_router
from dfs.client.tree import Tree
from dfs.gateway.common.mirror import unless_behind
from dfs.gateway.s3.gateway import Gateway as S3Gateway
from dfs.gateway.web.call import Call
from dfs.gateway.web.gateway import Gateway
from dfs.messages.common import ROOT
from dfs.messages.mirror import Demote, Promote, Role
from dfs.messages.shards import Hold
from dfs.mirror import link
from dfs.remote.sync_protocol import messages
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.rules.namespace.snapshot_inodes import SNAPSHOTS, in_slot, slot_of
from dfs.volume_moves import steps
from tests.drive.calls import post, stamp
from tests.gateway.s3.inside import Inside
from tests.gateway.web.site import ANN, BOB, User
from tests.mirror.sites import SimSite
from tests.shards.gateways import s3_on, site_on
from tests.shards.rig import Rig, case, names, refusal, tenant
from tests.support import sim_shards
from tests.support.scenarios import content
from tests.support.short_waits import HEARTBEAT_S, advance_wall_time
from tests.support.sim_shards import Root
from tests.support.sim_snapshots import take
from tests.support.small_clusters import SmallCluster
from tests.support.web_shares import share
from tests.volumes.rig import get, outcome, put

LARGE = content(1, 70_000)


@pytest.fixture(autouse=True)
def _short_polls(monkeypatch) -> None:
    """An idle mirror learns that it is current only when its long poll ends."""
    monkeypatch.setattr("master.mirror.source.WAIT_S", 1.0)


async def mirror_of(rig: Rig, shard: int, source: int) -> SimSite:
    """Start a shard at the second site, and the link between it and that shard of the first."""
    (rig.directory / "b").mkdir(exist_ok=True)
    cluster = SmallCluster(
        rig.world, rig.directory / "b", masters=1, chunkservers=1, prefix="b-", shard=shard
    )
    mirror = SimSite(cluster, f"b{shard}", f"a{source}")
    await mirror.start()
    await SimSite(rig.shards[source], f"a{source}", f"b{shard}").start_link()
    return mirror


async def until_current(rig: Rig, mirrors: list[SimSite]) -> None:
    now_ns = rig.client.now_ns() + 10**9
    with rig.clock.fail_after(120):
        while any(one.site.current_ns < now_ns or one.site.due for one in mirrors):
            await rig.clock.sleep(0.25)


@case(logs=".")
async def test_a_mirror_shows_all_shards_and_is_promoted(rig: Rig):
    for root in rig.roots:
        await put(rig.client, root, b"file", LARGE)
    mirrors = [await mirror_of(rig, shard, shard) for shard in range(3)]
    for mirror in mirrors:
        await mirror.follow()
    await until_current(rig, mirrors)
    client = await rig.enter(sim_shards.router(mirrors[0].cluster, "b-reader"))
    assert await outcome(names(client, b"/v/1")) not in ("ok", "ENOENT")
    for shard in (1, 2):
        await shards.add(client, shard, tuple(mirrors[shard].cluster.masters.values()))
    await take(rig.client, b"one")
    await put(rig.client, rig.roots[2], b"later", LARGE)
    await until_current(rig, mirrors)
    for shard in range(3):
        assert await get(client, b"/v/%d/file" % shard) == LARGE
    assert await outcome(put(client, rig.roots[1], b"new")) == "EROFS"
    taken = await client.lookup(SNAPSHOTS, b"one")
    found = await Tree(client, ROOT, in_slot(slot_of(taken.inode), 1)).find(b"v/2/file")
    assert found.size_bytes == len(LARGE)
    for shard in rig.shards:
        sim_shards.stop(shard)
    for mirror in mirrors:
        await mirror.ask(Promote(force=True))
    await rig.clock.sleep(10)
    for shard, root in enumerate(rig.roots):
        assert mirrors[shard].site.role != Role.MIRROR
        assert shard_of(await put(client, root, b"new", LARGE)) == shard
        mirrors[shard].cluster.check_invariants()
    assert await names(client, b"/v/2") == [b"file", b"later", b"new"]
    for shard in rig.shards:
        await sim_shards.start_again(shard)


@case((link.endpoint_of, ', "", shard)', ', "")'), logs=".")
async def test_a_shard_does_not_follow_another(rig: Rig):
    mirror = await mirror_of(rig, 2, source=1)
    await mirror.follow()
    await rig.clock.sleep(8)
    assert "is of shard 1, not of shard 2" in mirror.problem
    assert mirror.site.landed is None


@case(logs=".")
async def test_a_mirror_follows_a_move_and_shows_no_stale_copy_while_a_shard_lags(rig: Rig):
    await put(rig.client, rig.roots[0], b"file", LARGE)
    mirrors = [await mirror_of(rig, shard, shard) for shard in range(3)]
    for mirror in mirrors:
        await mirror.follow()
    await until_current(rig, mirrors)
    client = await rig.enter(sim_shards.router(mirrors[0].cluster, "b-reader"))
    for shard in (1, 2):
        await shards.add(client, shard, tuple(mirrors[shard].cluster.masters.values()))
    assert "read-only mirror" in await refusal(steps.move(Root(client), b"/v/0", 1))
    for shard, lagging in ((1, mirrors[1]), (2, mirrors[0])):
        rig.world.crash(lagging.link)
        moved = await steps.move(await rig.command(), b"/v/0", shard)
        await put(rig.client, moved.target, b"file", b"in %d" % shard)
        await until_current(rig, [one for one in mirrors if one is not lagging])
        assert await outcome(get(client, b"/v/0/file")) == "UNAVAILABLE"
        lagging.restart_link()
        await until_current(rig, mirrors)
        assert await get(client, b"/v/0/file") == b"in %d" % shard + LARGE[4:]


async def s3_etag(s3: Inside) -> str:
    """That of /one/key, which both kinds of listing must show too."""
    etag = (await s3.do("HEAD", "/one/key", user="root")).headers["ETag"].strip('"')
    for listing in ("/one", "/one?versions"):
        assert etag.encode() in await s3.read(listing, "root")
    return etag


@case((Call.promotions_at, "client, inode)", "client)"), logs=".")
async def test_etags_follow_the_forced_promotion_of_their_own_shard(rig: Rig):
    """The lost site may have given the same data version to other bytes."""
    site = await site_on(rig)
    ann, own = await site.user(ANN), SimSite(rig.shards[1], "a1", "b1")
    before = (await ann.good("PUT", "content/ann/a", b"old"))["etag"]
    s3 = await s3_on(rig)
    await s3.parts.buckets.adopt("one", rig.roots[1], 0)
    await put(rig.client, rig.roots[1], b"key")  # as a mount does, so that its ETag is no MD5
    s3_before = await s3_etag(s3)
    mirror = await mirror_of(rig, 1, 1)
    await mirror.follow()
    await until_current(rig, [mirror])
    rig.world.crash(mirror.link)
    await own.ask(Demote())
    await own.ask(Promote(force=True))
    await rig.clock.sleep(10)
    now = (await ann.ask("GET", "content/ann/a")).headers["ETag"]
    assert now != before
    assert await s3_etag(s3) != s3_before
    for target in ("content/ann/a", "/dav/a"):
        assert (await ann.ask("PUT", target, b"new", if_match=before)).status == 412
        assert (await ann.good("GET", "files?path=/ann/a"))["etag"] == now
        now = (await ann.ask("PUT", target, b"new", if_match=now)).headers["ETag"]


@patch.object(messages, "WAIT_MAX_S", 5)
@case(logs=".")
async def test_a_sync_stream_ends_within_a_period_when_its_shard_is_demoted(rig: Rig):
    site = await site_on(rig)
    ann, top = await site.user(ANN), (await Tree(site.mount, ROOT).find(b"/ann")).inode
    mirror = await mirror_of(rig, 1, source=1)
    await mirror.follow()
    await until_current(rig, [mirror])
    answer = await post(ann, "changes", messages.GetChanges(top, stamp()))
    asked = messages.Wait(top, msgspec.msgpack.decode(answer.data, type=messages.Changes).cursor)
    response = await ann.begin("POST", "sync/watch", msgspec.msgpack.encode(asked))
    await SimSite(rig.shards[1], "a1", "b1").ask(Demote())
    with rig.clock.fail_after(messages.WAIT_MAX_S + 5):
        lines = [msgspec.json.decode(line, type=messages.Waited) async for line in response.pieces]
    assert lines[-1].error == "unavailable"
    assert (await post(ann, "watch", asked)).status == 503


@case(
    (Router.lookup, "isolation.note_used(shard_of(entered.inode))", "pass"),
    (unless_behind, "except Failure, Refusal:", "except ():"),
    logs=".",
)
async def test_gateways_refuse_only_the_shard_whose_mirror_is_too_far_behind(rig: Rig):
    site, s3 = await site_on(rig), await s3_on(rig)
    ann, bob = await site.user(ANN), await site.user(BOB)
    file = await ann.good("PUT", "content/ann/a", b"text")
    home, root = file["parent_folder_id"], rig.client.root_inode
    public = urlsplit((await share(ann, file["file_id"], link=True))["url"]).path
    await s3.parts.buckets.adopt("one", rig.roots[1], 0)
    await s3.do("PUT", "/one/key", b"text", user="root")

    mirrors = [await mirror_of(rig, shard, shard) for shard in range(3)]
    for mirror in mirrors:
        await mirror.follow(serve_for_s=600)
    await until_current(rig, mirrors)
    client = await rig.enter(sim_shards.router(mirrors[0].cluster, "b-gateway"))
    for shard in (1, 2):
        await shards.add(client, shard, tuple(mirrors[shard].cluster.masters.values()))
    web = Gateway(client.shared.env, client)
    ann, bob = User(web, ann.headers), User(web, bob.headers)
    s3 = Inside(S3Gateway(client.shared.env, client), client)

    found = [f"files/{home}", f"files/{home}/children", "/dav/", "content/ann/a", public]

    async def statuses() -> list[int]:
        answers = [await ann.ask("GET", target) for target in (*found, "content/ann/none")]
        answers += [await s3.ask("GET", key, user="root") for key in ("/one/key", "/one/none")]
        return [answer.status for answer in answers]

    async def fall_behind(stopped: SimSite) -> None:
        rig.world.crash(stopped.link)
        await advance_wall_time(rig.clock, 610)
        await until_current(rig, [one for one in mirrors if one is not stopped])
        await rig.clock.sleep(HEARTBEAT_S)

    current = [*[200] * len(found), 404, 200, 404]
    assert await statuses() == current
    await fall_behind(mirrors[1])
    assert await statuses() == [503] * len(current)
    await bob.good("GET", "files?path=/bob")
    await ann.good("GET", f"files/{root}/children")
    mirrors[1].restart_link()
    await until_current(rig, mirrors)
    await rig.clock.sleep(HEARTBEAT_S)  # until a heartbeat has told the gateway
    assert await statuses() == current
    await fall_behind(mirrors[0])
    assert (await bob.ask("GET", "files?path=/bob")).status == 503  # his account is in shard 0


@case(logs=".")
async def test_volumes_and_old_copies_survive_a_switch_over(rig: Rig):
    for path in (b"/limited", b"/removed"):
        await volumes.create(rig, path, shard=0, retained=5)
    mirror = await mirror_of(rig, 0, 0)
    await mirror.follow()
    await until_current(rig, [mirror])
    await volumes.remove(rig, b"/removed")
    done = await steps.move(await rig.command(), b"/v/0", 1)
    await until_current(rig, [mirror])
    await rig.clock.sleep(7)  # the link asks for the volumes every five seconds
    await mirror.ask(Promote(force=True))
    session = Root(await rig.enter(sim_shards.router(mirror.cluster, "b-admin")))
    found = await volumes.listed(session.client)
    assert [(one.path, one.is_ready, one.hold, one.retained_max) for one in found] == [
        (done.old_path, True, Hold.OLD_COPY, 0),
        (b"/limited", True, Hold.NONE, 5),
    ]
    mirror.cluster.check_invariants()


@case(logs=".")
async def test_a_tenant_whose_key_names_the_demoted_site_is_told_to_add_its_shard(rig: Rig):
    await tenant(rig, 1)
    mirror = await mirror_of(rig, 1, 1)
    await mirror.follow()
    await until_current(rig, [mirror])
    await (await rig.client.client_in(1)).cluster_call(Demote(), may_last=True)
    config = replace(rig.home.client_config(), key_file=str(rig.directory / "tenant-1"))
    client = await rig.enter(open_router(rig.world.env("later"), config, "later"))
    assert "add `shard = 1`" in client.shared.sessions.other_cluster
