"""One namespace over several shards (S1, S3, S4), and what a silent shard looks like (S5)."""

import errno
import stat
from typing import get_type_hints

import trio

from dfs.admin import quota_trees, volumes
from dfs.client import Client
from dfs.client.feed import Follower
from dfs.client.rows.dependent_caches import every
from dfs.client.shards import crossings, routing
from dfs.client.shards.parts import ShardCaches
from dfs.client.shards.router import ROUTED, Router
from dfs.client.tree import Tree
from dfs.layout import LAST_SHARD, ROOT_INODE
from dfs.messages import operations as ops
from dfs.messages.common import ROOT
from dfs.messages.locks import Lock, LockKind
from dfs.rules.namespace import flags, shard_inodes
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.rules.namespace.snapshot_inodes import INODE_END, in_slot
from tests.shards.rig import AWAY, Rig, case, names, play, refusal
from tests.support import sim_shards
from tests.support.scenarios import content
from tests.support.short_waits import short_retries
from tests.volumes.rig import get, mkdir, outcome, put

LARGE = content(1, 70_000)


def test_the_numbers_of_shards_and_their_pins_do_not_meet():
    shards = range(LAST_SHARD + 1)
    ranges = [of(shard) for shard in shards for of in (shard_inodes.numbers, shard_inodes.pins)]
    ranges.sort(key=lambda one: one.start)
    assert [one.stop for one in ranges] == [*(one.start for one in ranges[1:]), INODE_END]
    for shard in shards:
        for numbers in (shard_inodes.numbers(shard), shard_inodes.pins(shard)):
            ends = numbers[0], numbers[-1], in_slot(7, numbers[-1])
            assert {shard_of(inode) for inode in ends} == {shard}


def test_the_router_has_thought_of_each_call_of_a_client():
    """A new method of `Client` has to be routed, or to be listed here as one that needs nothing."""
    of_shard_0 = {"act_for", "now_ns", "known", "inspect", "rights", "root_inode", "session"}
    of_single_clients = {"start", "stop", "take_after", "stored_link", "stand_in_for", "repeat"}
    public = {name for name in vars(Client) if not name.startswith("_")}
    assert public - set(vars(Router)) == of_shard_0 | of_single_clients | {"shard", "env", "level"}


@case()
async def test_each_request_to_a_leader_declares_its_routing(rig: Rig):
    """A new one needs an entry in dfs/client/shards/routing.py."""
    requests = {kind.__name__: kind for kind in rig.home.leadership()._handlers}
    declared = [*routing.BY_FIELD, *routing.PER_SHARD, *routing.UNROUTED]
    assert sorted(declared) == sorted(requests)
    for name, path in routing.BY_FIELD.items():
        kind = requests[name]
        for field in path.split("."):
            kind = get_type_hints(kind)[field]
        assert kind is int, name
    for name in routing.PER_SHARD:
        assert not {"inode", "directory"} & set(requests[name].__struct_fields__), name


@case()
async def test_a_router_without_other_shards_is_its_client(rig: Rig):
    alone = await rig.enter(sim_shards.router(rig.shards[1], "alone"))
    assert type(alone) is Client


def test_a_method_that_was_kept_follows_into_a_shard_that_is_added_later(tmp_path, monkeypatch):
    kept, start_and_add = {}, sim_shards.start_and_add

    async def keep_first(router, shard):
        for name in ROUTED:
            kept.setdefault(name, getattr(router, name))
        await start_and_add(router, shard)

    async def scenario(rig: Rig):
        assert all(method.__self__ is rig.client for method in kept.values())
        assert (await kept["lookup"](rig.above, b"1")).inode == rig.roots[1]

    monkeypatch.setattr(sim_shards, "start_and_add", keep_first)
    play(tmp_path, scenario, chunkservers=1)


