"""The disks in `dfs usage`, on a real cluster. `tests/master/usage` has the rules of the parts."""

import os

from tests.cli.conftest import Dfs


def test_the_parts_add_up_to_the_disks(dfs: Dfs) -> None:
    before = dfs.json("usage")["disks"]
    dfs.write(":/file", os.urandom(300_000))
    disks = dfs.json("usage")["disks"]
    assert list(disks["parts"]) == ["live", "trash", "snapshots", "dead", "waiting", "overhead"]
    assert disks["counted_ns"] > before["counted_ns"]
    assert disks["parts"]["live"] >= 3 * 300_000
    assert disks["held_bytes"] == sum(disks["parts"].values())
    assert disks["held_bytes"] == sum(one["bytes"] for one in disks["kinds"])
    beside = (disks[f"{name}_bytes"] for name in ("other", "reserve", "free"))
    assert disks["held_bytes"] + sum(beside) == disks["total_bytes"]
    assert (disks["uncounted"], disks["estimated"]) == ([], 0)
    lines = dfs.ok("usage")
    assert any(line.startswith("dead parts") for line in lines)
    assert any(line.startswith("The count of the disks began") for line in lines)
