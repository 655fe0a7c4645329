"""Size, mode and times that fsync has acknowledged survive the crash of the client."""

from collections.abc import Sequence
from functools import partial
from pathlib import Path

import pytest
import trio

from dfs.client import Client, OpenFile
from dfs.messages.common import ROOT, Attributes, Credentials
from dfs.messages.operations import Create, SetAttributes
from dfs.runtime import Env
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import simulate

USER = Credentials(1000, 1000)
LONG_AGO_NS = 10**18
CHANGES = {
    "utime": {"mtime_ns": LONG_AGO_NS},
    "touch": {"mtime_now": True},
    "chmod": {"mode": 0o640},
    "setuid": {"mode": 0o4755},
    "chown": {"uid": 7},
}
STEPS = ("append", "append as a user", "overwrite", "fsync", "fdatasync", *CHANGES)
OFTEN = ("append", "fsync") * 4  # makes a file open-ended


async def take(step: str, client: Client, file: OpenFile) -> None:
    if step in CHANGES:
        await client.set_attributes(SetAttributes(file.inode, ROOT, **CHANGES[step]))
    elif step.endswith("sync"):
        await file.sync(only_data=step == "fdatasync")
    elif step == "overwrite":
        await file.write(10, b"over")
    else:
        await file.append(b"record", ROOT if step == "append" else USER)


def check(tmp_path: Path, stories: Sequence[Sequence[str]], also_killed: str = "") -> None:
    """Each story is played on a file of its own, and ends with fsync."""
    synced: list[Attributes] = []

    async def write(cluster: SimCluster, env: Env, task_status: trio.TaskStatus[None]) -> None:
        async with cluster.client("writer", sync=False) as client:
            async with trio.open_nursery() as nursery:
                for number, story in enumerate(stories):
                    nursery.start_soon(play, client, b"%d" % number, story)
            task_status.started()
            await trio.sleep_forever()

    async def play(client: Client, name: bytes, story: Sequence[str]) -> None:
        file = await client.create_file(Create(client.root_inode, name, 0o666, True, ROOT))
        await file.write(0, bytes(20_000))
        for step in (*story, "fsync"):
            await take(step, client, file)
        synced.append(await client.attributes(file.inode))

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("reader") as reader:
            await cluster.until_registered(reader, 3)
            await cluster.world.start("writer", partial(write, cluster))
            for name in filter(None, ("writer", also_killed)):
                cluster.world.crash(name)
            assert len(synced) == len(stories)
            for before in synced:
                assert shown(await reader.attributes(before.inode)) == shown(before)

    simulate(tmp_path, scenario)


def shown(row: Attributes) -> tuple[int, ...]:
    return row.size_bytes, row.mode, row.uid, row.mtime_ns, row.ctime_ns


@pytest.mark.three_masters
def test_a_time_or_set_id_bits_that_were_set(tmp_path: Path, expected_logs: ExpectedLogs) -> None:
    expected_logs("")
    stories = [(*OFTEN, "append", change) for change in ("utime", "touch", "setuid")]
    check(tmp_path, [*stories, ("setuid", *OFTEN), ("setuid", *OFTEN, "append", "utime")])
