"""Changes that were answered here and that no master takes."""

from pathlib import Path

import pytest

from dfs.client.masters.leader import Leader
from dfs.errors import Code, Failure
from dfs.messages.metadata import SubmitDone
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import simulate
from tests.support.sim_files import exists, make, mkdir


def test_changes_that_no_master_takes_are_gone_where_they_were_made_as_well(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, expected_logs: ExpectedLogs
) -> None:
    """As when all masters have another key for a while."""
    expected_logs("lost|no master takes|is silent|ended")
    original = Leader.ask
    refusing = list[str]()

    async def ask(leader: Leader, make_message: object, *rest: object, **more: object) -> object:
        if refusing and isinstance(make_message(), SubmitDone):  # type: ignore[operator]
            raise Failure(Code.UNAUTHENTICATED, refusing.pop())
        return await original(leader, make_message, *rest, **more)  # type: ignore[arg-type]

    monkeypatch.setattr(Leader, "ask", ask)

    async def scenario(cluster: SimCluster) -> None:
        clock = cluster.world.clock
        async with cluster.client("a", sync=False) as one, cluster.client("b", sync=False) as two:
            directory = await mkdir(two, b"d")
            await clock.sleep(1)
            await make(two, b"first", directory)
            await two.commit()
            refusing.append("it has another cluster key")
            await make(two, b"x", directory)
            with pytest.raises(Failure):
                await two.commit()
            assert not await exists(two, b"x", directory)
            assert not await exists(one, b"x", directory)
            await make(two, b"y", directory)
            assert await exists(one, b"y", directory)

    simulate(tmp_path, scenario)
