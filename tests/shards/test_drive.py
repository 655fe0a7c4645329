"""Sync clients on three shards. None removes a file because a shard is away or was restored."""

from contextlib import asynccontextmanager
from types import SimpleNamespace
from unittest.mock import patch

import pytest
import trio
from msgspec import structs

from dfs.admin import volumes
from dfs.gateway.web.sync import following, stamps
from dfs.gateway.web.sync.stamps_of_shards import OtherStamps
from dfs.layout import ROOT_INODE
from dfs.messages.common import ROOT
from dfs.messages.operations import Rename
from dfs.remote.drive import api
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.volume_moves import steps
from tests.drive.devices import Device, in_turn, reasons, two_devices
from tests.gateway.web.site import ANN, BOB
from tests.shards.gateways import FILES, drives_of, restore, volume_of
from tests.shards.rig import AWAY, Rig, case, names
from tests.support import sim_recovery, sim_shards
from tests.support.scenarios import content
from tests.support.short_waits import short_retries
from tests.support.web_shares import share
from tests.volumes.rig import get

LARGE = content(1, 1_100_000)


@asynccontextmanager
async def running(*devices: Device):
    async with trio.open_nursery() as nursery:
        for device in devices:
            nursery.start_soon(lambda device=device: device.run(once=False))
        yield
        nursery.cancel_scope.cancel()


async def until(rig: Rig, holds, timeout_s: float = 10) -> None:
    deadline_s = rig.clock.monotonic() + timeout_s
    while not holds():
        assert rig.clock.monotonic() < deadline_s
        await rig.clock.sleep(0.1)


@case()
async def test_a_folder_with_volumes_of_all_shards_is_synced(rig: Rig):
    async with drives_of(rig, spans=True) as drives:
        one, two = await two_devices(drives, FILES)
        link = await share(
            await drives.site.user(ANN), (await drives.attributes("one/a")).inode, link=True
        )
        async with running(one, two):
            one.write("one/large", LARGE)
            one.move("one/a", "deep/two/moved")
            two.remove("one/d/b")
            await drives.site.put(ANN, "/ann/deep/two/new", b"4")
            wanted = {"top": b"0", "one/large": LARGE, "deep/two/a": b"3", "deep/two/moved": b"1"}
            wanted["deep/two/new"] = b"4"
            await until(rig, lambda: one.files() == two.files() == wanted)
            deep = (await drives.attributes("deep")).inode
            await rig.client.perform(Rename(deep, b"two", drives.home, b"second", 0, ROOT))
            await volume_of(rig, ANN, "/ann/third", 1)
            await drives.site.put(ANN, "/ann/third/a", b"5")
            wanted = {path.replace("deep/two", "second"): data for path, data in wanted.items()}
            await until(rig, lambda: one.files() == two.files() == wanted | {"third/a": b"5"})
        assert await drives.files() == one.files()
        path = link["url"].removeprefix("http://localhost")
        assert (await drives.site.stranger().ask("GET", f"{path}?download")).data == b"1"
        one.remove("third")
        assert "only an operator" in reasons(await one.sync("incomplete"))["third"]


@case(logs=AWAY)
async def test_an_encrypted_home_in_another_shard_is_synced(rig: Rig):
    async with drives_of(rig, spans=False) as drives:
        await drives.encrypt()
        await two_devices(drives, FILES | {"large": LARGE})
        assert shard_of(drives.home) == 1
        assert len(await names(await rig.client.client_in(1), b"/.dfs-s3/drives")) == 2
        assert await rig.tree.find_or_none(b"/.dfs-s3/drives") is None


@case(
    (following._Reading.read_volumes, "is not False or was_away", "is None"),
    logs=AWAY,
)
async def test_the_rest_of_a_folder_is_synced_while_a_shard_is_away(rig: Rig):
    async with drives_of(rig, spans=True) as drives:
        one, two = await two_devices(drives, FILES)
        await drives.site.put(ANN, "/ann/one/unseen", b"4")
        await drives.site.mount.commit()
        sim_shards.stop(rig.shards[1])
        newcomer, wanted = await drives.device(), FILES | {"deep/two/b": b"5"}
        one.write("deep/two/b", b"5")
        one.write("one/waits", b"6")
        for device in (one, two, newcomer):
            assert reasons(await device.sync("incomplete")).get("one") == api.AWAY
        assert (two.files(), one.files()) == (wanted, wanted | {"one/waits": b"6"})
        async with running(one, two, newcomer):
            await rig.clock.sleep(5)
            await sim_shards.start_again(rig.shards[1])
            wanted |= {"one/waits": b"6", "one/unseen": b"4"}
            await until(rig, lambda: one.files() == two.files() == newcomer.files() == wanted, 30)
        assert await drives.files() == wanted


