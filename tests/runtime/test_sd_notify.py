"""What systemd is told, by real processes through a real socket."""

import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from dfs.runtime.real import sd_notify
from tests.conftest import ExpectedLogs
from tests.local.ports import base_port

MASTER = """
cluster = "test"
id = 1
listen = "127.0.0.1:{port}"
data_dir = "data"
key_file = "key"
[masters]
1 = "127.0.0.1:{port}"
"""


@pytest.fixture
def told(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[socket.socket]:
    """The manager's end of the socket."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as receiver:
        receiver.settimeout(30)
        receiver.bind(str(tmp_path / "notify"))
        monkeypatch.setenv(sd_notify.VARIABLE, str(tmp_path / "notify"))
        yield receiver


def test_a_server_says_when_it_is_ready_and_when_it_stops(
    told: socket.socket, tmp_path: Path
) -> None:
    (tmp_path / "key").write_text("0123456789abcdef" * 4)
    (tmp_path / "master.toml").write_text(MASTER.format(port=base_port()))
    command = [sys.executable, "-m", "dfs.cli.main", "master", "run"]
    command += ["--config", str(tmp_path / "master.toml")]
    with subprocess.Popen(command, stderr=subprocess.PIPE) as server:
        ready = told.recv(4096).decode().splitlines()
        server.send_signal(signal.SIGTERM)
        assert told.recv(4096) == b"STOPPING=1"
    assert server.returncode == 0
    assert ready[0] == "READY=1"
    assert ready[1].startswith("STATUS=Serving on 127.0.0.1:")


def test_an_abstract_socket_is_reached(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as receiver:
        receiver.bind(f"\0{tmp_path}")
        monkeypatch.setenv(sd_notify.VARIABLE, f"@{tmp_path}")
        sd_notify.notify(sd_notify.reloading())
        assert receiver.recv(4096).startswith(b"RELOADING=1\nMONOTONIC_USEC=")


def test_nobody_is_told_without_a_manager(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv(sd_notify.VARIABLE, raising=False)
    sd_notify.notify(sd_notify.READY)


def test_a_manager_that_is_gone_is_a_warning(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("cannot send READY=1", required=True)
    monkeypatch.setenv(sd_notify.VARIABLE, str(tmp_path / "gone"))
    sd_notify.notify(sd_notify.READY)
