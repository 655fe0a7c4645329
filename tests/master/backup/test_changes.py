"""A large dump is continued by files of changes, each of which restores the state of its moment."""

import posixpath
from dataclasses import replace
from random import Random

import pytest
import trio

from dfs.config import MasterLimits
from dfs.errors import Code, Failure
from dfs.messages.common import ROOT
from dfs.messages.operations import Keep, Rename, Unlink
from dfs.messages.recovery import FetchDump, FindDump
from dfs.rules.namespace.records import Extent, key
from dfs.runtime import WriteBatch
from master.backup import actions, recorder, refounding, retention
from master.backup import dumps as dumps_module
from master.backup.changes import Restored
from master.backup.dumps import AFTER, BY_CLOCK
from master.state import queries
from master.tables import CHUNKS, EXTENTS
from tests.erasure import rig as erasure
from tests.master.state import invariants
from tests.master.state.memory_tables import MemoryTables
from tests.mirror import sites as mirror
from tests.mirror.rules.common import mirrored
from tests.simulation.taps import Taps
from tests.support.scenarios import content, names, read_file, simulate, write_file
from tests.support.short_waits import with_defaults
from tests.support.sim_dumps import (
    DELETED,
    DIRECTORY,
    KIB,
    finished,
    leave_free,
    store_small_files,
)
from tests.support.sim_recovery import (
    found_anew,
    lose_masters,
    recovery,
    the_noise_of_lost_masters,
    until_reported,
)
from tests.support.sim_snapshots import SLOW, take
from tests.support.small_clusters import simulate_small

ELSEWHERE = "/data-of-the-operator"
OFTEN = {"snapshot_interval_s": 2.0, "snapshots_kept": 5, "dump_delay_max_s": 30.0}


@pytest.fixture(autouse=True)
def small_dumps_count_as_large(monkeypatch):
    monkeypatch.setattr(retention, "SMALL_BYTES", 10 * KIB)


def disk_of(cluster, node=None):
    return cluster.world.env(node or cluster.leader()).disk


def changes(cluster, node=None):
    return [n for n in disk_of(cluster, node).list_directory(DIRECTORY) if n.endswith(".changes")]


def size_of(cluster, name):
    return len(disk_of(cluster).read_file(f"{DIRECTORY}/{name}"))


def restored(disk, path):
    """Return the state that a file leads to, and its applied index."""
    tables, files = MemoryTables(), Restored(disk, path)
    for table, rows in files.batches():
        for at, value in rows:
            tables.delete(table, at) if value is None else tables.put(table, at, value)
    return tables, files.header.applied


async def continued(cluster, count=0):
    """Make a large dump, and so many files of changes after it. Returns the master's `Dumps`."""
    await store_small_files(cluster, range(20))
    dumps = cluster.leading()._dumps
    assert await dumps._make_one(BY_CLOCK)
    for number in range(count):
        await store_small_files(cluster, range(100 + number, 101 + number))
        assert await dumps._save(BY_CLOCK)
    return dumps


@with_defaults(MasterLimits, **OFTEN)
def test_a_new_dump_follows_as_much_change_or_the_longest_delay_or_a_restart(tmp_path):
    async def scenario(cluster):
        clock = cluster.world.clock

        async def is_dumped_within(seconds):
            newest = finished(cluster)[-1]
            await clock.sleep(seconds)
            return finished(cluster)[-1] != newest

        await continued(cluster)
        dump = finished(cluster)[-1]
        await store_small_files(cluster, range(20, 21))
        assert not await is_dumped_within(20)
        mine = [name for name in changes(cluster) if name.startswith(dump.removesuffix(".dump"))]
        assert len(mine) >= 9
        assert 15 * KIB < sum(size_of(cluster, name) for name in mine) < size_of(cluster, dump) / 8
        assert await is_dumped_within(13)
        assert finished(cluster)[:-1] == [dump]
        assert set(mine) <= set(changes(cluster))

        await store_small_files(cluster, range(30, 55))
        await clock.sleep(5)
        assert dump not in finished(cluster)[-2:]

        newest = finished(cluster)[-1]
        cluster.world.restart(cluster.leader())
        await clock.sleep(0.1)
        await cluster.until_leader()
        await clock.sleep(12)
        assert finished(cluster)[-1] > newest
        assert await is_dumped_within(22)
        assert len(finished(cluster)) == 2
        stems = tuple(name.removesuffix(".dump") for name in finished(cluster))
        assert all(name.startswith(stems) for name in changes(cluster))

    simulate_small(tmp_path, scenario, knobs=SLOW)


