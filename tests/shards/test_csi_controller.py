"""CSI's controller on three simulated shards, of which one is stopped."""

from contextlib import asynccontextmanager

import pytest
import trio

from dfs.errors import Failure
from dfs.rules.namespace.shard_inodes import shard_of
from fuse.csi import messages as m
from fuse.csi.calls import Jobs, refusal_of
from fuse.csi.controller import Controller
from fuse.csi.volumes import Volumes
from tests.csi.driver import access
from tests.shards.gateways import spread
from tests.shards.rig import AWAY, Rig, case, names
from tests.support import sim_shards
from tests.volumes.rig import mkdir


@case(logs=AWAY)
async def test_a_stopped_shard_fails_only_the_calls_for_its_claims(rig: Rig):
    @asynccontextmanager
    async def connect():
        async with sim_shards.router(rig.home, "driver", orders_removals=False) as client:
            yield Volumes(client, "/claims")

    async def call(name, request):
        _, method = methods[f"csi.v1.Controller/{name}"]
        return await method(request)

    async def create(name, source=None):
        """Return the new claim's shard."""
        await call("CreateVolume", m.CreateVolume(name, None, (access(),), {}, source))
        return shard_of((await rig.tree.find(f"/claims/{name}".encode())).inode)

    await spread(rig, b"claims")
    async with trio.open_nursery() as nursery:
        methods = Controller(connect, "/claims", Jobs(nursery)).methods()
        claims = {await create(name): f"/claims/{name}" for name in "abc"}
        await mkdir(rig.client, (await rig.tree.find(claims[1].encode())).inode, b"data", 0o755)
        await rig.client.commit()

        sim_shards.stop(rig.shards[2])
        asked = m.CreateSnapshot(claims[1], "first")
        with rig.clock.fail_after(120):
            while not (taken := (await call("CreateSnapshot", asked)).snapshot).ready_to_use:
                pass
        sources = {
            "clone": m.ContentSource(volume=m.ById(claims[1])),
            "restored": m.ContentSource(snapshot=m.ById(taken.snapshot_id)),
        }
        for name, source in sources.items():
            assert await create(name, source) == 1
            assert await names(rig.client, f"/claims/{name}".encode()) == [b"data"]
        assert await create("fresh") != 2
        with pytest.raises(Failure) as refused:
            await call("DeleteVolume", m.ById(claims[2]))
        assert refusal_of(refused.value).status == "UNAVAILABLE"

        await sim_shards.start_again(rig.shards[2])
        await call("DeleteVolume", m.ById(claims[2]))
        listed = await call("ListVolumes", m.ListAll())
    made = {f"/claims/{name}" for name in (*sources, "fresh")}
    assert {one.volume.volume_id for one in listed.entries} == {claims[0], claims[1], *made}
