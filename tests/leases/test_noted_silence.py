"""A client whose silence was noted believes nothing before that is taken back."""

from pathlib import Path
from typing import Any

import pytest

from dfs.errors import Code, Failure
from master.raft import RaftNode
from master.state.commands import NoteSilence
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import simulate
from tests.support.sim_files import change_mode, mkdir, mode


@pytest.mark.three_masters
def test_a_new_leader_waits_for_who_came_back_while_the_log_was_full(
    tmp_path: Path, expected_logs: ExpectedLogs, monkeypatch: pytest.MonkeyPatch
) -> None:
    expected_logs("not closed|not kept alive|is silent|has expired")
    original, refused = RaftNode.propose, list[object]()

    async def propose(raft: RaftNode, command: object) -> Any:
        if isinstance(command, NoteSilence) and not command.silent and not refused:
            refused.append(command)
            raise Failure(Code.OVERLOADED, "8192 proposals wait already")
        return await original(raft, command)

    monkeypatch.setattr(RaftNode, "propose", propose)

    async def scenario(cluster: SimCluster) -> None:
        clock, world = cluster.world.clock, cluster.world

        def cut_off() -> None:
            for name in cluster.running:
                world.partition("b", name)

        async with cluster.client("a", sync=False) as one, cluster.client("b", sync=False) as two:
            inode = await mkdir(one, b"d")
            assert await mode(two, inode) == 0o755
            cut_off()
            await change_mode(one, inode, 0o711)  # waits until the silence is noted
            world.heal()
            await clock.sleep(2)
            assert refused
            assert await mode(two, inode) == 0o711
            cut_off()
            world.crash(cluster.leader())
            await change_mode(one, inode, 0o700)
            assert two.shared.leases.attributes(inode) is None  # or it would answer with 0o711
            world.heal()

    simulate(tmp_path, scenario)