@pytest.mark.long_except("1")
@pytest.mark.seeds(1, 2)
def test_every_file_restores_the_state_of_its_moment(tmp_path, expected_logs, monkeypatch, seed):
    """Dumps are slow and masters die, while files are written early, or not at all."""
    expected_logs("")
    random, digests, checked = Random(seed), {}, set()
    monkeypatch.setattr(recorder, "DUE_BYTES", random.choice([10, 40, 4000]) * KIB)
    monkeypatch.setattr(recorder, "MOST_BYTES", random.choice([4, 100]) * recorder.DUE_BYTES)
    header_of = dumps_module.header_of

    def noting_the_digest(store, *arguments):
        header = header_of(store, *arguments)
        digest = queries.state_digest(store)
        assert digests.setdefault(header.applied, digest) == digest
        return header

    monkeypatch.setattr(dumps_module, "header_of", noting_the_digest)

    async def work(cluster):
        async with cluster.client(hard=True) as client:
            root, present = client.root_inode, set()
            while True:
                name, other = (b"f%d" % random.randrange(12) for _ in range(2))
                if name not in present or random.random() < 0.3:
                    size = random.choice([10, 3000, 15 * KIB])
                    await write_file(client, name, content(random.randrange(99), size), sync=True)
                    present.add(name)
                elif name != other and random.random() < 0.5:
                    await client.perform(Rename(root, name, root, other, 0, ROOT))
                    present = present - {name} | {other}
                else:
                    await client.perform(Unlink(root, name, ROOT, keep=random.choice(list(Keep))))
                    present.remove(name)
                await cluster.world.clock.sleep(random.random() * 0.2)

    def check(cluster, node):
        disk, dumps = disk_of(cluster, node), finished_at(cluster, node)
        for name in changes(cluster, node):
            if (node, name) not in checked and name.startswith(dumps):
                tables, applied = restored(disk, f"{DIRECTORY}/{name}")
                assert queries.state_digest(tables) == digests[applied], name
                invariants.check(tables)
                checked.add((node, name))

    def finished_at(cluster, node):
        found = disk_of(cluster, node).list_directory(DIRECTORY)
        return tuple(name.removesuffix("dump") for name in found if name.endswith(".dump"))

    async def scenario(cluster):
        await store_small_files(cluster, range(20))
        nodes, world = [cluster.master_node(n) for n in (1, 2, 3)], cluster.world
        async with trio.open_nursery() as nursery:
            nursery.start_soon(work, cluster)
            for _ in range(3):
                await world.clock.sleep(4 + 3 * random.random())
                for node in nodes:
                    check(cluster, node)
                world.crash(node := random.choice(nodes), power_loss=random.random() < 0.5)
                await world.clock.sleep(random.random())
                world.restart(node)
            nursery.cancel_scope.cancel()
            await cluster.until_leader()

    rate = random.choice([300, 48 << 10]) * KIB
    with with_defaults(MasterLimits, **OFTEN, dump_frame_bytes=30 * KIB, dump_bytes_per_s=rate):
        simulate(tmp_path, scenario, seed, knobs=SLOW, chunkservers=1, masters=3)
    assert len(checked) >= 3


def export(cluster, target):
    """Copy the leader's dumps and changes to another directory. Returns the paths of the latter."""
    source = disk_of(cluster)
    target.make_directory(ELSEWHERE)
    for name in (*finished(cluster), *changes(cluster)):
        target.write_file(f"{ELSEWHERE}/{name}", source.read_file(f"{DIRECTORY}/{name}"))
    return [f"{ELSEWHERE}/{name}" for name in changes(cluster)]


