"""How fast and where repair works, what status estimates, and the mutants of these rules."""

import math
import os
import random
from dataclasses import replace
from functools import partial

import pytest

from dfs.admin import durability
from dfs.admin.health.assessment import judge
from dfs.cli.operators import status_screen
from dfs.client.masters.direct_queries import ask_all
from dfs.config import MasterLimits
from dfs.config.loader import from_table
from dfs.daemon.reloading import take_over
from dfs.layout import CHUNK_BYTES
from dfs.rules.chunk.loss_model import loss_rate, nines
from master.chunks import copysets, repair
from master.chunks.repair_limits import RepairLimits
from master.chunks.repair_plan import (
    Copy,
    Shift,
    find_shift,
    find_shifts,
    plan,
    shift_for,
    used_fraction,
)
from master.chunks.servers import LiveServer
from master.chunks.work_queue import Blocked, Start, WorkKind, WorkQueue
from tests.master.chunks.aging import SERVERS, AgingCluster, needs, view
from tests.master.chunks.fake_servers import servers_of
from tests.master.chunks.spinning_servers import repair_a_disk
from tests.simulation.mutants.kinds import DIRECTED
from tests.simulation.taps import Taps
from tests.simulation.world import World
from tests.simulation.world.spindle import Spindle
from tests.support import fake_repair, sim_packs
from tests.support.sim_repair import located

MIB, HOUR_S, DAY_S = 1 << 20, 3600, 86400


@pytest.fixture(autouse=True)
def _servers_may_fail(expected_logs):
    expected_logs("chunkserver|dfs.client")


# -- speed


@pytest.mark.long(covered_by="test_limits_grow_with_the_disks_unless_they_are_set")
@pytest.mark.timeout(0)  # the virtual time has a limit
@pytest.mark.parametrize("servers", [10, 100])
def test_a_hundred_disks_repair_one_of_them_in_five_hours(tmp_path, servers):
    share = float(os.environ.get("DFS_REPAIRED_SHARE", "0.005"))
    outcome = repair_a_disk(tmp_path, servers, share)
    print(outcome)
    assert outcome.hours < 5
    assert outcome.busiest_share < 0.5
    assert outcome.estimate.disk_repair_s / HOUR_S == pytest.approx(outcome.hours, rel=0.25)
    assert nines(outcome.estimate.chunk_loss) >= 11


def test_limits_grow_with_the_disks_unless_they_are_set(tmp_path):
    limits = MasterLimits()
    scaled = RepairLimits(limits)

    def figures():
        rates = scaled.bytes_per_s() // MIB, scaled.floor_bytes_per_s() // MIB
        return *rates, scaled.slots(), scaled.copies_on(1)

    scaled.disks = dict.fromkeys(range(3), 1)
    assert figures() == (200, 36, 3, 2)
    scaled.disks = dict.fromkeys(range(10), 10)
    assert figures() == (4000, 1200, 100, 20)
    assert scaled.floor_bytes_per_s(reads=5) == 400 * MIB
    # The former defaults, set by a reload.
    keys = {"repair_bytes_per_s": "200M/s", "repair_floor_bytes_per_s": "16M/s"}
    take_over(limits, from_table(MasterLimits, keys | {"copies_per_server": 2}, "limits"))
    assert figures() == (200, 16, 10, 2)


def test_a_copy_overtakes_those_whose_servers_are_busy(tmp_path):
    world, turns = World(1), []

    async def scene():
        queue = WorkQueue(world.env("leader"), MasterLimits(copies_per_server=1), lambda: True)

        def turn(kind, ends):
            turns.append(ends)
            if queue.has_slot(kind, ends):
                return Start(ends, partial(world.clock.sleep, 10))
            return Blocked(frozenset(ends[:1]), frozenset(ends[1:]))

        owner = queue.owner(turn)
        for ends in ((1, 2), (1, 3), (4, 5)):
            owner.add(WorkKind.UNDER_REPLICATED, ends)
        with world.clock.move_on_after(30):
            await queue.run()

    world.run(scene)
    assert turns == [(1, 2), (1, 3), (4, 5), (1, 3)]


