"""The image, the chart and the driver on a real Kubernetes (`story`, `two_shards`).

Its programs have to be on the PATH. `DFS_CSI_SIDECARS` may name a directory with static builds of
csi-provisioner, csi-resizer, csi-snapshotter and snapshot-controller, and with the definitions of
snapshots in `crds/`. Without it volumes are made by hand.
"""

import os
import re
import shutil
from pathlib import Path

import pytest

from dfs import __version__
from tests.kubernetes import local_image
from tests.kubernetes.cluster import PROGRAMS
from tests.kubernetes.images import ROOT, SIDECARS, Builder
from tests.packaging import machines


def require(*programs: str) -> None:
    if not machines.can_boot():
        pytest.skip("needs root, systemd and cgroup2")
    for program in programs:
        if not shutil.which(program):
            pytest.skip(f"{program} is not installed")


def test_the_chart_has_the_version_of_the_release() -> None:
    chart = (ROOT / "packaging/helm/dfs/Chart.yaml").read_text()
    assert re.findall(r"^(?:appV|v)ersion: (.*)", chart, re.MULTILINE) == [__version__] * 2


@pytest.mark.long(needs="kubelet")
@pytest.mark.mount
@pytest.mark.timeout(3600)
def test_the_chart_runs_two_shards(tmp_path: Path) -> None:
    require(*PROGRAMS)
    local_image.pack(tmp_path / "dfs.tar")
    machines.play("tests.kubernetes.two_shards", tmp_path)


@pytest.mark.long(needs="kubelet")
@pytest.mark.mount
@pytest.mark.timeout(3600)
def test_pods_lose_nothing_whatever_is_replaced(tmp_path: Path) -> None:
    require("buildah", "debootstrap", "busybox", *PROGRAMS)
    builder, sidecars = Builder(tmp_path), os.environ.get("DFS_CSI_SIDECARS", "")
    builder.dfs()
    builder.program("pause", Path(str(shutil.which("busybox"))), "sleep", "inf")
    for name in SIDECARS if sidecars else ():
        builder.program(name, Path(sidecars, f"csi-{name}"))
    machines.play("tests.kubernetes.story", builder.archives, sidecars)