@case()
async def test_files_of_all_shards_are_in_one_tree(rig: Rig):
    writer, reader = await rig.mount("writer"), await rig.mount("reader")
    for shard, root in enumerate(rig.roots):
        below = await mkdir(writer, root, b"below")
        assert shard_of(await put(writer, below, b"file", LARGE[shard:])) == shard
    for shard, root in enumerate(rig.roots):
        assert await get(reader, b"/v/%d/below/file" % shard) == LARGE[shard:]
        assert (await reader.lookup(root, b"..")).inode == rig.above
        entries = (await reader.read_directory(root, 0, 10)).entries
        assert [one.attributes.inode for one in entries[:2]] == [root, rig.above]
    entries = (await reader.read_directory(rig.above, 2, 10)).entries
    assert [one.attributes.inode for one in entries] == rig.roots
    assert await get(reader, b"/v/1/../2/below/file") == LARGE[2:]
    await writer.set_attributes(ops.SetAttributes(rig.roots[1], ROOT, mode=0o751))
    assert stat.S_IMODE((await reader.lookup(rig.above, b"1")).mode) == 0o751


@case()
async def test_nothing_is_renamed_linked_or_cloned_between_shards(rig: Rig):
    client, (_, one, two) = rig.client, rig.roots
    file = await put(client, one, b"file", LARGE)
    assert await outcome(client.perform(ops.Rename(one, b"file", two, b"new", 0, ROOT))) == "EXDEV"
    assert await outcome(client.perform(ops.MakeLink(file, two, b"new", ROOT))) == "EXDEV"
    assert await names(client, b"/v/1") == [b"file"]
    assert await names(client, b"/v/2") == []


@case()
async def test_a_junction_is_renamed_but_not_removed_or_replaced(rig: Rig):
    client, above = rig.client, rig.above
    await put(client, rig.roots[1], b"file")
    await mkdir(client, above, b"empty")
    assert await outcome(client.perform(ops.RemoveDirectory(above, b"2", ROOT))) == "EBUSY"
    replacing = ops.Rename(above, b"empty", above, b"1", 0, ROOT)
    assert await outcome(client.perform(replacing)) != "ok"
    into_quota = ops.Rename(above, b"1", rig.roots[0], b"1", 0, ROOT)
    assert await outcome(client.perform(into_quota)) == "EXDEV"
    assert "ends at its shard" in await refusal(quota_trees.set_quota(rig, b"/v", 1 << 30, None))
    await client.perform(ops.Rename(above, b"1", ROOT_INODE, b"moved", 0, ROOT))
    other = await rig.command()
    assert await get(other.client, b"/moved/file") == b"x"
    assert (await other.client.lookup(rig.roots[1], b"..")).inode == ROOT_INODE
    assert [one.path for one in await volumes.listed(client)] == [b"/moved", b"/v/0", b"/v/2"]


@case()
async def test_locks_hold_between_routers(rig: Rig):
    inode = await put(rig.client, rig.roots[2], b"file")
    first, second = await rig.mount("first"), await rig.mount("second")
    files = [await one.open_file(inode, ROOT, write=True) for one in (first, second)]
    lock = Lock(LockKind.RANGE, 1, exclusive=True)
    await first.locking.take(inode, lock, waits=False)
    assert await outcome(second.locking.take(inode, lock, waits=False)) == "EAGAIN"
    for file in files:
        await file.close()


class Kernel:
    """It holds every inode that it is given, and notes which it has to drop."""

    def __init__(self, inodes: list[int]) -> None:
        self.held, self.dropped = inodes, set()

    def attempt(self, _) -> None:
        return None

    def holds(self, inode: int) -> bool:
        return inode in self.held

    def inodes(self) -> list[int]:
        return self.held

    async def invalidate(self, changing) -> None:
        self.dropped |= {one.inode for one in changing}

    def invalidate_all(self, chosen=every) -> None:
        self.dropped |= set(filter(chosen, self.held))

    def doubt_sizes(self, chosen=every) -> None:
        pass


@case((ShardCaches.invalidate_all, "(self._is_ours)", "(chosen)"), logs=AWAY)
async def test_each_shard_has_only_its_part_of_the_kernels_caches_dropped(rig: Rig):
    mount, kernel = await rig.mount(), Kernel(rig.roots)
    mount.use_caches(kernel)
    for root in rig.roots:
        await mount.attributes(root)
    rig.world.partition("mount", "s1-master-1")
    await rig.clock.sleep(20)
    rig.world.heal()
    await mount.attributes(rig.roots[1])
    assert kernel.dropped == {rig.roots[1]}
    await rig.client.set_attributes(ops.SetAttributes(rig.roots[2], ROOT, mode=0o700))
    assert kernel.dropped == set(rig.roots[1:])


