"""The verdict of `dfs status` agrees with what reading every file shows."""

import random
from contextlib import suppress
from dataclasses import replace

import pytest
import trio

from dfs.admin.health.findings import Health, State
from dfs.client import classes, snapshots
from dfs.errors import Failure
from dfs.layout import BLOCK_BYTES
from dfs.messages.cluster import ServerMode, SetServerMode
from dfs.messages.common import ROOT
from tests.support import sim_bucket
from tests.support.scenarios import content
from tests.support.short_waits import short_retries, short_wait_for_packing
from tests.support.sim_packs import BUCKETS_DIR, CHUNKS, DATA_OFFSET, KEYS_DIR, Packs, simulate

SERVERS = 5
NOTICED_S = 15.0  # servers look at their keys and buckets every ten seconds
READ_S = 20.0


@pytest.fixture(autouse=True)
def noise(expected_logs) -> None:
    expected_logs("chunkserver|master|dfs.client")


def says_unreadable(health: Health) -> bool:
    return any(f.state is State.ENDANGERED and "cannot be read" in f.text for f in health.findings)


async def codes(p: Packs) -> list[str]:
    return [problem.code for problem in (await p.health()).problems]


async def in_bucket(p: Packs) -> sim_bucket.SimBucket:
    p.put_key("vault")
    outside = await p.put_bucket("far")
    await p.set_class((await p.create("far", key="vault", bucket="far")).number)
    await p.write(b"far", content(1, 3 * BLOCK_BYTES))
    await p.apply()
    return outside


def bodies(outside: sim_bucket.SimBucket) -> list[str]:
    return [key for key in outside.objects if not key.endswith((".label", "/cluster"))]


def flip(data: bytes) -> bytes:
    return bytes([data[0] ^ 1]) + data[1:]


async def restart_leader(p: Packs) -> None:
    leader = await p.cluster.until_leader()
    p.world.crash(leader, power_loss=False)
    p.world.restart(leader)
    await p.cluster.until_leader()


async def restart_everything(p: Packs) -> None:
    for server in p.cluster.chunkservers:
        p.world.crash(f"chunkserver-{server}", power_loss=False)
        p.world.restart(f"chunkserver-{server}")
    await restart_leader(p)


