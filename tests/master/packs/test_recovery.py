"""Recovery from dumps that are older than what has happened to packs, on simulated clusters."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import replace as replace_fields
from functools import partial
from types import SimpleNamespace

import pytest
import trio
from msgspec.structs import replace

from dfs.client import classes
from dfs.errors import Failure
from dfs.layout import BLOCK_BYTES
from dfs.messages.classes import NEVER
from dfs.messages.cluster import RemoveServer, ServerMode, SetServerMode
from dfs.messages.common import ROOT
from dfs.messages.recovery import RecoveryStatus
from dfs.net.rpc.codec import Message
from dfs.rules.levels import FLOOR
from master.backup import actions, refounding
from master.packs import upkeep
from master.packs.adoption import Adoptions
from master.packs.jobs import Jobs
from master.packs.packer import Packer
from master.packs.search import PackSearch
from master.state import queries, recovery
from master.state.files import deferred_sizes
from master.state.level import level_of
from master.state.packs import leftovers, storage_classes
from master.state.packs.pack_commands import CommitPacked, CommitUnpacked, ReplaceBody
from master.upgrade import Upgrade
from tests.conftest import EVEN_BUGS
from tests.simulation.cluster import PORT, Knobs, SimCluster
from tests.simulation.world import World
from tests.support import sim_bucket, sim_recovery
from tests.support.scenarios import content, read_file
from tests.support.sim_packs import CHUNKS, Packs, simulate
from tests.support.sim_recovery import make_dump

long = partial(pytest.param, marks=pytest.mark.long)
SLOW_DELETION = Knobs(small_files=False, deletion_grace_s=20.0)
PATIENT_SEARCH = replace_fields(CHUNKS, pack_search_s=3600.0)


@pytest.fixture(autouse=True)
def noise(expected_logs) -> None:
    sim_recovery.the_noise_of_lost_masters(expected_logs)
    expected_logs("dfs.client|did not delete|the search for packs is not complete")


@asynccontextmanager
async def recovering(p: Packs, dump: bytes, away: tuple[int, ...] = ()) -> AsyncIterator[None]:
    """Lose the masters, and load the dump. The body has a new client."""
    await sim_recovery.lose_masters(p.cluster, *p.cluster.masters, disks=True)
    for server in away:
        p.world.crash(f"chunkserver-{server}", power_loss=False)
    await sim_recovery.load(p.cluster, 1, dump)
    async with p.cluster.client(f"operator-{p.world.clock.monotonic()}") as p.client:
        await sim_recovery.until_reported(
            p.cluster, p.client, len(p.cluster.chunkservers) - len(away)
        )
        yield


async def dumped(p: Packs) -> bytes:
    await p.client.commit()
    return await make_dump(p.cluster)


async def status(p: Packs) -> RecoveryStatus:
    return await sim_recovery.recovery(p.client)


async def end(p: Packs) -> None:
    await sim_recovery.recovery(p.client, finish=True)


async def settle(p: Packs, *, lost: bytes = b"") -> None:
    """Wait for the end of the search. Then all files are right, and nothing is left over."""
    await p.until(lambda: leftovers.search(p.tables) is None)
    if not lost:  # the records of a lost chunk's replicas stay
        await p.cluster.until_clean()
    await p.check()
    checked = await p.cluster.fsck(p.client, deep=True)
    assert {one.path for one in checked.findings} == ({lost} if lost else set()), checked.findings


async def recover(p: Packs, dump: bytes) -> RecoveryStatus:
    """A whole recovery, in which no chunk is missing."""
    async with recovering(p, dump):
        await p.check()
        found = await status(p)
        assert (found.missing_chunks, found.is_searching) == (0, False)
        await end(p)
        await settle(p)
    return found


async def two_files(p: Packs, k: int = 2, m: int = 2) -> None:
    await p.change(k=k, m=m)
    await p.write(b"a", content(1, 70_000), sync=True)
    await p.write(b"b", content(2, 50_000), sync=True)


async def overlay(p: Packs) -> None:
    """A file of which one block is in an overlay."""
    inode = await p.write(b"f", content(3, 3 * BLOCK_BYTES), sync=True)
    await classes.freeze(p.client)
    file = await p.client.open_file(inode, ROOT, write=True)
    await file.write(0, b"new")
    await file.sync()
    await file.close()
    p.files[b"f"] = b"new" + p.files[b"f"][3:]
    await p.cluster.until_clean()
    assert (await p.client.chunk_map(inode, 0, 1)).chunks[0].bases


def at_commit(monkeypatch, kind: type, act: Callable[[], Awaitable[object]]) -> None:
    """Do something just before each job commits a command of that kind."""
    commit = Jobs.commit

    async def interrupted(self: Jobs, job, command: Message) -> None:
        if isinstance(command, kind):
            await act()
        await commit(self, job, command)

    monkeypatch.setattr(Jobs, "commit", interrupted)


@pytest.mark.parametrize("code", [(2, 2), long((0, 0))])
def test_chunks_that_were_packed_since_are_found_each_time_a_dump_is_loaded(tmp_path, code) -> None:
    async def scenario(p: Packs) -> None:
        await two_files(p, *code)
        dump = await dumped(p)
        await p.apply()
        await p.write(b"later", content(4, 40_000), sync=True)
        await p.apply()
        del p.files[b"later"]
        found = await recover(p, dump)
        assert "2 chunks are in packs" in actions.recovery_report(found)
        assert len(p.packs()) == 1
        async with p.cluster.client("second") as p.client:
            await p.remove(b"b")
            await p.compact()
        used = queries.next_handle(p.tables)
        async with recovering(p, dump):
            assert queries.next_handle(p.tables) > used + 1000
            await p.check()
            assert (await status(p)).missing_chunks == 1
            await end(p)
            await settle(p, lost=b"/b")

    simulate(tmp_path, 4, scenario)


def test_hot_chunks_are_found_after_their_dead_blocks_were_freed(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        await p.change(after_s=NEVER)
        await p.write(b"cut", content(4, 3 * BLOCK_BYTES), sync=True)
        await overlay(p)
        await p.truncate(b"cut", 70_000)
        await p.world.clock.sleep(3)
        dump, before = await dumped(p), p.on_disks(of_packs=False)
        await p.compact()
        assert not p.packs()
        assert p.on_disks(of_packs=False) < before - 3 * 2 * BLOCK_BYTES
        await recover(p, dump)

    simulate(tmp_path, 3, scenario)


def test_a_pack_is_found_after_it_was_compacted_and_its_pieces_were_rebuilt(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        await two_files(p)
        await p.write(b"gone", content(5, 30_000), sync=True)
        await p.apply()
        before = await dumped(p)
        await p.remove(b"gone")
        await p.compact()
        compacted, [pack] = await dumped(p), p.packs()
        for handle in pack.body.handles[:3]:
            p.cluster.leadership().packs.upkeep.rebuilding.move(handle, 0)
            await p.until(lambda handle=handle: handle not in p.packs()[0].body.handles)
        await p.cluster.until_clean()
        await recover(p, compacted)
        async with recovering(p, before):
            assert (await status(p)).missing_chunks == 1
            await end(p)
            await settle(p, lost=b"/gone")
            await p.change(k=3, m=2)
            await p.until(lambda: p.packs()[0].body.k == 3)

    simulate(tmp_path, 5, scenario)


def test_a_class_and_a_bucket_that_the_dump_lacks_are_found_despite_errors(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        inodes = [await p.write(b"%d" % n, content(n, 20_000), sync=True) for n in range(3)]
        await p.apply()
        dump, outside = await dumped(p), await p.put_bucket("cold")
        p.put_key("secret")
        await p.create("unused")
        far = await p.create("far", key="secret", bucket="cold")
        for inode in inodes:
            await classes.set_class(p.client, inode, far.number, ROOT)
            await p.apply()
        objects = dict(outside.objects)
        prefix = min(objects).rpartition("/")[0]
        outside.objects[f"{prefix}/{1 << 55:016x}"] = b"of a job that was never committed"
        outside.fault = sim_bucket.answering(sim_bucket.error(403, "AccessDenied"))
        async with recovering(p, dump):
            found = await status(p)
            assert (found.is_searching, found.missing_chunks) == (True, 3)
            assert "bucket cold" in actions.recovery_report(found)[-1]
            outside.fault = None
            outside.faults.extend(sim_bucket.FAULTS)
            await p.check()
            assert queries.next_handle(p.tables) > 1 << 55
            await end(p)
            await settle(p)
            [one] = [c for c in storage_classes.by_number(p.tables).values() if c.name == "far"]
            assert (one.bucket, one.key_digest) == ("cold", far.key_digest)
            await p.until(lambda: outside.objects == objects)
            in_bucket = await dumped(p)
            await p.change("far", bucket="")
            await p.until(lambda: len(outside.objects) == 1)
        await recover(p, in_bucket)

    simulate(tmp_path, 3, scenario)


@pytest.mark.parametrize("is_packed_before", [False, True])
@pytest.mark.parametrize("is_unpacked", [False, True])
def test_an_overlay_needs_no_bases_once_it_was_packed(
    tmp_path, is_packed_before, is_unpacked
) -> None:
    async def scenario(p: Packs) -> None:
        await overlay(p)
        if is_packed_before:
            await p.apply()
        dump = await dumped(p)
        await p.apply()
        if is_unpacked:
            await p.change(after_s=NEVER)
            await p.apply()
            assert not p.packs()
        assert (await recover(p, dump)).packed_chunks == (not is_unpacked)

    simulate(tmp_path, 4, scenario)


@pytest.mark.parametrize("kind", [CommitPacked, ReplaceBody, CommitUnpacked])
def test_what_the_dump_would_delete_stays_if_it_was_committed_since(
    tmp_path, monkeypatch, kind
) -> None:
    async def scenario(p: Packs) -> None:
        dumps = []

        async def dump() -> None:
            dumps.append(await make_dump(p.cluster))

        await two_files(p)
        monkeypatch.setattr(Packer, "_commands", lambda self, chunks: ([one] for one in chunks))
        at_commit(monkeypatch, kind, dump)
        await p.apply()
        if kind is ReplaceBody:
            await p.change(k=3, m=2)
            await p.until(lambda: p.packs()[0].body.k == 3)
        if kind is CommitUnpacked:
            await p.change(after_s=NEVER)
        await p.apply()
        monkeypatch.undo()
        for one in dumps[:2]:  # the second of `CommitPacked` has the pack, and lacks a chunk
            await recover(p, one)

    simulate(tmp_path, 5, scenario)


def test_replicas_and_bodies_that_await_deletion_are_preferred(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        await two_files(p)
        replicated = await dumped(p)
        await classes.freeze(p.client)
        await classes.apply(p.client, None)
        assert (await recover(p, replicated)).packed_chunks == 0
        assert not p.on_disks(of_packs=True)
        async with p.cluster.client("second") as p.client:
            await p.apply()
            packed, data = await dumped(p), p.files[b"b"]
            await p.remove(b"b")
            await p.until(lambda: p.packs()[0].users == 1)
            await classes.compact(p.client, [0])
        p.files[b"b"] = data
        await recover(p, packed)

    simulate(tmp_path, 4, scenario, knobs=SLOW_DELETION)


def test_a_replica_that_is_older_than_the_source_of_a_recipe_is_not_used(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        inode = await p.write(b"f", content(1, 30_000), sync=True)
        dump = await dumped(p)
        await p.world.clock.sleep(6)  # the replicas come to rest
        away = (await p.client.chunk_map(inode, 0, 1)).chunks[0].replicas[-1].server
        p.world.crash(f"chunkserver-{away}", power_loss=False)
        file = await p.client.open_file(inode, ROOT, write=True)
        p.files[b"f"] = content(2, 30_000)
        await file.write(0, p.files[b"f"])
        await file.sync()
        await file.close()
        await classes.freeze(p.client)
        await classes.apply(p.client, None)
        await p.world.clock.sleep(10)
        await sim_recovery.lose_masters(p.cluster, 1, disks=True)
        p.world.restart(f"chunkserver-{away}")
        assert (await recover(p, dump)).packed_chunks == 1

    simulate(tmp_path, 4, scenario, knobs=replace_fields(CHUNKS, rest_after_s=3.0))


def test_pieces_and_items_wait_for_a_late_server_after_the_end_and_a_failover(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        await p.write(b"old", content(1, 300_000), sync=True)
        await p.write(b"other", content(2, 40_000), sync=True)
        await p.apply()
        await p.write(b"similar", content(1, 300_000) + content(3, 200_000), sync=True)
        dump = await dumped(p)
        await p.change(k=3, m=2)
        await p.until(lambda: p.packs()[0].body.m)
        await p.apply()
        async with recovering(p, dump, away=(3, 4, 5)):
            await p.world.clock.sleep(5)
            found = await status(p)
            assert (found.incomplete_packs, found.missing_chunks) == (2, 3)
            await end(p)
            await p.world.clock.sleep(30)
            await sim_recovery.start_master(p.cluster, 1)
            await p.world.clock.sleep(30)
            p.world.restart("chunkserver-3")
            await p.world.clock.sleep(15)
            await p.check()
            assert "chunkservers 4, 5" in actions.recovery_report(await status(p))[-1]
            for server in (4, 5):
                p.world.restart(f"chunkserver-{server}")
            await settle(p)

    simulate(tmp_path, 5, scenario)


def test_packs_wait_for_servers_that_were_added_after_the_dump(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        await two_files(p, 0, 0)
        dump, added = await dumped(p), (5, 6, 7)
        for server in added:
            p.cluster.chunkservers[server] = f"chunkserver-{server}:{PORT}"
            await p.cluster.start_chunkserver(server)
        await p.cluster.until_registered(p.client, 7)
        await p.change(k=5, m=2)
        await p.apply()
        async with recovering(p, dump, away=added):
            await end(p)
            await p.world.clock.sleep(30)
            assert "2 chunks have no data" in actions.recovery_report(await status(p))[-1]
            for server in added:
                p.world.restart(f"chunkserver-{server}")
            await settle(p)

    simulate(tmp_path, 4, scenario, knobs=PATIENT_SEARCH)


def test_the_wait_for_unknown_servers_ends_when_the_lost_files_are_deleted(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        await two_files(p)
        dump = await dumped(p)
        await p.apply()
        await p.remove(b"b")
        await p.compact()
        async with recovering(p, dump):
            await end(p)
            await p.world.clock.sleep(30)
            assert "1 chunks have no data" in actions.recovery_report(await status(p))[-1]
            p.files[b"b"] = b""
            await p.remove(b"b")
            await settle(p)

    simulate(tmp_path, 4, scenario, knobs=PATIENT_SEARCH)


def test_no_item_is_compacted_away_that_a_late_recipe_needs(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        await p.write(b"old", content(1, 300_000), sync=True)
        await p.write(b"other", content(2, 40_000), sync=True)
        await p.apply()
        await p.write(b"similar", content(1, 300_000) + b"more", sync=True)
        dump, early = await dumped(p), p.servers(p.packs()[0])
        for server in early:
            await p.client.cluster_call(SetServerMode(server, ServerMode.MAINTENANCE, "", 600.0))
        await p.apply()
        late = tuple(p.servers(p.packs()[1]))
        assert not set(early) & set(late)
        async with recovering(p, dump, away=late):
            await end(p)
            await p.remove(b"old")
            await p.until(lambda: p.packs()[0].users == 1)
            await p.world.clock.sleep(10)
            await classes.compact(p.client, [0])
            p.cluster.leadership().packs.upkeep.rewrite(old := p.packs()[0].body)
            await p.until(lambda: p.packs()[0].body != old)
            assert p.packs()[0].body.length_bytes > 300_000
            for server in late:
                p.world.restart(f"chunkserver-{server}")
            await settle(p)

    simulate(tmp_path, 6, scenario)


@pytest.mark.parametrize("away", [long(()), (4,)])
def test_a_dump_from_before_packs_existed_gets_their_level(tmp_path, monkeypatch, away) -> None:
    world, rise, may_rise = World(1), Upgrade._raise, []

    async def held_back(self: Upgrade, level: int) -> bool:
        if may_rise:
            return await rise(self, max(level, FLOOR))
        has_risen = level_of(self._tables) < 3 and await rise(self, 3)
        self._needed = FLOOR
        return has_risen

    monkeypatch.setattr("dfs.client.masters.sessions.FLOOR", 3)

    async def main() -> None:
        knobs = Knobs(small_files=False)
        cluster = SimCluster(world, tmp_path, masters=1, chunkservers=4, knobs=knobs)
        await cluster.start()
        await cluster.until_leader()
        async with cluster.client() as client:
            await cluster.until_registered(client, 4)
            p = Packs(cluster, client, {})
            await p.until(lambda: level_of(p.tables) == 3)
            inode = await p.write(b"a", content(1, 70_000), sync=True)
            dump = await dumped(p)
            may_rise.append(True)
            await p.until(lambda: level_of(p.tables) >= 4)
            await classes.set_class(client, inode, (await p.create("ec", k=2, m=2)).number, ROOT)
            await p.apply()
        async with recovering(p, dump, away):
            await end(p)
            await p.check()
            for server in away:
                world.restart(f"chunkserver-{server}")
            await settle(p)
            await p.apply()
            assert [pack.body.m for pack in p.packs()] == [2]

    monkeypatch.setattr(Upgrade, "_raise", held_back)
    world.run(main)


def test_a_surviving_master_that_lags_finds_the_packs(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        await two_files(p)
        await p.client.commit()
        await p.cluster.until_agreed()
        last, *others = sorted((1, 2, 3), key=lambda n: p.cluster.leader() == f"master-{n}")
        await sim_recovery.lose_masters(p.cluster, last, disks=False)
        await p.apply()
        await sim_recovery.lose_masters(p.cluster, *others, disks=True)
        await sim_recovery.found_anew(p.cluster, last, refounding.recover)
        async with p.cluster.client("operator") as p.client:
            await sim_recovery.until_reported(p.cluster, p.client, 4)
            await sim_recovery.start_master(p.cluster, last)
            await p.cluster.until_leader()
            await p.check()
            await end(p)
            await settle(p)

    simulate(tmp_path, 4, scenario, masters=3)


@pytest.mark.parametrize("has_labels", [long(False), True])
def test_the_body_of_a_job_that_was_never_committed_is_deleted(
    tmp_path, monkeypatch, has_labels
) -> None:
    async def scenario(p: Packs) -> None:
        await two_files(p)
        await p.apply()
        dump, stopped = await dumped(p), trio.Event()

        async def stop(*_) -> None:
            stopped.set()
            await trio.sleep_forever()

        monkeypatch.setattr(Jobs, "commit" if has_labels else "verify", stop)
        await p.remove(b"b")
        await p.until(lambda: p.packs()[0].users == 1)
        p.cluster.leadership().packs.upkeep.rewrite(body := p.packs()[0].body)
        await stopped.wait()
        monkeypatch.undo()
        p.files[b"b"] = content(2, 50_000)
        await recover(p, dump)
        assert p.packs()[0].body == body

    simulate(tmp_path, 4, scenario)


def test_a_missing_piece_is_rebuilt_and_removing_its_server_ends_the_search(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        await two_files(p)
        dump = await dumped(p)
        await p.apply()
        gone = p.servers(p.packs()[0])[0]
        async with recovering(p, dump, away=(gone,)):
            await end(p)
            await p.until(lambda: len(p.servers(p.packs()[0])) == 4)
            assert leftovers.search(p.tables) is not None
            await p.client.cluster_call(RemoveServer(gone))
            del p.cluster.chunkservers[gone]
            await settle(p)

    simulate(tmp_path, 5, scenario)


def test_a_size_that_only_the_replicas_had_is_taken_from_the_recipe(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        inode = await p.write(b"log", b"")
        file = await p.client.open_file(inode, ROOT, write=True)
        for n in range(12):
            await file.write(len(p.files[b"log"]), content(n, 3000))
            p.files[b"log"] += content(n, 3000)
            await file.sync()
        dump = await make_dump(p.cluster)
        assert deferred_sizes.find(p.tables, inode)
        await file.close()
        await p.apply()
        async with recovering(p, dump):
            await end(p)
            await settle(p)

    simulate(tmp_path, 3, scenario)


def without_version(needs):
    return lambda self, chunk, packed: needs(self, chunk, replace(packed, version=0))


LATE = test_pieces_and_items_wait_for_a_late_server_after_the_end_and_a_failover
STALE = test_a_replica_that_is_older_than_the_source_of_a_recipe_is_not_used
COMPACTED = test_no_item_is_compacted_away_that_a_late_recipe_needs
BUCKET = test_a_class_and_a_bucket_that_the_dump_lacks_are_found_despite_errors
TWICE = partial(
    test_chunks_that_were_packed_since_are_found_each_time_a_dump_is_loaded, code=(2, 2)
)
BROKEN_RULES = {
    "old replicas beat recipes": (Adoptions, "_needs", without_version(Adoptions._needs), STALE),
    "reads do not wait": (PackSearch, "is_settled", True, BUCKET),
    "handles repeat": (recovery, "HANDLES_PER_S", 0, TWICE),
    "leftovers are deleted": (leftovers, "is_held", lambda *_: False, LATE),
    "no server is awaited": (PackSearch, "awaited", lambda _: [], LATE),
    "old packs are compacted": (
        upkeep,
        "leftovers",
        SimpleNamespace(held_below=lambda _: 0),
        COMPACTED,
    ),
}


@pytest.mark.long
@pytest.mark.parametrize("rule", BROKEN_RULES)
def test_a_mutant_is_found(tmp_path, monkeypatch, expected_logs, rule) -> None:
    expected_logs(EVEN_BUGS)
    *planted, test = BROKEN_RULES[rule]
    monkeypatch.setattr(*planted)
    with pytest.raises((AssertionError, Failure)):
        test(tmp_path)


@pytest.mark.parametrize("how", ["removed", "truncated", "truncated and unpacked"])
def test_status_shows_what_was_erased_after_the_dump(tmp_path, how: str) -> None:
    is_truncated = how != "removed"

    async def scenario(p: Packs) -> None:
        await p.write(b"kept", content(1, 70_000))
        await p.write(b"erased", content(2, 300_000))
        await p.apply()
        dump = await dumped(p)
        await (p.truncate(b"erased", 70_000) if is_truncated else p.remove(b"erased"))
        await p.compact()
        if how == "truncated and unpacked":
            await p.change(after_s=NEVER)
            await p.apply()
            await p.check()
        async with recovering(p, dump):
            await end(p)
            await p.world.clock.sleep(5)
            assert "UNREADABLE" in [one.code for one in (await p.health()).problems]
            found = (await p.cluster.fsck(p.client)).findings
            assert {one.path for one in found if one.kind == "lost-chunk"} == {b"/erased"}
            if is_truncated:  # its end must not be zeros
                with pytest.raises(Failure, match="its end is erased"):
                    await read_file(p.client, b"erased")
            p.files.setdefault(b"erased", b"")
            await (p.truncate(b"erased", 70_000) if is_truncated else p.remove(b"erased"))
            await p.until(lambda: is_truncated or not queries.orphans(p.tables, 1))
            await p.world.clock.sleep(3)
            assert "UNREADABLE" not in [one.code for one in (await p.health()).problems]

    simulate(tmp_path, 3, scenario)


@pytest.mark.parametrize("had_key", [False, True], ids=["got a key since", "lost its key since"])
def test_adopted_replicas_end_with_the_key_of_the_dumps_class(tmp_path, had_key) -> None:
    async def scenario(p: Packs) -> None:
        p.put_key("secret")
        secret = (await p.create("secret", key="secret", after_s=NEVER)).number
        plain, data = (await p.change(after_s=NEVER)).number, content(1, 70_000)
        await p.set_class(secret if had_key else plain)
        await p.write(b"f", data, sync=True)
        dump = await dumped(p)
        await p.set_class(plain if had_key else secret, b"f")
        await p.apply()
        assert (p.is_on_disks(data[:30]), p.packs()) == (had_key, [])
        async with recovering(p, dump):
            await p.check()
            await end(p)
            await settle(p)
            await p.apply()
            assert p.is_on_disks(data[:30]) != had_key
            if not had_key:
                p.remove_key("secret")
                await p.world.clock.sleep(12)
            await p.check()

    simulate(tmp_path, 3, scenario)
