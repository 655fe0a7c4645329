"""Real masters that are gone for ever: the cluster goes on from one of them, or from a dump."""

import json
import os
from pathlib import Path

import pytest

from tests.local.driver import Local
from tests.support.lost_masters import MASTERS, client, go_on, kill_masters, ok, wipe

pytestmark = [pytest.mark.mount, pytest.mark.timeout(300)]


@pytest.mark.long(covered_by=("simulation/test_recovery.py", "cli/test_meta.py"))
def test_files_outlive_two_of_three_masters_and_then_all_of_them(
    local: Local, tmp_path: Path
) -> None:
    local.ok("up", "--mount", local.mount)
    data = os.urandom(3 << 20)
    (local.mount / "file").write_bytes(data)
    (local.mount / "directory").mkdir()
    ok(local, "sync", local.mount)

    kill_masters(local)
    wipe(local, 2, 3)
    ok(local, "master", "recover", "--config", local.root / "master-1.toml", "--yes")
    status = go_on(local, 2, 3)
    assert status["under_way"]
    assert status["missing_chunks"] == 0
    assert (local.mount / "file").read_bytes() == data
    (local.mount / "second").write_bytes(data[::-1])
    ok(local, "sync", local.mount)
    members = json.loads(ok(local, "master", "list", "--json", *client(local)))
    assert sorted(member["id"] for member in members) == [1, 2, 3]

    dump = tmp_path / "dump"
    ok(local, "meta", "dump", dump, *client(local))
    (local.mount / "made later").write_bytes(data)
    kill_masters(local)
    wipe(local, *MASTERS)
    config = local.root / "master-2.toml"
    ok(local, "meta", "load", dump, "--config", config, "--yes")
    status = go_on(local, 1, 3)
    assert sum(row[3] for row in status["servers"]) == 3  # of the file that was made later
    assert sorted(os.listdir(local.mount)) == ["directory", "file", "second"]
    assert (local.mount / "second").read_bytes() == data[::-1]
    with (local.mount / "file").open("r+b") as file:
        file.seek(len(data))
        file.write(data)
    assert (local.mount / "file").read_bytes() == data + data
    local.until(lambda: len(digests(local)) == 1)


def digests(local: Local) -> set[str]:
    told = json.loads(ok(local, "status", "--digest", "--json", *client(local)))
    return {master["status"]["state_digest"] for master in told["masters"]}