class Breaker:
    """Fills a cluster with data of every form, and breaks and repairs things at random."""

    def __init__(self, p: Packs, outside: sim_bucket.SimBucket, seed: int) -> None:
        self.p = p
        self.outside = outside
        self.chance = random.Random(seed)
        self.contents: dict[int, bytes] = {}  # by inode
        self.originals: dict[str, bytes] = {}  # of harmed objects

    async def fill(self) -> None:
        p = self.p
        for seed, (name, fields) in enumerate(
            {"coded": {"k": 2, "m": 2}, "secret": {"key": "vault"}}.items(), 2
        ):
            await p.write(name.encode(), content(seed, 3 * BLOCK_BYTES))
            await p.set_class((await p.create(name, **fields)).number, name.encode())
        await p.write(b"similar", p.files[b"far"] + content(4, 20_000))
        await p.apply()
        await p.overwrite(self.chance.choice(list(p.files)), 3 * BLOCK_BYTES, b"overlay")
        await p.write(b"replicated", content(5, 20_000), sync=True)
        await snapshots.create(p.client, b"old")
        root = snapshots.named(await snapshots.listed(p.client), b"old").root
        removed = self.chance.choice(list(p.files))
        self.contents[(await p.client.lookup(root, removed)).inode] = p.files[removed]
        await p.remove(removed)
        self.contents |= {await p.inode(name): data for name, data in p.files.items()}

    def some_servers(self) -> list[int]:
        alive = [n for n in range(1, SERVERS + 1) if self.p.world.is_alive(f"chunkserver-{n}")]
        return self.chance.sample(alive, self.chance.randint(min(1, len(alive)), len(alive)))

    def put_file(self, servers, path: str, data: bytes) -> None:
        for server in servers:
            self.p.world.env(f"chunkserver-{server}").disk.write_file(path, data)

    async def strike(self) -> str:
        p, chance = self.p, self.chance
        fault = chance.choice(
            ("servers", "key", "settings", "bucket", "object", "class", "rot", "leader")
        )
        if fault == "servers":
            for server in self.some_servers():
                p.world.crash(f"chunkserver-{server}", power_loss=False)
        elif fault == "key":
            self.put_file(
                self.some_servers(), f"{KEYS_DIR}/vault.key", chance.choice((b"", b"ab" * 32))
            )
        elif fault == "settings":
            wrong = sim_bucket.SETTINGS_FILE.replace(b"very-secret", b"outdated")
            self.put_file(
                self.some_servers(), f"{BUCKETS_DIR}/far.toml", chance.choice((b"", wrong))
            )
        elif fault == "bucket":
            self.outside.fault = chance.choice((sim_bucket.fail, sim_bucket.denying(bool)))
        elif fault == "object":
            self.harm_object()
        elif fault == "rot":
            self.damage_blocks()
        elif fault == "class":
            with suppress(Failure):  # it is refused without the key
                await p.change("far", bucket="")
        else:
            await restart_leader(p)
        return fault

    def harm_object(self) -> None:
        for key in self.chance.sample(bodies(self.outside), min(1, len(bodies(self.outside)))):
            data = self.originals.setdefault(key, self.outside.objects.pop(key))
            if harmed := self.chance.choice((b"", data[:-1], flip(data))):
                self.outside.objects[key] = harmed

    def damage_blocks(self) -> None:
        """Damage the first block of all that some servers have."""
        for server in self.some_servers():
            media = self.p.world.disk(f"chunkserver-{server}")
            for path in media.files("/"):
                if "/replicas/" in path and media.inode(path).size > DATA_OFFSET + 100:
                    media.flip_bit(path, DATA_OFFSET + self.chance.randrange(100))

    async def repair(self) -> None:
        p = self.p
        for name in (f"chunkserver-{server}" for server in p.cluster.chunkservers):
            if not p.world.is_alive(name):
                p.world.restart(name)
        p.put_key("vault")
        self.put_file(p.cluster.chunkservers, f"{BUCKETS_DIR}/far.toml", sim_bucket.SETTINGS_FILE)
        self.outside.fault = None
        self.outside.objects |= self.originals

    async def can_read_everything(self) -> bool:
        read = []

        async def read_one(reader, inode: int, data: bytes) -> None:
            file = await reader.open_file(inode, ROOT, write=False)
            with suppress(Failure), self.p.world.clock.move_on_after(READ_S):
                assert await file.read(0, len(data)) == data
                read.append(inode)

        for server in self.p.cluster.storing.values():
            server.metrics.packs.reader.cache.clear()
        async with self.p.cluster.client("reader") as reader, trio.open_nursery() as nursery:
            for inode, data in self.contents.items():
                nursery.start_soon(read_one, reader, inode, data)
        return len(read) == len(self.contents)


@pytest.mark.long_except("0")
@pytest.mark.seeds(0, 1, 822097832)
def test_status_says_unreadable_exactly_when_a_file_is(tmp_path, seed: int) -> None:
    async def scenario(p: Packs) -> None:
        breaker = Breaker(p, await in_bucket(p), seed)
        await breaker.fill()
        faults = []
        for _ in range(3):
            faults.append(await breaker.strike())
            await p.world.clock.sleep(NOTICED_S)
            is_readable = await breaker.can_read_everything()
            await p.world.clock.sleep(5)
            health = await p.health()
            assert says_unreadable(health) != is_readable, (faults, health.findings)
        if "rot" in faults:  # which may be for good
            p.files.clear()
            return
        await breaker.repair()
        with p.world.clock.move_on_after(300):
            while await codes(p):
                await p.world.clock.sleep(2)
        assert not (await p.health()).problems, faults
        assert await breaker.can_read_everything(), faults

    simulate(tmp_path, SERVERS, scenario, seed=seed, masters=3 if seed % 4 == 3 else 1)


@pytest.mark.parametrize("harm", ["deleted", "archived"])
def test_a_lost_object_is_found_without_a_read(tmp_path, harm: str) -> None:
    async def scenario(p: Packs) -> None:
        outside = await in_bucket(p)
        before = dict(outside.objects)
        (outside.objects.pop if harm == "deleted" else outside.archived.add)(*bodies(outside))
        await p.world.clock.sleep(5)
        assert await codes(p) == ["UNREADABLE"]
        assert [one.path for one in (await p.cluster.fsck(p.client)).findings] == [b"/far"]
        outside.objects, outside.archived = before, set()
        await p.world.clock.sleep(5)
        assert not await codes(p)

    simulate(tmp_path, 3, scenario, knobs=replace(CHUNKS, pack_interval_s=3.0))


