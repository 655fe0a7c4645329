"""A user who is not root can work in the local cluster that they have started."""

import os
from pathlib import Path

import pytest

from tests.coherence.checker import Kind
from tests.coherence.cluster import Cluster, Shape, running
from tests.coherence.programs import Limits
from tests.coherence.scenes import records

pytestmark = pytest.mark.mount


@pytest.mark.long(covered_by="local/test_cluster.py::test_a_user_gets_the_root_directory_once")
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can act as another user")
def test_the_checker_finds_the_mutant_which_leaves_the_cluster_to_root(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With the file that records the change of owner, `dfs local up` skips that change."""
    start = Cluster.start

    def start_without_the_change(cluster: Cluster) -> None:
        cluster.local.root.mkdir()
        (cluster.local.root / "owner-is-set").touch()
        start(cluster)

    monkeypatch.setattr(Cluster, "start", start_without_the_change)
    with running(Shape(mounts=2, chunkservers=1, owner=1234), tmp_path) as cluster:
        found = cluster.play(records, Limits(turns=3)).violations
        assert {violation.kind for violation in found} == {Kind.ERROR}
        assert "Permission denied" in found[0].text
        (cluster.local.root / "owner-is-set").unlink()
        cluster.local.uid = cluster.shape.owner
        cluster.local.ok("up")
        assert not cluster.play(records, Limits(turns=3)).violations
