"""A class's key encrypts replicas, too: classes that change, and servers that lack the key."""

import dataclasses
import errno

import pytest
import trio
from msgspec.structs import replace

from chunkserver.disk.format import TABLE_OFFSET
from dfs.client import classes
from dfs.errors import Failure
from dfs.layout import BLOCK_BYTES
from dfs.messages.classes import NEVER
from dfs.messages.common import ROOT
from master import upgrade
from master.state import queries
from tests.simulation.cluster import Knobs, SimCluster
from tests.support.scenarios import content, read_file
from tests.support.sim_packs import Packs, simulate

NOISE = "chunkserver-|dfs.client|master"
PROBE_S = 12  # until servers have looked at their keys
OLD, NEW = content(1, 200_000), content(2, 200_000)


class Impatient(SimCluster):
    def client_config(self):
        config = super().client_config()
        return dataclasses.replace(config, limits=dataclasses.replace(config.limits, retry_for_s=8))


async def keyed(p: Packs, name: str = "secret", seed: int = 1, **fields) -> int:
    p.put_key(name, seed=seed)
    return (await p.create(name, key=name, **fields)).number


def in_quarantine(p: Packs) -> list[str]:
    paths = (path for node in p.cluster.storing for path in p.world.disk(node).files("/"))
    return [path for path in paths if "/quarantine/" in path]


async def chunk_of(p: Packs, name: bytes):
    await p.client.commit()
    [location] = queries.chunk_map(p.tables, await p.inode(name), 0, 1).chunks
    return queries.readable_chunk(p.tables, location.handle)


@pytest.mark.parametrize("size_bytes", [100, len(OLD)])
@pytest.mark.parametrize("is_own", [True, False], ids=["by the writer", "by another client"])
def test_an_open_file_that_gets_a_key_is_encrypted_from_its_next_write(
    tmp_path, size_bytes, is_own
) -> None:
    async def scenario(p: Packs) -> None:
        number = await keyed(p)
        file = await p.client.open_file(await p.write(b"f", b""), ROOT, write=True)
        await file.write(0, OLD[:size_bytes])
        async with p.cluster.client("other") as other:
            await classes.set_class(p.client if is_own else other, file.inode, number, ROOT)
        await file.write(size_bytes, NEW[:100])
        await file.write(10, NEW[100:150])
        await file.sync()
        await file.close()
        p.files[b"f"] = OLD[:10] + NEW[100:150] + OLD[60:size_bytes] + NEW[:100]
        chunk = await chunk_of(p, b"f")
        assert (chunk.key_class, chunk.bases) == (number, ())
        await p.cluster.until_clean()
        assert not any(map(p.is_on_disks, (OLD[60:90], NEW[:30], NEW[100:130])))

    simulate(tmp_path, 3, scenario, knobs=Knobs())


