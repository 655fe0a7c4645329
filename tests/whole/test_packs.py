"""Packs on real processes: dead servers, kills at each step of a job, programs, and upgrades."""

import errno
import hashlib
import json
import os
import shutil
import sqlite3
import subprocess
from collections.abc import Iterator
from contextlib import closing
from dataclasses import asdict
from pathlib import Path
from random import Random

import pytest
import tomli_w

from tests.support import fork_server
from tests.support.real_bucket import running
from tests.support.upgrades import has_risen
from tests.whole.earlier import source_of
from tests.whole.packed import PackedCluster

pytestmark = [pytest.mark.mount, pytest.mark.timeout(1500)]

MIB = 1 << 20
WRITING = ["place a body", "store a packet", "write a body", "seal", "commit", "delete"]
JOBS = {
    "packing": ["read a source", *WRITING],
    "rewriting": WRITING,
    "repair": ["store a packet", "rebuild", "commit"],
    "unpacking": ["unpack", "commit"],
}


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[PackedCluster]:
    made = PackedCluster(tmp_path)
    yield made
    made.source = None
    made("down", "--force", "--purge", "--yes")


def is_safe(cluster: PackedCluster) -> bool:
    return cluster.health()["state"] == "safe"


def check_on_mount(cluster: PackedCluster) -> None:
    for name, data in cluster.files.items():
        assert (cluster.mount / name).read_bytes() == data, name


def lacking(cluster: PackedCluster) -> int:
    return cluster.health()["leader"]["under_replicated"]


@pytest.mark.long(
    covered_by="master/packs/test_codes.py::test_any_m_servers_may_be_away_and_one_more_gives_eio"
)
def test_any_m_servers_may_die_and_with_one_more_reads_fail_until_it_returns(cluster) -> None:
    cluster.begin(6, "--masters", 1, impatient=True)
    cluster.run("class", "change", "standard", "--code", "4+2")
    for n in range(4):
        cluster.write(f"f{n}", n, 3 * MIB)
    cluster.run("class", "apply", "/")
    cluster.until(cluster.are_all_packed)
    for pair in ((1, 2), (3, 4), (5, 6), (1, 6)):
        cluster.kill(*pair)
        cluster.check()
        cluster.ok("up")
    cluster.until(lambda: is_safe(cluster))
    cluster.ok("down")  # so that no cache has the data
    cluster.ok("up")
    cluster.kill(1, 3, 5)
    with pytest.raises(OSError, match=os.strerror(errno.EIO)):
        check_on_mount(cluster)  # a single file may lie within the pieces that are left
    assert cluster.health()["leader"]["unreadable"]
    checked = cluster.attempt("fsck")
    assert checked.returncode
    assert all(f"/{name}" in checked.stdout for name in cluster.files)
    cluster.ok("up")
    cluster.kill(1, 3)
    cluster.check()
    check_on_mount(cluster)
    cluster.ok("up")
    cluster.until(lambda: is_safe(cluster))
    cluster.run("fsck", "--deep")
    cluster.until_empty()


@pytest.mark.long(
    covered_by="master/packs/test_codes.py::test_the_pieces_of_dead_servers_are_rebuilt_elsewhere"
)
def test_the_pieces_of_m_dead_servers_are_rebuilt(cluster) -> None:
    cluster.begin(8, "--masters", 1)
    cluster.run("class", "change", "standard", "--code", "4+2")
    for n in range(8):
        cluster.write(f"f{n}", n, 3 * MIB)
    cluster.run("class", "apply", "/")
    cluster.until(cluster.are_all_packed)
    cluster.kill(1, 2)
    cluster.until(lambda: lacking(cluster))
    cluster.until(lambda: not lacking(cluster))
    cluster.kill(3, 4)
    cluster.check()