def test_sound_sets_are_judged_again_only_after_a_change(tmp_path):
    judged, is_sound = [], repair.is_sound

    async def scenario(cluster, writer):
        dead = servers_of((await writer.make(8))[0])[0]
        await cluster.world.clock.sleep(5)
        assert 0 < len(judged) == len(set(judged))
        cluster.kill(dead)
        await cluster.world.clock.sleep(cluster.limits.repair_grace_s + 15)
        assert all(dead not in servers_of(chunk) for chunk in await writer.chunks())

    def counted(holders, *more):
        judged.append(holders)
        return is_sound(holders, *more)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(repair, "is_sound", counted)
        fake_repair.simulate(tmp_path, scenario, "abcd", MasterLimits(repair_grace_s=1))


def test_a_long_queue_at_a_member_fails_no_resync(tmp_path):
    async def scenario(p):
        inode = await p.write(b"f", bytes(range(256)) * 400, sync=True)
        (chunk,), leadership = await located(p.client, [inode]), p.cluster.leading().leadership
        member = servers_of(chunk)[-1]
        spindle = p.world.disk(f"chunkserver-{member}").spindles["/"] = Spindle(p.world.clock)
        await p.world.clock.sleep(10)  # until the server has found the device's counters
        spindle.queue(round(60 / spindle.seek_s))
        leadership.resync.doubt(chunk.handle, chunk.version)
        assert not await leadership.resync.until_resynced([chunk.handle], 45)
        assert await leadership.resync.until_resynced([chunk.handle], 120)
        (after,) = await located(p.client, [inode])
        assert servers_of(after) == servers_of(chunk)

    sim_packs.simulate(tmp_path, 3, scenario)


# -- placement


def place_in_ranking(members, fleet) -> int:
    """How many servers would give a lower rank, in the place of the member that fits best."""
    views, places = [fleet[id] for id in members], []
    for one in views:
        pair = [other for other in views if other is not one]
        rivals = copysets.apart(pair, list(fleet.values()))
        places.append(copysets._lowest(pair, rivals, SERVERS).index(one))
    return min(places)


def test_replacements_keep_chunks_on_copysets(tmp_path):
    cluster = AgingCluster(chunks=1000)
    new = cluster.replace_a_server()
    assert used_fraction(cluster.fleet[new]) > 0.3
    assert all(len({cluster.fleet[id].zone for id in chunk}) == 3 for chunk in cluster.chunks)
    assert max(place_in_ranking(one, cluster.fleet) for one in cluster.sets()) <= copysets.CHOICES


@pytest.mark.long(covered_by="test_replacements_keep_chunks_on_copysets")
@pytest.mark.timeout(1800)
def test_the_number_of_sets_stays_bounded():
    """Each replacement changes over 1,000 chunks, so random targets would soon pass the bound."""
    cluster = AgingCluster(chunks=20_000)
    counts = [len(cluster.sets())]
    for _ in range(int(os.environ.get("DFS_REPLACEMENTS", "6"))):
        cluster.replace_a_server()
        counts.append(len(cluster.sets()))
    print(counts)
    assert max(counts) < 0.02 * math.comb(SERVERS, 3)


@pytest.mark.parametrize("copies", [1, 2, 3, 4])
def test_a_set_lies_in_one_cell_and_on_different_machines(copies):
    servers, chance, cells = [view(id) for id in range(300)], random.Random(1), set()
    for _ in range(50):
        members = copysets.draw(servers, copies, len(servers), chance)
        assert len({member.machine for member in members}) == copies
        (cell,) = {copysets.cell_of(member.id, len(servers)) for member in members}
        cells.add(cell)
    assert len(cells) == 4


def test_a_small_tier_of_a_large_cluster_is_rebalanced_as_a_whole():
    fleet = {id: view(id) for id in range(1, 261)}
    fleet |= {id: view(id, tier="ssd", free_bytes=1) for id in (261, 262, 263)}
    fleet[264] = view(264, tier="ssd")
    (shift,) = find_shifts(fleet, CHUNK_BYTES, 0.05)
    assert shift_for(shift, needs(261, 262, 263), fleet, 0.05) == Shift(263, 264)


@pytest.mark.long(covered_by="test_status_estimates_durability_from_live_copies_and_pieces")
@pytest.mark.timeout(600)
def test_the_leader_of_a_large_cluster_fills_a_new_server_and_has_an_estimate(tmp_path):
    async def scenario(cluster, writer):
        for server in cluster.servers.values():
            server.heartbeat_s, server.disk_bytes = 0.5, 100 * CHUNK_BYTES
        await fake_repair.set_mode(writer, 1, fake_repair.MAINTENANCE)
        for _ in range(12):
            await writer.make(50)
        await fake_repair.set_mode(writer, 1, fake_repair.IN_SERVICE)
        await cluster.until(lambda: len(cluster.servers[1].replicas) >= 8)
        await cluster.until(cluster.leadership().maintenance.durability.current)

    fake_repair.simulate(tmp_path, scenario, "abcdefg" * 10, MasterLimits(deletion_grace_s=1))