async def follow(client: Client, top: bytes) -> None:
    async for _ in Follower(client, top).begin():
        pass


@case((flags.check_not_junction, "& JUNCTION", "& 0"))
async def test_a_client_of_one_shard_never_finds_a_junction_empty(rig: Rig):
    await put(rig.client, rig.roots[1], b"file")
    plain = await rig.plain()
    assert await names(plain, b"/v") == [b"0", b"1", b"2"]
    junction = (await plain.lookup(rig.above, b"1")).inode
    for _ in range(2):  # then its row is cached
        assert {
            await outcome(plain.read_directory(junction, 0, 10)),
            await outcome(plain.entries_after(junction, b"", 10, b"")),
            await outcome(plain.lookup(junction, b"file")),
            await outcome(put(plain, junction, b"new")),
            await outcome(plain.perform(ops.Unlink(junction, b"file", ROOT))),
        } == {"EREMOTE"}
    for top in (b"/", b"/v/1", b"/v/1/below"):
        assert await outcome(follow(plain, top)) == "EREMOTE"
    assert await outcome(follow(plain, b"/v/0")) == "ok"


@short_retries
@case((crossings.stand_in_for, "| 0o700", "| 0o755"), logs=AWAY)
async def test_a_silent_shard_fails_and_holds_up_no_other(rig: Rig):
    for root in rig.roots:
        await put(rig.client, root, b"file", LARGE)
    mount = await rig.mount()
    assert await names(mount, b"/v/1") == [b"file"]
    sim_shards.stop(rig.shards[1])
    await rig.clock.sleep(15)
    for client in (mount, (await rig.command()).client):
        began = rig.clock.monotonic()
        entries = (await client.read_directory(rig.above, 2, 10)).entries
        assert [one.attributes.inode for one in entries] == rig.roots
        assert stat.S_IMODE(entries[1].attributes.mode) == 0o700
        assert client.trust_entry_s(rig.above, b"1", rig.roots[1])[1] == 0
        for root in (rig.roots[0], rig.roots[2]):
            await put(client, root, b"new", LARGE)
            await client.perform(ops.Unlink(root, b"new", ROOT))
        assert rig.clock.monotonic() < began + 5
        assert "no leader of shard 1" in await refusal(client.read_directory(rig.roots[1], 0, 10))
    assert "no leader of shard 1" in await refusal(client.lookup(rig.above, b"1"))
    health = await rig.health()
    assert health.meaning == "the volumes of some shards cannot be read or changed"
    assert all(one.text.startswith("shard 1: ") for one in health.problems)
    await sim_shards.start_again(rig.shards[1])
    assert await get(mount, b"/v/1/file") == LARGE


@case(logs=AWAY, masters=3)
async def test_a_call_waits_for_the_failover_of_its_shard(rig: Rig):
    mount = await rig.mount()
    async with trio.open_nursery() as nursery:
        for shard, root in zip(rig.shards, rig.roots, strict=True):
            rig.world.crash(shard.leader())
            nursery.start_soon(put, mount, root, b"file", LARGE)
    for shard in range(3):
        assert await get(rig.client, b"/v/%d/file" % shard) == LARGE


@case((Router._unless_volume, "is_gone and is_root", "False"))
async def test_a_junction_without_its_volume_is_an_error(rig: Rig):
    mount = await rig.mount()
    assert await names(mount, b"/v/2") == []
    shard = await rig.plain(2)
    (name,) = await names(shard, b"/")
    await shard.perform(ops.RemoveDirectory(ROOT_INODE, name, ROOT))
    await shard.commit()
    await rig.clock.sleep(5)
    for work in (Tree(mount, ROOT).find(b"/v/2"), mount.read_directory(rig.roots[2], 0, 10)):
        assert "shard 2 lacks volume" in await refusal(work)
    assert crossings.missing(rig.roots[2]).errno == errno.EIO
    assert await names(mount, b"/v") == [b"0", b"1", b"2"]