@pytest.mark.long(covered_by="simulation/test_pack_rules.py")
@pytest.mark.seeds(0)
@pytest.mark.parametrize("job", JOBS)
def test_a_kill_at_any_step_loses_nothing_and_leaks_nothing(
    cluster, job, seed, monkeypatch
) -> None:
    """A seed tries every third moment, so `--seed 0-2` tries all."""
    trigger, killing = cluster.root.parent / "kill at", Path(__file__).parent / "killing"
    cluster.begin(6)
    cluster.run("class", "change", "standard", "--code", "4+2")
    cluster.ok("down")

    # The fork server of the servers gets the triggers too, and ends with this test.
    variables = {"DFS_KILL_AT": str(trigger), "PYTHONPATH": str(killing)}
    monkeypatch.setattr(subprocess.Popen, "_execute_child", subprocess.Popen._execute_child)
    fork_server.install(**variables)

    def up() -> None:
        with monkeypatch.context() as patch:
            for name, value in variables.items():
                patch.setenv(name, value)
            cluster.ok("up")

    up()
    processes = len(cluster.pids())
    moments = [f"{when} {step}" for step in JOBS[job] for when in ("before", "after")]
    for n, moment in enumerate(moments[seed % 3 :: 3]):
        cluster.write(f"a{n}", 2 * n + 1, MIB // 2)
        cluster.write(f"b{n}", 2 * n + 2, MIB // 2)
        if job != "packing":
            cluster.run("class", "apply", "/")
            cluster.until(cluster.are_all_packed)
        trigger.write_text(moment)
        begin(cluster, job, n)
        cluster.until(lambda: not trigger.exists() and len(cluster.pids()) < processes)
        cluster.check()
        up()
        cluster.run("class", "apply", "/")
        if job == "unpacking":
            cluster.run("class", "set", "standard", f"/a{n}")
        cluster.run("class", "compact")
        cluster.until(lambda: is_safe(cluster))
        cluster.check()
    cluster.run("fsck", "--deep")
    for line in json.loads(cluster.run("snapshot", "list", "--json")):
        cluster.run("snapshot", "remove", line["name"])
    cluster.until_empty()


def begin(cluster: PackedCluster, job: str, n: int) -> None:
    """Give the leader a reason for that kind of job."""
    if job == "packing":
        cluster.run("class", "change", "standard", "--after", "0s")
        cluster.run("snapshot", "create", f"s{n}")
    elif job == "rewriting":
        cluster.run("class", "change", "standard", "--erase-within", "1s")
        cluster.remove(f"a{n}")
    elif job == "unpacking":
        cluster.run("class", "set", "hot", f"/a{n}")
    else:
        piece = max((p for p in cluster.replicas(1) if p.name[0] == "2"), key=os.path.getmtime)
        with piece.open("r+b") as file:
            file.seek(70_000)
            file.write(b"damage")
        cluster.run("scrub", "start")


@pytest.mark.long(covered_by=("master/packs/test_packing.py", "simulation/test_overlays.py"))
def test_sqlite_survives_snapshots_packing_and_compaction(cluster) -> None:
    cluster.begin(6, "--masters", 1)
    cluster.run("class", "change", "standard", "--code", "4+2")
    random, rows = Random(1), {}
    with closing(sqlite3.connect(cluster.mount / "db")) as db, cluster.churning() as rounds:
        db.execute("create table t (id integer primary key, value blob)")
        end = 2000
        while len(rounds) < 5 and (end := end - 1):
            with db:
                for id in random.sample(range(3000), 40):
                    rows[id] = random.randbytes(random.randrange(2000)) * 2
                    db.execute("replace into t values (?, ?)", (id, rows[id]))
            if end % 200 == 190:
                db.execute("vacuum")
    cluster.run("class", "apply", "/")
    cluster.replace("mount", 1, None)
    with closing(sqlite3.connect(cluster.mount / "db")) as db:
        assert db.execute("pragma integrity_check").fetchall() == [("ok",)]
        assert dict(db.execute("select * from t")) == rows
    assert len(rounds) >= 5
    cluster.check_after_churning()


@pytest.mark.long(covered_by=("master/packs/test_packing.py", "simulation/test_overlays.py"))
@pytest.mark.skipif(os.geteuid() or not shutil.which("mkfs.ext4"), reason="needs root and ext4")
def test_ext4_on_a_loop_device_survives_snapshots_packing_and_compaction(cluster, tmp_path) -> None:
    cluster.begin(6, "--masters", 1)
    cluster.run("class", "change", "standard", "--code", "4+2")
    image, inside, random, sums = cluster.mount / "image", tmp_path / "ext4", Random(1), {}
    inside.mkdir()
    subprocess.run(["mkfs.ext4", "-q", image, "200M"], check=True, stdout=subprocess.DEVNULL)
    subprocess.run(["mount", "-o", "loop,discard", image, inside], check=True)
    try:
        with cluster.churning() as rounds:
            for _ in range(20_000):
                name, data = str(random.randrange(100)), random.randbytes(random.randrange(300_000))
                with (inside / name).open("wb") as file:
                    file.write(data * 2)
                    file.flush()
                    os.fsync(file.fileno())
                sums[name] = hashlib.sha256(data * 2).digest()
                if len(rounds) >= 5:
                    break
    finally:
        subprocess.run(["umount", inside], check=True)
    cluster.run("class", "apply", "/")
    cluster.replace("mount", 1, None)
    subprocess.run(["e2fsck", "-fn", image], check=True, capture_output=True)
    subprocess.run(["mount", "-o", "loop,ro", image, inside], check=True)
    try:
        assert {n: hashlib.sha256((inside / n).read_bytes()).digest() for n in sums} == sums
    finally:
        subprocess.run(["umount", inside], check=True)
    assert len(rounds) >= 5
    cluster.check_after_churning()


@pytest.mark.long(covered_by="master/packs/test_keys_and_buckets.py")
def test_a_real_s3_server_is_the_outside_tier(cluster, tmp_path) -> None:
    with running(tmp_path / "minio", tls=True, MINIO_API_REQUESTS_MAX="2") as minio:
        cluster.begin(3, "--masters", 1, impatient=True)
        (cluster.root / "buckets").mkdir()
        settings = {k: v for k, v in asdict(minio.settings).items() if isinstance(v, str)}
        (cluster.root / "buckets" / "far.toml").write_text(tomli_w.dumps(settings))
        cluster.run("class", "key", "vault")
        cluster.run("class", "create", "far", "--key", "vault", "--bucket", "far")
        cluster.run("class", "set", "far", "/")
        for n in range(8):
            cluster.write(f"f{n}", n + 1, 3 * MIB)
        cluster.run("class", "apply", "/")
        cluster.until(lambda: not cluster.replicas())
        cluster.check()
        minio.kill()
        cluster.ok("down")
        cluster.ok("up")
        with pytest.raises(OSError, match=os.strerror(errno.EIO)):
            (cluster.mount / "f0").read_bytes()
        cluster.until(lambda: "bucket far" in cluster.attempt("status").stdout)
        refused = cluster.attempt("class", "create", "other", "--key", "vault", "--bucket", "far")
        assert (refused.returncode > 0, refused.stderr.count("\n")) == (True, 1), refused.stderr
        minio.start()
        cluster.until(lambda: is_safe(cluster))
        cluster.remove("f3")
        cluster.run("class", "compact")
        cluster.check()
        cluster.run("fsck", "--deep")
        cluster.until_empty()
        with closing(minio.client()) as client:
            listing = lambda: client.list_objects_v2(Bucket=minio.settings.bucket)["Contents"]  # noqa: E731
            cluster.until(
                lambda: [one["Key"].rpartition("/")[2] for one in listing()] == ["cluster"]
            )


@pytest.mark.long(
    covered_by=(
        "test_upgrade.py",
        "master/state/test_inode_classes.py",
        "master/packs/test_set_class.py",
    )
)
def test_a_cluster_of_0_3_0_upgrades_node_by_node_and_packs_only_when_asked(
    cluster, tmp_path
) -> None:
    cluster.source = source_of("07e69c4f", tmp_path / "earlier")
    cluster.ok("up", "--mount", cluster.mount)
    # A cluster that is only minutes old and still has level 0 counts as new, and would pack.
    cluster.until(lambda: cluster.overview()["leader"]["level"] > 0)
    nodes = [(role, id) for role in ("master", "chunkserver") for id in (1, 2, 3)]
    for n, node in enumerate([*nodes, ("mount", 1)]):
        cluster.write(f"f{n}", n, MIB)
        os.sync()
        cluster.replace(*node, None)
        cluster.check()
    cluster.until(lambda: has_risen(cluster))
    cluster.run("class", "change", "standard", "--after", "0s")
    cluster.run("snapshot", "create", "upgraded")
    cluster.run("class", "apply", "/")
    assert all(path.name.startswith("0") for path in cluster.replicas())
    cluster.run("class", "set", "-r", "standard", "/")
    cluster.run("class", "apply", "/")
    cluster.until(cluster.are_all_packed)
    cluster.check()
    cluster.run("fsck", "--deep")
