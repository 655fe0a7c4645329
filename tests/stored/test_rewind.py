"""Rewinding to a snapshot that 0.13.0 has stored."""

import shutil

import pytest

from tests.stored.cluster import SERVERS, SNAPSHOTS, facts, open_archive

pytestmark = [pytest.mark.mount, pytest.mark.timeout(600)]
RELEASE = "d2be394d"


def rewound_facts(top):
    """Without the gateways' records, and the times and links of folders."""
    found = {path: one for path, one in facts(top).items() if not path.startswith(".dfs-s3")}
    folders = (one for one in found.values() if one["mode"].startswith("d"))
    for one in folders:
        del one["mtime_ns"], one["links"]
    return found


@pytest.mark.long(covered_by=("test_versions.py", "rewind/test_bad_day.py"))
def test_a_stored_snapshot_is_reached(cluster):
    mount = cluster.mount
    open_archive(cluster, RELEASE, *SERVERS, "--mount", mount)
    shutil.rmtree(mount / "d")
    (mount / "small").write_text("noise")
    command = "rewind", "/", "--to", SNAPSHOTS[0], "--yes"
    cluster.until(lambda: cluster.attempt(*command).returncode == 0)
    assert rewound_facts(mount) == rewound_facts(mount / ".snapshots" / SNAPSHOTS[0])
    schedules = cluster.json("snapshot", "schedule")
    assert [one["every_s"] for one in schedules] == [86_400]
    cluster.run("fsck", "--deep")
