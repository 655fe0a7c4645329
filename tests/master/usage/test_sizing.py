"""The example of `docs/operate/space.md` on a simulated cluster with the default schedules."""

import re
from dataclasses import replace
from pathlib import Path

import pytest

from dfs.client import snapshots
from dfs.layout import BLOCK_BYTES
from dfs.messages.classes import NEVER
from master.state.commands import KeepLost
from tests.master.usage.disks import counted, parts_of
from tests.simulation.cluster import CHUNKS
from tests.support.scenarios import content
from tests.support.sim_packs import Packs, simulate

PAGE = Path(__file__).parents[3] / "docs/operate/space.md"
GIB = BLOCK_BYTES  # in the simulation
COPIES = 3
DAYS, BUSY_DAYS, WORKING_HOURS = 27, 8, 8
TITLES = {"live": "live data", "trash": "trash", "snapshots": "snapshots", "dead": "dead parts"}
KNOBS = replace(CHUNKS, deletion_grace_s=0.2, clock_doubt_s=0.0, raft_pace=5.0)


def promised_gib(part: str) -> int:
    """Return the last column of the example's table."""
    [found] = re.findall(rf"^\| {part} \|.*\| (\d+) GiB \|$", PAGE.read_text(), re.MULTILINE)
    return int(found)


async def pass_hours(p: Packs, hours: int) -> None:
    """Move the clocks, and wait for the snapshots that this makes due."""
    await p.client.commit()
    # Such a snapshot is due just after the jump.
    soon_ns = p.cluster.leading().raft.clock.now_ns() + (hours * 3600 + 10) * 10**9
    p.world.clock.jump_all_wall_clocks(hours * 3600)
    while True:
        await p.world.clock.sleep(1)
        if all(one.due_ns > soon_ns for one in (await snapshots.listed(p.client)).schedules):
            return


@pytest.mark.long(covered_by="test_disks.py")
def test_history_takes_what_the_manual_says(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        await p.cluster.leading().raft.propose(KeepLost(p.client.root_inode, 30))
        await p.change(after_s=NEVER)  # segments would be larger than the changes of this size
        await p.write(b"database", content(0, 20 * GIB), sync=True)
        for day in range(DAYS):
            if day:
                await p.remove(b"export-%d" % (day - 1))
            await p.write(b"export-%d" % day, content(1 + day, 10 * GIB), sync=True)
            hours = WORKING_HOURS if day >= DAYS - BUSY_DAYS else 0  # earlier ones have expired
            for hour in range(hours):
                data = content(100 * day + hour, GIB)
                await p.overwrite(b"database", hour % 2 * GIB, data)
                await pass_hours(p, 1)
            if day < DAYS - 1:
                await pass_hours(p, 24 - hours)
        await p.world.clock.sleep(1)
        parts = parts_of(await counted(p.client))
        for name, title in TITLES.items():
            assert parts[name] == COPIES * promised_gib(title) * GIB, title

    simulate(tmp_path, 3, scenario, knobs=KNOBS)
