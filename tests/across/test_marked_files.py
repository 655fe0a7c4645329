"""Files in a class with a key never reach a server's disk in plain text, by any way in."""

import io
import os
import secrets
import signal
import subprocess
import sys

import pytest

import dfs
from dfs.rules.levels import ENCRYPTED_REPLICAS
from tests.across.office import BUCKET, ENCRYPTED, TEAM, Office
from tests.across.ways import S3, Dav, Device, Editor, Fsspec, Mount, Pages
from tests.local.driver import Local
from tests.waiting import until
from tests.whole.earlier import Cluster, source_of

pytestmark = [
    pytest.mark.mount,
    pytest.mark.timeout(900),
    pytest.mark.skipif(os.getuid() != 0, reason="only root makes accounts"),
]

VAULT = f"{TEAM}/vault"
SIZES = (40, 5_000, 20_000, 300_000)


class Marked:
    """An office whose folder `VAULT` has the class. `files` is what they should contain."""

    def __init__(self, local, scratch):
        self.local, self.office = local, Office(local, scratch, chunkservers=4)
        self.mark, self.files = secrets.token_hex(8), {}
        self.places = [local.root, scratch / "disk-cache"]
        self.office.make_folder(VAULT)
        self.office.dfs("class", "set", ENCRYPTED, VAULT)

    def text(self, path, size_bytes):
        line = f"{self.mark} {secrets.token_hex(8)}\n".encode()
        self.files[path] = (line * (size_bytes // len(line) + 1))[:size_bytes]
        return self.files[path]

    def with_mark(self):
        command = ["grep", "-rlF", "--devices=skip", self.mark, *self.places]
        return subprocess.run(command, capture_output=True, text=True).stdout.splitlines()

    def check(self, step, mount=None):
        self.office.dfs("sync", self.office.mount)
        for path, data in self.files.items():
            assert ((mount or self.office.mount) / path[1:]).read_bytes() == data, (step, path)
        assert self.with_mark() == [], step


@pytest.fixture
def marked(tmp_path):
    local = Local(tmp_path)
    try:
        yield Marked(local, tmp_path)
    finally:
        local("down", "--force", "--purge", "--yes")


def write_by_every_way(marked):
    office, ann = marked.office, marked.office.ann
    for kind in (Mount, Pages, Dav, S3, Fsspec, Device):
        with kind(office, ann).in_use() as way:
            for size in SIZES:
                path = f"{VAULT}/{kind.__name__}-{size}.txt"
                way.write(path, marked.text(path, size))
        marked.check(kind.__name__)
    Editor(office, ann).overtype(path := f"{VAULT}/Pages-40.txt", marked.text(path, 68))
    parts = io.BytesIO(marked.text(f"{VAULT}/parts", 17 << 20))
    ann.s3.upload_fileobj(parts, BUCKET, "vault/parts")
    with dfs.connect(office.root / "client.toml") as files:
        for size in SIZES:
            with files.open(path := f"{VAULT}/library-{size}", "wb") as file:
                file.write(marked.text(path, size))
    marked.check("the editor, parts and the library")


def replace_a_file_with_its_own_key(marked):
    office, path = marked.office, f"{TEAM}/single"
    Mount(office, office.ann).write(path, b"before")
    office.dfs("class", "set", ENCRYPTED, path)
    for kind in (Mount, Pages, Dav, Fsspec):
        kind(office, office.ann).write(path, marked.text(path, 5_000))
    (source := office.scratch / "source").write_bytes(marked.text(path, 100))
    office.dfs("put", source, path)
    office.dfs("snapshot", "create", "single")
    office.on_mount(path).unlink()
    office.dfs("cp", "-p", f"{TEAM}/.snapshots/single/single", path)
    marked.check("a key of its own")


def change_after_a_snapshot(marked):
    marked.office.dfs("snapshot", "create", "before")
    for size in SIZES:
        path = f"{VAULT}/Mount-{size}.txt"
        before = marked.files[path]
        with marked.office.on_mount(path).open("ab") as file:
            file.write(more := marked.text(path, 70))
        marked.files[path] = before + more
    marked.check("snapshots")


def kill_and_repair(marked):
    """All servers die during a write. Then one is drained, so the others copy its replicas."""
    office, local = marked.office, marked.local
    with office.on_mount(path := f"{VAULT}/interrupted").open("wb", buffering=0) as file:
        file.write((data := marked.text(path, 3_000_001))[:1_500_001])
        os.fsync(file.fileno())
        for (role, _), pid in local.pids().items():
            if role in ("master", "chunkserver"):
                os.kill(pid, signal.SIGKILL)
        file.write(data[1_500_001:])
        assert marked.with_mark() == []
        local.ok("up")
        os.fsync(file.fileno())
    marked.check("kills")
    office.dfs("node", "drain", 1, "--wait")
    local.until(lambda: not any((local.root / "chunkserver-1").glob("**/replicas/*/*")))
    office.dfs("fsck", "--deep")
    marked.check("repair")


def mirror(marked, scratch):
    office, other = marked.office, Local(scratch / "other")
    configs = [one.root / "client.toml" for one in (marked.local, other)]
    ports = [one.base_port + 99 for one in (marked.local, other)]
    key, links = scratch / "link.key", []
    key.touch(0o600)
    key.write_text(office.dfs("mirror", "key"))
    marked.places.append(other.root)

    def there(*words):
        return office.dfs(*words, DFS_CONFIG=str(configs[1]))

    try:
        other.ok("up", "--masters", 1, "--chunkservers", 1, "--mount", other.mount)
        there("class", "key", "vault")
        there("class", "create", ENCRYPTED, "--key", "vault")
        for config, own, peer in zip(configs, ports, reversed(ports), strict=True):
            words = "--listen", f"127.0.0.1:{own}", "--peer", f"127.0.0.1:{peer}", "--link-key", key
            command = sys.executable, "-m", "dfs.cli.main", "--config", config, "mirror", "run"
            links.append(subprocess.Popen([*command, *words]))
        there("mirror", "follow")
        until(lambda: all((other.mount / path[1:]).exists() for path in marked.files), 120)
        marked.check("the mirror", other.mount)
    finally:
        for link in links:
            link.terminate()
            link.wait()
        other("down", "--force", "--purge", "--yes")


def test_no_file_on_any_server_has_the_mark(marked, tmp_path):
    write_by_every_way(marked)
    replace_a_file_with_its_own_key(marked)
    change_after_a_snapshot(marked)
    kill_and_repair(marked)
    mirror(marked, tmp_path)
    marked.office.dfs("class", "apply", "/")
    marked.office.dfs("meta", "dump", marked.local.root / "dump")
    marked.check("packs and a dump")

    for size in (SIZES[0], SIZES[-1]):  # the search does find plain files
        marked.office.on_mount(path := f"/plain-{size}").write_bytes(marked.text(path, size))
    marked.office.dfs("sync", marked.office.mount)
    found = " ".join(marked.with_mark())
    assert "/master-" in found
    assert "/chunkserver-" in found


@pytest.mark.long(covered_by="test_no_file_on_any_server_has_the_mark")
def test_a_class_of_the_level_before_opens_whole_and_is_encrypted_by_apply(tmp_path):
    local, old, new = Cluster(tmp_path), secrets.token_bytes(16), secrets.token_bytes(16)
    config = "--config", local.root / "client.toml"

    def run(*words):
        done = local.dfs(*config, *words)
        assert done.returncode == 0, done.stderr

    def with_mark(mark, pattern):
        run("sync", local.mount)
        files = (path for path in local.root.glob(pattern) if path.is_file())
        return [path for path in files if mark in path.read_bytes()]

    def check():
        for name, data in files.items():
            assert (local.mount / name).read_bytes() == data, name

    files = {f"{kind}-{count}": old * count for kind in "ab" for count in (3, 20_000)}
    local.source = source_of("d6973cec", tmp_path / "earlier")
    try:
        local.ok("up", "--masters", 1, "--mount", local.mount)
        run("class", "key", "vault")
        run("class", "create", ENCRYPTED, "--key", "vault")
        run("class", "set", ENCRYPTED, "/")
        (local.mount / "packed").write_bytes(old * 20_000)
        run("class", "apply", "/")
        for name, data in files.items():
            (local.mount / name).write_bytes(data)
        files["packed"] = old * 20_000
        assert with_mark(old, "chunkserver-*/**/*")
        local.ok("down")
        local.source = None
        local.ok("up")
        local.until(lambda: local.overview()["leader"]["level"] >= ENCRYPTED_REPLICAS)
        local.ok("down")  # so that the mount knows the level from its start
        local.ok("up")
        check()
        for name in ("a-3", "a-20000", "packed"):
            with (local.mount / name).open("ab") as file:
                file.write(new)
            files[name] += new
        assert with_mark(new, "chunkserver-*/**/*") == with_mark(new, "master-*/*") == []
        run("class", "apply", "/")
        local.until(lambda: not with_mark(old, "chunkserver-*/**/replicas/*/*"))
        check()
        run("fsck", "--deep")
    finally:
        local("down", "--force", "--purge", "--yes")
