"""The real gateways on the three simulated shards of a `Rig`."""

import re
from contextlib import asynccontextmanager

import trio

from dfs.admin import placement, shard_settings, volumes
from dfs.client import Client, classes
from dfs.client.feed import Follower, positions_in, positions_text
from dfs.client.tree import Tree
from dfs.gateway.accounts.accounts import Account
from dfs.gateway.s3 import xml
from dfs.gateway.s3.auth.keys import Key, User
from dfs.gateway.s3.gateway import Gateway as S3Gateway
from dfs.gateway.web.gateway import Gateway
from dfs.messages.classes import StorageClass
from dfs.messages.common import ROOT
from dfs.messages.operations import SetAttributes
from tests.client.doors import Doors
from tests.client.scene import Scene
from tests.drive.devices import Drives
from tests.gateway.s3.inside import SECRET, USERS, Inside, access_key
from tests.gateway.s3.simulated import VERSIONED
from tests.gateway.web.site import ANN, BOB, EVE, GUEST, Site
from tests.shards.rig import Rig
from tests.support import sim_recovery, sim_shards
from tests.volumes.rig import mkdir

SOON_S = 5.0  # in which work is done that does not need a stopped shard


async def router_of_gateway(rig: Rig, name: str) -> Client:
    return await rig.enter(sim_shards.router(rig.home, name, orders_removals=False))


async def s3_on(rig: Rig) -> Inside:
    """Return an S3 gateway with the usual users. /s3 is spread."""
    client = await router_of_gateway(rig, "s3")
    inside = Inside(S3Gateway(client.shared.env, client), client)
    for name, uid in USERS.items():
        await inside.parts.keys.create(Key(SECRET, uid, uid), User(name), access_key(name))
    await spread(rig, b"s3")
    return inside


class ShardScene(Scene):
    """Its clients reach all shards."""

    def _client(self, name: str, limits, **how: bool):
        is_gateway = name.startswith("web")
        how = {"orders_removals": False} if is_gateway else how
        return sim_shards.router(self.cluster, name, **how)


async def site_on(rig: Rig) -> Site:
    """Return two web gateways. The homes of Eve, Ann and Bob are volumes of the shards 0, 1, 2."""
    scene = ShardScene(rig.home, Doors())
    mount, *clients = [await rig.enter(scene.mount(name)) for name in ("mount", "web-1", "web-2")]
    site = Site(scene, [Gateway(one.shared.env, one) for one in clients], mount)
    for shard, account in enumerate((EVE, ANN, BOB)):
        await volume_of(rig, account, account.home, shard, 0o700)
    for account in (ANN, BOB, EVE, GUEST):
        await site.gateways[0].parts.accounts.add(account)
    return site


async def volume_of(rig: Rig, owner: Account, path: str, shard: int, mode: int = 0o755) -> int:
    root = await volumes.create(rig, path.encode(), shard=shard, owner=(owner.uid, owner.gid))
    await rig.client.perform(SetAttributes(root, ROOT, mode=mode))
    await rig.client.commit()
    return root


async def spread(rig: Rig, name: bytes) -> None:
    await mkdir(rig.client, rig.client.root_inode, name, 0o755)
    await placement.set_spread(rig, b"/" + name, "")
    await rig.client.commit()


async def with_unequal_classes(rig: Rig, **fields) -> None:
    """Make the class "cold", which has another number in shard 1 than in the others."""
    home, *others = await rig.client.clients()
    await classes.define(others[0], StorageClass(0, "local", 0), ROOT, creates=True)
    await classes.define(home, StorageClass(0, "cold", 86_400, **fields), ROOT, creates=True)
    for other in others[::-1]:
        await shard_settings.copy(home, other)


async def restore(rig: Rig, number: int, dump: bytes) -> None:
    """Replace a shard's masters by those of an older dump."""
    shard = rig.shards[number]
    await sim_recovery.lose_masters(shard, 1, disks=True)
    await sim_recovery.load(shard, 1, dump)
    await sim_shards.start_again(shard)
    async with shard.client("operator") as operator:
        await sim_recovery.until_reported(shard, operator, len(shard.chunkservers))
        await sim_recovery.recovery(operator, finish=True)
    await rig.clock.sleep(10)


FILES = {"top": b"0", "one/a": b"1", "one/d/b": b"2", "deep/two/a": b"3"}


@asynccontextmanager
async def drives_of(rig: Rig, *, spans: bool):
    """Ann's home lies in shard 1, or it `spans` all three."""
    site = await site_on(rig)
    if spans:
        await volumes.remove(rig, b"/ann")
        await site.folder(ANN, "/ann", 0o700)
        await site.folder(ANN, "/ann/deep")
        await site.mount.commit()
        await volume_of(rig, ANN, "/ann/one", 1)
        await volume_of(rig, ANN, "/ann/deep/two", 2)
    home = await Tree(site.mount, ROOT).find(b"/ann")
    async with trio.open_nursery() as nursery:
        drives = Drives(site, nursery, home.inode)
        try:
            yield drives
        finally:
            nursery.cancel_scope.cancel()
            for device in drives.devices:
                device.database.close()


async def all_of_v(rig: Rig, s3: Inside) -> str:
    """Return a bucket that has a volume of each shard in it, and keeps versions."""
    await s3.parts.buckets.adopt("all", rig.above, 0)
    await s3.do("PUT", "/all?versioning", VERSIONED, user="root")
    return "/all"


async def listed(s3: Inside, target: str, tag: str = "Key", user: str = "root") -> list[str]:
    return re.findall(f"<{tag}>([^<]+)</{tag}>", (await s3.read(target, user)).decode())


async def begin_upload(s3: Inside, target: str, data: bytes, user: str = "root") -> tuple:
    """Return the request that completes it."""
    begun = await s3.do("POST", f"{target}?uploads", user=user)
    place = f"{target}?uploadId={xml.read(begun.body, 'InitiateMultipartUploadResult')['UploadId']}"
    part = await s3.do("PUT", f"{place}&partNumber=1", data, user=user)
    parts = {"Part": {"PartNumber": 1, "ETag": part.headers["ETag"]}}
    return "POST", place, xml.write("CompleteMultipartUpload", parts), None, user


async def changes(rig: Rig, top: bytes, cursor: str = "") -> tuple[set[bytes], str]:
    """Return the paths, each with a minus if it is gone, and the next cursor."""
    follower = Follower((await rig.command()).client, top)
    found = [one async for one in follower.begin(positions_in(cursor) if cursor else None)]
    paths = {one.path if one.attributes else b"-" + one.path for one in found}
    return paths, positions_text(follower.positions)
