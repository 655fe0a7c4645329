"""The file commands through a gateway, in the full installation and in the small one."""

import json
import os
import subprocess
import sys
import tomllib

import pytest

from dfs.cli import main
from dfs.library.web_handles import PRIVACY
from tests.house import ROOT
from tests.library.conftest import get, put

pytestmark = pytest.mark.mount
SMALL = tomllib.loads((ROOT / "packaging/client/pyproject.toml").read_text())


@pytest.fixture
def run(site, monkeypatch, tmp_path, capfd):
    monkeypatch.delenv("DFS_CONFIG", raising=False)
    for name, value in (site.variables | {"XDG_DATA_HOME": str(tmp_path)}).items():
        monkeypatch.setenv(name, value)

    def run(*words, code=0):
        found, (out, err) = main.run(list(map(str, words))), capfd.readouterr()
        assert found == code, err
        return err if code else out

    return run


def test_files_go_in_and_out(run, here, tmp_path, cluster_fs):
    data = os.urandom(3 << 20)
    (tmp_path / "a/b").mkdir(parents=True)
    (tmp_path / "a/b/f").write_bytes(data)
    (tmp_path / "a/g").write_text("text")
    os.utime(tmp_path / "a/g", (5, 5))
    run("mkdir", "-p", f"{here}/x/y")
    assert "--best-effort" in run("put", "-p", tmp_path / "a/g", f"{here}/x", code=4)
    run("put", "-rp", "--best-effort", tmp_path / "a", f"{here}/x/y")
    run("cp", "-r", f"{here}/x/y/a", f"{here}/c")
    run("mv", f"{here}/c", f"{here}/d")
    assert "no ACLs" in run("get", "-rp", f"{here}/d", tmp_path / "less", code=4)
    run("get", "-rp", "--best-effort", f"{here}/d", tmp_path / "back")
    assert (tmp_path / "back/b/f").read_bytes() == get(cluster_fs, f"{here}/d/b/f") == data
    assert (tmp_path / "back/g").stat().st_mtime == 5
    assert run("cat", f"{here}/d/g") == "text"
    assert "into itself" in run("cp", "-r", f"{here}/d", f"{here}/d/b", code=1)
    assert "-r removes" in run("rm", f"{here}/d", code=1)
    run("rm", "-rf", f"{here}/d", f"{here}/no")
    assert run("ls", here) == "x\n"


def test_what_is_private_arrives_private(run, here, tmp_path, cluster_fs):
    modes = {"top": 0o750, "top/diary": 0o700, "top/key": 0o600, "top/team": 0o640}
    for name, mode in (modes | {"top/open": 0o644}).items():
        (tmp_path / name).mkdir() if mode & 0o100 else (tmp_path / name).touch()
        (tmp_path / name).chmod(mode)
    run("put", "-r", tmp_path / "top", here)
    assert {name: cluster_fs.stat(f"{here}/{name}").mode & 0o777 for name in modes} == modes
    assert cluster_fs.stat(f"{here}/top/open").mode & 0o004


@pytest.mark.parametrize("mode", [0o600, 0o640, 0o750], ids=oct)
def test_what_an_old_gateway_has_left_open_is_removed(run, here, tmp_path, monkeypatch, mode):
    for closed_bits in PRIVACY:  # as if the gateway ignored the parameter
        monkeypatch.setitem(PRIVACY, closed_bits, "false")
    private = tmp_path / "private"
    private.mkdir() if mode & 0o100 else private.write_text("secret")
    private.chmod(mode)
    assert "cannot keep it so: upgrade it" in run("put", "-r", private, here, code=1)
    assert run("ls", here) == ""
    private.chmod(mode | 0o044)
    run("put", "-r", private, here)
    assert run("ls", here) == "private\n"


def test_listings_are_those_of_the_cluster(run, site, here, cluster_fs):
    cluster_fs.mkdir(f"{here}/d")
    put(cluster_fs, f"{here}/d/f", b"abc")
    for words in (("ls", "-R", "--json"), ("du",), ("find", "--type", "f")):
        assert run(*words, here) == run(*words, here, "--config", site.config)
    [direct] = json.loads(run("stat", "--json", here, "--config", site.config))
    del direct["class"]  # the REST interface does not have it
    assert json.loads(run("stat", "--json", here)) == [direct]
    assert run("ls", f"{here}/no", code=1) == f"dfs: {here}/no: No such file or directory\n"


