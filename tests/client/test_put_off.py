"""A change that was put off, in doubt, while its session ended."""

from pathlib import Path

import pytest
import trio

from dfs.errors import Code, Failure
from dfs.messages.common import ROOT, Refused
from dfs.messages.metadata import Submit, Submitted
from dfs.messages.operations import Unlink
from tests.client.scene import Scene, create, play
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import SYNC
from tests.support.sim_leases import let_leader_decide


def test_a_change_in_doubt_is_not_made_again_in_the_next_session(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """It was put off, and the session ended before it was sent again."""
    expected_logs("has expired")
    refused: list[int] = []

    async def scene(s: Scene) -> None:
        def put_off(_: str, message: object) -> Submitted | None:
            if not isinstance(message, Submit) or s.doors.lost or refused:
                return None
            refused.append(message.session)
            return Submitted((Refused(int(Code.UNAVAILABLE), 5, "not now", ""),))

        async with s.command() as client, s.command("other") as other:
            await (await create(client)).close()
            await client.commit()
            let_leader_decide(client)
            name, root = b"file", client.root_inode
            s.doors.lost.append(Failure(Code.OUTCOME_UNKNOWN, "stepped down"))
            s.doors.fault = put_off

            async def remove() -> None:
                with pytest.raises(Failure) as caught:
                    await client.perform(Unlink(root, name, ROOT))
                assert caught.value.code is Code.NO_SESSION

            async with trio.open_nursery() as nursery:
                nursery.start_soon(remove)
                while not refused:
                    await s.clock.sleep(0.0001)
                await s.clock.sleep(0.001)
                sessions = client.shared.sessions
                sessions.lose(sessions.current)  # as any other request would find out
            await (await create(other, exclusive=True)).close()
            await other.lookup(root, name)

    play(tmp_path, scene, knobs=SYNC)