@pytest.mark.parametrize("number", [1, 2])
def test_a_cluster_comes_back_as_it_was_at_a_file_of_changes(tmp_path, expected_logs, number):
    the_noise_of_lost_masters(expected_logs)
    large = content(7, 200_000)

    async def scenario(cluster):
        dumps = await continued(cluster)
        async with cluster.client() as client:
            await cluster.until_registered(client, 1)
            await write_file(client, b"large", large, sync=True)
            await client.perform(Unlink(client.root_inode, b"0", ROOT))
            await client.commit()
            assert await dumps._save(BY_CLOCK)
            expected = [await names(client)]
            await write_file(client, b"later", b"small", sync=True)
            assert await dumps._save(BY_CLOCK)
            expected.append(await names(client))
            await write_file(client, b"lost", b"small", sync=True)
        outside = disk_of(cluster, "chunkserver-1")
        paths = export(cluster, outside)
        await lose_masters(cluster, 1, disks=True)
        disk_of(cluster, "master-1").make_directory(ELSEWHERE)
        for name in outside.list_directory(ELSEWHERE):
            path = f"{ELSEWHERE}/{name}"
            disk_of(cluster, "master-1").write_file(path, outside.read_file(path))
        await found_anew(cluster, 1, refounding.load, paths[number - 1])
        async with cluster.client() as client:
            assert (await until_reported(cluster, client, 1)).missing_chunks == 0
            await recovery(client, finish=True)
            assert await names(client) == expected[number - 1]
            assert await read_file(client, b"large") == large
            assert await read_file(client, b"1") == content(1, 15 * KIB)
        cluster.check_invariants()

    simulate_small(tmp_path, scenario, knobs=SLOW)


def test_damage_and_missing_files_are_named_and_earlier_files_still_serve(tmp_path):
    async def scenario(cluster):
        await continued(cluster, 3)
        env = cluster.world.env("chunkserver-1")
        disk, (first, second, third) = env.disk, export(cluster, env.disk)
        [dump] = (f"{ELSEWHERE}/{name}" for name in finished(cluster))
        facts = await actions.check(env, third)
        assert facts["changes"]["applied"] > facts["applied"]
        assert "3 files lead from this dump" in actions.described(third, facts)[-1]
        assert "changes" not in await actions.check(env, dump)

        async def refusal(path, data):
            """Check the third file while that one has these bytes, or is missing."""
            good = disk.read_file(path)
            disk.unlink(path) if data is None else disk.write_file(path, data)
            with pytest.raises(Failure) as refused:
                await actions.check(env, third)
            if path != dump:
                await actions.check(env, first)
            disk.write_file(path, good)
            return refused.value

        good = disk.read_file(second)
        flipped = good[:-900] + bytes([good[-900] ^ 1]) + good[-899:]
        for data in (flipped, good[:-1], good[:30], b"", good + b"\0", disk.read_file(dump)):
            failure = await refusal(second, data)
            assert (failure.code, second in failure.message) == (Code.CORRUPT, True)
        assert "does not continue" in (await refusal(second, disk.read_file(first))).message
        assert "has format 2" in (await refusal(second, good[:9] + b"\2" + good[10:])).message
        assert ".000002-*.changes beside it" in (await refusal(second, None)).message
        assert f"put {posixpath.basename(dump)} beside" in (await refusal(dump, None)).message
        disk.write_file(f"{ELSEWHERE}/renamed", good)
        with pytest.raises(Failure, match="its original name"):
            await actions.check(env, f"{ELSEWHERE}/renamed")

    simulate_small(tmp_path, scenario, knobs=SLOW)


def test_a_dump_that_has_changes_is_fetched_only_on_request(tmp_path):
    async def scenario(cluster):
        await continued(cluster, 1)
        [name] = finished(cluster)
        async with cluster.client() as client:
            env, settings = client.shared.env, client.shared.config
            fetch = actions.Fetch(settings, 10, "", name, print)
            with pytest.raises(Failure, match=r"lacks the changes since .* --without-changes"):
                await actions.dump_online(env, fetch, "/copy")
            assert not env.disk.exists("/copy")
            await actions.dump_online(env, replace(fetch, without_changes=True), "/copy")
            assert env.disk.read_file("/copy") == disk_of(cluster).read_file(f"{DIRECTORY}/{name}")

    simulate_small(tmp_path, scenario, knobs=SLOW)


