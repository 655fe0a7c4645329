"""Encrypted packs and outside buckets on whole simulated clusters, and classes that are refused."""

import errno
from dataclasses import asdict, replace

import pytest
import tomli_w

from dfs.client import classes
from dfs.errors import Code, Failure
from dfs.messages.common import ROOT
from tests.simulation.cluster import BUCKETS_DIR, CHUNKS, KEYS_DIR
from tests.support import sim_bucket
from tests.support.scenarios import content
from tests.support.sim_packs import Packs, simulate

NOISE = "chunkserver-|dfs.client"
SECRET = content(1, 300_000)


async def with_bucket(p: Packs) -> sim_bucket.SimBucket:
    outside = sim_bucket.SimBucket()
    await p.world.start(sim_bucket.NODE, outside.run)
    settings = {k: v for k, v in asdict(sim_bucket.SETTINGS).items() if isinstance(v, str)}
    for server in p.cluster.chunkservers:
        disk = p.world.env(f"chunkserver-{server}").disk
        disk.make_directory(BUCKETS_DIR)
        disk.write_file(f"{BUCKETS_DIR}/far.toml", tomli_w.dumps(settings).encode())
    return outside


async def with_class(p: Packs, **fields) -> None:
    p.put_key("vault")
    one = await p.create("secret", key="vault", **fields)
    await classes.set_class(p.client, p.client.root_inode, one.number, ROOT)


async def must_be_lost(p: Packs, kind: str) -> None:
    await p.world.clock.sleep(25)
    with pytest.raises(Failure) as failure:
        await p.check()
    assert failure.value.errno == errno.EIO
    assert [(one.kind, one.is_unreadable) for one in (await p.status()).packs.problems] == [
        (kind, True)
    ]


def test_packs_show_nothing_without_their_key_and_are_compacted_without_it(
    tmp_path, expected_logs
) -> None:
    expected_logs(NOISE)

    async def scenario(p: Packs) -> None:
        await with_class(p)
        await p.write(b"f", SECRET)
        await p.write(b"dead", content(2, 300_000))
        await p.apply()
        [pack], media = p.packs(), p.world.disk("chunkserver-1")
        stored = b"".join(media.inode(p.path(1, pack.body.handles[0])).content(0, 1 << 20).values())
        assert len(stored) > 600_000
        assert not any(SECRET[at : at + 16] in stored for at in range(0, len(SECRET), 10_000))
        for server in p.cluster.chunkservers:
            p.world.env(f"chunkserver-{server}").disk.unlink(f"{KEYS_DIR}/vault.key")
        await must_be_lost(p, "key")
        await p.remove(b"dead")
        await p.compact()
        assert p.packs()[0].body.length_bytes < 310_000
        p.put_key("renamed", servers=[2])
        await p.world.clock.sleep(12)

    simulate(tmp_path, 3, scenario)


def test_packs_go_to_a_bucket_that_fails_now_and_then_and_come_back(
    tmp_path, expected_logs
) -> None:
    expected_logs(NOISE)

    async def scenario(p: Packs) -> None:
        outside = await with_bucket(p)
        await with_class(p, bucket="far")
        await p.write(b"f", SECRET)
        outside.faults.extend(
            [sim_bucket.lose_answer, sim_bucket.throttle, sim_bucket.cut_request] * 3
        )
        await p.apply()
        assert p.on_disks(of_packs=True) == p.on_disks(of_packs=False) == 0
        await p.check()
        await p.until(lambda: len(outside.objects) == 3)  # marker, body and label
        objects, outside.objects = outside.objects, {}
        await must_be_lost(p, "bucket")
        outside.objects = objects
        await p.world.clock.sleep(12)
        await p.change("secret", bucket="")
        await p.until(lambda: len(outside.objects) == 1)

    simulate(tmp_path, 3, scenario)


def test_a_class_that_the_servers_cannot_carry_is_refused(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        p.put_key("vault")
        p.put_key("partly", servers=[1, 2])
        p.put_key("mixed", servers=[1, 2])
        p.put_key("mixed", servers=[3], seed=2)
        await with_bucket(p)
        p.world.silence(sim_bucket.NODE)
        before = await classes.listed(p.client)
        for fields, why in (
            ({"k": 4, "m": 2}, r"needs 6 chunkservers for 4\+2"),
            ({"k": 2, "m": 1}, "add --force"),
            ({"k": 15, "m": 2}, "is no code"),
            ({"tier": "tape"}, "no chunkserver has the tier tape"),
            ({"key": "partly"}, "chunkserver 3 has no key partly"),
            ({"key": "mixed"}, "chunkserver 3 has another key mixed"),
            ({"key": "../key"}, "cannot be the name of a key"),
            ({"bucket": "far"}, "add --key"),
            ({"bucket": "near", "key": "vault"}, "put near.toml into"),
            ({"bucket": "far", "key": "vault"}, "no answer from bucket far"),
            ({"then": 0, "idle_s": 5, "key": "vault"}, "would be stored unencrypted"),
            ({"then": 77, "idle_s": 5}, "does not exist"),
        ):
            with pytest.raises(Failure, match=why) as failure:
                await p.create("new", **fields)
            assert failure.value.code is Code.CONFIG
        assert await classes.listed(p.client) == before

    simulate(tmp_path, 3, scenario)


def test_a_copy_gets_its_own_class_once_the_source_is_gone(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        source = await p.client.open_file(await p.write(b"source", SECRET), ROOT, write=False)
        copy = await p.client.open_file(await p.write(b"copy", b""), ROOT, write=True)
        assert await copy.clone(source, 0, 0, len(SECRET)) == len(SECRET)
        p.files[b"copy"] = SECRET
        await source.close()
        await copy.close()
        p.put_key("vault")
        secret = await p.create("secret", key="vault")
        await classes.set_class(p.client, copy.inode, secret.number, ROOT)
        await p.apply()
        assert [pack.storage_class for pack in p.packs()] == [0]
        await p.remove(b"source")
        await p.until(lambda: [pack.storage_class for pack in p.packs()] == [secret.number], 20)

    simulate(tmp_path, 3, scenario, knobs=replace(CHUNKS, pack_interval_s=3.0))


def test_reads_fail_at_once_while_a_bucket_stays_silent(tmp_path, expected_logs) -> None:
    expected_logs(NOISE)

    async def scenario(p: Packs) -> None:
        await with_bucket(p)
        await with_class(p, bucket="far")
        await p.write(b"f", SECRET)
        await p.apply()
        p.world.isolate(sim_bucket.NODE)
        for most_s in (75, 1):
            began = p.world.clock.monotonic()
            with pytest.raises(Failure, match="bucket far"):
                await p.check()
            assert p.world.clock.monotonic() < began + most_s
        p.world.heal()
        await p.world.clock.sleep(25)

    simulate(tmp_path, 3, scenario)
