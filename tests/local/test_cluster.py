"""`dfs local` with real processes and a mount can be repeated, and ends only its own processes."""

import contextlib
import json
import os
import shlex
import signal
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest
import trio

import dfs
from dfs import config
from dfs.client import open_client
from dfs.local import mounts, processes
from dfs.local.layout import MASTER, Member, Root
from dfs.messages.common import ROOT
from dfs.messages.operations import SetAttributes
from dfs.rules.levels import HIGHEST
from dfs.runtime.real import RealEnv
from tests.local.driver import Local
from tests.metrics.scraping import Scrape
from tests.support.endpoints import asked

pytestmark = pytest.mark.mount


@pytest.fixture
def local(tmp_path: Path) -> Iterator[Local]:
    made = Local(tmp_path)
    yield made
    made("down", "--force", "--purge", "--yes")
    assert mounts.mounted_at(str(made.mount)) is None


def test_up_brings_back_exactly_what_was_killed(local: Local) -> None:
    local.ok("up", "--mount", local.mount, "--masters", 1, "--chunkservers", 2)
    before = local.pids()
    assert set(before) == {("master", 1), ("chunkserver", 1), ("chunkserver", 2), ("mount", 1)}
    with (local.mount / "file").open("w") as file:
        file.write("kept")
        file.flush()
        os.fsync(file.fileno())  # or it dies with the mount, if that is within a second or two
    local.ok("up")
    assert local.pids() == before
    for killed in (("chunkserver", 2), ("mount", 1)):
        os.kill(before[killed], signal.SIGKILL)
    local.ok("up")
    after = local.pids()
    assert {name for name in after if after[name] != before[name]} == {
        ("chunkserver", 2),
        ("mount", 1),
    }
    assert (local.mount / "file").read_text() == "kept"


def test_a_new_cluster_has_all_features_when_up_returns(local: Local) -> None:
    local.ok("up", "--masters", 1, "--chunkservers", 1)
    done = local.dfs("status", "--json", "--config", local.root / "client.toml")
    assert json.loads(done.stdout)["leader"]["level"] == HIGHEST


def test_status_says_what_runs_where(local: Local) -> None:
    local.ok("up", "--mount", local.mount, "--masters", 1, "--chunkservers", 1)
    status = local.status()
    assert set(status) == {"processes", "mounts"}
    assert status["mounts"] == [str(local.mount)]
    keys = {"role", "id", "pid", "address", "data_dir", "alive", "leader", "metrics", "shard"}
    assert all(set(process) == keys for process in status["processes"])
    master = status["processes"][0]
    assert (master["role"], master["leader"], master["alive"]) == ("master", True, True)
    assert os.path.isdir(master["data_dir"])


def test_a_cluster_that_grows_makes_more_copies_of_what_it_has(local: Local) -> None:
    local.ok("up", "--mount", local.mount, "--masters", 1, "--chunkservers", 1)
    (local.mount / "file").write_bytes(bytes(1 << 20))
    path = local.root / "master-1.toml"
    kept = path.read_text()
    raised = "with 2 chunkservers each chunk gets 2 copies, old ones too"
    assert raised in local("up", "--chunkservers", 2).stderr
    path.write_text(kept)  # as an earlier `up` has left it
    advice = "only one copy, though there are 2 chunkservers: `dfs local up --chunkservers 2`"
    assert advice in local("up").stderr
    assert raised in local("up", "--chunkservers", 2).stderr
    config = ("--config", local.root / "client.toml")

    def copies() -> int:
        [found] = json.loads(local.dfs("info", "/file", "--json", *config).stdout)
        return len(found["chunks"][0]["replicas"])

    local.until(lambda: copies() == 2)


def test_down_keeps_the_data_and_up_the_mount(local: Local) -> None:
    local.ok("up", "--mount", local.mount, "--masters", 1, "--chunkservers", 1)
    (local.mount / "file").write_text("kept")
    local.ok("down")
    assert local.pids() == {}
    assert local.status()["mounts"] == []
    assert os.listdir(local.mount) == []
    local.ok("up")
    assert (local.mount / "file").read_text() == "kept"