def test_a_new_leader_never_calls_a_damaged_object_safe(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        outside = await in_bucket(p)
        [key] = bodies(outside)
        outside.objects[key] = flip(outside.objects[key])
        await p.cluster.fsck(p.client, deep=True)
        await p.world.clock.sleep(5)
        await restart_everything(p)
        for _ in range(25):
            assert await codes(p)
            await p.world.clock.sleep(0.2)
        assert await codes(p) == ["UNREADABLE"]
        await p.remove(b"far")
        await p.world.clock.sleep(8)
        assert not await codes(p)

    simulate(tmp_path, 3, scenario)


@short_wait_for_packing
def test_a_bucket_counts_until_its_class_has_left_it_and_its_objects_are_deleted(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        outside = await in_bucket(p)
        outside.fault = sim_bucket.denying(lambda request: request.method == "GET")
        far = await p.change("far", bucket="")
        await p.world.clock.sleep(NOTICED_S)
        assert says_unreadable(await p.health())
        outside.fault = sim_bucket.denying(lambda request: request.method == "DELETE")
        await p.until(lambda: not p.packs()[0].body.bucket)
        with pytest.raises(Failure, match=r"cannot be deleted.*AccessDenied"):
            await classes.compact(p.client, [far.number])
        assert await codes(p) == ["BUCKET_FAILING"]
        outside.fault = None
        await classes.compact(p.client, [far.number])
        assert not bodies(outside)
        assert not await codes(p)

    simulate(tmp_path, 3, scenario)


def test_a_key_helps_only_on_servers_that_clients_ask_and_in_any_encoding(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        p.put_key("vault")
        await p.set_class((await p.create("secret", key="vault")).number)
        await p.write(b"f", content(1, 70_000))
        await p.apply()
        holders = p.servers(p.packs()[0])
        disks = [p.world.env(f"chunkserver-{server}").disk for server in holders]
        key = disks[0].read_file(f"{KEYS_DIR}/vault.key").decode().replace("\n", "\r\n")
        p.remove_key("vault", holders)
        await p.world.clock.sleep(NOTICED_S)
        assert says_unreadable(await p.health())
        for disk, encoding in zip(disks, ("ascii", "utf-8-sig", "utf-16"), strict=True):
            disk.write_file(f"{KEYS_DIR}/vault.key", key.encode(encoding))
        await p.world.clock.sleep(NOTICED_S)
        assert not await codes(p)

    simulate(tmp_path, 4, scenario)


@short_retries
@short_wait_for_packing
def test_replicas_that_are_all_damaged_cannot_be_read_or_packed(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        inode = await p.write(b"f", content(1, 70_000), sync=True)
        await classes.freeze(p.client)
        [chunk] = (await p.client.chunk_map(inode, 0, 1)).chunks
        for replica in chunk.replicas:
            p.damage(replica.server, chunk.handle, 0)
        with pytest.raises(Failure):
            await p.check()
        await p.world.clock.sleep(5)
        assert says_unreadable(health := await p.health()), health
        await restart_everything(p)
        await p.world.clock.sleep(NOTICED_S)
        assert says_unreadable(health := await p.health()), health
        with p.world.clock.fail_after(120), pytest.raises(Failure, match="not in order"):
            await classes.apply(p.client, [inode])
        await p.remove(b"f")
        await p.world.clock.sleep(NOTICED_S)
        assert not says_unreadable(await p.health())

    simulate(tmp_path, 3, scenario)


def test_taking_back_a_drain_that_pieces_cannot_follow_ends_it(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        await p.change(k=2, m=2)
        await p.write(b"f", content(1, 70_000))
        await p.apply()
        server = (await p.status()).servers[0]
        for mode, expected in ((ServerMode.DRAINING, ["STUCK"]), (ServerMode.IN_SERVICE, [])):
            for disk in server.disks:
                await p.client.cluster_call(SetServerMode(server.id, mode, disk.path))
            await p.world.clock.sleep(NOTICED_S)
            assert await codes(p) == expected, (await p.health()).findings

    simulate(tmp_path, 4, scenario)
