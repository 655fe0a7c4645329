"""The parts into which `dfs usage` divides the disks, compared with a look at simulated ones."""

import errno
import random
import re
from dataclasses import replace

import msgspec
import pytest

from chunkserver.control import disk_files
from chunkserver.disk.datadir import DataDir
from dfs.admin import disk_usage, usage
from dfs.client import snapshots
from dfs.layout import BLOCK_BYTES
from dfs.messages.chunks import Clearing
from dfs.messages.classes import NEVER
from dfs.messages.common import ROOT
from dfs.messages.disk_usage import FileSystemUse
from dfs.messages.operations import Keep, Unlink
from dfs.messages.trash import EmptyTrash
from dfs.messages.usage import GetUsage, UsageProgress
from master.state.commands import KeepLost
from master.state.snapshots import deleting
from master.usage import service as usage_service
from master.usage.disks import claims, service
from master.usage.disks import packs as pack_weights
from master.usage.disks.counting import Count
from tests.master.usage.disks import checked, counted, kinds_of, parts_of
from tests.simulation.cluster import CHUNKS
from tests.support import sim_bucket
from tests.support.scenarios import content
from tests.support.sim_packs import Packs, simulate, text
from tests.support.sim_snapshots import take

BLOCK = BLOCK_BYTES
COPIES = 3
SOON_DELETED = replace(CHUNKS, deletion_grace_s=0.2)


async def discard(p: Packs, name: bytes) -> int:
    """Put a file into the trash. Returns its inode."""
    inode = await p.inode(name)
    del p.files[name]
    await p.cluster.leading().raft.propose(KeepLost(p.client.root_inode, 30))
    await p.client.perform(Unlink(p.client.root_inode, name, ROOT, keep=Keep.ALONE))
    await p.client.commit()
    await p.cluster.leading().raft.propose(KeepLost(p.client.root_inode, 0))
    return inode


async def punch(p: Packs, name: bytes, offset: int, length_bytes: int) -> None:
    file = await p.client.open_file(await p.inode(name), ROOT, write=True)
    await file.clear(offset, length_bytes, Clearing.HOLE)
    await file.sync()
    await file.close()
    old = p.files[name]
    p.files[name] = (old[:offset] + bytes(length_bytes) + old[offset + length_bytes :])[: len(old)]


async def settled(p: Packs, **model) -> dict[str, int]:
    """Return the checked parts, once nothing is left to delete."""
    await p.client.commit()
    await p.until(lambda: not any(deleting(p.tables)))
    await p.cluster.until_clean()
    return parts_of(await checked(p.cluster, p.client, **model))


def data_of(parts: dict[str, int]) -> tuple[float, ...]:
    """Return live data, trash, snapshots and dead parts, in blocks of one copy."""
    return tuple(parts[name] / COPIES / BLOCK for name in ("live", "trash", "snapshots", "dead"))


