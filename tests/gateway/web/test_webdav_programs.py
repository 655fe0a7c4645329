"""litmus, cadaver, rclone and davfs2 on a real gateway, beside a mount of the same files."""

import filecmp
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from http.client import HTTPConnection
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.local.driver import Local
from tests.support.endpoints import free_port
from tests.support.programs import serving

pytestmark = [pytest.mark.mount, pytest.mark.timeout(300)]
ENTRIES = 20_000
NAMES = ("plain.txt", "Grüße & 100% #1?.txt", "inner/日本語 (2).bin")


class Served(NamedTuple):
    local: Local
    url: str
    token: str
    home: Path


def needs(program: str) -> pytest.MarkDecorator:
    return pytest.mark.skipif(not shutil.which(program), reason=f"{program} is not installed")


@pytest.fixture(scope="module")
def served(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Served]:
    local = Local(tmp_path_factory.mktemp("webdav"))
    try:
        up = local.ok("up", "--masters", 1, "--chunkservers", 1, "--web", "--mount", local.mount)
        told = dict(re.findall(r"export (\w+)='?([^'\s]+)", up))
        [home] = (local.mount / "home").iterdir()
        yield Served(local, f"{told['DFS_WEB_URL']}/dav/", told["DFS_WEB_TOKEN"], home)
    finally:
        local("down", "--force", "--purge", "--yes")


def run(*command: object, **how) -> str:
    words = [str(word) for word in command]
    done = subprocess.run(words, capture_output=True, text=True, check=False, **how)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def sample(folder: Path) -> Path:
    (folder / "inner").mkdir(parents=True)
    for number, name in enumerate(NAMES):
        (folder / name).write_bytes(os.urandom(number * 5_000_000))
        os.utime(folder / name, (10**9, 10**9))
    return folder


def are_equal(one: Path, other: Path) -> bool:
    return filecmp.cmpfiles(one, other, NAMES, shallow=False)[0] == list(NAMES)


@needs("litmus")
def test_all_groups_of_litmus_pass(served: Served, tmp_path: Path) -> None:
    printed = run("litmus", served.url, served.home.name, served.token, cwd=tmp_path)
    groups = re.findall(r"summary for `(\w+)': of \d+ tests run: \d+ passed, 0 failed", printed)
    assert groups == ["basic", "copymove", "props", "locks", "http"], printed


@pytest.mark.long(needs="cadaver")
@needs("cadaver")
def test_cadaver(served: Served, tmp_path: Path) -> None:
    (tmp_path / ".netrc").write_text(f"default login {served.home.name} password {served.token}\n")
    (tmp_path / "a").write_text("text")
    steps = ["mkcol c", "cd c", "put a", "lock a", "put a", "propset a colour red", "unlock a"]
    steps += ["copy a b", "move b 'c d'", "delete a", "get 'c d' back", "propget 'c d' colour"]
    how = {"cwd": tmp_path, "env": os.environ | {"HOME": str(tmp_path)}}
    printed = run("cadaver", served.url, input="\n".join(steps) + "\n", **how)
    assert ("failed" in printed, "colour is: red" in printed) == (False, True), printed
    assert (os.listdir(served.home / "c"), (tmp_path / "back").read_text()) == (["c d"], "text")


@pytest.mark.long_except("owncloud")
@needs("rclone")
@pytest.mark.parametrize("vendor", ["other", "owncloud"])
def test_rclone(served: Served, tmp_path: Path, vendor: str) -> None:
    password = run("rclone", "obscure", "-", input=served.token).strip()
    rclone = ["rclone", f"--config={os.devnull}", "--retries=1", f"--webdav-vendor={vendor}"]
    rclone += [f"--webdav-url={served.url}", "--webdav-user=any", f"--webdav-pass={password}"]
    run(*rclone, "sync", folder := sample(tmp_path / "up"), f":webdav:{vendor}-new")
    run(*rclone, "move", f":webdav:{vendor}-new", f":webdav:{vendor}")
    run(*rclone, "sync", f":webdav:{vendor}", tmp_path / "down")
    assert are_equal(folder, served.home / vendor)
    assert are_equal(folder, tmp_path / "down")
    assert ((served.home / vendor / NAMES[1]).stat().st_mtime == 10**9) == (vendor == "owncloud")
    assert "Free" in run(*rclone, "about", ":webdav:")
    run(*rclone, "purge", f":webdav:{vendor}")
    assert not (served.home / vendor).exists()


@pytest.mark.long(needs="davfs2")
@needs("mount.davfs")
@pytest.mark.skipif(os.getuid() != 0, reason="only root mounts it")
def test_davfs2(served: Served, tmp_path: Path) -> None:
    (mount := tmp_path / "davfs").mkdir()
    (served.home / "from-a-mount").write_text("hello")
    run("mount.davfs", served.url, mount, input=f"{served.home.name}\n{served.token}\n")
    try:
        shutil.copytree(folder := sample(tmp_path / "up"), mount / "new", copy_function=shutil.copy)
        (mount / "new").rename(mount / "davfs")
        run("sed", "-i", "s/hello/bye/", mount / "from-a-mount")
    finally:
        run("umount", mount)  # which waits for the uploads
    assert are_equal(folder, served.home / "davfs")
    assert (served.home / "from-a-mount").read_text() == "bye"


@pytest.fixture
def small_gateway(served: Served) -> Iterator[tuple[int, int]]:
    """The pid and port of a gateway whose cache of rows is full after few files."""
    usual, port = served.local.root / "client.toml", free_port()
    config = usual.with_name("small.toml")
    config.write_text(f"limits.leased_inodes = {ENTRIES // 10}\n{usual.read_text()}")
    command = [sys.executable, "-m", "dfs.cli.main", "web", "run", f"--config={config}"]
    with serving([*command, f"--listen=127.0.0.1:{port}"], port) as gateway:
        yield gateway.pid, port


@pytest.mark.long(covered_by="test_webdav.py::test_a_listing_goes_on_over_several_pages")
def test_a_large_listing_streams(served: Served, small_gateway) -> None:
    pid, port = small_gateway
    (folder := served.home / "many").mkdir()
    for number in range(ENTRIES):
        os.mknod(folder / f"file {number}")
    status = Path(f"/proc/{pid}/status")

    def resident_kib() -> int:
        return int(re.findall(r"RssAnon:\s+(\d+)", status.read_text())[0])

    before, connection = resident_kib(), HTTPConnection("127.0.0.1", port)
    headers = {"Authorization": f"Bearer {served.token}", "Depth": "1"}
    connection.request("PROPFIND", "/dav/many/", headers=headers)
    answer, pieces, most = connection.getresponse(), [], before
    while piece := answer.read(1 << 20):
        pieces.append(piece)
        most = max(most, resident_kib())
    connection.close()
    assert answer.getheader("Transfer-Encoding") == "chunked"
    assert (listing := b"".join(pieces)).count(b"<D:response>") == ENTRIES + 1
    assert (most - before) << 10 < len(listing)
