"""The trash of release 0.3.0 opens in this one."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from master.state.trash import LEAST_REMOVED_NS
from tests.support.mounted_trash import described, dfs, until_kept
from tests.support.upgrades import stop_and_upgrade
from tests.whole.earlier import Cluster, source_of

pytestmark = [
    pytest.mark.mount,
    pytest.mark.xdist_group("release 0.3.0"),  # which is then built once
    pytest.mark.timeout(900),
]

TREE = "mkdir -p $0/sub && cd $0 && seq 30000 >a && ln a sub/link && echo 1 | tee b c sub/d"


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    made = Cluster(tmp_path)
    yield made
    made.source = None
    made("down", "--force", "--purge", "--yes")


@pytest.mark.long(covered_by=("stored/test_versions.py", "master/state/test_trash_trees.py"))
def test_trees_come_back_whichever_release_has_removed_them(
    cluster: Cluster, tmp_path: Path
) -> None:
    cluster.source, mount, trees = source_of("07e69c4f", tmp_path / "earlier"), cluster.mount, {}

    def run(line: str, name: str) -> None:
        subprocess.run(["sh", "-c", line, name], cwd=mount, check=True, stdout=subprocess.DEVNULL)

    def remove(name: str) -> None:
        trees[name] = described(mount / name)
        run("rm -r $0", name)

    cluster.ok("up", "--masters", 1, "--chunkservers", 1, "--mount", mount)
    for name in ("before", "after", "churn"):
        run(TREE, name)
    until_kept(cluster, mount, LEAST_REMOVED_NS)
    remove("before")
    run("sed -i s/1/2/ $0/c", "churn")

    stop_and_upgrade(cluster)
    run("echo new >$0/sub/new", "after")
    remove("after")
    for name, tree in trees.items():
        dfs(cluster, "trash", "restore", f"/{name}")
        assert described(mount / name) == tree
    assert "replaced" in dfs(cluster, "versions", "/churn/c")
    dfs(cluster, "fsck")
