"""`dfs upgrade` at its edges; tests/upgrade has what it does."""

import os
import subprocess
import sys
from pathlib import Path

import pytest


def upgrade(*words: str | Path) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "dfs.cli.main", "upgrade", *words]
    return subprocess.run(command, capture_output=True, text=True, check=False)


@pytest.mark.parametrize(
    ("words", "why"),
    [
        ((), "Missing argument"),
        (("missing",), "missing is neither the data directory of a server nor the root"),
        ((".",), "is neither the data directory of a server nor the root"),
        ((".", "--undo", "--finish"), "Say --undo or --finish, not both"),
    ],
)
def test_mistakes_get_a_line(
    words: tuple[str, ...], why: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    done = upgrade(*words)
    assert done.returncode != 0
    assert why in done.stderr
    assert done.stderr.count("\n") == 1
    assert not list(tmp_path.iterdir())


def test_another_user_is_sent_to_the_owner_of_the_files(tmp_path: Path) -> None:
    os.chown(tmp_path, 77, 77)
    assert "sudo -u '#77' dfs upgrade" in upgrade(tmp_path).stderr
