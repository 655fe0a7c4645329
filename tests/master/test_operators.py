"""What the leader tells operators: of drains, and of servers that are away."""

from pathlib import Path

from master.state.recovery import RECOVERING_KEY, Recovering
from master.tables import SETTINGS
from tests.master.chunks.fake_servers import FakeCluster, FakeWriter
from tests.support.fake_repair import (
    DRAINING,
    MAINTENANCE,
    set_mode,
    simulate,
    simulate_disks,
    status,
)


def test_a_drained_disk_whose_server_is_away_is_not_said_to_be_empty(tmp_path: Path) -> None:
    """Nor before the server has registered with a new leader."""

    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        await writer.make(20)
        mine = cluster.servers[1].replicas
        for replica in mine.values():
            replica.disk = "/b"
        await set_mode(writer, 1, MAINTENANCE)  # nothing moves
        await set_mode(writer, 1, DRAINING, "/b")
        cluster.kill(1)
        await cluster.world.clock.sleep(10)
        told = (await status(writer)).servers[-1]
        assert (told.disk, told.unseen, told.replicas) == ("/b", True, len(mine))
        cluster.world.crash("master-1")
        cluster.world.restart("master-1")
        told = (await status(writer)).servers[-1]
        assert (told.disk, told.unseen, told.replicas) == ("/b", True, len(mine))

    simulate_disks(tmp_path, scenario)


def test_what_dead_servers_hold_is_told_while_a_recovery_keeps_repair_from_looking(
    tmp_path: Path,
) -> None:
    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        await writer.make(10)
        state = Recovering(1, 0, "a dump").encode()
        leader = cluster.leader()
        assert leader is not None
        leader.tables.put(SETTINGS, RECOVERING_KEY, state)
        await leader.raft.flush_applied()
        cluster.kill(1)
        cluster.world.restart("master-1")
        await cluster.world.clock.sleep(10)
        (told,) = (await status(writer)).servers
        assert (told.server, told.replicas) == (1, 10)

    simulate(tmp_path, scenario, "aaa")
