"""`dfs status --watch` in a process of its own: what it shows, what it tells, and how it ends."""

import json
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from dfs.cli import main
from tests.cli.operators.receiver import receiving

WATCH = [sys.executable, "-m", "dfs.cli.main", "status", "--watch"]
QUICK = "[watch]\ninterval_s = 0.05\nworse_s = 0.1\nbetter_s = 0.1\nnotice_retry_s = 0.05\n"


@pytest.fixture
def lost(tmp_path: Path) -> Iterator[Path]:
    """The client.toml of a cluster none of whose masters can be reached."""
    (tmp_path / "key").write_text("the key of a cluster that is gone\n")
    with socket.socket() as bound:  # nobody listens at it
        bound.bind(("127.0.0.1", 0))
        config = tmp_path / "client.toml"
        masters = f'masters = ["127.0.0.1:{bound.getsockname()[1]}"]\n'
        config.write_text(f'cluster = "x"\nkey_file = "key"\n{masters}{QUICK}')
        yield config


@contextmanager
def watching(config: Path, *options: object) -> Iterator[subprocess.Popen[str]]:
    process = subprocess.Popen(
        [*WATCH, "--config", str(config), *map(str, options)],
        env=os.environ | {"no_proxy": "*"},
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )
    try:
        yield process
    finally:
        process.kill()
        process.communicate()


def line(process: subprocess.Popen[str]) -> Any:
    assert process.stdout is not None
    return json.loads(process.stdout.readline())


def interrupted(process: subprocess.Popen[str]) -> tuple[int, str, str]:
    """Exit code and what it printed since, after Ctrl-C."""
    process.send_signal(signal.SIGINT)
    out, err = process.communicate(timeout=60)
    return process.returncode, out, err


def test_sighup_does_not_end_a_service(lost: Path) -> None:
    with watching(lost, "--json") as process:
        assert line(process)["state"] == "unavailable"
        process.send_signal(signal.SIGHUP)
        assert interrupted(process) == (0, "", "")


def test_it_ends_with_its_terminal(lost: Path) -> None:
    ours, terminal = os.openpty()
    command = [*WATCH, "--config", str(lost)]
    with subprocess.Popen(command, stdout=terminal, stderr=terminal) as process:
        os.read(ours, 1)  # the first picture
        process.send_signal(signal.SIGHUP)
        assert process.wait(60) == -signal.SIGHUP
    os.close(terminal)
    os.close(ours)


def test_a_lost_cluster_is_told_once_without_any_leader(lost: Path, tmp_path: Path) -> None:
    secret = tmp_path / "url"
    with receiving() as receiver:
        secret.write_text(f"{receiver.url}/s3cret\n")
        receiver.answers = [500, 500]
        options = "--json", "--notify", f"@{secret}", "--remember", tmp_path / "told"
        with watching(lost, *options) as process:
            assert line(process)["state"] == "unavailable"
            sent = [receiver.next() for _ in range(3)]
            assert [path for path, _, _ in sent] == ["/s3cret"] * 3
            assert sent[0][2] == sent[1][2] == sent[2][2], "tried again, it is the same notice"
            assert sent[0][2]["text"].startswith("dfs cluster x: UNAVAILABLE, ")
            while not (tmp_path / "told").exists():  # written once the notice was taken
                assert process.poll() is None
            code, out, err = interrupted(process)
        assert (code, out) == (0, "")
        complaint = f"notice not taken, trying again: {receiver.url}: answers 500"
        assert err == f"dfs: {complaint} Internal Server Error\n"
        assert receiver.requests.empty()
    assert (tmp_path / "told").read_text().startswith("unavailable\nNO_LEADER")


@pytest.mark.mount
def test_a_cluster_that_is_back_is_told_by_the_next_process_too(
    lost: Path, cluster: Path, tmp_path: Path
) -> None:
    """The configuration is read again for each look, so masters may have moved."""
    (tmp_path / "told").write_text("endangered\n")
    with receiving() as receiver:
        options = "--json", "--notify", receiver.url, "--remember", tmp_path / "told"
        with watching(lost, *options) as process:
            assert line(process)["state"] == "unavailable"
            assert receiver.next()[2]["was"] == "endangered"
            found = (cluster / "client.toml").read_text().replace('"cluster.key"', '"key"')
            (tmp_path / "key").write_bytes((cluster / "cluster.key").read_bytes())
            (tmp_path / "new").write_text(f"{found}\n{QUICK}")
            (tmp_path / "new").rename(lost)
            assert line(process)["state"] == "safe"
            document = receiver.next()[2]
            assert (document["was"], document["state"]) == ("unavailable", "safe")
            assert interrupted(process)[0] == 0


def test_without_a_terminal_a_change_is_a_line(lost: Path) -> None:
    with watching(lost) as process:
        assert process.stdout is not None
        assert "cluster x: UNAVAILABLE, no master leads: 0 of 1" in process.stdout.readline()
        assert interrupted(process) == (0, "", "")


@pytest.mark.parametrize(
    ("options", "complaint"),
    [
        (["--notify", "http://127.0.0.1"], "--notify goes with --watch"),
        (["--watch", "--check"], "--check and --digest look once"),
        (["--watch", "--remember", "x"], "--remember goes with --notify"),
        (["--watch", "--notify", "nonsense"], "--notify takes a URL"),
        (["--watch", "--notify", "http://127.0.0.1", "--remember", "key"], "key: not a file that"),
    ],
)
def test_what_makes_no_sense_is_one_line(
    lost: Path,
    options: list[str],
    complaint: str,
    capfd: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.chdir(lost.parent)
    assert main.run(["status", "--config", str(lost), *options]) == 2
    (said,) = capfd.readouterr().err.splitlines()
    assert complaint in said
