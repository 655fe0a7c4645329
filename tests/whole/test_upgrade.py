"""A cluster of the previous release is upgraded node by node, and an older one after a stop."""

import os
from collections.abc import Iterator
from pathlib import Path
from random import Random

import pytest

from dfs import __version__
from dfs.cli.exits import Exit
from master.state.trash import LEAST_REMOVED_NS
from tests.drive.laptops import files_below
from tests.shards.real import Sharded
from tests.stored.cluster import HOME, SERVERS
from tests.stored.services import laptop_of, sync_and_change
from tests.support.mounted_trash import until_kept
from tests.support.upgrades import has_risen, masters_agree, stop_and_upgrade
from tests.whole.earlier import source_of
from tests.whole.writer import Writer

pytestmark = [pytest.mark.mount, pytest.mark.timeout(400)]

PREVIOUS, ITS_VERSION, ITS_LEVEL = "d6973cec", "0.20.0", 21
OLDER = "251c461a"  # 0.19.0


@pytest.fixture
def previous(tmp_path: Path) -> Path:
    return source_of(PREVIOUS, tmp_path / PREVIOUS)


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Sharded]:
    made = Sharded(tmp_path)
    yield made
    made.source = None
    made("down", "--force", "--purge", "--yes")


def test_one_master_and_one_chunkserver(cluster: Sharded, previous: Path) -> None:
    cluster.source = previous
    cluster.ok("up", *SERVERS, "--mount", cluster.mount)
    with Writer(cluster.mount / "work") as writer:
        cluster.replace("master", 1, None)
        assert cluster.versions() == {"master-1": __version__, "chunkserver-1": ITS_VERSION}
        told = cluster.overview()
        assert told["leader"]["level"] == ITS_LEVEL
        assert "UPGRADE" in [note["code"] for note in told["notes"]]
        cluster.replace("master", 1, previous)  # until the level rises, there is a way back
        cluster.replace("master", 1, None)
        cluster.replace("chunkserver", 1, None)
        cluster.until(lambda: has_risen(cluster))
        assert writer.goes_on_to(writer.rounds + 2, 100)
    writer.check_all()
    cluster.replace("mount", 1, None)
    writer.check_all()
    the_earlier_release_refuses_the_data(cluster, previous)


def the_earlier_release_refuses_the_data(cluster: Sharded, earlier: Path) -> None:
    cluster.stop("mount", 1)  # it would wait for the master
    cluster.stop("master", 1)
    state = cluster.root / "master-1" / "state.mdb"
    before = state.read_bytes()
    cluster.source = earlier
    done = cluster.dfs("master", "run", "--config", cluster.root / "master-1.toml")
    assert done.returncode != 0
    (line,) = done.stderr.splitlines()
    assert "was written by another version of dfs" in line
    assert state.read_bytes() == before


@pytest.mark.long(covered_by="test_one_master_and_one_chunkserver")
@pytest.mark.timeout(1200)
def test_three_masters_and_three_chunkservers(cluster: Sharded, previous: Path) -> None:
    nodes = [(role, id) for role in ("master", "chunkserver") for id in (1, 2, 3)]
    cluster.source = previous
    cluster.ok("up", "--mount", cluster.mount)
    with Writer(cluster.mount / "work") as writer:
        for source in (None, previous):  # there and back
            for role, id in (nodes[0], nodes[3]):
                cluster.replace(role, id, source)
        assert __version__ not in cluster.versions().values()
        for role, id in nodes[:-1]:
            cluster.replace(role, id, None)
            with writer.pause():
                cluster.until(lambda: masters_agree(cluster))
        assert cluster.overview()["leader"]["level"] == ITS_LEVEL
        cluster.replace(*nodes[-1], None)
        cluster.until(lambda: has_risen(cluster))
        assert set(cluster.versions().values()) == {__version__}
        assert writer.goes_on_to(writer.rounds + 2, 100)
    cluster.replace("mount", 1, None)
    writer.check_all()
    checked = cluster.attempt("fsck", "--deep")
    # What was removed while its server was away is deleted a minute later.
    assert checked.returncode in (Exit.OK, Exit.DEGRADED), checked.stdout + checked.stderr
    the_earlier_release_refuses_the_data(cluster, previous)