def test_the_listing_names_the_last_file_and_a_snapshot_needs_no_dump(tmp_path):
    async def scenario(cluster):
        await continued(cluster, 1)
        async with cluster.client() as client:
            await take(client, b"by hand")
            await cluster.world.clock.sleep(2)
            about = await client.cluster_call(FindDump(""))
        assert not finished(cluster, AFTER)
        assert [about.name] == finished(cluster)
        assert about.last_changes == changes(cluster)[1]
        assert about.changes_bytes == sum(size_of(cluster, name) for name in changes(cluster))
        assert about.changes_time_ns > about.time_ns
        tables, applied = restored(disk_of(cluster), f"{DIRECTORY}/{about.last_changes}")
        assert about.changes_index == applied
        assert any(b"by hand" in at + value for at, value in tables.scan("settings"))

    simulate_small(tmp_path, scenario, knobs=SLOW)


@pytest.mark.parametrize("cause", ["memory", "store", "deleted dump", "cut dump", "disk"])
def test_a_whole_dump_is_made_when_changes_cannot_serve(tmp_path, monkeypatch, cause):
    if cause == "memory":
        monkeypatch.setattr(recorder, "MOST_BYTES", 20 * KIB)

    def failing(*_):
        raise OSError(5, "Input/output error")

    async def scenario(cluster):
        dumps = await continued(cluster)
        [old] = finished(cluster)
        await store_small_files(cluster, range(20, 23))
        await cluster.world.clock.sleep(2)
        if cause == "store":
            await cluster.leading()._own_files._rewrite(WriteBatch(), dumps._store.replacements)
        if cause == "deleted dump":
            disk_of(cluster).unlink(f"{DIRECTORY}/{old}")
        if cause == "cut dump":
            disk_of(cluster).write_file(f"{DIRECTORY}/{old}", b"DFSMDUMP")
        with Taps() as taps:
            if cause == "disk":
                taps.replace(recorder.changes, "verify_alone", failing)
            assert await dumps._save(BY_CLOCK)
        assert finished(cluster)[-1] > old
        assert not changes(cluster)

    simulate_small(tmp_path, scenario, knobs=SLOW)


def test_for_space_older_dumps_go_with_their_changes(tmp_path, expected_logs):
    expected_logs(f"{DELETED}|no snapshot-", required=True)

    async def scenario(cluster):
        dumps = await continued(cluster, 2)
        await cluster.world.clock.sleep(10)  # until the state has stopped growing
        assert await dumps._make_one(BY_CLOCK)
        newest = finished(cluster)[-1]
        leave_free(cluster, dumps._limits.snapshot_reserve_bytes)
        assert await dumps._save(BY_CLOCK)
        [written] = changes(cluster)
        assert finished(cluster) == [newest]
        leave_free(cluster, dumps._limits.snapshot_reserve_bytes)
        assert not await dumps._save(BY_CLOCK)
        assert (finished(cluster), changes(cluster)) == ([newest], [written])

    simulate_small(tmp_path, scenario, knobs=SLOW)


