"""Deleting dumps for space, on a file system that shows freed space late."""

from pathlib import Path
from types import SimpleNamespace

from dfs.config import MasterLimits
from dfs.runtime.real import RealDisk
from master.backup.directory import FREEING_S, Directory


class LateDisk(RealDisk):
    """Like Btrfs between two transactions: deletions do not change `free_bytes`."""

    free_bytes = 0

    def space(self, path):
        return self


def test_no_further_dumps_go_while_freed_space_is_not_shown(tmp_path: Path, expected_logs) -> None:
    expected_logs("the oldest . dumps are deleted")
    (tmp_path / "snapshots").mkdir()
    for day in range(10, 20):
        (tmp_path / f"snapshots/snapshot-202401{day}T000000.000Z.dump").write_bytes(bytes(20))
    disk, now_s = LateDisk(), 0.0
    clock = SimpleNamespace(monotonic=lambda: now_s, wall_ns=lambda: 2**62)
    env = SimpleNamespace(disk=disk, clock=clock, name="master-1")
    files = Directory(env, SimpleNamespace(data_dir=str(tmp_path), limits=MasterLimits()))

    def left_when_shown(free_bytes: int) -> int:
        disk.free_bytes = free_bytes
        files.free_space(100)
        return len(files.dumps())

    assert [left_when_shown(shown) for shown in (70, 70, 110)] == [8, 8, 8]
    assert [left_when_shown(shown) for shown in (90, 90)] == [7, 7]
    now_s += FREEING_S  # others have taken that space
    assert left_when_shown(90) == 6