@pytest.mark.long(covered_by=("stored/test_versions.py", "stored/test_services.py"))
def test_an_older_cluster_and_its_sync_client_go_on_after_a_stop(
    cluster: Sharded, tmp_path: Path
) -> None:
    cluster.source = older = source_of(OLDER, tmp_path / OLDER)
    printed = cluster.ok("up", *SERVERS, "--web", "--mount", cluster.mount)
    with Writer(cluster.mount / "work") as writer:
        sync_and_change(cluster, laptop_of(cluster, printed))

    stop_and_upgrade(cluster)
    writer.check_all()
    laptop, home = laptop_of(cluster, printed), cluster.mount / HOME
    inode = (home / "up").stat().st_ino
    (laptop.folder / "up").rename(laptop.folder / "renamed")  # only the old database can tell
    (home / "down").unlink()
    assert laptop.synced()["state"] == "synced"
    both = {b"renamed": b"up", b"later up": b"later up", b"later down": b"later down"}
    assert laptop.files() == both
    assert files_below(home) == both | {b"excluded/file": b"excluded/file"}
    assert (home / "renamed").stat().st_ino == inode
    cluster.run("fsck", "--deep")

    cluster.source = older
    line = cluster.refusal("ls", "/")
    assert "runs dfs 0.19.0, which is too old" in line
    assert f"install dfs {ITS_VERSION} or newer" in line
    cluster.source = None
    the_earlier_release_refuses_the_data(cluster, older)


@pytest.mark.long(covered_by="stored/test_versions.py")
def test_a_new_pack_shares_segments_of_one_without_frames(cluster: Sharded, tmp_path: Path) -> None:
    def pack(name: str) -> None:
        with (cluster.mount / name).open("wb", buffering=0) as file:
            file.write(files[name])
            os.fsync(file.fileno())
        cluster.run("class", "apply", "/")

    old, more = (Random(seed).randbytes(400_000).hex().encode() for seed in (1, 2))
    files = {"old": old, "mixed": old + more}
    cluster.source = source_of("5612b385", tmp_path / "earlier")
    cluster.ok("up", *SERVERS, "--mount", cluster.mount)
    pack("old")
    stop_and_upgrade(cluster)
    pack("mixed")
    cluster.replace("mount", 1, None)  # without a cache
    for name, data in files.items():
        with (cluster.mount / name).open("rb", buffering=0) as file:
            for offset in range(len(data) - 100, 0, -70_000):
                assert os.pread(file.fileno(), 100, offset) == data[offset : offset + 100]
            assert file.read() == data
    cluster.run("fsck", "--deep")


@pytest.mark.long(covered_by=("stored/test_versions.py", "volumes/test_removed_files.py"))
def test_a_credential_of_0_12_0_opens_its_volume_which_has_its_trash(
    cluster: Sharded, tmp_path: Path
) -> None:
    tenant, volume, text = tmp_path / "tenant.toml", cluster.mount / "acme", "old" * 30_000
    cluster.source = source_of("e21d43be", tmp_path / "earlier")
    cluster.ok("up", *SERVERS, "--mount", cluster.mount)
    cluster.run("volume", "create", "/acme")
    cluster.run("credential", "create", "build", "--volume", "/acme", "--client-config", tenant)
    (volume / "file").write_text(text)
    until_kept(cluster, cluster.mount, LEAST_REMOVED_NS)
    (volume / "file").unlink()

    stop_and_upgrade(cluster)
    cluster.run("trash", "restore", "/acme/file")
    assert cluster.dfs("--config", tenant, "ls", "/").stdout.split() == ["file"]
    assert cluster.dfs("--config", tenant, "cat", "/file").stdout == text
    cluster.run("fsck")
