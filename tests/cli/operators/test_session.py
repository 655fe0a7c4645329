"""`dfs session` against a real cluster, with a client that hangs."""

import os
import pty
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from dfs.cli.exits import Exit
from dfs.cli.operators.lease_tables import session_table, what_is_lost
from dfs.messages.sessions import SessionState, SessionStatus
from tests.cli.conftest import Dfs
from tests.cli.plain import but
from tests.support.idle_session import idle_client

STATUS = SessionStatus(42, "host pid 7 /mnt", SessionState.ALIVE, 0, 0.4, 12, 0, 3, 0.1, "9.1")


def test_a_session_that_hangs_is_shown_and_dropped(cluster: Path, dfs: Dfs) -> None:
    dfs.write(":/f", b"data")
    with idle_client(cluster, dfs.path(":/f")) as (session, process):
        found = {each["session"]: each for each in dfs.json("session", "list")}
        assert found[session]["client"] == "somewhere pid 7 /mnt"
        assert found[session]["leases"] > 0  # for some seconds of silence
        process.send_signal(signal.SIGSTOP)
        (line,) = [line for line in dfs.ok("session", "list") if f"0x{session}" in line]
        assert "somewhere pid 7 /mnt" in line
        ended = [f"session 0x{session} of somewhere pid 7 /mnt is ended"]
        assert dfs.ok("session", "drop", f"0x{session}", "--yes") == ended
        assert session not in {each["session"] for each in dfs.json("session", "list")}
        assert dfs("session", "drop", session, "--yes") == Exit.USAGE
        assert dfs.err.startswith(f"dfs: there is no session 0x{session}, or it has ended")


@pytest.mark.parametrize(("answer", "code"), [("y", Exit.OK), ("n", Exit.INTERRUPTED)])
def test_dropping_tells_what_is_lost_and_asks(
    cluster: Path, dfs: Dfs, answer: str, code: Exit
) -> None:
    dfs.write(":/f", b"data")
    with idle_client(cluster, dfs.path(":/f")) as (session, process):
        process.send_signal(signal.SIGSTOP)
        mine, theirs = pty.openpty()
        os.write(mine, f"{answer}\n".encode())
        command = [sys.executable, "-m", "dfs.cli.main", "session", "drop", session]
        done = subprocess.run(command, stdin=theirs, capture_output=True, text=True, check=False)
        os.close(mine)
        os.close(theirs)
        assert done.returncode == code, done.stderr
        assert f"session 0x{session} of somewhere pid 7 /mnt is " in done.stderr
        assert "End it? [y/N]" in done.stderr
        left = {each["session"] for each in dfs.json("session", "list")}
        assert (session in left) is (answer == "n")


@pytest.mark.parametrize(
    ("arguments", "line"),
    [
        (("drop", "2a"), "this ends a client's session: add --yes."),
        (("drop", "2a", "--yes"), "there is no session 0x2a, or it has ended"),
        (("drop", "mine", "--yes"), "Invalid value for 'ID': 'mine' is no session such as 0x2a."),
    ],
)
def test_what_makes_no_sense_is_one_line(dfs: Dfs, arguments: tuple[str, ...], line: str) -> None:
    assert dfs("session", *arguments) == Exit.USAGE
    (said,) = dfs.err.splitlines()
    assert said.startswith(f"dfs: {line}")


def test_a_line_for_each_session() -> None:
    silent = but(STATUS, session=43, state=SessionState.SILENT, silent_s=75.0, owned=2, owes_s=9.0)
    head, alive, gone = session_table([STATUS, silent])
    assert head.split()[-4:] == ["leases", "owned", "open", "version"]
    assert alive.startswith("0x2a     host pid 7 /mnt  alive")
    assert alive.split()[-4:] == ["12", "0", "3", "9.1"]
    assert "silent (1 min 15 s), AWAITED for 9 s" in gone


@pytest.mark.parametrize(
    ("status", "text"),
    [
        (STATUS, "is alive: it has 3 files open, which will fail"),
        (
            but(STATUS, state=SessionState.SILENT, silent_s=75.0, owned=2, opens=0),
            "is silent for 1 min 15 s: it has no file open; what it did lately to 2 files and "
            "directories of its own, and has not synced, may be lost",
        ),
    ],
)
def test_what_is_lost_is_said(status: SessionStatus, text: str) -> None:
    assert what_is_lost(status) == f"session 0x2a of host pid 7 /mnt {text}"