@case(logs=f"{AWAY}|shard 1 does not answer")
async def test_a_client_that_knows_no_shards_is_offline_while_one_is_away(rig: Rig):
    get_changes = api.messages.GetChanges

    def as_of_0_9_0(*fields, **named):
        return structs.replace(get_changes(*fields, **named), away=None)

    old_messages = SimpleNamespace(**vars(api.messages) | {"GetChanges": as_of_0_9_0})
    with patch.object(api, "messages", old_messages):
        async with drives_of(rig, spans=True) as drives:
            device, _ = await two_devices(drives, FILES)
            sim_shards.stop(rig.shards[1])
            device.write("one/waits", b"4")
            wanted = FILES | {"one/waits": b"4"}
            await device.sync("offline")
            assert device.files() == wanted
            await sim_shards.start_again(rig.shards[1])
            async with running(device):
                await rig.clock.sleep(15)
            assert device.files() == await drives.files() == wanted


def restoring(*, spans: bool):
    async def scenario(rig: Rig) -> None:
        async with drives_of(rig, spans=spans) as drives:
            one, two = await two_devices(drives, FILES)
            dump = await sim_recovery.make_dump(rig.shards[1])
            one.write("one/later", b"4")
            one.write("one/d/b", b"edited")
            await in_turn(one, two)
            before = two.files()
            sim_shards.stop(rig.shards[1])
            await two.sync("incomplete" if spans else "offline")
            assert two.files() == before
            await restore(rig, 1, dump)
            assert await names(rig.client, b"/ann/one") == [b"a", b"d"]
            await in_turn(two, one, two)
            assert {*before.values()} <= {*two.files().values()}
            assert one.files() == two.files() == await drives.files()

    return scenario


test_a_home_outlives_the_restore_of_its_shard = case(
    (stamps._find, "shard=shard", "shard=0"), logs="."
)(restoring(spans=False))
test_a_volume_in_a_folder_outlives_the_restore_of_its_shard = case(
    (OtherStamps.use, "or int(stored or 0) < known.number", ""), logs="."
)(restoring(spans=True))


@short_retries
@case((following._Reading._leave, "raise other_history()", "return"), logs=".")
async def test_files_stay_when_a_volume_that_a_restore_has_lost_is_removed(rig: Rig):
    command = await rig.command()
    async with drives_of(rig, spans=True) as drives:
        await volumes.remove(rig, b"/ann/one")
        dump = await sim_recovery.make_dump(rig.shards[1])
        await volume_of(rig, ANN, "/ann/one", 1)
        one, two = await two_devices(drives, FILES)
        await restore(rig, 1, dump)
        assert reasons(await one.sync("incomplete")).get("one") == api.AWAY
        await volumes.remove(command, b"/ann/one")
        await in_turn(two, one)
        assert one.files() == two.files() == await drives.files() == FILES


@pytest.mark.long(covered_by="test_an_idle_device_notices_at_once_that_its_volume_is_out_of_reach")
@case(logs=AWAY)
async def test_an_idle_device_notices_that_the_shard_of_its_home_is_away(rig: Rig):
    async with drives_of(rig, spans=False) as drives:
        one = await drives.device()
        async with running(one):
            await rig.clock.sleep(5)
            sim_shards.stop(rig.shards[1])
            await until(rig, lambda: one.engine.phase == "offline", timeout_s=180)
            await sim_shards.start_again(rig.shards[1])
            await drives.site.put(ANN, "/ann/f", b"new")
            await until(rig, lambda: one.files() == {"f": b"new"}, timeout_s=30)


@case()
async def test_an_idle_device_notices_at_once_that_its_volume_has_moved(rig: Rig):
    command = await rig.command()
    async with drives_of(rig, spans=False) as drives:
        one = await drives.device()
        async with running(one):
            await rig.clock.sleep(5)
            await steps.move(command, b"/ann", 2)
            await until(rig, lambda: one.engine.phase == "stopped", timeout_s=5)


@case()
async def test_an_idle_device_notices_at_once_that_its_volume_is_out_of_reach(rig: Rig):
    async with drives_of(rig, spans=False) as drives:
        closed = int(await drives.site.folder(BOB, "/closed", 0o700))
        one = await drives.device(top=int(await drives.site.folder(ANN, "/ann/top")))
        async with running(one):
            await rig.clock.sleep(5)
            await rig.client.perform(Rename(ROOT_INODE, b"ann", closed, b"ann", 0, ROOT))
            await rig.client.commit()
            await until(rig, lambda: one.engine.phase == "stopped", timeout_s=5)


@short_retries
@case(logs=AWAY)
async def test_a_share_from_another_shard_is_synced(rig: Rig):
    async with drives_of(rig, spans=False) as drives:
        folder = await drives.site.folder(ANN, "/ann/plans")
        await drives.site.put(ANN, "/ann/plans/a", b"1")
        await share(await drives.site.user(ANN), folder, users=["bob"], permission="edit")
        bob = await drives.device(account=BOB, top=int(folder))
        bob.write("b", b"2")
        await bob.sync()
        sim_shards.stop(rig.shards[1])
        await bob.sync("offline")
        assert bob.files() == {"a": b"1", "b": b"2"}
        await sim_shards.start_again(rig.shards[1])
        assert await get(rig.client, b"/ann/plans/b") == b"2"
