"""The sync client and the file commands with Python for Windows, under Wine.

They need `wine` and `micromamba`, which fetches that Python. `DFS_WINDOWS_PYTHON` may name the
directory of one that has the small installation's libraries already.
"""

import json
import os
import re
import shutil
import subprocess
import sys
import tomllib
from contextlib import ExitStack
from pathlib import Path
from random import Random

import pytest

import dfs
from tests.drive.laptops import files_below
from tests.local.driver import Local
from tests.support.packages import PINS, ROOT
from tests.waiting import until

PREPARED = os.environ.get("DFS_WINDOWS_PYTHON")
pytestmark = [
    pytest.mark.long(needs="Wine"),
    pytest.mark.timeout(1200),
    pytest.mark.xdist_group("windows"),
    pytest.mark.skipif(not shutil.which("wine"), reason="needs wine"),
    pytest.mark.skipif(not (PREPARED or shutil.which("micromamba")), reason="needs micromamba"),
]

HOME = "/home/admin"
LARGE = Random(1).randbytes(3 << 20)
CRYPTOGRAPHY = "cryptography==42.0.5"  # Wine 8 lacks bcryptprimitives.dll, which newer ones need
# Wine 8 has no WMI, and knows only one of the ways to ask for a socket's base handle.
LAUNCHER = """
import sys
sys.modules["_wmi"] = None
from trio._core import _io_windows
original = _io_windows._get_underlying_socket
_io_windows._get_underlying_socket = lambda sock, which=None: original(sock)
from dfs.cli.main import main
main()
"""
RENAME_WHILE_READ = """
import os
from dfs.remote.drive.real.folder import RealFolder
from dfs.remote.drive.seams import Directory, Name
file = RealFolder("Drive").open(Name(Directory(b""), b"large"))
os.rename("Drive/large", "Drive/renamed")
"""


def install_python(directory: Path) -> Path:
    """conda-forge builds a new Python for Windows late. Until then the one before stands in."""
    create = "micromamba create -qy -c conda-forge --platform win-64 python>=3.14,<3.16 -p"
    subprocess.run([*create.split(), directory], check=True)
    version = "3.15" if (directory / "python315.dll").exists() else "3.14"
    project = tomllib.loads((ROOT / "packaging/client/pyproject.toml").read_text())["project"]
    install = f"-m pip install -q --platform win_amd64 --python-version {version}"
    install += (
        " --only-binary :all: --no-compile"  # the bytecode would be for this Python's version
    )
    places = "--constraint", PINS, "--target", directory / "Lib/site-packages"
    libraries = *project["dependencies"], "cffi", "colorama"  # pip reads markers as for Linux
    subprocess.run([sys.executable, *install.split(), *places, *libraries], check=True)
    older = "--upgrade", "--no-deps", *places[2:], CRYPTOGRAPHY
    subprocess.run([sys.executable, *install.split(), *older], check=True)
    return directory


class Windows:
    """A machine whose commands run in `work`, on drive C."""

    def __init__(self, directory: Path, url: str, token: str) -> None:
        self.url, self.token = url, token
        self.python = Path(PREPARED or install_python(directory / "python")) / "python.exe"
        self.variables = {
            "PATH": os.environ["PATH"],
            "HOME": str(directory),
            "LANG": "C.UTF-8",
            "WINEDEBUG": "-all",
            "WINEDLLOVERRIDES": "mscoree,mshtml=",  # or Wine offers to download them
            "PYTHONPATH": f"Z:{ROOT}",
            "DFS_WEB_URL": url,
            "DFS_WEB_TOKEN": token,
        }
        (directory / ".wine").mkdir()
        # Otherwise each command would boot Wine, and wait until it has shut down.
        subprocess.run(["wineserver", "--persistent"], env=self.variables, check=True)
        subprocess.run(["wine", "winecfg", "-v", "win10"], env=self.variables, check=True)
        self.work = directory / ".wine/drive_c/Jürgen"
        self.work.mkdir()

    def start(self, *words: str, program: str = LAUNCHER) -> subprocess.Popen:
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        command = ["wine", self.python, "-c", program, *words]
        return subprocess.Popen(command, env=self.variables, cwd=self.work, **pipes)

    def run(self, *words: str, code: int = 0, data: bytes = b"", program: str = LAUNCHER) -> bytes:
        process = self.start(*words, program=program)
        printed, complaints = process.communicate(data, timeout=200)
        assert process.returncode == code, (printed, complaints)
        return printed or complaints


@pytest.fixture(scope="module")
def windows(tmp_path_factory):
    local = Local(tmp_path_factory.mktemp("cluster"))
    with ExitStack() as stack:
        stack.callback(local, "down", "--force", "--purge", "--yes")
        printed = local.ok("up", "--web", "--masters", 1)
        gateway = re.findall(r"^export DFS_WEB_(?:URL|TOKEN)=(\S+)$", printed, re.MULTILINE)
        machine = Windows(tmp_path_factory.mktemp("windows"), *gateway)
        stack.callback(subprocess.run, ["wineserver", "--kill"], env=machine.variables)
        yield machine


@pytest.fixture
def cluster(windows):
    with dfs.connect(windows.url, token=windows.token) as files:
        yield files


