"""The state's level rises once all nodes know the next one; from then on older ones are refused."""

from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from dfs.client.masters import sessions
from dfs.errors import Code, Failure
from dfs.rules.levels import FLOOR, HIGHEST, LEVELS, OURS, Level, Release
from master.clients.requests import Clients
from master.state import queries
from master.state.level import level_of
from tests.master.chunks.fake_servers import FakeCluster
from tests.simulation.world import World

pytestmark = pytest.mark.usefixtures("from_the_floor")
PREVIOUS, TOO_OLD = Release("0.20.0", FLOOR), Release("0.19.0", FLOOR - 3)
LONG_S = 8.0  # the leader looks every second


def simulate(directory: Path, scenario: Callable[[FakeCluster], Awaitable[None]]) -> None:
    """With three masters and two chunkservers, the second of which runs an older release."""
    world = World(1)

    async def main() -> None:
        cluster = FakeCluster(world, directory, "ab", masters=3)
        cluster.servers[2].release = PREVIOUS
        await cluster.start()
        await scenario(cluster)

    world.run(main)


def has_risen(cluster: FakeCluster) -> bool:
    return all(level_of(server.tables) == HIGHEST for server in cluster.running.values())


def test_the_level_waits_for_the_last_server_and_then_keeps_older_ones_out(tmp_path: Path) -> None:
    async def scenario(cluster: FakeCluster) -> None:
        await cluster.world.clock.sleep(LONG_S)
        assert cluster.leadership().upgrade.awaits() == ("chunkserver 2 (0.20.0)",)
        cluster.kill(2)
        await cluster.world.clock.sleep(LONG_S)
        assert cluster.leadership().upgrade.awaits() == ("chunkserver 2 (away)",)
        cluster.servers[2].release = OURS
        await cluster.back(2)
        await cluster.until(lambda: has_risen(cluster))
        assert cluster.leadership().upgrade.awaits() == ()
        assert len({queries.state_digest(s.tables) for s in cluster.running.values()}) == 1
        cluster.kill(1)
        cluster.servers[1].release, cluster.servers[1].registered = PREVIOUS, False
        cluster.restart(1)
        await cluster.world.clock.sleep(LONG_S)
        assert not cluster.servers[1].registered

    simulate(tmp_path, scenario)


def test_processes_from_before_the_previous_release_are_refused(tmp_path, monkeypatch) -> None:
    async def scenario(cluster: FakeCluster) -> None:
        cluster.kill(2)
        cluster.servers[2].release, cluster.servers[2].registered = TOO_OLD, False
        cluster.restart(2)
        await cluster.world.clock.sleep(LONG_S)
        assert not cluster.servers[2].registered
        monkeypatch.setattr(sessions, "OURS", TOO_OLD)
        with pytest.raises(Failure, match=r"runs dfs 0\.19\.0.*install dfs 0\.20\.0 or newer"):
            async with cluster.client():
                pass

    simulate(tmp_path, scenario)


def test_a_client_refuses_a_cluster_below_its_floor(tmp_path, monkeypatch) -> None:
    async def scenario(cluster: FakeCluster) -> None:
        monkeypatch.setattr(sessions, "FLOOR", HIGHEST)
        with pytest.raises(Failure, match="upgrade it first") as caught:
            async with cluster.client():
                pass
        assert caught.value.code is Code.CONFIG

    simulate(tmp_path, scenario)


def test_a_master_that_is_away_keeps_the_level_from_rising(tmp_path: Path) -> None:
    async def scenario(cluster: FakeCluster) -> None:
        (away, *_) = (n for n, s in cluster.running.items() if s is not cluster.leader())
        cluster.world.crash(away)
        cluster.servers[2].release = OURS
        cluster.kill(2)
        await cluster.back(2)
        await cluster.world.clock.sleep(LONG_S)
        assert cluster.leadership().upgrade.awaits() == (f"{away.replace('-', ' ')} (away)",)
        cluster.world.restart(away)
        await cluster.world.clock.sleep(LONG_S)
        assert has_risen(cluster)

    simulate(tmp_path, scenario)


def test_clients_learn_the_level_while_their_session_goes_on(tmp_path: Path) -> None:
    async def scenario(cluster: FakeCluster) -> None:
        async with cluster.client() as client:
            sessions = client.client.shared.sessions
            await cluster.world.clock.sleep(LONG_S)
            assert sessions.level == FLOOR
            cluster.servers[2].release = OURS
            cluster.kill(2)
            await cluster.back(2)
            await cluster.until(lambda: sessions.level == HIGHEST)

    simulate(tmp_path, scenario)


def test_clients_count_for_levels_that_concern_them(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sessions, "OURS", PREVIOUS)
    monkeypatch.setitem(LEVELS, HIGHEST, Level(OURS.version, clients=HIGHEST))

    async def scenario(cluster: FakeCluster) -> None:
        async with cluster.client():
            cluster.servers[2].release = OURS
            cluster.kill(2)
            await cluster.back(2)
            await cluster.world.clock.sleep(LONG_S)
            (awaited,) = cluster.leadership().upgrade.awaits()
            assert awaited.startswith("clients of an older release: 1 ")
            assert level_of(cluster.leader().tables) == FLOOR
        await cluster.until(lambda: has_risen(cluster))
        with pytest.raises(Failure, match=r"runs dfs 0\.20\.0, which is too old") as caught:
            async with cluster.client():
                pass
        assert caught.value.code is Code.CONFIG

    simulate(tmp_path, scenario)


def test_an_older_client_is_refused_if_the_level_rises_while_its_session_begins(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    open_session = Clients._open_session

    async def late(clients: Clients, request):
        await clients._env.clock.sleep(1.5)  # the leader looks at the level meanwhile
        return await open_session(clients, request)

    monkeypatch.setattr(Clients, "_open_session", late)
    monkeypatch.setattr(sessions, "OURS", PREVIOUS)
    monkeypatch.setitem(LEVELS, HIGHEST, Level(OURS.version, clients=HIGHEST))

    async def scenario(cluster: FakeCluster) -> None:
        cluster.servers[2].release = OURS
        cluster.kill(2)
        await cluster.back(2)
        assert not has_risen(cluster)
        with pytest.raises(Failure, match=r"runs dfs 0\.20\.0, which is too old"):
            async with cluster.client():
                pass

    simulate(tmp_path, scenario)


def test_no_level_lets_older_clients_in_again() -> None:
    needed = [level.clients for level in LEVELS.values()]
    assert needed == sorted(needed)
