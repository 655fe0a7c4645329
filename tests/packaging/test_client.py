"""The small installation, built and installed as a user does, syncs with a real gateway."""

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.drive.laptops import Laptop, files_below
from tests.local.driver import Local
from tests.support.packages import PINS, ROOT
from tests.waiting import until

pytestmark = [pytest.mark.mount, pytest.mark.timeout(600)]

# As variables, they also apply to the environment in which pip builds the package.
PIP_OPTIONS = {
    "PIP_QUIET": "1",
    "PIP_COMPILE": "0",
    "PIP_ONLY_BINARY": ":all:",
    "PIP_CONSTRAINT": str(PINS),
}


class SmallLaptop(Laptop):
    def __init__(self, home: Path, gateway: tuple[str, str], program: Path) -> None:
        super().__init__(home, gateway)
        self._program = program
        self.variables.pop("PYTHONPATH", None)

    def command(self, *words: object) -> list[str]:
        return [str(self._program), "drive", *map(str, words)]


@pytest.fixture
def program(tmp_path: Path) -> Path:
    """The `dfs` of a new environment. Its dependencies have to come as wheels."""
    source, home = tmp_path / "source", tmp_path / "venv"
    for folder in ("dfs", "packaging/client"):  # building leaves files beside the source
        ignored = shutil.ignore_patterns("__pycache__", "build", "*.egg-info")
        shutil.copytree(ROOT / folder, source / folder, ignore=ignored)
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", home], check=True)
    subprocess.run(
        [sys.executable, "-m", "pip", "--python", home, "install", source / "packaging/client"],
        env=os.environ | PIP_OPTIONS,
        check=True,
    )
    shutil.rmtree(source)
    return home / "bin/dfs"


@pytest.fixture
def local(tmp_path: Path) -> Iterator[Local]:
    made = Local(tmp_path)
    yield made
    made("down", "--force", "--purge", "--yes")


def test_it_syncs_once_and_watches(program: Path, local: Local, tmp_path: Path) -> None:
    printed = local.ok("up", "--masters", 1, "--chunkservers", 1, "--web", "--mount", local.mount)
    told, work = dict(re.findall(r"(DFS_\w+)=(\S+)", printed)), local.mount / "work"
    work.mkdir()
    work.chmod(0o777)
    (work / "theirs").write_bytes(b"theirs")
    assert local.dfs("sync", work).returncode == 0
    refused = subprocess.run([program, "status"], capture_output=True, text=True, check=False)
    assert "needs the full installation" in refused.stderr

    gateway = told["DFS_WEB_URL"], told["DFS_WEB_TOKEN"]
    laptop = SmallLaptop(tmp_path / "laptop", gateway, program).begin("one", "/work")
    files = {b"theirs": b"theirs", b"large": os.urandom(3 << 20)}
    (laptop.folder / "large").write_bytes(files[b"large"])
    (laptop.folder / ".dfsignore").write_text("*.o\n")
    laptop.ok("run", "--once")
    assert laptop.files() == files_below(work) == files
    assert "uploaded" in laptop.ok("activity", laptop.folder / "large")
    assert "needs a desktop session" in laptop.attempt("tray").stderr
    laptop.variables["DBUS_SESSION_BUS_ADDRESS"] = f"unix:path={tmp_path}/no-bus"

    with laptop.running():  # nothing asks it to look: only events can tell it of the changes
        until(lambda: "not running" not in laptop.ok("status"))
        assert laptop.synced()["state"] == "synced"
        files[b"large"] = b"in front" + files[b"large"]
        (laptop.folder / "ignored.o").touch()
        (laptop.folder / "large").write_bytes(files[b"large"])
        until(lambda: (work / "large").stat().st_size == len(files[b"large"]), 20)
        (work / "later").write_bytes(b"later")
        until((laptop.folder / "later").exists, 20)
    assert files_below(work) == files | {b"later": b"later"}


@pytest.mark.long(
    covered_by=(
        "library/test_commands.py::test_the_small_installation_has_encrypted_folders",
        "crypt/test_drive.py",
    )
)
def test_it_has_encrypted_folders(program: Path, local: Local, tmp_path: Path) -> None:
    printed = local.ok("up", "--masters", 1, "--chunkservers", 1, "--web")
    told = dict(re.findall(r"(DFS_\w+)=(\S+)", printed))
    laptop = SmallLaptop(tmp_path, (told["DFS_WEB_URL"], told["DFS_WEB_TOKEN"]), program)
    laptop.ok("login", laptop.url, "--token", laptop.token)
    (tmp_path / "a").write_text("text")
    read = "import fsspec; assert fsspec.open('crypt://hr/a').open().read() == b'text'"
    for command in (
        (program, "crypt", "create", "hr", "hr", "--output", "hr.pass"),
        (program, "put", "a", "crypt://hr/"),
        (program.with_name("python"), "-c", read),
    ):
        subprocess.run(command, cwd=tmp_path, env=laptop.variables, check=True)
    laptop.ok("add", laptop.folder, "crypt://hr")
    laptop.ok("run", "--once")
    assert laptop.files() == {b"a": b"text"}
