#!/usr/bin/env python3
"""The speed of a busy database through 48 hourly snapshots, beside that under daily ones.

    hourly.py [--hours 48] [--hour-s 2.5] [--mib 32] [--work DIR]

Each variant has a real cluster and a mount. SQLite updates random rows there, with a synced commit
for each (WAL). The variants take turns hour by hour, so other load on the machine hits both. The
script takes and removes the snapshots as the schedules would, while the database works.

Time is compressed, by default 1,440 times, and that distorts:

- A snapshot has a fixed cost: the pause, and a copy for the first write to each 64 KiB block. Here
  it falls on seconds, so the measured ratio is far too low for a database of this size. It is more
  like that of one which is as many times larger. The last line spreads the lost time over real
  hours. That is too kind if a short hour does not reach most blocks, or the database is larger.
- A real hour changes more blocks, so a snapshot holds more: at most the size of the database.
- Replicas are deleted a minute late, which is many hours here. So a run of over a day waits for
  that before it measures the space. Old chunks have less time to be packed.
- Work that a cluster does in the background may fall into the other variant's turn.
"""

import argparse
import signal
import sqlite3
import statistics
import sys
import tempfile
import time
from contextlib import ExitStack, closing
from pathlib import Path
from random import Random

import trio
from directory import local
from namespace import connected

from dfs.admin import reserves
from dfs.client import Client, snapshots
from dfs.config import MasterLimits
from dfs.messages.cluster import ClusterStatus, GetClusterStatus
from dfs.messages.snapshots import Snapshot

ROW_BYTES, DAY_HOURS, DAYS_KEPT, GOAL = 1000, 24, 7, 0.8
REPORTED_S = 10.0  # until the leader knows what the disks hold


class Variant:
    """A cluster with a database, which gets a snapshot every so many hours."""

    def __init__(self, stack: ExitStack, base: Path, every_hours: int, mib: int) -> None:
        self.name, self.root, self.every_hours = base.name, base / "root", every_hours
        self.rows, self.random = (mib << 20) // ROW_BYTES, Random(1)
        self.commits, self.busy_s, self.is_working = 0, 0.0, False
        self.kept: dict[int, Snapshot] = {}  # by hour
        self.pauses_s: list[float] = []  # the longest commit while each snapshot was taken
        self.longest_s: list[float] = []  # the longest commit of each hour
        base.mkdir()
        stack.callback(local, self.root, "down", "--force", "--purge", "--yes")
        local(self.root, "up", "--mount", str(base / "mnt"))
        opened = sqlite3.connect(base / "mnt/db", isolation_level=None, check_same_thread=False)
        self.database = stack.enter_context(closing(opened))
        self.database.executescript(f"""
            create table t (id integer primary key, data);
            with recursive n(i) as (select 0 union all select i + 1 from n limit {self.rows})
                insert into t select i, randomblob({ROW_BYTES}) from n;
            pragma journal_mode = wal;
            pragma synchronous = full;
        """)

    def work(self, spans: list[tuple[float, float]]) -> None:
        while self.is_working:
            began, row = time.monotonic(), self.random.randrange(self.rows)
            self.database.execute(
                "update t set data = randomblob(?) where id = ?", (ROW_BYTES, row)
            )
            spans.append((began, time.monotonic() - began))

    async def pass_hour(self, client: Client, hour: int, hour_s: float) -> None:
        spans, taken_at, self.is_working = list[tuple[float, float]](), 0.0, True
        ends_at = trio.current_time() + hour_s
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.to_thread.run_sync, self.work, spans)
            try:
                if hour % self.every_hours == 0:
                    taken = (await snapshots.create(client, b"%d" % hour)).snapshot
                    assert taken is not None
                    self.kept[hour], taken_at = taken, time.monotonic()
                    old = hour - DAY_HOURS * (1 if hour % DAY_HOURS else DAYS_KEPT)
                    if old in self.kept:
                        await snapshots.remove(client, self.kept.pop(old))
                await trio.sleep_until(ends_at)
            finally:
                self.is_working = False
        self.commits += len(spans)
        self.busy_s += sum(took_s for _, took_s in spans)
        self.longest_s.append(max(took_s for _, took_s in spans))
        if during := [took_s for began, took_s in spans if began < taken_at]:
            self.pauses_s.append(max(during))

    @property
    def rate(self) -> float:
        return self.commits / self.busy_s

    async def report(self, client: Client) -> None:
        held_mib = await held_bytes(client) / 2**20
        print(f"{self.name}: {self.rate:.0f} commits/s")
        print(
            f"  the database and {len(self.kept)} snapshots take {held_mib:.1f} MiB for each copy"
        )
        for what, times in (("during a snapshot", self.pauses_s), ("of an hour", self.longest_s)):
            median_ms, worst_ms = statistics.median(times) * 1e3, max(times) * 1e3
            print(f"  longest commit {what}: median {median_ms:.0f} ms, worst {worst_ms:.0f} ms")


async def held_bytes(client: Client) -> int:
    """What the chunkservers store, for one copy."""
    status = await client.cluster_call(GetClusterStatus(), ClusterStatus)
    return (reserves.space(status).held_bytes or 0) // status.copies


async def measure(daily: Variant, hourly: Variant, hours: int, hour_s: float) -> None:
    async with connected(daily.root) as first, connected(hourly.root) as second:
        both = (daily, first), (hourly, second)
        for _, client in both:
            for schedule in (await snapshots.listed(client)).schedules:
                await snapshots.schedule(client, schedule.every_s, 0)
        for hour in range(hours):
            for variant, client in both:
                await variant.pass_hour(client, hour, hour_s)
        await trio.sleep(REPORTED_S + MasterLimits().deletion_grace_s * (hours > DAY_HOURS))
        for variant, client in both:
            await variant.report(client)
    ratio = hourly.rate / daily.rate
    lost_s = (1 - ratio) * hourly.busy_s / hours
    print(f"hourly / daily, measured with hours of {hour_s:g} s: {ratio:.2f} (the goal is {GOAL})")
    print(f"an hour loses {lost_s:.2f} s; extrapolated to real hours: {1 - lost_s / 3600:.4f}")


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--hours", type=int, default=48, help="default: %(default)s")
    parser.add_argument("--hour-s", type=float, default=2.5, help="default: %(default)s")
    parser.add_argument("--mib", type=int, default=32, help="of the database; default: %(default)s")
    parser.add_argument("--work", type=Path, help="where the clusters keep their data")
    chosen = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))  # and take all down
    with ExitStack() as stack:
        work = stack.enter_context(
            tempfile.TemporaryDirectory(prefix="dfs-hourly-", dir=chosen.work)
        )
        daily = Variant(stack, Path(work).resolve() / "daily", DAY_HOURS, chosen.mib)
        hourly = Variant(stack, Path(work).resolve() / "hourly", 1, chosen.mib)
        trio.run(measure, daily, hourly, chosen.hours, chosen.hour_s)


if __name__ == "__main__":
    main()
