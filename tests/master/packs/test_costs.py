"""Packing and unpacking cost about what has changed, and are left out where they gain nothing.

Dead blocks leave the disks in every class.
"""

import random
from dataclasses import replace

import pytest

from chunkserver.packs.reader import PackReader
from dfs.client import classes, snapshots
from dfs.config import ChunkserverLimits
from dfs.layout import BLOCK_BYTES
from dfs.messages.classes import NEVER
from dfs.messages.packs import OLDER_PACKS_MAX
from master.packs.chunk_uses import EXTENT_KEY_BYTES, Use
from master.packs.costs import dead_blocks
from master.packs.costs.lifetimes import Lifetimes
from master.state import queries
from master.state.commands import KeepLost
from master.state.packs.pack_commands import NoteBusy
from master.state.records import Chunk
from master.state.snapshots import Record
from tests.support.scenarios import content
from tests.support.sim_packs import CHUNKS, Packs, simulate
from tests.support.sim_snapshots import take

HOUR_S, DAY_S = 3600, 86_400
DATA = content(1, 16 * BLOCK_BYTES)
HOT = 1
AGEING = replace(CHUNKS, clock_doubt_s=0.0)


async def let_pass(p: Packs, seconds: float) -> None:
    """Set the clocks forward, and wait for the snapshots and the jobs that are due then."""
    await p.client.commit()
    p.world.clock.jump_all_wall_clocks(seconds)
    p.cluster.leadership().snapshots.wake()
    await p.world.clock.sleep(1)
    await p.cluster.leadership().packs.packer.finding.fresh()
    await p.world.clock.sleep(1)


async def only_schedule(p: Packs, every_s: int = 0, keep: int = 0) -> None:
    for one in (await snapshots.listed(p.client)).schedules:
        await snapshots.schedule(p.client, one.every_s, 0)
    if every_s:
        await snapshots.schedule(p.client, every_s, keep)


async def chunk_of(p: Packs, name: bytes) -> Chunk:
    await p.client.commit()
    [location] = (await p.client.chunk_map(await p.inode(name), 0, 1)).chunks
    return queries.chunk_by_handle(p.tables, location.handle)


def packed_bytes(p: Packs) -> int:
    return p.cluster.leading()._shared.meter.packed_bytes


