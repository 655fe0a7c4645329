"""A class with a key, crossed with full disks, quotas, erasures, drains and crashes."""

import errno
from functools import partial

import pytest
import trio

from dfs.client import classes, snapshots
from dfs.client.chunks.copy_on_write import Copies
from dfs.config import ChunkserverLimits
from dfs.errors import Failure
from dfs.messages.cluster import ServerMode, SetServerMode
from dfs.messages.common import ROOT
from dfs.messages.operations import SetQuota
from tests.erasure.rig import Site
from tests.simulation.cluster import Knobs
from tests.simulation.world.disk import CAPACITY_BYTES
from tests.support.scenarios import content, read_file, write_file
from tests.support.sim_packs import Packs, simulate

NOISE = "chunkserver-|dfs.client|master"
SMALL, LARGE = content(1, 5_000), content(2, 200_000)


async def keyed(p: Packs) -> int:
    p.put_key("secret")
    return (await p.create("secret", key="secret")).number


async def is_a_row(p: Packs, name: bytes) -> bool:
    await p.client.commit()
    return await classes.is_with_masters(p.client, await p.inode(name))


def failing(number: int):
    return pytest.raises(Failure, check=lambda failure: failure.errno == number)


def test_on_full_disks_small_files_do_not_fall_back_on_the_masters(tmp_path, expected_logs):
    expected_logs(NOISE)

    async def scenario(p: Packs) -> None:
        number = await keyed(p)
        await p.write(b"old", LARGE[:100], sync=True)
        await p.set_class(number)
        disks = [p.world.disk(node) for node in p.cluster.storing]
        for disk in disks:
            disk.capacity_bytes += ChunkserverLimits().reserve_bytes - disk.free_bytes()
        await p.world.clock.sleep(5)
        with failing(errno.ENOSPC):
            await write_file(p.client, b"new", SMALL, sync=True)
        assert not Site(p.cluster, p.client).found(SMALL[:30])
        with failing(errno.ENOSPC):
            await p.set_class(number, b"old")
        await p.check()
        for disk in disks:
            disk.capacity_bytes = CAPACITY_BYTES
        await p.world.clock.sleep(5)
        await p.set_class(number, b"old")
        assert not await is_a_row(p, b"old")

    simulate(tmp_path, 3, scenario, knobs=Knobs())


def test_a_full_quota_refuses_new_files_and_lets_old_ones_be_encrypted(tmp_path, expected_logs):
    expected_logs(NOISE)

    async def scenario(p: Packs) -> None:
        number = await keyed(p)
        await p.client.perform(SetQuota(p.client.root_inode, 0, 6_000, 0, ROOT))
        await p.write(b"old", LARGE[:5_000], sync=True)
        await p.set_class(number)
        await p.set_class(number, b"old")
        assert not await is_a_row(p, b"old")
        with failing(errno.EDQUOT):
            await write_file(p.client, b"new", SMALL, sync=True)
        assert not Site(p.cluster, p.client).found(SMALL[:30])
        assert not (await p.cluster.fsck(p.client)).findings

    simulate(tmp_path, 3, scenario, knobs=Knobs())


def test_an_erasure_takes_encrypted_replicas_and_the_rows_from_before(tmp_path):
    async def scenario(p: Packs) -> None:
        number, site = await keyed(p), Site(p.cluster, p.client)
        await p.write(b"small", SMALL, sync=True)
        await snapshots.create(p.client, b"plain")
        await p.set_class(number)
        await p.set_class(number, b"small")
        await p.write(b"large", LARGE, sync=True)
        await snapshots.create(p.client, b"encrypted")
        assert site.found(SMALL[:30])
        await site.erase(b"/small", b"/large")
        p.files.clear()
        assert not site.found(SMALL[:30])
        assert not any(map(p.cluster.replicas, p.cluster.chunkservers))

    simulate(tmp_path, 3, scenario, knobs=Knobs())


@pytest.mark.parametrize("has_key", [True, False])
def test_replicas_stay_encrypted_on_their_way_to_another_disk(tmp_path, expected_logs, has_key):
    expected_logs(NOISE)

    async def scenario(p: Packs) -> None:
        await p.set_class(await keyed(p))
        for number in range(6):
            await p.write(b"%d" % number, LARGE if number % 2 else SMALL, sync=True)
        on_disk = partial(p.world.disk("chunkserver-3").files, "/disk-a/replicas/")
        assert on_disk()
        if not has_key:
            p.remove_key("secret", servers=[3])
        await p.world.clock.sleep(12)
        await p.client.cluster_call(SetServerMode(3, ServerMode.DRAINING, "/disk-a"))
        await p.world.clock.sleep(30)
        p.put_key("secret")
        await p.until(lambda: not on_disk(), 300)
        assert not any(map(p.is_on_disks, (SMALL[:30], LARGE[:30])))
        assert len(p.cluster.replicas(3)) == len(p.files)
        assert not (await p.cluster.fsck(p.client, deep=True)).findings

    simulate(tmp_path, 3, scenario, knobs=Knobs())


@pytest.mark.parametrize("victim", ["command", "chunkserver-1", "master-1"])
@pytest.mark.parametrize("is_filled", [False, True], ids=["before the copy", "after the copy"])
def test_a_crash_while_a_small_file_is_encrypted_loses_nothing(
    tmp_path, monkeypatch, expected_logs, victim, is_filled
):
    expected_logs(NOISE)
    fill, reached = Copies.fill, trio.Event()

    async def scenario(p: Packs) -> None:
        async def interrupted(self, *arguments):
            monkeypatch.setattr(Copies, "fill", fill)
            blocks = await fill(self, *arguments) if is_filled else None
            reached.set()
            await p.world.clock.sleep(1)
            return blocks or await fill(self, *arguments)

        async def command(env) -> None:
            async with p.cluster.client("command") as client:
                await classes.set_class(client, inode, number, ROOT)
            ended.set()

        number, inode = await keyed(p), await p.write(b"f", SMALL, sync=True)
        monkeypatch.setattr(Copies, "fill", interrupted)
        ended = trio.Event()
        p.world.spawn("command", command)
        await reached.wait()
        p.world.crash(victim, power_loss=True)
        if victim == "command":
            assert await read_file(p.client, b"f") == SMALL
            await p.set_class(number, b"f")
        else:
            p.world.restart(victim)
            await p.until(ended.is_set)
        assert not await is_a_row(p, b"f")
        await p.world.clock.sleep(15)  # a restarted server asks again about the new replica
        assert await p.cluster.until_redundant(300)
        await p.cluster.until_clean(300)
        assert not p.is_on_disks(SMALL[:30])
        assert not (await p.cluster.fsck(p.client, deep=True)).findings

    simulate(tmp_path, 3, scenario, knobs=Knobs())
