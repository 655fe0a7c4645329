"""Looking who serves at an address, and the room that there always is for masters."""

import logging

import pytest

from dfs.errors import Code, Failure
from dfs.net.rpc import Connection, Endpoint, Handlers, Identity, connect, meet
from tests.conftest import ExpectedLogs
from tests.rpc.stage import LIMITS, OTHER_KEY, SOON_S, Ask, Meeting, Stage, Told, limits, meeting

HANDLERS: Handlers = {Ask: lambda request: Told(request.message.number)}


def test_a_visit_tells_who_is_there_and_leaves_no_line(
    stage: Stage, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO, "dfs.net.rpc")

    async def main(stage: Stage) -> None:
        async with meeting(stage, HANDLERS) as met:
            found = await meet(stage.client_endpoint(), met.address)
            assert found == Identity("master", 1, "master:1")
            await met.left.wait()
            assert not [r for r in caplog.records if "lost" in r.getMessage()]

            talker = await met.connect()
            await talker.call(Ask(1), timeout_s=SOON_S)
            met.left = type(met.left)()
            talker.close()
            await met.left.wait()
            assert [r for r in caplog.records if "lost client-7" in r.getMessage()]

    stage.run(main)


def test_a_visit_to_a_stranger_fails(stage: Stage) -> None:
    async def main(stage: Stage) -> None:
        async with meeting(stage, HANDLERS) as met:
            with pytest.raises(Failure) as caught:
                await meet(stage.client_endpoint(key=OTHER_KEY), met.address)
            assert caught.value.code is Code.UNAUTHENTICATED

    stage.run(main)


async def as_master(stage: Stage, met: Meeting) -> Connection:
    endpoint = Endpoint(
        stage.client, stage.client_endpoint().key, Identity("master", 2, ""), LIMITS
    )
    return await connect(endpoint, met.address, met.nursery)


def test_a_full_server_takes_masters_all_the_same(stage: Stage) -> None:
    """A leader with many clients would otherwise look out of reach."""

    async def main(stage: Stage) -> None:
        async with meeting(stage, HANDLERS, limits(max_connections=1)) as met:
            await met.connect()
            with pytest.raises(Failure) as caught:
                await met.connect()
            assert caught.value.retryable
            answer = await (await as_master(stage, met)).call(Ask(5), timeout_s=SOON_S)
            assert answer.message == Told(5)

    stage.run(main)


@pytest.fixture(autouse=True)
def _lines_are_expected(expected_logs: ExpectedLogs) -> None:
    expected_logs("master-1: refused")