def test_trash_versions_and_changes(run, here, web_fs):
    for data in (b"one", b"two"):
        put(web_fs, f"{here}/f", data)
    (old,) = json.loads(run("versions", f"{here}/f", "--json"))
    run("versions", f"{here}/f", "--restore", old["id"])
    run("rm", f"{here}/f")
    assert f"{here}/f" in run("trash", "list", here)
    run("trash", "restore", f"{here}/f")
    assert run("cat", f"{here}/f") == "one"
    *changes, last = map(json.loads, run("changes", here).splitlines())
    assert ([one["path"] for one in changes], list(last)) == ([here, f"{here}/f"], ["cursor"])
    assert "needs the cluster's key" in run("trash", "empty", here, "-y", code=2)


def test_a_configuration_comes_before_the_gateway(run, site, here, monkeypatch, tmp_path):
    monkeypatch.setenv("DFS_WEB_TOKEN", "wrong")
    assert "does not accept the token" in run("ls", here, code=3)
    run("ls", here, "--config", site.config)
    (tmp_path / "dfs").symlink_to(os.path.dirname(site.config))  # that of `dfs local up`
    run("ls", here)


WITHOUT_LINUX = """
import click, fsspec, os, platformdirs, signal, sys, time, trio

for name in "fcntl pwd grp resource termios ctypes msgspec xxhash lmdb cryptography".split():
    sys.modules[name] = None
for module, names in (
    (time, "CLOCK_BOOTTIME clock_gettime"),
    (signal, "SIGHUP pthread_sigmask"),
    (os, "O_TMPFILE O_CLOEXEC O_NONBLOCK O_DIRECTORY SEEK_DATA SEEK_HOLE fork memfd_create"),
    (os, "getuid geteuid getgid getgroups chown mknod pread preadv fdatasync statvfs"),
    (os, "getxattr setxattr listxattr removexattr"),
):
    for name in names.split():
        vars(module).pop(name, None)

import dfs, dfs.fsspec
from dfs.cli.main import run

here = sys.argv[1]
assert dfs.__file__.startswith(os.getcwd())
with dfs.connect() as fs, fs.replace(f"{here}/f") as file:
    file.write(b"text")
assert dfs.fsspec.DfsFileSystem().cat_file(f"{here}/f") == b"text"
for line in (
    "mkdir :/d", "cp :/f :/d", "mv :/d/f :/d/g", "get -r :/d d", "get :/f d/g",
    "put -rp --best-effort d :/run",
    "ls -lR :", "stat :/f", "du :", "find : --json", "cat :/f", "rm :/f", "trash list :",
    "trash restore :/f", "versions :/f", "changes :", "--help", "completion bash",
):
    assert run(line.replace(":", here).split()) == 0, line
for line in ("status", "mount x", "local up", "trash empty --all -y", "ls --config client.toml"):
    assert run(line.split()) == 2, line
"""


ENCRYPTED = """
import sys
from dfs.cli.main import run

create = f"crypt create hr {sys.argv[1]}/hr --output pass"
for line in (create, "drive --help", "put pass crypt://hr", "ls crypt://hr"):
    assert run(line.split()) == 0, line
"""


def run_small(site, here, tmp_path, program):
    for package in SMALL["tool"]["setuptools"]["packages"]:
        folder = package.replace(".", "/")
        (tmp_path / folder).mkdir()
        for file in (ROOT / folder).glob("*.py"):
            (tmp_path / folder / file.name).symlink_to(file)
    # Without `site`, an editable installation of the full package cannot fill the gaps.
    paths = [path for path in sys.path if path.endswith("-packages")]
    variables = site.variables | {"PYTHONPATH": os.pathsep.join([str(tmp_path), *paths])}
    variables["XDG_CONFIG_HOME"] = str(tmp_path / "config")
    command = [sys.executable, "-S", "-c", program, here]
    done = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done


def test_the_small_installation_needs_nothing_of_linux(site, here, tmp_path):
    done = run_small(site, here, tmp_path, WITHOUT_LINUX)
    assert all("needs the full installation" in line for line in done.stderr.splitlines()[-5:])


def test_the_small_installation_has_encrypted_folders(site, here, tmp_path):
    assert run_small(site, here, tmp_path, ENCRYPTED).stdout.endswith("\npass\n")


def test_the_small_installation_agrees_with_the_full_one():
    small, full = SMALL["project"], tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    # The full installation runs only on Linux, so it needs no marker for that.
    on_linux = {name.removesuffix("; sys_platform == 'linux'") for name in small["dependencies"]}
    assert on_linux <= {*full["dependencies"], *full["optional-dependencies"]["dev"]}
    assert small["entry-points"]["fsspec.specs"] == full["entry-points"]["fsspec.specs"]