@with_defaults(MasterLimits, **OFTEN)
def test_a_dump_of_a_few_times_the_small_size_is_replaced_after_as_many_intervals(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(retention, "SMALL_BYTES", 120 * KIB)

    async def scenario(cluster):
        await continued(cluster)
        await cluster.world.clock.sleep(14)
        before_last = finished(cluster)[-2].removesuffix("dump")
        assert len([name for name in changes(cluster) if name.startswith(before_last)]) == 2

    simulate_small(tmp_path, scenario, knobs=SLOW)


def test_after_a_gap_only_earlier_files_are_listed_and_none_is_added(tmp_path):
    async def scenario(cluster):
        dumps = await continued(cluster, 3)
        first, second, third = changes(cluster)
        disk_of(cluster).unlink(f"{DIRECTORY}/{second}")
        assert await dumps._save(BY_CLOCK)
        assert (len(finished(cluster)), changes(cluster)) == (2, [first, third])
        async with cluster.client() as client:
            about = await client.cluster_call(FindDump(""))
            assert about.last_changes == first
            assert (await client.cluster_call(FetchDump(about.name, 0))).last_changes == first
            with pytest.raises(Failure, match="leave out --name"):
                await client.cluster_call(FetchDump(first, 0))

    simulate_small(tmp_path, scenario, knobs=SLOW)


@with_defaults(MasterLimits, snapshot_interval_s=10.0)
def test_a_clock_that_is_set_back_does_not_hasten_the_files(tmp_path):
    async def scenario(cluster):
        await continued(cluster)
        cluster.world.jump_wall("master-1", -25)
        await cluster.world.clock.sleep(55)
        assert 3 <= len(changes(cluster)) <= 6

    simulate_small(tmp_path, scenario, knobs=SLOW)


@with_defaults(MasterLimits, **OFTEN | {"dump_delay_max_s": 14.0})
def test_changes_displace_old_dumps_and_go_on_while_no_new_one_fits(tmp_path, expected_logs):
    expected_logs("no snapshot-", required=True)

    async def scenario(cluster):
        dumps = await continued(cluster)
        for _ in range(3):
            await cluster.world.clock.sleep(1.1)
            assert await dumps._make_one(BY_CLOCK)
        assert len(finished(cluster)) >= 4
        await cluster.world.clock.sleep(13)
        assert len(kept := finished(cluster)) == 2
        leave_free(cluster, dumps._limits.snapshot_reserve_bytes + 100 * KIB)
        before = len(changes(cluster))
        await cluster.world.clock.sleep(10)
        assert finished(cluster) == kept
        assert len(changes(cluster)) >= before + 4

    simulate_small(tmp_path, scenario, knobs=SLOW)


def test_a_mirrors_source_keeps_the_chunks_of_its_newest_file(tmp_path, monkeypatch, expected_logs):
    """Changes are written early while a slow dump is made. They cannot be loaded until it ends."""
    expected_logs("")
    monkeypatch.setattr(retention, "SMALL_BYTES", 1)
    monkeypatch.setattr(recorder, "DUE_BYTES", 10 * KIB)

    async def scene(sites):
        dumps, disk = sites.a.cluster.leading()._dumps, sites.world.env("a-master-1").disk

        async def overwrite(*seeds):
            for seed in seeds:
                async with sites.a.client() as client:
                    await mirror.write(client, b"file", content(seed, 100 * KIB))
                await sites.until_current()
            await sites.clock.sleep(10)

        def lost_chunks():
            newest = list(dumps._files.last_files().values())[-1]
            tables, _ = restored(disk, f"{DIRECTORY}/{newest}")
            named = {key(Extent.decode(value).handle) for _, value in tables.scan(EXTENTS)}
            return named - {at for at, _ in sites.a.tables.scan(CHUNKS)}

        async def slowly(real, *arguments):
            await may_end.wait()
            return await real(*arguments)

        await mirrored(sites)
        async with sites.a.client() as client:
            for number in range(12):
                await mirror.write(client, b"%d" % number, content(50 + number, 15 * KIB))
        await overwrite(2, 3, 4, 5)
        assert await dumps._make_one(BY_CLOCK)
        may_end = trio.Event()
        sites.taps.around(type(dumps), "_verify", slowly)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(dumps._make_one, BY_CLOCK)
            await overwrite(6, 7, 8)
            async with sites.a.client() as client:
                await mirror.write(client, b"small", content(9, 15 * KIB))
            await overwrite(10, 11, 12)
            assert dumps._recorder.files_written
            assert not lost_chunks()
            monkeypatch.setattr(recorder, "DUE_BYTES", 1 << 30)
            may_end.set()
        await overwrite(13, 14, 15)
        assert not lost_chunks()

    mirror.play(tmp_path, scene)


def test_an_erasure_takes_files_of_changes_and_what_is_recorded(tmp_path, expected_logs):
    expected_logs("")
    secret = b"a-secret-name"

    async def scene(site):
        dumps = await continued(site.cluster)
        await site.write(b"/" + secret, secret)
        await site.client.commit()
        assert await dumps._save(BY_CLOCK)
        assert any(path.endswith(".changes") for path in site.found(secret))
        await site.erase(b"/" + secret)
        assert await dumps._save(BY_CLOCK)
        assert len(changes(site.cluster)) == 1
        assert not site.found(secret)

    erasure.play(tmp_path, scene, chunkservers=1)