def test_a_small_file_leaves_the_masters_with_its_times_and_version(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        inode = await p.write(b"f", OLD[:100], sync=True)
        await p.truncate(b"f", 3 * BLOCK_BYTES)
        before = await p.client.attributes(inode)
        async with p.cluster.client("other") as other:
            kept = await other.open_file(inode, ROOT, write=True)
            assert await kept.read(0, 100) == OLD[:100]
            await p.set_class(number := await keyed(p), b"f")
            after = await other.attributes(inode)
            same = {name: getattr(before, name) for name in ("clones", "allocated_bytes")}
            assert replace(after, storage_class=0, **same) == before
            assert (await chunk_of(p, b"f")).key_class == number
            await p.check()
            await kept.write(5, b"later")
            await kept.close()
        p.files[b"f"] = (OLD[:5] + b"later" + OLD[10:100]).ljust(3 * BLOCK_BYTES, b"\0")
        assert not (await p.cluster.fsck(p.client, deep=True)).findings

    simulate(tmp_path, 3, scenario, knobs=Knobs())


@pytest.mark.parametrize("has_next_key", [True, False])
def test_replicas_count_for_their_key_until_they_have_the_next(tmp_path, has_next_key) -> None:
    async def scenario(p: Packs) -> None:
        first = await keyed(p, "first", after_s=NEVER)
        await p.set_class(first)
        await p.write(b"f", OLD, sync=True)
        second = await keyed(p, "second", seed=2, after_s=NEVER) if has_next_key else 1
        await p.set_class(second, b"f")
        assert (await p.use(first)).waiting_bytes >= len(OLD)
        await p.clone(b"f", b"changed")
        await p.overwrite(b"changed", 0, b"new")
        assert (await chunk_of(p, b"changed")).bases == ()
        await classes.freeze(p.client)
        await p.until(lambda: p.cluster.leadership().packs.packer.done[0] == 2)  # packed, unpacked
        await p.cluster.until_clean()
        assert (await p.use(first)).waiting_bytes == 0
        assert (await chunk_of(p, b"f")).packing is None
        assert p.is_on_disks(OLD[:30]) != has_next_key
        p.remove_key("first")
        await p.world.clock.sleep(PROBE_S)

    simulate(tmp_path, 3, scenario)


def test_writes_and_repair_pass_over_a_server_without_the_key(tmp_path, expected_logs) -> None:
    expected_logs(NOISE)

    async def scenario(p: Packs) -> None:
        await p.set_class(await keyed(p))
        p.remove_key("secret", servers=[2])
        await p.world.clock.sleep(PROBE_S)
        for number in range(6):
            await p.write(b"%d" % number, content(number, 50_000), sync=True)
        assert await p.cluster.until_redundant(120)
        await p.cluster.until_clean()
        assert not p.cluster.replicas(2)
        assert not p.is_on_disks(content(0, 50_000)[:30])

    simulate(tmp_path, 4, scenario)


@pytest.mark.parametrize("restarts", [False, True])
def test_a_missing_key_is_no_damage_and_a_mount_waits_for_it(
    tmp_path, expected_logs, restarts
) -> None:
    expected_logs(NOISE)

    async def scenario(p: Packs) -> None:
        await p.set_class(await keyed(p))
        await p.write(b"resting", OLD, sync=True)
        inodes = [await p.write(b"frozen", OLD, sync=True)]
        await classes.freeze(p.client)
        inodes += await p.write(b"growing", OLD, sync=True), await p.write(b"new", b"")
        await p.use()  # the leader counts now, not in a minute
        p.remove_key("secret")
        for server in p.cluster.chunkservers if restarts else ():
            p.world.restart(f"chunkserver-{server}")
        await p.world.clock.sleep(PROBE_S)
        async with p.cluster.client("reader") as reader:
            with pytest.raises(Failure) as failure:
                await read_file(reader, b"resting")
        assert failure.value.errno == errno.EIO

        async def append(mount, inode: int) -> None:
            file = await mount.open_file(inode, ROOT, write=True)
            await file.append(NEW[:100])
            await file.sync()
            await file.close()

        async with p.cluster.client("mount", hard=True) as mount, trio.open_nursery() as nursery:
            for inode in inodes:
                nursery.start_soon(append, mount, inode)
            await p.world.clock.sleep(p.client.shared.limits.retry_for_s + 5)
            problems = (await p.status()).packs.problems
            assert [(one.kind, one.is_unreadable) for one in problems] == [("key", True)]
            p.put_key("secret")
        p.files |= {b"frozen": OLD + NEW[:100], b"growing": OLD + NEW[:100], b"new": NEW[:100]}
        assert await p.cluster.until_redundant(300)
        assert not in_quarantine(p)
        assert not (await p.cluster.fsck(p.client, deep=True)).findings

    simulate(tmp_path, 3, scenario, kind=Impatient)


@pytest.mark.parametrize("offset", [TABLE_OFFSET + 3, 2 * BLOCK_BYTES + 3], ids=["table", "data"])
def test_damage_is_found_and_repaired_without_plain_text_in_the_quarantine(
    tmp_path, expected_logs, offset
) -> None:
    expected_logs(NOISE)

    async def scenario(p: Packs) -> None:
        await p.set_class(await keyed(p))
        inode = await p.write(b"f", OLD, sync=True)
        await p.cluster.stop("chunkserver-1")
        p.world.disk("chunkserver-1").flip_bit(p.path(1, (await chunk_of(p, b"f")).handle), offset)
        p.world.restart("chunkserver-1")
        await p.cluster.until_registered(p.client, 3)
        await p.until(lambda: in_quarantine(p))  # by the scrub
        await p.world.clock.sleep(5)
        assert await p.cluster.check_replicas(p.client, inode, 1) == 1
        found = (await p.cluster.fsck(p.client, deep=True)).findings
        assert {one.kind for one in found} == {"quarantined"}
        assert not any(p.is_on_disks(OLD[at : at + 30]) for at in (100, BLOCK_BYTES + 100))

    simulate(tmp_path, 3, scenario)


def test_below_level_22_replicas_stay_readable_for_the_earlier_release(
    tmp_path, monkeypatch
) -> None:
    monkeypatch.setattr(upgrade, "HIGHEST", 21)

    async def scenario(p: Packs) -> None:
        await p.set_class(await keyed(p))
        await p.write(b"f", OLD, sync=True)
        assert p.is_on_disks(OLD[:30])
        with pytest.raises(Failure, match="upgrade"):
            await keyed(p, "lasting", after_s=NEVER)
        await classes.freeze(p.client)
        await p.until(lambda: p.packs() and not p.is_on_disks(OLD[:30]))

    simulate(tmp_path, 3, scenario)
