"""The sync client of release 0.9.0, which knows no shards, on a cluster of real processes."""

import os
import subprocess
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.across.office import TEAM, Office
from tests.drive.laptops import Laptop, files_below
from tests.house import ROOT
from tests.shards.real import Sharded
from tests.support.scenarios import content

pytestmark = [
    pytest.mark.long(
        covered_by="test_drive.py::test_a_client_that_knows_no_shards_is_offline_while_one_is_away"
    ),
    pytest.mark.mount,
    pytest.mark.timeout(1200),
    pytest.mark.skipif(os.getuid() != 0, reason="only root makes accounts"),
]
FAR = f"{TEAM}/far"


@contextmanager
def never_missing(paths: list[Path]) -> Iterator[None]:
    """The end state would not show a file that was removed and then fetched again."""
    ended, missing = threading.Event(), set()

    def watch() -> None:
        while not ended.wait(0.01):
            missing.update(path for path in paths if not path.exists())

    with ThreadPoolExecutor() as threads:
        watching = threads.submit(watch)
        try:
            yield
        finally:
            ended.set()
    watching.result()
    assert not missing


def test_a_client_of_0_9_0_removes_nothing_while_a_shard_is_stopped_nor_after_a_move(
    cluster: Sharded, tmp_path: Path
):
    archive = subprocess.run(["git", "archive", "2d3aa8b7", "dfs"], cwd=ROOT, capture_output=True)
    if archive.returncode:
        pytest.skip("needs the history of this repository")
    (source := tmp_path / "earlier").mkdir()
    subprocess.run(["tar", "-x", "-C", source], input=archive.stdout, check=True)
    office, wanted = Office(cluster, tmp_path, {FAR: 1}), {}
    office.make_folder(FAR)
    laptop = Laptop(tmp_path / "laptop", (office.url, office.bob.token))
    laptop.variables |= {"PYTHONPATH": str(source), "PYTHONSAFEPATH": "1"}
    assert "--ca" not in laptop.ok("login", "--help")
    laptop.begin("old", TEAM)

    def at_cluster(path: str, size_bytes: int = 100) -> None:
        wanted[path.encode()] = content(len(wanted), size_bytes)
        office.ann.rest("PUT", f"/content{TEAM}/{path}", wanted[path.encode()])

    def at_laptop(path: str, size_bytes: int = 100) -> None:
        wanted[path.encode()] = content(len(wanted), size_bytes)
        (laptop.folder / path).parent.mkdir(exist_ok=True)
        (laptop.folder / path).write_bytes(wanted[path.encode()])

    def until_synced() -> None:
        cluster.until(lambda: laptop.synced()["state"] == "synced" and laptop.files() == wanted)
        assert files_below(office.on_mount(TEAM)) == wanted

    at_cluster("near")
    at_cluster("far/large", 2_000_000)
    at_cluster("far/small")
    with laptop.running():
        until_synced()
        at_laptop("far/d/large", 2_000_000)
        at_laptop("far/small")
        at_cluster("far/later")
        until_synced()

        cluster.kill_shard(1)
        at_laptop("far/d/meanwhile")
        at_cluster("meanwhile")
        laptop.restart()
        assert laptop.synced()["state"] == "offline"
        assert laptop.files() == {path: wanted[path] for path in wanted if path != b"meanwhile"}
        cluster.ok("up")
        until_synced()

        with never_missing([laptop.folder / path.decode() for path in wanted]):
            cluster.run("volume", "move", FAR, "--shard", 2, "-y")
            at_cluster("far/moved")
            at_laptop("far/d/moved")
            until_synced()
    assert office.shard_of(f"{FAR}/d/moved") == 2