def test_slow_servers_are_the_last_choice_of_repair(tmp_path):
    fleet = {id: view(id, is_slow=id in (1, 3)) for id in (1, 2, 3, 4)}

    def step(*members, busy=()):
        views = {id: replace(one, copies=2 * (id in busy)) for id, one in fleet.items()}
        return plan(needs(*members), views, copies_per_server=2)

    assert step(1, 2) == Copy(4, (2, 1))
    assert step(1, 2, busy=[2]) is step(1, 2, busy=[4]) is None
    assert step(2, busy=[4]) == Copy(1, (2,))  # a last copy waits for nobody
    assert step(2, 4) == Copy(1, (2, 4))
    assert step(1, 3) == Copy(2, (1, 3))
    assert find_shift({1: fleet[1], 2: view(2, free_bytes=1)}, CHUNK_BYTES, 0.05) is None


def test_packs_avoid_slow_servers_unless_they_need_them(tmp_path):
    async def scenario(p):
        jobs = p.cluster.leading().leadership.packs.jobs
        narrow, wide = await p.create("narrow"), await p.create("wide", k=2, m=2)
        for _ in range(20):
            assert 1 not in jobs.placing.choose(narrow, CHUNK_BYTES)[1]
            assert jobs.worker((), near=[1]) != 1
        assert 1 in jobs.placing.choose(wide, CHUNK_BYTES)[1]

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(LiveServer, "is_slow", property(lambda live: live.id == 1))
        sim_packs.simulate(tmp_path, 4, scenario)


# -- the estimate


@pytest.mark.parametrize(
    ("sets", "disks", "repair_s", "expected"),
    [
        (1, 3, DAY_S, 9.7),
        (math.comb(9, 4), 4, DAY_S, 11.8),
        (1, 3, 5 * HOUR_S, 11.1),
        (120_000, 3, 5 * HOUR_S, 6.0),
    ],
)
def test_the_model_gives_the_figures_of_the_manual(sets, disks, repair_s, expected):
    assert round(-math.log10(sets * loss_rate(disks, repair_s, 0.02)), 1) == expected


def test_status_estimates_durability_from_live_copies_and_pieces(tmp_path):
    async def scenario(p):
        ask = partial(ask_all, p.client.shared.env, p.client.shared.config, 3.0, repair=True)
        await p.write(b"f", random.Random(1).randbytes(70_000), sync=True)
        replicated = durability.of_shards([await ask()])
        assert not replicated.needs_replacement
        assert nines(replicated.chunk_loss) > 14
        await p.change(k=2, m=2)
        await p.apply()
        await p.use()
        answers = await ask()
        coded = durability.of_shards([answers])
        (code,) = coded.codes
        assert code.pack_loss == pytest.approx(
            4 * loss_rate(3, coded.disk_repair_s, 0.02), rel=1e-6, abs=0
        )
        one = str(status_screen.report("sim", answers, judge(answers), 0))
        assert "9.7 for the cluster" in one
        assert f"{nines(code.pack_loss)} for a pack of class standard" in one
        two = status_screen.of_shards("sim", {0: answers, 1: answers}, judge(answers), 0)
        assert "9.4 for the cluster" in str(two)
        assert durability.of_shards([answers, []]) is None

        p.world.crash("chunkserver-1")
        await p.world.clock.sleep(15)
        degraded = durability.of_shards([await ask()])
        assert degraded.needs_replacement
        assert [(code.pieces, nines(code.pack_loss)) for code in degraded.codes] == [(3, 5.1)]

    sim_packs.simulate(tmp_path, 4, scenario, masters=3)


@pytest.mark.long
@pytest.mark.parametrize("name", [n for n, one in DIRECTED.items() if one.area == "durability"])
def test_a_directed_mutant_is_found(name, tmp_path):
    with Taps() as taps:
        DIRECTED[name].plant(taps)
        with pytest.raises((AssertionError, ExceptionGroup)) as caught:
            globals()[DIRECTED[name].test](tmp_path)
    assert ExceptionGroup("", [caught.value]).subgroup(AssertionError)