def test_overwritten_punched_and_cut_data_is_in_snapshots_and_then_dead(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        await p.change(after_s=NEVER)
        for seed, name in enumerate((b"overwritten", b"punched", b"cut")):
            await p.write(name, content(seed, 8 * BLOCK), sync=True)
        snapshot = await take(p.client, b"old")
        assert data_of(await settled(p)) == (24, 0, 0, 0)
        await p.overwrite(b"overwritten", 0, content(9, 7 * BLOCK))
        await punch(p, b"punched", 0, 7 * BLOCK)
        await p.truncate(b"cut", BLOCK)
        assert data_of(await settled(p)) == (10, 0, 21, 0)
        await snapshots.remove(p.client, snapshot)
        assert kinds_of(await counted(p.client))["deletions"] == COPIES * 21 * BLOCK
        assert data_of(await settled(p)) == (10, 0, 0, 21)

    simulate(tmp_path, 3, scenario, knobs=SOON_DELETED)


def test_a_shared_block_counts_once_for_the_first_that_needs_it(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        await p.write(b"a", content(1, 8 * BLOCK), sync=True)
        await p.clone(b"a", b"b")
        await take(p.client, b"one")
        await take(p.client, b"two")
        assert data_of(await settled(p)) == (8, 0, 0, 0)
        await p.overwrite(b"b", 0, content(2, 2 * BLOCK))
        assert data_of(await settled(p)) == (10, 0, 0, 0)
        trash = [await discard(p, b"a")]
        assert data_of(await settled(p, trash=trash)) == (8, 2, 0, 0)
        trash.append(await discard(p, b"b"))
        assert data_of(await settled(p, trash=trash)) == (0, 10, 0, 0)
        await p.client.cluster_call(EmptyTrash(0, ROOT), may_last=True)
        assert data_of(await settled(p)) == (0, 0, 8, 0)

    simulate(tmp_path, 3, scenario, knobs=SOON_DELETED)


def test_open_removed_files_and_replicas_in_their_grace_are_waiting_work(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        await p.write(b"removed", content(1, 3 * BLOCK), sync=True)
        inode = await p.write(b"open", content(2, 2 * BLOCK), sync=True)
        file = await p.client.open_file(inode, ROOT, write=False)
        await p.remove(b"removed")
        await p.remove(b"open")
        await p.world.clock.sleep(2)
        kinds = kinds_of(await checked(p.cluster, p.client, unlinked=[inode]))
        assert kinds["unlinked"] == COPIES * 2 * BLOCK
        assert kinds["deletions"] == COPIES * (3 * BLOCK + disk_files.HEAD_BYTES)
        assert kinds["files"] == 0
        await file.close()

    simulate(tmp_path, 3, scenario, knobs=replace(CHUNKS, deletion_grace_s=600))


async def held_outside_volumes(p: Packs) -> tuple[float, ...]:
    """Return the volume table's trash, snapshots and waiting, in blocks."""
    await p.client.commit()
    (row,) = (await usage.fresh(p.client, lambda _: None)).count.volumes
    return tuple(size / BLOCK for size in (row.trash_bytes, row.snapshot_bytes, row.waiting_bytes))


def test_the_volume_table_has_no_trash_that_the_disks_lack(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        inode = await p.write(b"open", content(1, 2 * BLOCK), sync=True)
        file = await p.client.open_file(inode, ROOT, write=False)
        await p.clone(b"open", b"clone")
        await p.write(b"trash", content(2, 3 * BLOCK), sync=True)
        await p.remove(b"open")
        await discard(p, b"trash")
        assert await held_outside_volumes(p) == (3, 0, 0)
        await discard(p, b"clone")
        assert await held_outside_volumes(p) == (5, 0, 0)
        assert kinds_of(await counted(p.client))["trash"] == COPIES * 5 * BLOCK
        await p.client.cluster_call(EmptyTrash(0, ROOT), may_last=True)
        assert (await held_outside_volumes(p))[0] == 0
        await p.world.clock.sleep(2)
        assert await held_outside_volumes(p) == (0, 0, 2)
        assert kinds_of(await counted(p.client))["unlinked"] == COPIES * 2 * BLOCK
        retained = await p.cluster.leadership().usage.retention.count()
        assert retained[0].total_bytes == 2 * BLOCK  # which a volume's limit goes by
        await file.close()

    simulate(tmp_path, 3, scenario, knobs=SOON_DELETED)


def test_the_volume_table_divides_between_trash_and_snapshots_like_the_disks(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        await p.write(b"a", content(1, 4 * BLOCK), sync=True)
        await p.clone(b"a", b"b")
        snapshot = await take(p.client, b"old")
        await p.truncate(b"a", 0)
        trash = [await discard(p, b"b")]
        assert data_of(await settled(p, trash=trash)) == (0, 4, 0, 0)
        assert await held_outside_volumes(p) == (4, 0, 0)
        await p.client.cluster_call(EmptyTrash(0, ROOT), may_last=True)
        assert data_of(await settled(p)) == (0, 0, 4, 0)
        assert await held_outside_volumes(p) == (0, 4, 0)
        await snapshots.remove(p.client, snapshot)
        assert (await held_outside_volumes(p))[:2] == (0, 0)

    simulate(tmp_path, 3, scenario, knobs=SOON_DELETED)


def test_coded_packs_are_divided_by_the_lengths_of_their_items(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        await p.change(k=2, m=2)
        await p.write(b"text", text(1, 6 * BLOCK))
        await p.write(b"same text", p.files[b"text"])
        for seed, name in enumerate((b"trash", b"dead", b"image")):
            await p.write(name, content(seed, (1, 1, 9)[seed] * BLOCK))
        await p.apply()
        before = await settled(p)
        assert 2 * 11 * BLOCK < before["live"] < 2 * 14 * BLOCK
        await p.remove(b"same text")
        await p.remove(b"dead")
        trash = [await discard(p, b"trash")]
        await take(p.client, b"old")
        await p.overwrite(b"image", 0, content(5, 7 * BLOCK))
        after = await settled(p, trash=trash)
        assert after["trash"] == pytest.approx(2 * BLOCK, rel=0.02)
        assert after["dead"] == pytest.approx(2 * BLOCK, rel=0.02)
        assert 2 * 3 * BLOCK < after["snapshots"] <= 2.03 * 7 * BLOCK  # segments are larger

    simulate(tmp_path, 4, scenario, knobs=SOON_DELETED)


def test_packs_in_a_bucket_are_divided_apart_from_the_disks(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        outside = await p.put_bucket("far")
        p.put_key("far")
        await p.set_class((await p.create("far", key="far", bucket="far")).number)
        for seed, name in enumerate((b"live", b"trash")):
            await p.write(name, content(seed, 2 * BLOCK))
        await p.apply()
        [marker] = (
            name for name in outside.objects if not re.search("[0-9a-f]{16}(.label)?$", name)
        )
        requests = outside.requests
        await counted(p.client)
        assert outside.requests == requests, "a pack with one claimant is not read"

        async def in_bucket() -> dict[str, int]:
            found = disk_usage.as_json(await counted(p.client), 0)
            objects = (data for name, data in outside.objects.items() if name != marker)
            assert sum(found["parts_in_buckets"].values()) == sum(map(len, objects))
            assert found["parts"]["live"] == 0
            return found["parts_in_buckets"]

        await discard(p, b"trash")
        parts = await in_bucket()
        assert [parts["live"], parts["trash"]] == pytest.approx([2 * BLOCK] * 2, rel=0.01)
        await p.remove(b"live")
        await p.client.cluster_call(EmptyTrash(0, ROOT), may_last=True)
        await p.until(lambda: not p.packs())
        assert (await in_bucket())["waiting"] > 4 * BLOCK

    simulate(tmp_path, 3, scenario)


def test_a_count_gives_up_measuring_packs_that_cannot_be_read(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(pack_weights, "FAILED_MAX_S", 0.0)

    async def scenario(p: Packs) -> None:
        outside = await p.put_bucket("far")
        p.put_key("far")
        await p.set_class((await p.create("far", key="far", bucket="far")).number)
        for number in range(2):
            await p.write(b"live %d" % number, content(number, BLOCK))
            await p.write(b"trash %d" % number, content(2 + number, BLOCK))
            await p.apply()
            await discard(p, b"trash %d" % number)
        asked = set()

        async def refuse(request, serve):
            asked.update(re.findall("[0-9a-f]{16}$", request.path))
            return sim_bucket.error(403, "AccessDenied")

        outside.fault = refuse
        assert ((await counted(p.client)).estimated, len(asked)) == (2, 1)
        outside.fault = None

    simulate(tmp_path, 3, scenario, knobs=SOON_DELETED)


def test_quarantine_and_other_files_and_the_whole_disk_add_up(
    tmp_path, monkeypatch, expected_logs
) -> None:
    expected_logs("set aside")
    monkeypatch.setattr(disk_files, "PAGE_FILES", 2)

    async def scenario(p: Packs) -> None:
        await p.write(b"sparse", b"", sync=True)
        await p.overwrite(b"sparse", 5 * BLOCK, content(1, BLOCK + 100))
        before = kinds_of(await checked(p.cluster, p.client))
        assert before["files"] == COPIES * (BLOCK + 100)
        disk = p.world.env("chunkserver-1").disk
        every = [p.world.disk(name) for name in p.cluster.storing]
        firsts = [server.store.directories[0] for server in p.cluster.storing.values()]
        firsts[0].quarantine_block(7, 0, bytes(BLOCK))
        disk.write_file("/disk-a/notes", bytes(2 * BLOCK))
        disk.write_file("/of-others", bytes(3 * BLOCK))
        for media in every:  # both directories of a server are on one file system
            monkeypatch.setattr(media, "file_system", lambda path: "/")
        usage = await counted(p.client)
        assert kinds_of(usage)["quarantine"] == BLOCK + 4096  # with its note
        assert kinds_of(usage)["other_files"] == before["other_files"] + 2 * BLOCK
        found = disk_usage.as_json(usage, 0)
        assert found["total_bytes"] == sum(media.capacity_bytes for media in every)
        assert found["other_bytes"] == 3 * BLOCK
        assert found["reserve_bytes"] + found["free_bytes"] == sum(m.free_bytes() for m in every)
        assert found["free_bytes"] == sum(one.free_bytes for one in firsts)

    simulate(tmp_path, 3, scenario)


def test_servers_and_disks_that_cannot_be_counted_are_named(
    tmp_path, monkeypatch, expected_logs
) -> None:
    expected_logs("goes read-only|not resynced .* cannot connect to chunkserver-1")

    async def scenario(p: Packs) -> None:
        await p.write(b"file", content(1, BLOCK), sync=True)
        p.world.crash("chunkserver-1")
        p.world.disk("chunkserver-2").fail("/disk-b", errno.EIO)
        report = DataDir.report
        old = p.cluster.storing["chunkserver-3"].store.directories
        monkeypatch.setattr(
            DataDir,
            "report",
            lambda self: msgspec.structs.replace(report(self), is_listable=self not in old),
        )
        await p.world.clock.sleep(3)
        usage = await counted(p.client)
        named = [line.partition(":")[0] for line in usage.uncounted]
        assert named == ["/disk-b of chunkserver 2", "chunkserver 1", "chunkserver 3"]
        assert len(usage.file_systems) == 1

    simulate(tmp_path, 3, scenario)


def test_beyond_the_limit_of_memory_a_partly_used_chunk_counts_as_used(
    tmp_path, monkeypatch
) -> None:
    monkeypatch.setattr(claims, "PARTIAL_MAX", 1)

    async def scenario(p: Packs) -> None:
        for seed, name in enumerate((b"a", b"b")):
            await p.write(name, content(seed, 4 * BLOCK), sync=True)
        await take(p.client, b"old")
        for name in p.files:
            await p.truncate(name, BLOCK)
        usage = await counted(p.client)
        assert (data_of(parts_of(usage)), usage.estimated) == ((1 + 4, 0, 3, 0), 1)

    simulate(tmp_path, 3, scenario)


def test_a_slow_count_shows_its_age_and_is_not_repeated_at_once(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(disk_usage, "WAIT_S", 1.0)
    monkeypatch.setattr(service, "LONG_S", 1.0)
    run = Count.run

    async def scenario(p: Packs) -> None:
        async def slow_run(count: Count):
            found = await run(count)
            await p.world.clock.sleep(3)
            return found

        monkeypatch.setattr(Count, "run", slow_run)
        early = await disk_usage.fresh(p.client, p.client.now_ns(), lambda _: None)
        assert early.disks is None
        assert "are being counted" in disk_usage.why_none(early)
        await p.write(b"meanwhile", content(1, BLOCK), sync=True)
        await p.world.clock.sleep(3)
        later = await disk_usage.fresh(p.client, p.client.now_ns(), lambda _: None)
        assert (later.counted_disk_files, parts_of(later.disks)["live"]) == (None, 0)
        assert disk_usage.age_s(later.disks, later.samples[-1].at_ns) > 4

    simulate(tmp_path, 3, scenario)


def test_older_clients_start_no_count_and_older_leaders_are_understood(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        answer = await p.client.cluster_call(GetUsage(p.client.now_ns()))
        await p.world.clock.sleep(2 * usage_service.WAIT_S)
        assert p.cluster.leadership().usage._disks.newest is None
        of_old_leader = msgspec.msgpack.encode(
            msgspec.to_builtins(answer, builtin_types=[bytes])[:5]
        )
        found = msgspec.msgpack.decode(of_old_leader, type=UsageProgress)
        assert found.disks is None
        assert "older than dfs 0.20.0" in disk_usage.why_none(found)

    simulate(tmp_path, 3, scenario)


def test_shards_add_up_and_a_file_system_of_several_counts_once(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        await p.write(b"file", content(1, BLOCK), sync=True)
        usage = await counted(p.client)
        held_bytes, free_bytes = sum(parts_of(usage).values()), 1 << 30

        def sum_on(name: str, total_bytes: int) -> dict:
            file_system = FileSystemUse(name, total_bytes, free_bytes, 0, held_bytes)
            one = msgspec.structs.replace(usage, file_systems=(file_system,))
            return disk_usage.as_json(disk_usage.summed({0: one, 1: one, 2: None}), 0)

        assert sum_on("", 2 * free_bytes)["total_bytes"] == 4 * free_bytes
        assert sum_on("shared", 2 * free_bytes)["other_bytes"] == free_bytes - 2 * held_bytes
        found = sum_on("zfs-pool", free_bytes + held_bytes)  # each dataset knows only its own data
        assert (found["total_bytes"], found["other_bytes"]) == (free_bytes + 2 * held_bytes, 0)
        assert found["parts"] == {name: 2 * size for name, size in parts_of(usage).items()}
        assert found["uncounted"] == ["shard 2: its disks are not counted"]

    simulate(tmp_path, 3, scenario)


class History:
    """Random work on a few files. `trash` is the model of the trash."""

    def __init__(self, p: Packs, seed: int) -> None:
        self.p, self.random = p, random.Random(seed)
        self.trash: list[int] = []
        self.steps = 0

    def data(self, blocks: int) -> bytes:
        kind = self.random.choice((content, text))
        return kind(self.random.randrange(4), blocks * BLOCK)  # few seeds, so packs share segments

    async def step(self) -> None:
        p, pick = self.p, self.random
        self.steps += 1
        new_name = b"%d" % self.steps
        if len(p.files) < 2:
            await p.write(new_name, self.data(7)[: pick.randrange(BLOCK, 7 * BLOCK)], sync=True)
            return
        name = pick.choice(list(p.files))
        size = len(p.files[name])
        at = pick.randrange(size // BLOCK + 1) * BLOCK
        match pick.choice("ooopccllddrsssxeaak"):
            case "o":
                await p.overwrite(name, at, self.data(pick.randrange(1, 4)))
            case "p":
                await punch(p, name, at, 2 * BLOCK)
            case "c":
                await p.truncate(name, pick.randrange(size // 3 + 1, size + 1))
            case "l":
                await p.clone(name, new_name)
            case "d":
                self.trash.append(await discard(p, name))
            case "r":
                await p.remove(name)
            case "s":
                await take(p.client, new_name)
            case "x":
                for snapshot in (await snapshots.listed(p.client)).snapshots[-2:]:
                    await snapshots.remove(p.client, snapshot)
            case "e":
                await p.client.cluster_call(EmptyTrash(0, ROOT), may_last=True)
                self.trash.clear()
            case "a":
                await p.apply()
            case "k":
                await p.compact()


@pytest.mark.parametrize(
    "seed", [1, *(pytest.param(n, marks=pytest.mark.long) for n in range(2, 13))]
)
def test_the_parts_are_right_throughout_a_random_history(tmp_path, seed: int) -> None:
    async def scenario(p: Packs) -> None:
        if seed % 2:
            await p.change(k=2, m=2)
        history = History(p, seed)
        for _ in range(8):
            for _ in range(4):
                await history.step()
            await settled(p, trash=history.trash)

    simulate(tmp_path, 4, scenario, seed=seed, knobs=SOON_DELETED)
