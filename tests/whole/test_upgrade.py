"""A running cluster of an earlier release becomes one of this release, node by node."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Iterator
from pathlib import Path
from random import Random

import pytest
import trio

from dfs import __version__, config
from dfs.cli.exits import Exit
from dfs.client import open_client
from dfs.gateway.accounts.tokens import Token, Tokens
from dfs.runtime.real import RealEnv
from dfs.upgrade.levels import SYNC
from tests.drive.laptops import Laptop, files_below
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


@pytest.mark.long(covered_by="test_one_master_and_one_chunkserver")
@pytest.mark.timeout(1200)
@pytest.mark.parametrize(("commit", "level"), [(EARLIER, 0), (LATER, 1), ("d035de81", 3)])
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


@pytest.mark.long(
    covered_by="master/test_upgrade.py::test_clients_count_for_levels_that_concern_them"
)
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


@pytest.mark.long(covered_by=("test_one_master_and_one_chunkserver", "master/test_upgrade.py"))
@pytest.mark.timeout(400)
@pytest.mark.parametrize(
    "commit", ["af3eaa97", "5ecd03a9", "7e270b2d", "3c32ec70", "2d3aa8b7", "3009a548", "d2be394d"]
)
def test_mounts_that_know_packs_go_on_at_the_highest_level(
    cluster: Cluster, tmp_path: Path, commit: str
) -> None:
    cluster.source = earlier = source_of(commit, tmp_path / commit)
    cluster.ok("up", "--masters", 1, "--chunkservers", 2, "--mount", cluster.mount)
    with Writer(cluster.mount / "work") as writer:
        for role, id in (("chunkserver", 1), ("master", 1), ("chunkserver", 2)):
            cluster.replace(role, id, None)
        cluster.until(lambda: has_risen(cluster))
        rounds = writer.rounds
        cluster.until(lambda: writer.rounds > rounds)
    cluster.replace("mount", 1, earlier)
    writer.check_all()
    the_earlier_release_refuses_the_data(cluster, earlier)


@pytest.mark.long(
    covered_by="simulation/test_frames.py::test_frames_begin_at_their_level_beside_older_packs"
)
@pytest.mark.timeout(400)
def test_packs_with_and_without_frames_are_read_by_both_releases(
    cluster: Cluster, tmp_path: Path
) -> None:
    def run(*words: str) -> None:
        done = cluster.dfs("--config", cluster.root / "client.toml", *words)
        assert done.returncode == 0, done.stderr

    def pack(name: str) -> None:
        with (cluster.mount / name).open("wb", buffering=0) as file:
            file.write(files[name])
            os.fsync(file.fileno())
        run("class", "apply", "/")

    old, more = (Random(seed).randbytes(400_000).hex().encode() for seed in (1, 2))
    files = {"old": old, "mixed": old + more}
    cluster.source = earlier = source_of("5612b385", tmp_path / "earlier")
    cluster.ok("up", "--masters", 1, "--chunkservers", 1, "--mount", cluster.mount)
    pack("old")
    for role in ("chunkserver", "master"):
        cluster.replace(role, 1, None)
    cluster.until(lambda: has_risen(cluster))
    pack("mixed")
    for source in (earlier, None):
        cluster.replace("mount", 1, source)
        for name, data in files.items():
            with (cluster.mount / name).open("rb", buffering=0) as file:
                for offset in range(len(data) - 100, 0, -70_000):
                    assert os.pread(file.fileno(), 100, offset) == data[offset : offset + 100]
                assert file.read() == data
    run("fsck", "--deep")


@pytest.mark.long(covered_by="volumes/test_removed_files.py")
@pytest.mark.timeout(400)
def test_an_older_mount_with_a_credential_keeps_its_removed_file_and_the_trash_a_clone(
    cluster: Cluster, tmp_path: Path
) -> None:
    tenant, mount = tmp_path / "tenant.toml", tmp_path / "tenant"

    def run(*words: object, configuration: Path = cluster.root / "client.toml") -> str:
        done = cluster.dfs("--config", configuration, *words)
        assert done.returncode == 0, done.stderr
        return done.stdout

    cluster.source = source_of("e21d43be", tmp_path / "earlier")
    cluster.ok("up", "--masters", 1, "--chunkservers", 1)
    run("volume", "create", "/acme")
    run("credential", "create", "build", "--volume", "/acme", "--client-config", tenant)
    mount.mkdir()
    run("mount", mount, "--log-file", tmp_path / "tenant.log", configuration=tenant)
    try:
        with (mount / "file").open("w+b", buffering=0) as file:
            file.write(b"old" * 30_000)
            os.fsync(file.fileno())
            for listed in mount.iterdir():  # otherwise it is too young for the trash
                listed.unlink()
            assert "removed" in run("trash", "list", "/acme")
            inodes = cluster.overview()["leader"]["inodes"]
            for role in ("chunkserver", "master"):
                cluster.replace(role, 1, None)
            cluster.until(lambda: (cluster.overview()["leader"] or {}).get("inodes") == inodes + 1)
            os.pwrite(file.fileno(), b"new", 0)
            os.fsync(file.fileno())
            assert os.pread(file.fileno(), 6, 0) == b"newold"
    finally:
        cluster.dfs("umount", mount)
    run("trash", "restore", "/acme/file")
    assert run("cat", "/acme/file") == "old" * 30_000
    run("fsck")


@pytest.mark.long(
    covered_by="credentials/test_connections.py::test_there_are_no_credentials_below_their_level"
)
@pytest.mark.timeout(400)
def test_credentials_begin_with_the_last_server_beside_an_older_mount(
    cluster: Cluster, tmp_path: Path
) -> None:
    admin, tenant = cluster.root / "client.toml", tmp_path / "tenant.toml"

    def run(configuration: Path, *words: object) -> str:
        cluster.source = None
        done = cluster.dfs("--config", configuration, *words)
        return done.stdout + done.stderr

    cluster.source = source_of("2d3aa8b7", tmp_path / "earlier")
    cluster.ok("up", "--masters", 3, "--chunkservers", 2, "--mount", cluster.mount)
    (cluster.mount / "acme").mkdir()
    (cluster.mount / "acme/old").write_text("old" * 30_000)
    with Writer(cluster.mount / "acme/work") as writer:
        for role, id in (("chunkserver", 1), ("master", 1), ("master", 2), ("master", 3)):
            cluster.replace(role, id, None)
        early = ("credential", "create", "early", "--role", "monitor", "--output", tmp_path / "key")
        assert "until all servers run dfs 0.12.0" in run(admin, *early)
        cluster.replace("chunkserver", 2, None)
        cluster.until(lambda: has_risen(cluster))
    writer.check_all()
    run(admin, "volume", "create", "/acme")
    create = ("credential", "create", "build", "--volume", "/acme", "--client-config", tenant)
    assert "is created" in run(admin, *create)
    assert run(tenant, "cat", "/old") == "old" * 30_000
    (tmp_path / "new").write_text("new" * 30_000)
    run(tenant, "put", tmp_path / "new", "/new")
    assert (cluster.mount / "acme/new").read_text() == "new" * 30_000
    cluster.until(lambda: masters_agree(cluster))


async def token_of_device(cluster: Cluster, uid: int) -> str:
    env, settings = RealEnv("test"), config.load(config.Client, str(cluster.root / "client.toml"))
    async with open_client(env, settings, "test") as client:
        return await Tokens(env, client).create(Token(uid, "laptop", is_device=True))


@pytest.mark.long(
    covered_by=(
        "drive/test_gateway.py::test_nothing_is_synced_below_the_level",
        "stored/test_versions.py",
    )
)
@pytest.mark.timeout(400)
def test_syncing_waits_for_all_servers_and_older_clients_go_on(
    cluster: Cluster, tmp_path: Path
) -> None:
    def told(source: Path | None, *words: object) -> str:
        cluster.source = source
        done = cluster.dfs("--config", cluster.root / "client.toml", *words)
        assert done.returncode == 0, done.stderr
        return done.stdout

    cluster.source = earlier = source_of("af3eaa97", tmp_path / "earlier")
    servers = "--masters", 1, "--chunkservers", 1, "--web"
    printed = dict(
        re.findall(r"(DFS_\w+)=(\S+)", cluster.ok("up", *servers, "--mount", cluster.mount))
    )
    url, token, work = printed["DFS_WEB_URL"], printed["DFS_WEB_TOKEN"], cluster.mount / "work"
    work.mkdir()
    work.chmod(0o777)
    (work / "old").write_bytes(b"old")
    cursor = json.loads(told(earlier, "changes", "/work").splitlines()[-1])["cursor"]
    (work / "later").write_bytes(b"later")
    told(earlier, "sync", work)
    assert "/work/later" in told(None, "changes", "/work", "--since", cursor)  # of an older leader

    for role in ("master", "web"):
        cluster.replace(role, 1, None)
    laptop = Laptop(tmp_path / "laptop", (url, token)).begin("one", "/work")
    assert "when all servers of the cluster run dfs 0.6.0" in laptop.attempt("run", "--once").stderr
    assert json.loads(told(None, "snapshot", "create", "a", "--json"))["cursor"] is None
    cluster.replace("master", 1, earlier)
    assert json.loads(told(None, "snapshot", "list", "--json"))[0]["cursor"] is None
    for role in ("master", "chunkserver"):
        cluster.replace(role, 1, None)
    cluster.until(lambda: cluster.overview()["leader"]["level"] >= SYNC)  # beside the older mount

    uid = json.loads(told(None, "user", "list", "--json"))[0]["uid"]
    laptop.token = trio.run(token_of_device, cluster, uid)
    laptop.begin("one", "/work")
    (laptop.folder / "new").write_bytes(b"new")
    cluster.until(lambda: laptop.synced()["state"] == "synced")
    assert laptop.files() == files_below(work) == {n: n for n in (b"old", b"later", b"new")}
    assert json.loads(told(None, "snapshot", "create", "b", "--json"))["cursor"]
    assert "+ /work/new" in told(earlier, "snapshot", "diff", "a", "b")
    assert "/work/new" in told(earlier, "changes", "/work", "--since", cursor)
    told(earlier, "fsck")

    cluster.replace("web", 1, earlier)  # it would not know what a device may not do
    assert "does not accept" in laptop.attempt("login", url, "--token", laptop.token).stderr
    assert laptop.synced()["state"] != "synced"
    cluster.replace("web", 1, None)
    assert laptop.synced()["state"] == "synced"
    assert len(laptop.files()) == 3
