"""`dfs mount --keep`: a mount whose process dies is there again."""

import os
import signal
import subprocess
from contextlib import suppress
from pathlib import Path

import pytest

from fuse.lifecycle import mountpoints
from tests.local.driver import Local
from tests.log_lines import following, line_with

pytestmark = pytest.mark.mount


def test_a_mount_that_dies_is_replaced(cluster: Local, tmp_path: Path) -> None:
    place, config = tmp_path / "kept", cluster.root / "client.toml"
    place.mkdir()
    log = tmp_path / "log"
    done = cluster.dfs("mount", "--keep", place, "--config", config, "--log-file", log)
    assert done.returncode == 0, done.stderr
    (place / "kept").write_bytes(b"x")
    os.sync()
    assert cluster.dfs("sync", place).returncode == 0
    for _ in range(2):
        dead = mountpoints.describe(str(place))
        assert dead is not None
        os.kill(int(dead["pid"]), signal.SIGKILL)

        def is_back(before: object = dead["pid"]) -> bool:
            with suppress(OSError):  # for a moment it is an ordinary directory
                about = mountpoints.describe(str(place))
                return about is not None and about["pid"] != before
            return False

        cluster.until(is_back)
        assert (place / "kept").read_bytes() == b"x"
    assert "signal 9: another one starts" in log.read_text().replace(")", "")
    assert cluster.dfs("umount", place).returncode == 0
    assert mountpoints.mounted_at(str(place)) is None
    (place / "kept").unlink(missing_ok=True)  # not on the mount any more
    assert os.listdir(place) == []


def test_nobody_writes_into_the_directory_while_a_mount_cannot_be_replaced(
    tmp_path: Path,
) -> None:
    """What lands there would be hidden once the cluster is back."""
    cluster = Local(tmp_path)
    place, log = tmp_path / "kept", tmp_path / "log"
    place.mkdir()
    try:
        cluster.ok("up", "--masters", 1, "--chunkservers", 1)
        config = cluster.root / "client.toml"
        config.write_text(f"{config.read_text()}\n[limits]\nretry_for_s = 1\n")
        words = ("mount", "--keep", place, "--config", config, "--log-file", log)
        cluster.until(lambda: cluster.dfs(*words).returncode == 0)  # a second may be too short
        client = mountpoints.describe(str(place))
        assert client is not None
        master = cluster.pids()["master", 1]
        os.kill(master, signal.SIGSTOP)
        os.kill(int(client["pid"]), signal.SIGKILL)
        cluster.until(lambda: log.read_text().count("another one starts") > 1)
        with pytest.raises(OSError, match="not connected"):
            (place / "f").write_bytes(b"x")
        os.kill(master, signal.SIGCONT)
        cluster.until(lambda: os.path.ismount(place))
        assert cluster.dfs("umount", place).returncode == 0
        assert os.listdir(place) == []
    finally:
        cluster.dfs("umount", "--force", place)
        cluster("down", "--force", "--purge", "--yes")


def test_a_mount_can_be_looked_at_and_unmounted_while_no_master_answers(tmp_path: Path) -> None:
    cluster = Local(tmp_path)
    try:
        cluster.ok("up", "--masters", 1, "--chunkservers", 1, "--mount", cluster.mount)
        master = cluster.pids()["master", 1]
        os.kill(master, signal.SIGSTOP)
        for command in ("df", "umount"):
            done = subprocess.run([command, cluster.mount], check=False, timeout=40)
            assert done.returncode == 0
        assert mountpoints.mounted_at(str(cluster.mount)) is None
        os.kill(master, signal.SIGCONT)
    finally:
        cluster("down", "--force", "--purge", "--yes")


def test_both_processes_answer_sighup(cluster: Local, tmp_path: Path) -> None:
    place, log, config = tmp_path / "kept", tmp_path / "log", cluster.root / "again.toml"
    place.mkdir()
    text = (cluster.root / "client.toml").read_text()
    config.write_text(text)
    done = cluster.dfs("mount", "--keep", place, "--config", config, "--log-file", log)
    assert done.returncode == 0, done.stderr
    about = mountpoints.describe(str(place))
    assert about is not None
    keeper = int(Path(f"/proc/{about['pid']}/stat").read_text().rpartition(")")[2].split()[1])
    log.rename(tmp_path / "log.1")
    config.write_text(f"{text}\n[limits]\nretry_for_s = '2 min'\n")
    os.kill(keeper, signal.SIGHUP)
    with following(log) as lines:
        assert line_with("read again", lines).endswith("changed: limits.retry_for_s\n")
        os.kill(int(about["pid"]), signal.SIGKILL)
        line_with("another one starts", lines)  # says the keeper
        line_with("is mounted at", lines)  # says the next process
    assert "another one starts" not in (tmp_path / "log.1").read_text()
    assert cluster.dfs("umount", place).returncode == 0
