"""What happens in a year to a cluster on six machines, while programs write and verify."""

import subprocess
from pathlib import Path

import pytest

from tests.packaging import machines
from tests.support.packages import ROOT, is_possible
from tests.whole.earlier import source_of

EARLIER = "d6973cec"  # 0.20.0

pytestmark = [
    pytest.mark.long(needs="containers with systemd"),
    pytest.mark.mount,
    pytest.mark.alone,
    pytest.mark.timeout(3600),
]


def packed(source: Path, directory: Path) -> Path:
    directory.mkdir()
    subprocess.run([str(source / "packaging" / "build"), str(directory)], check=True)
    return next(directory.glob("dfs_*.deb"))


def test_programs_go_on_for_a_year(tmp_path: Path) -> None:
    if not (is_possible() and machines.can_boot()):
        pytest.skip("needs root on Debian, its packages, overlay mounts, systemd and cgroup2")
    earlier = packed(source_of(EARLIER, tmp_path / "source"), tmp_path / "earlier")
    later = packed(ROOT, tmp_path / "later")
    machines.play("tests.packaging.year", earlier, later)
