"""A mount that is there before any master answers, as after a power cut."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from dfs.errors import Failure
from fuse.lifecycle import mountpoints
from tests.local.ports import base_port

pytestmark = pytest.mark.mount

KEY = "0123456789abcdef" * 4
CLIENT = """
cluster = "test"
key_file = "key"
masters = ["127.0.0.1:{port}"]
[mount]
background_after_s = 0.5
"""
MASTER = """
cluster = "test"
id = 1
listen = "127.0.0.1:{port}"
data_dir = "data"
key_file = "key"
[masters]
1 = "127.0.0.1:{port}"
"""
DFS = [sys.executable, "-m", "dfs.cli.main"]
IN_TIME_S = 60.0


@pytest.fixture
def place(tmp_path: Path) -> Iterator[Path]:
    """A mountpoint, beside the configuration of one master and its client."""
    port = base_port()
    (tmp_path / "key").write_text(KEY)
    (tmp_path / "client.toml").write_text(CLIENT.format(port=port))
    (tmp_path / "master.toml").write_text(MASTER.format(port=port))
    mountpoint = tmp_path / "mounted"
    mountpoint.mkdir()
    yield mountpoint
    with suppress(Failure):
        mountpoints.unmount(str(mountpoint), lazy=True)


def mount(place: Path) -> subprocess.CompletedProcess[str]:
    """As mount(8) does for a line of /etc/fstab."""
    log = place.parent / "log"
    command = [*DFS, str(place.parent / "client.toml"), str(place), "-o", "rw,_netdev"]
    return subprocess.run(
        [*command, "--log-file", str(log)],
        capture_output=True,
        text=True,
        timeout=IN_TIME_S,
        check=False,
    )


@contextmanager
def master(directory: Path) -> Iterator[None]:
    command = [*DFS, "master", "run", "--config", str(directory / "master.toml")]
    with (directory / "master.log").open("w") as log:
        process = subprocess.Popen(command, stderr=log)
    try:
        yield
    finally:
        process.terminate()
        process.wait(IN_TIME_S)


def test_programs_wait_until_a_master_is_there(place: Path) -> None:
    mounted = mount(place)
    assert mounted.returncode == 0, mounted.stderr
    assert "no master answers yet" in mounted.stderr
    script = "import os, sys; os.mkdir(sys.argv[1] + '/new'); print(os.listdir(sys.argv[1]))"
    program = subprocess.Popen(
        [sys.executable, "-c", script, str(place)], stdout=subprocess.PIPE, text=True
    )
    with master(place.parent):
        assert program.communicate(timeout=IN_TIME_S)[0] == "['new']\n"
        subprocess.run([*DFS, "umount", str(place)], timeout=IN_TIME_S, check=True)
    assert os.listdir(place) == []


@pytest.mark.alone  # `df -a` also waits at the silent mounts of other tests, and keeps them busy
def test_before_that_it_can_be_looked_at_from_outside_and_unmounted(place: Path) -> None:
    for umount in (["umount"], [*DFS, "umount"]):
        assert mount(place).returncode == 0
        listed = subprocess.run(
            ["ls", "-l", str(place.parent)], capture_output=True, text=True, timeout=IN_TIME_S
        )
        assert (listed.returncode, listed.stderr) == (0, "")
        # Its exit code also depends on the machine's other mounts.
        df = subprocess.run(["df", "-a"], capture_output=True, text=True, timeout=IN_TIME_S)
        assert str(place) in df.stdout
        assert str(place) not in df.stderr
        subprocess.run([*umount, str(place)], timeout=IN_TIME_S, check=True)
        assert os.listdir(place) == []


def test_a_wrong_key_is_told_at_once(place: Path) -> None:
    with master(place.parent):
        asked = [*DFS, "--config", str(place.parent / "client.toml"), "ls", "/"]
        subprocess.run(asked, timeout=IN_TIME_S, check=True)
        (place.parent / "other").write_text(KEY[::-1])
        client = place.parent / "client.toml"
        client.write_text(client.read_text().replace('"key"', '"other"'))
        mounted = mount(place)
    assert mounted.returncode == 1
    assert "key" in mounted.stderr
    assert mountpoints.mounted_at(str(place)) is None
