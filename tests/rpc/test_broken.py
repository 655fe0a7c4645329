"""Connections that end in the middle of something."""

import math
import socket

import pytest
import trio
import trio.testing

from dfs.errors import Code, Failure
from dfs.runtime.real.network import RealStream
from tests.rpc.stage import SOON_S, Ask, Stage, meeting, real_stage


def test_a_connection_that_breaks_while_late_calls_are_called_off_ends_quietly() -> None:
    """Two are late at once; telling the peer of the first shows that nothing can be sent."""

    async def main(stage: Stage) -> None:
        failures: list[Code] = []
        async with meeting(stage, {}) as met:
            stream, _ = await met.intruder()  # who neither answers nor minds the end
            connection = met.accepted[0]

            async def ask() -> None:
                with pytest.raises(Failure) as caught:
                    await connection.call(Ask(1), timeout_s=SOON_S)
                failures.append(caught.value.code)

            async with trio.open_nursery() as nursery:
                nursery.start_soon(ask)
                nursery.start_soon(ask)
                await trio.testing.wait_all_tasks_blocked()
                assert isinstance(connection._stream, RealStream)
                connection._stream._socket.shutdown(socket.SHUT_WR)
                connection._expire(math.inf)
            assert sorted(failures) == sorted([Code.TIMEOUT, Code.CONNECTION_LOST])
            assert connection.closed.is_set()
            stream.close()

    real_stage().run(main)
