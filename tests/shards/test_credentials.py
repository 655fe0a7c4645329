"""Credentials of volumes in other shards, and roles."""

from dfs.admin import credentials, shard_settings, volumes
from dfs.layout import ROOT_INODE
from dfs.messages.common import ROOT
from dfs.messages.credentials import Role
from dfs.messages.operations import MakeJunction
from dfs.messages.shards import GetJunctions, PutShard, Shard
from tests.shards.rig import AWAY, Rig, case, names, refusal, tenant
from tests.support import sim_shards
from tests.support.scenarios import content
from tests.support.sim_credentials import make_credential
from tests.volumes.rig import get, outcome, put

LARGE = content(1, 70_000)


@case(logs=AWAY + "|revoked|refused")
async def test_a_credential_needs_only_its_own_shard(rig: Rig):
    client = await tenant(rig, 1)
    sim_shards.stop(rig.home)
    await put(client, client.root_inode, b"file", LARGE)
    assert await names(client, b"/") == [b"file"]
    await sim_shards.start_again(rig.home)
    assert await get(rig.client, b"/v/1/file") == LARGE
    (listed,) = await credentials.listed(rig)
    assert (listed.volume, listed.sessions) == ("/v/1", 1)
    assert "revoke tenant-1 first" in await refusal(volumes.remove(rig, b"/v/1"))
    await credentials.revoke(rig, "tenant-1")
    assert await outcome(put(client, client.root_inode, b"late")) != "ok"


@case(logs="refused|session")
async def test_a_tenant_learns_nothing_of_other_shards_and_volumes(rig: Rig):
    neighbour = await volumes.create(rig, b"/v/neighbour", shard=1)
    for shard in (0, 1):
        client = await tenant(rig, shard)
        assert client.shared.sessions.shards.shards == ()
        for inode in (ROOT_INODE, neighbour, rig.roots[2]):
            assert await outcome(client.attributes(inode)) == "ENOENT"
        for request in (GetJunctions(), PutShard(Shard(3, ("elsewhere:1",), 1))):
            assert await outcome(client.cluster_call(request)) != "ok"
        junction = MakeJunction(client.root_inode, b"way", neighbour, ROOT)
        assert await outcome(client.perform(junction)) != "ok"
        assert await names(rig.client, b"/v/%d" % shard) == []


@case(logs=AWAY)
async def test_a_role_that_one_shard_has_revoked_does_not_come_back(rig: Rig):
    home, *others = await rig.client.clients()
    await make_credential(rig.home, home, "watch", role=Role.MONITOR)
    assert set(await rig.problems()) == {"SHARD_DIFFERS"}
    for shard in others:
        await shard_settings.copy(home, shard)
    assert await rig.problems() == []
    sim_shards.stop(rig.shards[2])
    assert "may still be valid there" in await refusal(credentials.revoke(rig, "watch"))
    await sim_shards.start_again(rig.shards[2])
    await shard_settings.copy(home, others[1])
    assert [one.record.is_active for one in await credentials.listed(rig)] == [False]