def test_a_log_that_grows_every_hour_is_packed_once(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        await only_schedule(p, HOUR_S, keep=3)
        await p.change(after_s=2 * HOUR_S + 60)
        await p.write(b"log", DATA)
        for hour in range(7):
            await let_pass(p, HOUR_S)
            await p.overwrite(b"log", len(p.files[b"log"]), b"all is well in hour %d\n" % hour)
        assert packed_bytes(p) == pytest.approx(len(DATA), abs=200)
        for _ in range(2):
            await let_pass(p, 2 * HOUR_S)
        assert (await chunk_of(p, b"log")).packing is not None

    simulate(tmp_path, 3, scenario, knobs=AGEING)


@pytest.mark.long_except("2-False-False-False", "2-True-False-True")
@pytest.mark.parametrize(
    ("days_in_trash", "has_snapshot", "has_key", "is_packed"),
    [
        (2, False, False, False),
        (9, False, False, True),
        (2, True, False, True),
        (2, False, True, True),
    ],
)
def test_a_removed_file_is_packed_unless_it_is_about_to_expire(
    tmp_path, days_in_trash: int, has_snapshot: bool, has_key: bool, is_packed: bool
) -> None:
    async def scenario(p: Packs) -> None:
        await only_schedule(p)
        await p.cluster.leading().raft.propose(KeepLost(p.client.root_inode, days_in_trash))
        if has_key:
            p.put_key("vault")
            await p.set_class((await p.create("secret", key="vault")).number)
        await p.write(b"f", DATA[:100_000])
        await let_pass(p, 20 * HOUR_S)
        if has_snapshot:
            await take(p.client, b"has the file")
        await p.remove(b"f")
        await take(p.client, b"lacks the file")
        await let_pass(p, DAY_S + HOUR_S)
        assert bool(p.packs()) == is_packed
        assert bool(p.on_disks(of_packs=True) + p.on_disks(of_packs=False))

    simulate(tmp_path, 3, scenario, knobs=AGEING)


def test_a_small_write_to_a_busy_chunk_stays_small_until_that_is_quiet(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        await only_schedule(p)
        await p.write(b"db", DATA)
        base = await chunk_of(p, b"db")
        await p.cluster.leading().raft.propose(NoteBusy((base.handle,)))
        for day in range(2):
            await take(p.client, b"day %d" % day)
            await p.overwrite(b"db", 0, content(day + 2, 4096))
            await let_pass(p, 2 * DAY_S)
        assert not p.packs()
        assert p.on_disks(of_packs=False) == 3 * (len(DATA) + 2 * BLOCK_BYTES)
        await take(p.client, b"last")
        await let_pass(p, 4 * DAY_S)
        await p.until(lambda: not p.on_disks(of_packs=False))

    simulate(tmp_path, 3, scenario, knobs=AGEING)


def test_an_idle_copy_is_not_packed_while_a_changing_one_keeps_their_base(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        await only_schedule(p)
        await p.write(b"changing", DATA)
        await p.clone(b"changing", b"idle")
        await p.overwrite(b"idle", 0, b"once")
        await p.overwrite(b"changing", 0, b"first")
        await take(p.client, b"s")
        await p.overwrite(b"changing", 0, b"second")
        await let_pass(p, 2 * DAY_S)
        assert not p.packs()
        await take(p.client, b"t")
        await let_pass(p, HOUR_S)
        await p.until(lambda: not p.on_disks(of_packs=False))

    simulate(tmp_path, 3, scenario, knobs=AGEING)


def test_a_class_that_stops_packing_makes_no_whole_copies_for_snapshots(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        await p.write(b"f", DATA)
        for version in range(2):
            await take(p.client, b"version %d" % version)
            await p.overwrite(b"f", 0, content(version + 2, 4096))
            await p.apply()
        await p.change(after_s=NEVER)
        await let_pass(p, 1)
        assert p.on_disks(of_packs=False) == 3 * len(DATA)

    simulate(tmp_path, 3, scenario, knobs=AGEING)


@pytest.mark.long_except("write", "truncate")
@pytest.mark.parametrize("change", ["write", "append", "truncate"])
def test_a_change_of_a_packed_chunk_is_packed_without_reading_the_rest(
    tmp_path, monkeypatch, change: str
) -> None:
    data, read_bytes, read = content(1, 64 * BLOCK_BYTES + 100), [], PackReader.read

    async def counted(*arguments, **options) -> memoryview:
        found = await read(*arguments, **options)
        read_bytes.append(len(found))
        return found

    async def scenario(p: Packs) -> None:
        p.put_key("vault")
        await p.set_class((await p.create("secret", key="vault")).number)
        await p.write(b"f", data)
        await p.apply()
        if change == "truncate":
            await p.truncate(b"f", len(data) - 300_000)
        else:
            await p.overwrite(b"f", len(data) if change == "append" else 2_000_000, b"new")
        with monkeypatch.context() as patch:
            patch.setattr(PackReader, "read", counted)
            await p.apply()
        chunk = await chunk_of(p, b"f")
        assert chunk.packing.plain_bytes == pytest.approx(len(p.files[b"f"]), abs=BLOCK_BYTES)
        assert 0 < sum(read_bytes) < len(data) / 4
        assert 0 < packed_bytes(p) - len(data) < len(data) / 8

    simulate(tmp_path, 3, scenario, knobs=AGEING)


def test_versions_that_are_due_together_are_packed_after_their_base(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        await p.write(b"f", content(1, 48 * BLOCK_BYTES))
        for version in range(4):
            await take(p.client, b"version %d" % version)
            await p.overwrite(b"f", 0, content(version + 2, 4096))
        await p.apply()
        assert packed_bytes(p) < 1.5 * len(p.files[b"f"])

    simulate(tmp_path, 3, scenario, knobs=AGEING)


@pytest.mark.long(covered_by="test_a_change_of_a_packed_chunk_is_packed_without_reading_the_rest")
@pytest.mark.seeds(0)
def test_a_chunk_stays_right_and_in_few_packs_through_many_changes(tmp_path, seed: int) -> None:
    chance = random.Random(seed)

    async def scenario(p: Packs) -> None:
        await p.write(b"f", content(1, 80 * BLOCK_BYTES))
        for step in range(40):
            for _ in range(chance.randint(1, 2)):
                size_bytes = len(p.files[b"f"])
                offset = chance.randrange(size_bytes // BLOCK_BYTES + 3) * BLOCK_BYTES
                offset += chance.choice((0, 0, 1, 30_000))
                match chance.randrange(8):
                    case 0:
                        await p.truncate(b"f", size_bytes + chance.randint(-200_000, 150_000))
                        await p.world.clock.sleep(3)  # the client shortens the replicas afterwards
                    case 1:
                        await p.punch(b"f", offset, chance.choice((100, 2 * BLOCK_BYTES)))
                    case _:
                        await p.overwrite(b"f", offset, content(step, chance.choice((9, 70_000))))
            await p.apply()
            await p.check()
            assert len((await chunk_of(p, b"f")).packing.packs) <= OLDER_PACKS_MAX + 2
        await p.compact()
        assert not (await p.cluster.fsck(p.client, deep=True)).findings

    simulate(tmp_path, 3, scenario, seed=seed, knobs=AGEING)


async def lose_most_of_three_files(p: Packs) -> list[Chunk]:
    """Change files after a snapshot, which is then removed. Returns their first chunks."""
    await only_schedule(p)
    for seed, name in enumerate((b"overwritten", b"punched", b"cut")):
        await p.write(name, content(seed, len(DATA)))
    first = [await chunk_of(p, name) for name in p.files]
    snapshot = await take(p.client, b"before")
    await p.overwrite(b"overwritten", 0, content(7, 14 * BLOCK_BYTES))
    await p.punch(b"punched", 0, 14 * BLOCK_BYTES)
    await p.truncate(b"cut", 2 * BLOCK_BYTES - 1000)
    await snapshots.remove(p.client, snapshot)
    return first


async def stored_bytes(p: Packs) -> int:
    """Return what the blocks of the replicas on one server take, without holes."""
    store = p.cluster.storing["chunkserver-1"].store
    blocks = [await store.run(store.find(h), lambda r: r.blocks.written) for h in store.handles()]
    return sum(one.bit_count() for one in blocks) * BLOCK_BYTES


@pytest.mark.long_except("hot", "compact")
@pytest.mark.parametrize("how", ["hot", "busy", "compact"])
def test_dead_blocks_leave_chunks_that_keep_their_replicas(tmp_path, monkeypatch, how: str) -> None:
    monkeypatch.setattr(dead_blocks, "CANDIDATES_MAX", 2)

    async def scenario(p: Packs) -> None:
        await p.set_class(0 if how == "busy" else HOT)
        first = await lose_most_of_three_files(p)
        if how == "busy":
            handles = [chunk.handle for chunk in first]
            handles.append((await chunk_of(p, b"overwritten")).handle)
            await p.cluster.leading().raft.propose(NoteBusy(tuple(handles)))
        if how == "compact":
            await p.world.clock.sleep(5)
            await p.compact()
        else:
            await classes.freeze(p.client)
            await p.world.clock.sleep(5)
            await let_pass(p, HOUR_S)
            assert not packed_bytes(p)
            for _ in range(3):
                await let_pass(p, DAY_S)
            await p.cluster.until_clean()
        assert not p.packs()
        assert await stored_bytes(p) == (16 + 2 + 2) * BLOCK_BYTES
        before = packed_bytes(p)
        await let_pass(p, DAY_S)
        await p.compact()
        assert packed_bytes(p) == before
        await p.truncate(b"cut", len(DATA))
        assert not (await p.cluster.fsck(p.client, deep=True)).findings

    simulate(tmp_path, 3, scenario, knobs=AGEING)


@pytest.mark.parametrize("trouble", ["full", "damaged"])
def test_compact_succeeds_where_no_rewrite_can(tmp_path, expected_logs, trouble: str) -> None:
    async def scenario(p: Packs) -> None:
        await p.set_class(HOT)
        overwritten, *_ = await lose_most_of_three_files(p)
        await p.cluster.until_clean()
        for id, server in enumerate(p.cluster.storing, 1):
            media = p.world.disk(server)
            if trouble == "full":
                used = media.capacity_bytes - media.free_bytes()
                media.capacity_bytes = (used + ChunkserverLimits().reserve_bytes) * 50 // 49
            else:
                p.damage(id, overwritten.handle, 15 * BLOCK_BYTES)
        await p.world.clock.sleep(5)
        assert not (await classes.compact(p.client, [HOT])).count
        assert (await chunk_of(p, b"overwritten")).packing is None
        assert trouble == "damaged" or not packed_bytes(p)
        del p.files[b"overwritten"]

    expected_logs("")
    simulate(tmp_path, 3, scenario, knobs=AGEING)


def test_an_extent_lasts_if_a_snapshots_record_is_unreadable(tmp_path, monkeypatch) -> None:
    async def scenario(p: Packs) -> None:
        await p.write(b"file", DATA)
        chunk, snapshot = await chunk_of(p, b"file"), await take(p.client, b"one")
        use = Use(bytes(EXTENT_KEY_BYTES), None, None, chunk, ())
        decode = Record.decode
        with monkeypatch.context() as damaged:
            damaged.setattr(Record, "decode", lambda value: decode(value[:5]))
            assert Lifetimes(p.cluster.leading()._shared).lasts(use, DAY_S)
        await snapshots.remove(p.client, snapshot)

    simulate(tmp_path, 3, scenario, knobs=AGEING)


def test_no_chunk_is_rewritten_for_a_few_blocks_or_for_those_that_others_need(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        await only_schedule(p)
        await p.set_class(HOT)
        await p.write(b"whole", DATA)
        await p.clone(b"whole", b"cut")
        await p.truncate(b"cut", 1000)
        await p.write(b"a", content(2, len(DATA)))
        await p.clone(b"a", b"b")
        await p.overwrite(b"a", 0, content(3, 4 * BLOCK_BYTES))
        await p.overwrite(b"b", 0, content(4, 4 * BLOCK_BYTES))
        await p.write(b"small change", content(5, len(DATA)))
        await classes.freeze(p.client)
        await p.overwrite(b"small change", 0, b"new")
        await classes.freeze(p.client)
        await let_pass(p, 2 * DAY_S)
        assert not packed_bytes(p)

    simulate(tmp_path, 3, scenario, knobs=AGEING)


def test_waiting_is_what_the_replicas_of_bases_tails_and_snapshots_store(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        await p.write(b"removed", DATA)
        await p.write(b"image", content(9, len(DATA)))
        await lose_most_of_three_files(p)
        for block in range(3):
            await p.overwrite(b"image", block * BLOCK_BYTES, b"new")
            await classes.freeze(p.client)
        await take(p.client, b"s")
        await p.remove(b"removed")
        await p.world.clock.sleep(5)
        await p.cluster.until_clean()
        assert (await p.use()).waiting_bytes == await stored_bytes(p)

    simulate(tmp_path, 3, scenario, knobs=AGEING)