def write(cluster, path: str, data: bytes) -> None:
    with cluster.replace(f"{HOME}/{path}") as file:
        file.write(data)


def read(cluster, path: str) -> bytes:
    with cluster.open(f"{HOME}/{path}", "rb") as file:
        return file.read()


def test_a_folder_is_synced_in_both_directions(windows, cluster) -> None:
    folder, long = windows.work / "Drive", "/".join(["n" * 150] * 2)
    windows.run("drive", "login", windows.url, "--token", "-", data=windows.token.encode("utf-16"))
    windows.run("drive", "add", "Drive", "synced", "--create", "--exclude", "Drive\\Büro\\big")
    for path in ("Büro", "n" * 150):
        cluster.mkdir(f"{HOME}/synced/{path}")
    for path in ("Büro/big", "Büro/plan.odt", long):
        write(cluster, f"synced/{path}", b"base")
    ours = {b"large": LARGE, b"run.bat": b"\r\n\x1a\n", b"KEY.PEM": b"secret"}
    for name, data in ours.items():
        (folder / name.decode()).write_bytes(data)
    (folder / ".dfsignore").write_text("*.pem\r\n", encoding="utf-16")
    windows.run("drive", "run", "--once")
    assert files_below(folder) == ours | {"Büro/plan.odt".encode(): b"base", long.encode(): b"base"}
    assert read(cluster, "synced/run.bat") == ours[b"run.bat"]
    assert not cluster.exists(f"{HOME}/synced/KEY.PEM")

    inode = cluster.stat(f"{HOME}/synced/large").inode
    windows.run(program=RENAME_WHILE_READ)
    (folder / "Büro/plan.odt").write_bytes(b"mine")
    write(cluster, "synced/Büro/plan.odt", LARGE)
    for name in (unfit := ["RUN.BAT", "a:b", "caf\udce9", "nul.txt"]):
        write(cluster, f"synced/{name}", b"unfit")
    (status,) = json.loads(windows.run("drive", "status", "--wait", "--json", code=4))
    assert sorted(one["path"] for one in status["unsynced"]) == unfit
    assert [read(cluster, f"synced/{path}") for path in status["conflicts"]] == [b"mine"]
    assert (folder / "Büro/plan.odt").read_bytes() == LARGE
    assert cluster.stat(f"{HOME}/synced/renamed").inode == inode

    with windows.start("drive", "run", "-q") as client:
        try:
            write(cluster, "synced/later", b"theirs")
            until((folder / "later").exists, 100)
            (folder / "Büro/new").write_bytes(b"ours")
            windows.run("drive", "status", "--wait", "drive\\büro\\NEW")
            assert read(cluster, "synced/Büro/new") == b"ours"
        finally:
            client.kill()


def test_files_keep_their_names_and_stay_in_their_target(windows, cluster) -> None:
    tree, top = windows.work / "tree", f"{HOME}/files"
    (tree / "ü").mkdir(parents=True)
    (tree / "ü/a.txt").write_bytes(LARGE)
    windows.run("mkdir", top)
    windows.run("put", "-r", "C:\\Jürgen\\tree\\", "tree\\ü\\*.txt", top)
    windows.run("put", "-", f"{top}/piped", data=b"\r\n\x1a\n")
    windows.run("cp", f"{top}/piped", f"{top}/tree")
    windows.run("mv", f"{top}/tree/piped", f"{top}/tree/B")
    assert windows.run("cat", f"{top}/tree/B") == b"\r\n\x1a\n"
    windows.run("rm", f"{top}/piped")
    assert windows.run("ls", top).split() == [b"a.txt", b"tree"]

    for name in (unfit := ["..\\outside", "C:\\Jürgen\\outside", "nul", "b", "caf\udce9"]):
        write(cluster, f"files/tree/{name}", b"unfit")
    complaints = windows.run("get", "-r", f"{top}/tree", ".\\copy", code=4)
    assert complaints.count(b"dfs: ") == len(unfit), complaints
    assert files_below(windows.work / "copy") == files_below(tree) | {b"B": b"\r\n\x1a\n"}
    assert not (windows.work / "outside").exists()
    windows.run("get", "-p", "--best-effort", f"{top}/a.txt", "copy\\B")
    assert (windows.work / "copy/B").read_bytes() == LARGE
    for words in (["ls", "-l"], ["ls", "--json"], ["find"]):
        assert b"caf" in windows.run(*words, f"{top}/tree")
    for verb in ("du", "stat"):
        assert b"tree" in windows.run(verb, f"{top}/tree")


def test_an_encrypted_folder(windows, cluster) -> None:
    folder = windows.work / "HR"
    windows.run("drive", "login", windows.url, "--token", windows.token)
    windows.run("crypt", "create", "hr", "hr", "--output", "hr.pass")
    windows.run("put", "-", "crypt://hr/Büro", data=LARGE)
    windows.run("drive", "add", "HR", "crypt://hr")
    (folder / "new").write_bytes(LARGE)
    windows.run("drive", "status", "HR", "--wait")
    assert (folder / "Büro").read_bytes() == windows.run("cat", "crypt://hr/new") == LARGE
    assert not cluster.exists(f"{HOME}/hr/new")
    windows.run("drive", "remove", "HR")
    windows.run("crypt", "lock", "hr")
    windows.run("ls", "crypt://hr", code=2)
