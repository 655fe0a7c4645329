"""Sessions that have begun, or ended, when the answer does not reach their client."""

import math
from pathlib import Path
from typing import Any

import pytest
import trio

from master.clients.requests import Clients
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import simulate
from tests.support.sim_files import make, mkdir


@pytest.mark.three_masters
def test_a_new_leader_does_not_wait_for_sessions_that_the_old_one_was_just_opening(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, expected_logs: ExpectedLogs
) -> None:
    expected_logs("chunkserver-")
    opened, original = trio.Event(), Clients._open_session

    async def open_session(clients: Clients, request: Any) -> Any:
        answer = await original(clients, request)
        if request.message.client == "c" and not opened.is_set():
            opened.set()
            await trio.sleep_forever()  # the leader dies before it says so
        return answer

    monkeypatch.setattr(Clients, "_open_session", open_session)

    async def scenario(cluster: SimCluster) -> None:
        clock = cluster.world.clock
        async with cluster.client("a", sync=False) as one:
            directory = await mkdir(one, b"d")

            async def look() -> None:
                async with cluster.client("c", sync=False) as three:
                    await three.attributes(directory)

            async with trio.open_nursery() as nursery:
                nursery.start_soon(look)
                await opened.wait()
                cluster.world.crash(cluster.leader())
                began = clock.monotonic()
                await make(one, b"x", directory)
                assert clock.monotonic() - began < 3  # C6

    simulate(tmp_path, scenario)


def test_no_session_is_begun_to_end_one_whose_end_was_not_answered(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Nor is anybody told that it has expired, with all that was open."""
    closed, original = list[int](), Clients._close_session

    async def close_session(clients: Clients, request: Any) -> Any:
        answer = await original(clients, request)
        closed.append(request.message.session)
        if len(closed) == 1:
            request.connection.close()
        return answer

    monkeypatch.setattr(Clients, "_close_session", close_session)

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one:
            async with cluster.client("b", sync=False) as two:
                session = two.session
            assert closed == [session, session]
            assert cluster.leadership().sessions.expired(math.inf) == [one.session]

    simulate(tmp_path, scenario)
