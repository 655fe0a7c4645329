"""The trash of release 0.3.0 opens in this one, and its masters and clients work beside ours."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from master.state.trash import LEAST_REMOVED_NS
from tests.support.mounted_trash import described, dfs, until_kept
from tests.support.upgrades import awaits_only_clients, masters_agree
from tests.whole.earlier import Cluster, source_of

pytestmark = [
    pytest.mark.mount,
    pytest.mark.xdist_group("release 0.3.0"),  # which is then built once
    pytest.mark.timeout(900),
]

TREE = "mkdir -p $0/sub && cd $0 && seq 30000 >a && ln a sub/link && echo 1 | tee b c sub/d"
CHURN = "cd $0 && : >b && sed -i s/1/2/ c && mv c sub/c && touch new && ls >/dev/null && rm new"
NAMES = ("before", "mixed", "mixed-later", "after")


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    made = Cluster(tmp_path)
    yield made
    made.source = None
    made("down", "--force", "--purge", "--yes")


@pytest.mark.long(
    covered_by=(
        "test_upgrade.py::test_one_master_and_one_chunkserver",
        "master/state/test_trash_trees.py",
    )
)
def test_trees_come_back_whichever_release_has_removed_them(
    cluster: Cluster, tmp_path: Path
) -> None:
    earlier, mount, trees = source_of("07e69c4f", tmp_path / "earlier"), cluster.mount, {}

    def run(line: str, name: str) -> None:
        subprocess.run(["sh", "-c", line, name], cwd=mount, check=True, stdout=subprocess.DEVNULL)

    def remove(name: str) -> None:
        trees[name] = described(mount / name)
        run("rm -r $0", name)

    def restore(name: str, source: Path | None) -> None:
        cluster.source = source
        dfs(cluster, "trash", "restore", f"/{name}")
        after = described(mount / name)
        if name == "mixed":  # a leader of 0.3.0 may give directories the time of their removal
            after |= {path: trees[name][path] for path in (Path(), Path("sub"))}
        assert after == trees[name]

    cluster.source = earlier
    cluster.ok("up", "--mount", mount)
    for name in (*NAMES, "churn"):
        run(TREE, name)
    until_kept(cluster, mount, LEAST_REMOVED_NS)
    remove("before")
    for role, id in (("master", 1), ("master", 2), ("mount", 1)):
        cluster.replace(role, id, None)
    run(CHURN, "churn")
    remove("mixed")
    remove("mixed-later")
    restore("mixed", None)
    cluster.until(lambda: masters_agree(cluster))
    cluster.replace("mount", 1, earlier)
    for role, id in (("master", 3), *(("chunkserver", id) for id in (1, 2, 3))):
        cluster.replace(role, id, None)
    cluster.until(lambda: awaits_only_clients(cluster))
    run("echo new >$0/sub/new", "after")
    remove("after")
    restore("after", earlier)
    restore("before", None)
    restore("mixed-later", earlier)
    cluster.source = None
    assert "emptied" in dfs(cluster, "versions", "/churn/b")
    dfs(cluster, "fsck")
