"""Real processes: the leader gets SIGKILL while an erasure removes names."""

import json
import os
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

import dfs
from tests.erasure.searching import holders
from tests.local.driver import Local
from tests.waiting import until

pytestmark = pytest.mark.long(covered_by=("test_rules.py", "test_crossings.py"))

NAME, TEXT = "zqxjkname", "zqxjktext"
PATHS = [f"/case/{directory}/{NAME}{file}" for directory in range(20) for file in range(150)]


@pytest.fixture
def local(tmp_path):
    made = Local(tmp_path)
    try:
        made.ok("up", "--chunkservers", 1)
        yield made
    finally:
        made("down", "--force", "--purge", "--yes")


def test_the_next_leader_finishes_the_erasure(local, tmp_path):
    config = local.root / "client.toml"

    def run(*words):
        done = local.dfs("--config", config, *words)
        assert done.returncode in (0, 4), done.stdout + done.stderr
        return done.stdout

    def states():
        report = json.loads(run("erasure", "case", "--json"))
        return report["state"], report["files"]

    for number, path in enumerate(["/stays/file", *PATHS]):
        (file := tmp_path / path.lstrip("/")).parent.mkdir(parents=True, exist_ok=True)
        file.write_text(TEXT * (5000 if number % 500 == 1 else 1) if number else "stays")
    run("put", "-r", tmp_path / "case", tmp_path / "stays", "/")
    run("snapshot", "create", "before")
    assert holders(TEXT.encode(), local.root)
    [leader] = [one["pid"] for one in local.status()["processes"] if one["leader"]]

    with dfs.connect(config) as fs, ThreadPoolExecutor() as pool:
        erasing = pool.submit(run, "erase", "/case", "--id", "case", "--yes", "--now")
        sample = PATHS[::300]
        until(lambda: not all(map(fs.exists, sample)))
        assert any(map(fs.exists, sample))
        os.kill(leader, signal.SIGKILL)
        erasing.result()
        until(lambda: len(local.pids()) == 3)
        assert states() == ("pending", len(PATHS))

        local.ok("up")
        until(lambda: states() == ("erased", len(PATHS)), 240)
        for top in ("", "/.snapshots/before"):
            assert [one.name for one in fs.scandir(f"{top}/")] == ["stays"]
            with fs.open(f"{top}/stays/file", "r") as file:
                assert file.read() == "stays"
    assert [holders(marker.encode(), local.root) for marker in (NAME, TEXT)] == [set(), set()]
    assert "all is sound" in run("fsck", "--deep")
