"""A running cluster of an earlier release becomes one of this release, node by node."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from dfs import __version__
from dfs.cli.exits import Exit
from tests.support.upgrades import (
    EARLIER,
    ITS_VERSION,
    LATER,
    awaits_only_clients,
    has_risen,
    masters_agree,
)
from tests.whole.earlier import Cluster, source_of
from tests.whole.writer import Writer

pytestmark = pytest.mark.mount


@pytest.fixture
def earlier(tmp_path: Path) -> Path:
    return source_of(EARLIER, tmp_path / EARLIER)


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    made = Cluster(tmp_path)
    yield made
    made.source = None
    made("down", "--force", "--purge", "--yes")


@pytest.mark.timeout(400)
def test_one_master_and_one_chunkserver(cluster: Cluster, earlier: Path) -> None:
    cluster.source = earlier
    cluster.ok("up", "--masters", 1, "--chunkservers", 1, "--mount", cluster.mount)
    with Writer(cluster.mount / "work") as writer:
        cluster.replace("master", 1, None)
        assert cluster.versions() == {"master-1": __version__, "chunkserver-1": ITS_VERSION}
        told = cluster.overview()
        assert told["leader"]["level"] == 0
        assert [note["code"] for note in told["notes"]] == ["UPGRADE"]
        cluster.replace("master", 1, earlier)  # nothing keeps the way back from being taken
        cluster.replace("master", 1, None)
        cluster.replace("chunkserver", 1, None)
        cluster.until(lambda: awaits_only_clients(cluster))
    writer.check_all()
    cluster.replace("mount", 1, None)
    cluster.until(lambda: has_risen(cluster))
    writer.check_all()
    the_earlier_release_refuses_the_data(cluster, earlier)


def the_earlier_release_refuses_the_data(cluster: Cluster, earlier: Path) -> None:
    cluster.stop("mount", 1)  # it would wait for the master
    cluster.stop("master", 1)
    state = cluster.root / "master-1" / "state.mdb"
    before = state.read_bytes()
    config = cluster.root / "master-1.toml"
    cluster.source = earlier
    done = cluster.dfs("master", "run", "--config", config)
    assert done.returncode != 0
    (line,) = done.stderr.splitlines()
    assert "run the dfs that wrote it" in line or "Start the version that wrote it" in line
    assert state.read_bytes() == before


@pytest.mark.long
@pytest.mark.timeout(1200)
@pytest.mark.parametrize(
    ("commit", "level"), [(EARLIER, 0), (LATER, 1), ("07e69c4f", 2), ("d035de81", 3)]
)
def test_three_masters_and_three_chunkservers(
    cluster: Cluster, tmp_path: Path, commit: str, level: int
) -> None:
    earlier = source_of(commit, tmp_path / commit)
    nodes = [(role, id) for role in ("master", "chunkserver") for id in (1, 2, 3)]
    cluster.source = earlier
    cluster.ok("up", "--mount", cluster.mount)
    with Writer(cluster.mount / "work") as writer:
        for source in (None, earlier):  # there and back
            for role, id in (nodes[0], nodes[3]):
                cluster.replace(role, id, source)
        assert __version__ not in cluster.versions().values()
        for role, id in nodes[:-1]:
            cluster.replace(role, id, None)
            with writer.pause():
                cluster.until(lambda: masters_agree(cluster))
        assert cluster.overview()["leader"]["level"] == level
        cluster.replace(*nodes[-1], None)
        cluster.until(lambda: awaits_only_clients(cluster))
        assert set(cluster.versions().values()) == {__version__}
        rounds = writer.rounds
        cluster.until(lambda: writer.rounds > rounds)
    cluster.replace("mount", 1, None)
    cluster.until(lambda: has_risen(cluster))
    writer.check_all()
    checked = cluster.dfs("--config", cluster.root / "client.toml", "fsck", "--deep")
    # What was removed while its server was away is deleted a minute later.
    assert checked.returncode in (Exit.OK, Exit.DEGRADED), checked.stdout + checked.stderr
    the_earlier_release_refuses_the_data(cluster, earlier)


@pytest.mark.long
@pytest.mark.timeout(400)
@pytest.mark.parametrize(("commit", "version"), [("07e69c4f", "0.3.0"), ("d035de81", "0.4.0")])
def test_the_level_waits_for_an_older_mount_and_then_refuses_it(
    cluster: Cluster, tmp_path: Path, commit: str, version: str
) -> None:
    cluster.source = earlier = source_of(commit, tmp_path / commit)
    config = ("--config", cluster.root / "client.toml")
    cluster.ok("up", "--masters", 1, "--chunkservers", 1, "--mount", cluster.mount)
    cluster.replace("master", 1, None)
    cluster.replace("chunkserver", 1, None)
    cluster.until(lambda: awaits_only_clients(cluster))
    (cluster.mount / "file").write_bytes(bytes(100_000))
    assert version in cluster.dfs(*config, "session", "list").stdout
    cluster.source = earlier
    assert cluster.dfs(*config, "ls", "/").stdout.split() == ["file"]
    assert awaits_only_clients(cluster)
    cluster.stop("mount", 1)
    cluster.until(lambda: has_risen(cluster))
    for words in (("ls", "/"), ("mount", cluster.mount)):
        done = cluster.dfs(*config, *words)
        assert done.returncode != 0
        (line,) = done.stderr.splitlines()
        assert f"runs dfs {version}, which is too old" in line
        assert "install dfs 0.5.0 or newer" in line
    assert not cluster.mount.is_mount()
    cluster.source = None
    cluster.ok("up")
    assert (cluster.mount / "file").read_bytes() == bytes(100_000)
