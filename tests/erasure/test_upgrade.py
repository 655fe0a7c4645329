"""Erasure of what 0.12.0, the release before erasures, has stored."""

import pytest

from tests.erasure.searching import holders
from tests.support.upgrades import masters_agree, stop_and_upgrade
from tests.whole.earlier import Cluster, source_of

pytestmark = [pytest.mark.mount, pytest.mark.timeout(900)]

RELEASE = "e21d43be"
SECRET = "zqxjksecret"


@pytest.mark.long(covered_by=("stored/test_versions.py", "test_rules.py"))
def test_nothing_of_an_old_file_stays_in_snapshots_or_on_disks(tmp_path):
    cluster = Cluster(tmp_path)

    def dfs(*words: str):
        return cluster.dfs("--config", cluster.root / "client.toml", *words)

    erase = "erase", f"/{SECRET}", "--id", "old", "--yes", "--now"
    try:
        cluster.source = source_of(RELEASE, tmp_path / "earlier")
        cluster.ok("up", "--chunkservers", 1, "--mount", cluster.mount)
        (cluster.mount / SECRET).write_text(SECRET * 10_000)
        (cluster.mount / "other").write_text("other")
        assert dfs("snapshot", "create", "one").returncode == 0
        assert len(list((cluster.mount / ".snapshots/one").iterdir())) == 2
        stop_and_upgrade(cluster)
        assert dfs(*erase).returncode == 4
        for directory in ("", ".snapshots/one"):
            assert [path.name for path in (cluster.mount / directory).iterdir()] == ["other"]
        assert dfs("erasure", "old", "--wait").returncode == 0
        cluster.until(lambda: masters_agree(cluster))
        assert not [one for one in holders(SECRET.encode(), cluster.root) if ".log" not in one]
        assert dfs("fsck").returncode == 0
    finally:
        cluster.source = None
        cluster("down", "--force", "--purge", "--yes")