def test_a_mount_that_does_not_answer_holds_nobody_up(local: Local) -> None:
    local.ok("up", "--mount", local.mount, "--masters", 1, "--chunkservers", 1)
    mount = local.pids()["mount", 1]  # which would answer without its master before long

    async def ask() -> bool:
        with trio.fail_after(50.0):
            return await mounts.answers(RealEnv("test"), str(local.mount), 2.0)

    os.kill(mount, signal.SIGSTOP)
    try:
        assert not trio.run(ask)
    finally:
        os.kill(mount, signal.SIGCONT)


def test_a_mount_in_use_stays_unless_forced(local: Local) -> None:
    local.ok("up", "--mount", local.mount, "--masters", 1, "--chunkservers", 1)
    user = os.open(local.mount / "busy", os.O_RDWR | os.O_CREAT)
    try:
        refused = local("down")
        assert refused.returncode != 0
        assert "is in use and stays mounted" in refused.stderr
        assert len(local.pids()) == 3
        local.ok("down", "--force")
        assert local.pids() == {}
    finally:
        with contextlib.suppress(OSError):  # what it belonged to is gone
            os.close(user)


def test_down_tells_when_something_written_is_lost(local: Local) -> None:
    local.ok("up", "--masters", 1, "--chunkservers", 1)
    with (local.root / "client.toml").open("a") as config:
        config.write("[limits]\nclose_timeout_s = 1.0\n")
        config.write("[mount]\nsync_timeout_s = 1.0\nstop_timeout_s = 1.0\n")
    local.ok("up", "--mount", local.mount)
    (local.mount / "file").write_bytes(bytes(1 << 20))
    os.kill(local.pids()["chunkserver", 1], signal.SIGKILL)
    done = local("down")
    assert done.returncode == 1
    assert f"dfs: {local.mount}: not everything is durable after " in done.stderr
    assert local.pids() == {}


def test_a_process_that_cannot_start_is_told_with_its_last_words(local: Local) -> None:
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        local.base_port = taken.getsockname()[1]
        done = local("up", "--masters", 1, "--chunkservers", 1)
    assert done.returncode != 0
    last = done.stderr.splitlines()[-1]
    assert last.startswith("dfs: master-1 ended with exit code ")
    assert "Address already in use" in last
    assert f"{local.root}/logs/master-1.log" in last


def test_a_directory_that_holds_something_is_not_mounted_over(local: Local) -> None:
    local.mount.mkdir()
    (local.mount / "file").touch()
    done = local("up", "--mount", local.mount)
    assert done.returncode == 2
    assert "not empty" in done.stderr
    assert local.pids() == {} if (local.root / "cluster.json").exists() else True


def test_purge_needs_a_yes_and_a_cluster(local: Local, tmp_path: Path) -> None:
    assert local("down", "--purge").returncode == 2
    assert "no cluster in" in local("down", "--purge", "--yes").stderr
    local.root.mkdir()
    (local.root / "precious").touch()
    assert "holds no cluster" in local("down", "--purge", "--yes").stderr
    assert (local.root / "precious").exists()


def test_another_process_with_a_recycled_pid_survives_down(local: Local) -> None:
    local.ok("up", "--masters", 1, "--chunkservers", 1)
    root = Root(str(local.root))
    killed = processes.running(root, Member(MASTER, 1))
    assert killed is not None
    os.kill(killed.pid, signal.SIGKILL)
    # As if the system had given the master's pid to this very process.
    path = Path(root.pid_file(Member(MASTER, 1)))
    path.write_text(json.dumps({**json.loads(path.read_text()), "pid": os.getpid()}))
    local.ok("down")


