"""Tiers on whole simulated clusters: what goes where, and what stays where it is."""

import pytest

from dfs.messages.cluster import ServerMode, SetServerMode
from master.state import queries
from tests.support.scenarios import content
from tests.support.sim_packs import Packs, simulate

GIB = 1 << 30


def cold(*servers: int) -> dict[int, str]:
    return dict.fromkeys(servers, "cold")


async def one_pack(p: Packs, **fields) -> list[int]:
    """Returns its servers."""
    await p.change(**fields)
    await p.write(b"f", content(1, 100_000))
    await p.apply()
    return p.servers(p.packs()[0])


def fill(p: Packs, server: int) -> None:
    """Leave the server a small disk, of which its reserves take a good part."""
    p.world.disk(f"chunkserver-{server}").capacity_bytes = 2 * GIB


def test_files_keep_off_a_tier_until_it_is_needed_and_df_counts_it(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        for n in range(4):
            await p.write(b"%d" % n, b"data")
        await p.client.sync_all()
        assert sorted(queries.held(p.tables)) == [1, 2, 3]
        servers = p.cluster.leadership().chunkservers
        free_bytes = sum(live.free_bytes for live in servers.alive())
        assert servers.space()[1] == pytest.approx(free_bytes / 3, rel=0.01)
        await p.client.cluster_call(SetServerMode(1, ServerMode.DRAINING))
        await p.until(lambda: sorted(queries.held(p.tables)) == [2, 3, 4])

    simulate(tmp_path, 4, scenario, tiers=cold(4))


def test_a_code_is_not_refused_while_a_server_has_yet_to_report(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        servers, clock = p.cluster.leadership().chunkservers, p.world.clock
        servers._awaited_since = servers._now()  # as just after an election
        late = servers.connected(4)
        late.reported, late.answers_from = False, servers._now() + 0.5
        began = clock.monotonic()
        await p.change(k=2, m=2)
        assert clock.monotonic() - began >= 0.5

    simulate(tmp_path, 4, scenario)


def test_a_replicated_body_is_repaired_in_its_tier(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        first, *_ = await one_pack(p, tier="cold")
        body = p.packs()[0].body
        fill(p, ({2, 3, 4, 5} - set(p.servers(p.packs()[0]))).pop())
        await p.world.clock.sleep(2)
        await p.client.cluster_call(SetServerMode(first, ServerMode.DRAINING))
        await p.until(lambda: first not in queries.held(p.tables))
        assert sorted(p.servers(p.packs()[0])) == sorted({2, 3, 4, 5} - {first})
        assert p.packs()[0].body == body

    simulate(tmp_path, 5, scenario, tiers=cold(2, 3, 4, 5))


def test_rebalancing_moves_a_piece_within_its_tier(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        first, *_ = await one_pack(p, k=2, m=2, tier="cold")
        number = p.packs()[0].body.number
        fill(p, first)
        await p.until(lambda: first not in p.servers(p.packs()[0]))
        assert set(p.servers(p.packs()[0])) == {2, 3, 4, 5, 6} - {first}
        assert p.packs()[0].body.number == number  # it was not rewritten

    simulate(tmp_path, 6, scenario, tiers=cold(2, 3, 4, 5, 6))


def test_pieces_leave_drained_disks(tmp_path) -> None:
    """First to the server's other disk, and then to another server."""

    async def scenario(p: Packs) -> None:
        server, *_ = await one_pack(p, k=2, m=2)
        piece = p.packs()[0].body.handles[0]
        store = p.cluster.storing[f"chunkserver-{server}"].store
        first = store.find(piece).directory.path
        await p.client.cluster_call(SetServerMode(server, ServerMode.DRAINING, first))
        await p.until(lambda: store.find(piece).directory.path != first)
        second = store.find(piece).directory.path
        await p.client.cluster_call(SetServerMode(server, ServerMode.DRAINING, second))
        await p.until(lambda: not store.handles())
        assert len(set(p.servers(p.packs()[0])) - {server}) == 4

    simulate(tmp_path, 5, scenario)
