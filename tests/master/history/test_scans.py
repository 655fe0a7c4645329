"""The leader lists a directory of a snapshot in short steps, whatever other snapshots have."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from dfs.layout import ROOT_INODE
from dfs.messages.common import ROOT
from dfs.messages.operations import Unlink
from dfs.rules.namespace.records import range_of
from dfs.rules.namespace.tables import DENTRIES, Tables
from master.leases import leases, row_replies
from master.state.snapshots import scans
from master.state.snapshots.past import AsOf, Pair
from tests.client.scene import Scene, create, play
from tests.master.state.history_model import Snapshotting
from tests.simulation.taps import Taps
from tests.support.sim_snapshots import take

MANY = 150


def count_reads(taps: Taps, tables: Tables, counts: list[int]) -> None:
    """Add each record that a scan reads to the last count."""

    def scan(original: Any, *arguments: Any) -> Iterator[Pair]:
        for pair in original(*arguments):
            counts[-1] += 1
            yield pair

    taps.around(type(tables), "scan", scan)


def test_names_of_older_and_later_times_are_passed_over_in_steps(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(scans, "PASSED_MAX", 10)
    monkeypatch.setattr(leases, "STEP_S", 0.5)  # longer in all than a client waits in silence
    counts, steps = [0], list[int]()

    def reply(original: Any, *arguments: Any) -> Any:
        counts.append(0)
        try:
            return original(*arguments)
        finally:
            steps.append(counts[-1])

    async def main(s: Scene) -> None:
        await s.clock.sleep(3.0)
        async with s.mount() as client:
            for name in (b"a", *(b"gone%d" % number for number in range(MANY)), b"h", b"z"):
                await (await create(client, name)).close()
            await take(client, b"older")
            for number in range(MANY):
                await client.perform(Unlink(ROOT_INODE, b"gone%d" % number, ROOT))
            root = (await take(client, b"listed")).root
            for number in range(MANY):
                await (await create(client, b"later%d" % number)).close()
        with Taps() as taps:
            count_reads(taps, s.cluster.leading().tables, counts)
            taps.around(row_replies, "reply_with_rows", reply)
            async with s.command("first") as client:
                await client.lookup(root, b"h")
            async with s.command("second") as client:
                page = await client.read_directory(root, 0, 100)
                assert [entry.name for entry in page.entries] == [b".", b"..", b"a", b"h", b"z"]
            async with s.command("third") as client:
                found, ends = await client.entries_after(root, b"", 100, b"")
                assert ([entry.name for entry in found], ends) == ([b"a", b"h", b"z"], True)
        assert 0 < max(steps) < MANY // 2

    play(tmp_path, main)


def test_a_scan_does_not_read_all_records_of_a_name() -> None:
    state, counts = Snapshotting(), [0]
    state.file(b"z")
    for _ in range(30):
        state.file(b"name")
        state.take()
        state.remove(b"name")
    state.check_snapshots()
    with Taps() as taps:
        count_reads(taps, state.tables, counts)
        assert len(list(AsOf(state.tables, 15).scan(DENTRIES, *range_of(ROOT_INODE)))) == 2
    assert counts[0] < 15
