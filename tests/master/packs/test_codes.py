"""Erasure-coded packs on whole simulated clusters: degraded reads, rebuilding, drains."""

import errno
from contextlib import suppress
from dataclasses import replace
from itertools import combinations

import pytest

from dfs.client import classes
from dfs.errors import Failure
from dfs.layout import BLOCK_BYTES
from dfs.messages.cluster import ServerMode, SetServerMode
from master.state import queries
from tests.simulation.cluster import CHUNKS
from tests.support.scenarios import content
from tests.support.short_waits import short_retries, short_wait_for_packing
from tests.support.sim_packs import Packs, simulate

NOISE = "chunkserver-|dfs.client|did not delete"


async def one_pack(p: Packs, k: int = 4, m: int = 2, size: int = 900_000):
    await p.change(k=k, m=m)
    await p.write(b"f", content(1, size))
    await p.apply()
    [pack] = p.packs()
    return pack


def is_whole(p: Packs) -> bool:
    return all(p.cluster.leadership().packs.placing.is_whole(pack.number) for pack in p.packs())


@short_retries
def test_any_m_servers_may_be_away_and_one_more_gives_eio(tmp_path, expected_logs) -> None:
    expected_logs(NOISE)

    async def scenario(p: Packs) -> None:
        await one_pack(p, 3, 2, 200_000)
        assert p.on_disks(of_packs=True) == pytest.approx(200_000 * 5 / 3, rel=0.01)
        for away in combinations(range(1, 6), 2):
            for server in away:
                p.world.isolate(f"chunkserver-{server}")
            await p.check()
            p.world.heal()
        for server in (1, 2, 3):
            p.world.crash(f"chunkserver-{server}")
        with pytest.raises(Failure) as failure:
            await p.check()
        assert failure.value.errno == errno.EIO
        assert (await p.status()).unreadable == 1
        p.world.restart("chunkserver-2")
        await p.check()
        await p.world.clock.sleep(3)
        status = await p.status()
        assert (status.unreadable, status.endangered) == (0, 1)

    simulate(tmp_path, 5, scenario)


def test_the_pieces_of_dead_servers_are_rebuilt_elsewhere(tmp_path, expected_logs) -> None:
    expected_logs(NOISE)

    async def scenario(p: Packs) -> None:
        first = p.servers(await one_pack(p))
        for server in (first[0], first[5]):
            p.world.crash(f"chunkserver-{server}")
        await p.until(lambda: not {first[0], first[5]} & set(p.servers(p.packs()[0])))
        assert len(set(p.servers(p.packs()[0]))) == 6
        for server in first[1:3]:  # so the new pieces are needed
            p.world.crash(f"chunkserver-{server}")

    simulate(tmp_path, 8, scenario)


