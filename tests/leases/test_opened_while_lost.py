"""A file without a name that is opened while the session of its client is lost."""

from pathlib import Path

import pytest

from dfs.client.file.open_file import OpenFile
from dfs.messages.common import ROOT
from dfs.messages.operations import Unlink
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import simulate, write_file


@pytest.mark.parametrize("twice", [False, True])
def test_a_file_opened_while_a_session_is_lost_stays_as_long_as_it_is_open(
    tmp_path: Path, expected_logs: ExpectedLogs, *, twice: bool
) -> None:
    """`twice`: another program opens it in the new session meanwhile, and closes it."""
    expected_logs("lost|has expired|is silent|ended")

    async def scenario(cluster: SimCluster) -> None:
        clock = cluster.world.clock
        async with cluster.client("a", sync=False) as one, cluster.client("b", sync=False) as two:
            await cluster.until_registered(one, 3)
            inode = await write_file(one, b"f", b"data", sync=True)
            keeps = await one.open_file(inode, ROOT, write=False)
            await one.perform(Unlink(one.root_inode, b"f", ROOT))
            session, lost = two.shared.sessions, list[int]()
            others: list[OpenFile] = []
            open_inode = session.open_inode

            async def open_and_lose(inode: int) -> bool:
                """The leader has been told, and then somebody hears that the session is over."""
                told = await open_inode(inode)
                if not lost:
                    lost.append(session.id)
                    session.lose(session.current)
                    if twice:
                        others.append(await two.open_file(inode, ROOT, write=False))
                return told

            session.open_inode = open_and_lose  # type: ignore[method-assign]
            opened = await two.open_file(inode, ROOT, write=False)
            await clock.sleep(3)
            await keeps.close()
            for other in others:
                await other.close()
            await clock.sleep(15)  # the old session has ended, too
            assert await opened.read(0, 4) == b"data"
            await opened.close()

    simulate(tmp_path, scenario)