def test_every_process_tells_its_metrics_and_whether_it_is_ready(local: Local) -> None:
    local.ok("up", "--mount", local.mount, "--masters", 1, "--chunkservers", 1)
    (local.mount / "file").write_bytes(bytes(1 << 20))
    with open(local.mount / "file", "r+b") as file:
        os.fsync(file.fileno())
    processes = {p["role"]: p for p in local.status()["processes"]}
    told = {}
    for role, process in processes.items():
        assert asked(process["metrics"], "/health")[0] == 200
        local.until(lambda at=process["metrics"]: asked(at, "/ready")[0] == 200)  # type: ignore[misc]
        told[role] = Scrape(asked(process["metrics"], "/metrics")[1])
        assert told[role].value("process_resident_memory_bytes") > 1 << 20
    assert told["master"].value("dfs_raft_leased") == 1
    # More where a machine stood still, and what had been sent was sent again.
    assert told["chunkserver"].value("dfs_chunkserver_written_bytes_total") >= 1 << 20
    assert told["mount"].value("dfs_client_written_bytes_total") == 1 << 20
    writes = "dfs_fuse_operation_duration_seconds_count"
    assert told["mount"].value(writes, operation="write") > 0
    os.kill(processes["master"]["pid"], signal.SIGKILL)
    server = processes["chunkserver"]["metrics"]
    local.until(lambda: "not registered" in asked(server, "/ready")[1])
    assert asked(server, "/ready")[0] == 503
    assert asked(server, "/health")[0] == 200
    local.ok("up")
    local.until(lambda: asked(server, "/ready")[0] == 200)


def test_a_metrics_port_in_use_is_one_clear_line(local: Local) -> None:
    local.ok("up", "--masters", 1, "--chunkservers", 1)
    local.ok("down")
    config = local.root / "chunkserver-1.toml"
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        port = taken.getsockname()[1]
        lines = [line for line in config.read_text().splitlines() if "metrics_listen" not in line]
        config.write_text("\n".join([*lines, f'metrics_listen = "127.0.0.1:{port}"']) + "\n")
        done = local.dfs("chunkserver", "run", "--config", config)
    assert done.returncode == 2
    assert done.stderr.splitlines()[-1] == (
        f"dfs: metrics_listen: listening on 127.0.0.1:{port}: Address already in use"
    )


def test_down_starts_dead_masters_for_the_last_writes(local: Local) -> None:
    local.root, local.mount = local.root.with_name("my root"), local.mount.with_name("my files")
    printed = local.ok("up", "--masters", 1, "--chunkservers", 1, "--mount", local.mount)
    assert shlex.split(printed.splitlines()[-1]) == [
        "export",
        f"DFS_CONFIG={local.root}/client.toml",
    ]
    master = local.pids()["master", 1]
    (local.mount / "file").write_text("not synced")
    os.kill(master, signal.SIGKILL)
    done = local("down")
    assert (done.returncode, "starting master-1" in done.stderr) == (0, True), done.stderr
    assert local.pids() == {}
    local.ok("up")
    assert (local.mount / "file").read_text() == "not synced"


def test_an_empty_root_does_not_mean_the_default_one(local: Local) -> None:
    done = local.dfs("local", "status", "--root", "")
    assert (done.returncode, "--root is empty" in done.stderr) == (2, True)


def test_down_ends_an_idle_mount_whose_master_cannot_start(local: Local) -> None:
    local.ok("up", "--masters", 1, "--chunkservers", 1, "--mount", local.mount)
    os.kill(local.pids()["master", 1], signal.SIGKILL)
    (local.root / "master-1.toml").write_text("broken")
    done = local("down")
    assert (done.returncode, "not valid TOML" in done.stderr) == (0, True), done.stderr
    assert mounts.mounted_at(str(local.mount)) is None


def test_a_user_gets_the_root_directory_once(local: Local) -> None:
    settings = local.root / "client.toml"

    def owner_after_up_by(uid: int) -> int:
        local.uid = uid
        local.ok("up", "--masters", 1, "--chunkservers", 1)
        with dfs.connect(settings) as fs:
            return fs.stat("/").uid

    async def chown(uid: int) -> None:
        async with open_client(RealEnv("test"), config.load(config.Client, str(settings)), "") as c:
            await c.set_attributes(SetAttributes(c.root_inode, ROOT, uid=uid, gid=0))
            await c.commit()

    assert owner_after_up_by(0) == 0  # as every cluster of an earlier release
    assert owner_after_up_by(1234) == 1234
    assert local.dfs("put", __file__, "/", "--config", settings).returncode == 0
    assert local.dfs("class", "create", "own", "--config", settings).returncode == 0
    trio.run(chown, 0)
    assert owner_after_up_by(1234) == 0
    (local.root / "owner-is-set").unlink()
    trio.run(chown, 77)
    assert owner_after_up_by(1234) == 77
    assert "only root" in local.dfs("class", "create", "other", "--config", settings).stderr
    local.uid = None
