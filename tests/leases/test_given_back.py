"""What is kept of a file that was given back."""

from pathlib import Path

import pytest
import trio

from dfs.client import open_client
from dfs.messages.common import ROOT
from dfs.messages.operations import MakeLink, SetAttributes
from dfs.runtime import Env
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import SimCluster
from tests.support import scenarios
from tests.support.scenarios import read_file, simulate, write_file
from tests.support.sim_files import make, mkdir
from tests.support.sim_leases import FewLeases


@pytest.mark.parametrize("chmod", ["two", "itself", "link"])
def test_who_has_given_a_file_back_does_not_keep_what_a_dying_writer_has_synced(
    tmp_path: Path, expected_logs: ExpectedLogs, chmod: str
) -> None:
    """His commit has come to no master: fdatasync waits for none where only times change."""
    expected_logs(".")
    length = 100_000

    async def scenario(cluster: SimCluster) -> None:
        async with (
            cluster.client("a", sync=chmod != "two") as one,
            cluster.client("b", sync=False) as two,
        ):
            await cluster.until_registered(one, 3)
            inode = await write_file(one, b"f", b"o" * length, sync=True)
            await one.commit()
            assert len(await read_file(one, b"f")) == length
            written = trio.Event()
            if chmod == "link":
                await one.perform(MakeLink(inode, one.root_inode, b"g", ROOT))
            else:
                by = two if chmod == "two" else one
                await by.set_attributes(SetAttributes(inode, ROOT, mode=0o600))

            async def work(
                env: Env, task_status: trio.TaskStatus[str] = trio.TASK_STATUS_IGNORED
            ) -> None:
                config = cluster.client_config()
                async with open_client(env, config, "w", sync=False) as writer:
                    task_status.started("")
                    file = await writer.open_file(inode, ROOT, write=True)
                    await file.write(0, b"n" * length)
                    await file.sync(only_data=True)
                    written.set()
                    await trio.sleep_forever()

            await cluster.world.start("w", work)
            await written.wait()
            cluster.world.crash("w")
            await cluster.world.clock.sleep(12)
            assert await read_file(two, b"f") == b"n" * length
            assert await read_file(one, b"f") == b"n" * length

    simulate(tmp_path, scenario)


def test_who_is_idle_gives_back_what_others_need(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The leader gives so many leases in all, and a client keeps more than that."""
    monkeypatch.setattr(scenarios, "SimCluster", FewLeases)

    async def scenario(cluster: SimCluster) -> None:
        clock = cluster.world.clock
        async with cluster.client("a", sync=False) as one, cluster.client("b", sync=False) as two:
            here, there = await mkdir(one, b"here"), await mkdir(one, b"there")
            for number in range(60):
                await make(one, b"%d" % number, here)
            theirs = [await make(one, b"%d" % number, there) for number in range(10)]
            await one.read_directory(here, 0, 100)
            with clock.move_on_after(10) as scope:
                while not all(map(two.shared.leases.knows, theirs)):
                    await clock.sleep(0.5)
                    for inode in theirs:
                        await two.attributes(inode)
            assert not scope.cancelled_caught

    simulate(tmp_path, scenario)