def test_damage_in_every_piece_is_survived_if_it_is_scattered(tmp_path, expected_logs) -> None:
    expected_logs(NOISE + "|damaged")

    async def scenario(p: Packs) -> None:
        pack = await one_pack(p)
        for piece, (server, handle) in enumerate(
            zip(p.servers(pack), pack.body.handles, strict=True)
        ):
            p.damage(server, handle, piece // 2 * BLOCK_BYTES + 9)
        await p.check()
        await p.until(
            lambda: is_whole(p) and not set(p.packs()[0].body.handles[:4]) & set(pack.body.handles)
        )
        await p.cluster.until_clean()

    simulate(tmp_path, 6, scenario)


@short_retries
def test_status_counts_a_pack_as_unreadable_if_too_few_pieces_have_a_block(
    tmp_path, expected_logs
) -> None:
    expected_logs(NOISE + "|damaged|not rebuilt")

    async def scenario(p: Packs) -> None:
        pack = await one_pack(p, k=2, m=2, size=200_000)
        damaged, _, *away = p.servers(pack)
        p.damage(damaged, pack.body.handles[0], 9)
        for server in away:
            p.world.crash(f"chunkserver-{server}")
        with pytest.raises(Failure):
            await p.check()
        await p.world.clock.sleep(5)
        status = await p.status()
        assert (status.unreadable, status.endangered) == (1, 0)
        p.world.restart(f"chunkserver-{away[0]}")
        await p.check()
        await p.world.clock.sleep(5)
        assert (await p.status()).unreadable == 0

    simulate(tmp_path, 4, scenario)


def test_a_drain_moves_pieces_and_is_refused_if_the_code_would_not_fit(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        first, second, *_ = p.servers(await one_pack(p))
        await p.client.cluster_call(SetServerMode(first, ServerMode.DRAINING))
        await p.until(lambda: first not in queries.held(p.tables))
        with pytest.raises(Failure, match=r"needs 6 chunkservers for 4\+2, and 5 would be left"):
            await p.client.cluster_call(SetServerMode(second, ServerMode.DRAINING))

    simulate(tmp_path, 7, scenario)


def test_a_code_needs_a_machine_for_each_piece(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        with pytest.raises(Failure, match="needs 5 machines"):
            await p.change(k=3, m=2)
        await p.client.cluster_call(SetServerMode(5, ServerMode.DRAINING))
        assert sorted(s % 4 for s in p.servers(await one_pack(p, 2, 2, 200_000))) == [0, 1, 2, 3]
        with pytest.raises(Failure, match=r"needs 4 machines for 2\+2, and 3 would be left"):
            await p.client.cluster_call(SetServerMode(1, ServerMode.DRAINING))
        await p.client.cluster_call(SetServerMode(5, ServerMode.IN_SERVICE))
        await p.client.cluster_call(SetServerMode(1, ServerMode.DRAINING))
        await p.until(lambda: 5 in p.servers(p.packs()[0]))

    simulate(tmp_path, 6, scenario, knobs=replace(CHUNKS, machines=4))


def test_pieces_are_parted_once_their_servers_name_a_machine(tmp_path, expected_logs) -> None:
    expected_logs(NOISE)

    async def scenario(p: Packs) -> None:
        await p.client.cluster_call(SetServerMode(4, ServerMode.MAINTENANCE))
        await one_pack(p, 2, 2, 200_000)
        await p.client.cluster_call(SetServerMode(4, ServerMode.IN_SERVICE))
        p.cluster.knobs = replace(CHUNKS, machines=4)
        for name in ("chunkserver-1", "chunkserver-5"):
            p.world.crash(name, power_loss=False)
            p.world.restart(name)
        await p.until(lambda: sorted(s % 4 for s in p.servers(p.packs()[0])) == [0, 1, 2, 3])

    simulate(tmp_path, 5, scenario)


@short_wait_for_packing
def test_one_machine_name_on_all_servers_does_not_pack_into_one_copy(tmp_path, expected_logs):
    expected_logs(NOISE + "|needs 2 machines")

    async def scenario(p: Packs) -> None:
        await p.change(k=0, m=0)
        await p.write(b"f", content(1, 200_000))
        await name_machines(p, 1)
        with suppress(Failure):
            await classes.freeze(p.client)
            await classes.apply(p.client, None)
        assert [p.servers(pack) for pack in p.packs()] == []
        await name_machines(p, 3)
        await p.apply()
        assert [sorted(p.servers(pack)) for pack in p.packs()] == [[1, 2, 3]]

    async def name_machines(p: Packs, count: int) -> None:
        p.cluster.knobs = replace(CHUNKS, machines=count)
        for server in (1, 2, 3):
            p.world.crash(f"chunkserver-{server}", power_loss=False)
            p.world.restart(f"chunkserver-{server}")
        await p.world.clock.sleep(5)

    simulate(tmp_path, 3, scenario)


def test_auto_codes_from_seven_zones_on_and_replicates_again_for_a_drain(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        pack = await one_pack(p, 0, 0)
        assert (pack.body.k, pack.body.m) == (3, 3)
        drained = p.servers(pack)[:2]
        for server in drained:
            await p.client.cluster_call(SetServerMode(server, ServerMode.DRAINING))
        await p.until(lambda: not set(drained) & set(queries.held(p.tables)))
        assert p.packs()[0].body.m == 0
        for server in drained:
            await p.client.cluster_call(SetServerMode(server, ServerMode.IN_SERVICE))
        await p.use()
        await p.world.clock.sleep(5)
        assert p.packs()[0].body.m == 0
        await p.compact()
        assert p.packs()[0].body.m == 3

    simulate(tmp_path, 7, scenario)


def test_a_new_code_is_applied_and_small_packs_get_as_many_spare_copies(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        await one_pack(p, 0, 0)
        await p.write(b"small", content(2, 20_000))
        await p.apply()
        await p.change(k=2, m=3)
        await p.until(lambda: [len(p.servers(pack)) for pack in p.packs()] == [5, 4])
        assert [pack.body.m for pack in p.packs()] == [3, 0]

    simulate(tmp_path, 5, scenario)


def test_packs_move_to_the_tier_of_their_class(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        assert sorted(p.servers(await one_pack(p, 0, 0))) == [1, 2, 3]
        await p.change(tier="cold")
        await p.until(lambda: sorted(p.servers(p.packs()[0])) == [4, 5, 6])

    simulate(tmp_path, 6, scenario, tiers=dict.fromkeys((4, 5, 6), "cold"))


def test_a_piece_that_opens_unsettled_is_rebuilt(tmp_path, expected_logs) -> None:
    expected_logs("")

    async def scenario(p: Packs) -> None:
        pack = await one_pack(p)
        server, handle = p.servers(pack)[0], pack.body.handles[0]
        p.world.restart(f"chunkserver-{server}")
        await p.world.clock.sleep(3)
        for slot in (0, 1):  # the one that is left is from the piece's creation
            p.world.disk(f"chunkserver-{server}").flip_bit(p.path(server, handle), 512 * slot + 20)
        await p.check()
        await p.until(lambda: handle not in p.packs()[0].body.handles)

    simulate(tmp_path, 7, scenario)
