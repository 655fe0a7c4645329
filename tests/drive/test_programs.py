"""Real programs work in synced folders, and accidents delete nothing. All processes are real."""

import os
import re
import shutil
import signal
import subprocess
import threading
import zipfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from random import Random

import boto3
import pytest
import trio

from dfs.remote.rest import RestClient
from tests.drive.laptops import Laptop, Link, files_below
from tests.local.driver import Local
from tests.waiting import pause, until

pytestmark = [pytest.mark.mount, pytest.mark.timeout(900)]

ROUNDS = 12
FILES = {b"a/f": b"f", b"g": b"g"}


class Cluster(Local):
    """Its directory /work is the bucket, and what the laptops sync."""

    def up(self) -> None:
        printed = self.ok("up", "--web", "--s3", "--masters", 1, "--mount", self.mount)
        self.told = dict(re.findall(r"\b([A-Z_]+)=(\S+)", printed))
        self.url, self.work = self.told["DFS_WEB_URL"], self.mount / "work"

    def rest(self, method: str, route: str, body=None):
        client = RestClient(self.url, self.told["DFS_WEB_TOKEN"])
        try:
            return trio.run(client.call, method, route, None, body)
        finally:
            client.close()

    def laptop(self, name: str, url: str = "", token: str = "") -> Laptop:
        gateway = url or self.url, token or self.told["DFS_WEB_TOKEN"]
        return Laptop(self.root.parent / name, gateway).begin(name, "/work")

    def kill(self, role: str) -> None:
        os.kill(self.pids()[role, 1], signal.SIGKILL)
        self.until(lambda: (role, 1) not in self.pids())


@pytest.fixture
def cluster(tmp_path):
    made = Cluster(tmp_path)
    try:
        made.up()
        made.work.mkdir()
        made.work.chmod(0o777)
        yield made
    finally:
        made("down", "--force", "--purge", "--yes")


def run(*words, cwd: Path | None = None) -> str:
    words = [str(word) for word in words]
    return subprocess.run(words, cwd=cwd, check=True, capture_output=True, text=True).stdout


def edit_with_vim(path: Path, line: str) -> None:
    options = "-u", "NONE", "-N", "-i", "NONE", "-es", "+set writebackup"
    run("vim", *options, f"+$put ='{line}'", "+wq", path)


def save_with_libreoffice(folder: Path, text: str, scratch: Path) -> None:
    (scratch / "letter.txt").write_text(text)
    profile = f"-env:UserInstallation={(scratch / 'profile').as_uri()}"
    run("soffice", profile, "--convert-to", "odt", "--outdir", folder, scratch / "letter.txt")


def commit_with_git(folder: Path, number: int) -> None:
    git = "git", "-c", "user.name=a", "-c", "user.email=a@example.org", "-c", "gc.autoDetach=false"
    if not number:
        folder.mkdir()
        run(*git, "init", cwd=folder)
    (folder / f"{number % 3}.py").write_text(f"print({number})\n")
    run(*git, "add", ".", cwd=folder)
    run(*git, "commit", "-m", number, cwd=folder)
    if number == ROUNDS // 2:
        run(*git, "gc", cwd=folder)


def settle(laptops: list[Laptop], cluster: Cluster) -> dict[bytes, bytes]:
    def is_equal() -> bool:
        if any(one.synced()["state"] != "synced" for one in laptops):
            return False
        files = files_below(cluster.work)
        return all(one.files() == files for one in laptops)

    until(is_equal, 100)
    return files_below(cluster.work)


@pytest.mark.long(needs="LibreOffice and vim")
@pytest.mark.skipif(not all(map(shutil.which, ("vim", "soffice"))), reason="needs both editors")
def test_programs_work_while_processes_die_and_the_link_is_cut(cluster, tmp_path) -> None:
    keys = cluster.told["AWS_ACCESS_KEY_ID"], cluster.told["AWS_SECRET_ACCESS_KEY"]
    added = cluster.dfs("--config", cluster.root / "client.toml", "s3", "bucket", "add", "/work")
    assert added.returncode == 0, added.stderr
    session = boto3.Session(*keys, region_name="us-east-1")
    s3 = session.client("s3", endpoint_url=cluster.told["AWS_ENDPOINT_URL"])
    pieces, is_over = [Random(n).randbytes(1 << 20) for n in range(ROUNDS)], threading.Event()

    def download(number: int) -> None:
        with (laptops[2].folder / "download.iso").open("ab") as file:
            file.write(pieces[number])

    def write_on_the_mount(number: int) -> None:
        with (cluster.work / "job.log").open("a") as log:
            log.write(f"{number}\n")

    def repeat(step, rounds: int = ROUNDS) -> None:
        for number in range(rounds):
            step(number)
            pause(2 * ROUNDS / rounds * Random(number).random())

    def break_things() -> None:
        for number in range(1000):
            laptops[number % 3].restart()
            link.is_cut = number % 4 == 1
            if number % 4 == 3:
                cluster.kill("web")
                cluster.up()
            if is_over.wait(1.5):
                break
        link.is_cut = False

    with ExitStack() as stack, ThreadPoolExecutor(8) as pool:
        link = stack.enter_context(Link(int(cluster.url.rpartition(":")[2])))
        laptops = [stack.enter_context(cluster.laptop(n, link.url).running()) for n in "abc"]
        a, b, c = (one.folder for one in laptops)
        faults = pool.submit(break_things)
        work = [
            pool.submit(repeat, lambda n: edit_with_vim(a / "notes.md", f"<{n}>")),
            pool.submit(repeat, lambda n: save_with_libreoffice(b, f"draft {n}", tmp_path), 3),
            pool.submit(repeat, lambda n: commit_with_git(c / "code", n)),
            pool.submit(repeat, download),
            pool.submit(repeat, write_on_the_mount),
            pool.submit(repeat, lambda n: s3.put_object(Bucket="work", Key="o/k", Body=b"%d" % n)),
            pool.submit(repeat, lambda n: edit_with_vim((a, b)[n % 2] / "both.md", f"<{n}>")),
        ]
        try:
            for one in work:
                one.result()
        finally:
            is_over.set()
        faults.result()
        files = settle(laptops, cluster)

    lines = [f"<{n}>".encode() for n in range(ROUNDS)]
    both = b" ".join(data for path, data in files.items() if path.startswith(b"both"))
    assert files[b"notes.md"].split() == lines
    assert set(both.split()) == set(lines)
    assert files[b"download.iso"] == b"".join(pieces)
    assert files[b"job.log"].split() == [b"%d" % n for n in range(ROUNDS)]
    assert files[b"o/k"] == b"%d" % (ROUNDS - 1)
    assert not [path for path in files if b"conflict" in path and not path.startswith(b"both")]
    with zipfile.ZipFile(a / "letter.odt") as letter:
        assert b"draft 2" in letter.read("content.xml")
    run("git", "fsck", "--strict", cwd=a / "code")
    assert run("git", "rev-list", "--count", "HEAD", cwd=a / "code") == f"{ROUNDS}\n"
    assert run("git", "status", "--porcelain", cwd=a / "code") == ""


def fill(cluster: Cluster) -> None:
    (cluster.work / "a").mkdir()
    for name, data in FILES.items():
        (cluster.work / name.decode()).write_bytes(data)
    for path in cluster.work.rglob("*"):
        path.chmod(0o777 if path.is_dir() else 0o666)
    assert cluster.rest("GET", "/files?path=/work/g")["size"] == 1


@contextmanager
def mounted(*words):
    run("mount", *words)
    try:
        yield
    finally:
        run("umount", "--lazy", words[-1])


@pytest.mark.long(
    covered_by=(
        "test_syncing.py::test_a_full_disk_keeps_the_old_file",
        "test_syncing.py::test_a_missing_disk_a_lost_top_and_a_revoked_token_delete_nothing",
    )
)
@pytest.mark.skipif(os.getuid() != 0, reason="only root mounts")
def test_a_full_or_unmounted_disk_deletes_nothing(cluster, tmp_path) -> None:
    fill(cluster)
    disk, folder, large = tmp_path / "disk", tmp_path / "one" / "Drive", bytes(3 << 20)
    for directory in (disk, folder):
        directory.mkdir(parents=True)
    with mounted("-t", "tmpfs", "-o", "size=48m", "disk", disk), ExitStack() as stack:
        with mounted("--bind", disk, folder):
            one = stack.enter_context(cluster.laptop("one").running())
            assert settle([one], cluster) == FILES
            subprocess.run(["dd", "if=/dev/zero", f"of={disk}/x.part", "bs=64k"], check=False)
            (cluster.work / "g").write_bytes(large)
            until(lambda: re.search("no space|disk is full", str(one.synced())))
            (disk / "x.part").unlink()
            assert settle([one], cluster) == FILES | {b"g": large}
        until(lambda: "is gone" in one.attempt("status").stdout)
        assert files_below(cluster.work) == FILES | {b"g": large}
        with mounted("--bind", disk, folder):
            assert settle([one], cluster) == FILES | {b"g": large}


def test_a_folder_on_the_mount_is_refused(cluster) -> None:
    done = cluster.laptop("one").attempt("add", cluster.work / "loop", "/work")
    assert (done.returncode, "is on a dfs mount" in done.stderr) == (2, True)


@pytest.mark.long(
    covered_by="test_syncing.py::test_a_missing_disk_a_lost_top_and_a_revoked_token_delete_nothing"
)
def test_a_revoked_device_keeps_its_files(cluster) -> None:
    fill(cluster)
    token = cluster.rest("POST", "/tokens", {"name": "one", "scope": "write"})
    with cluster.laptop("one", token=token["token"]).running() as one:
        assert settle([one], cluster) == FILES
        cluster.rest("DELETE", f"/tokens/{token['token_id']}")
        (one.folder / "g").unlink()
        (cluster.work / "a/f").unlink()
        assert one.synced()["state"] == "stopped"
    assert (one.files(), files_below(cluster.work)) == ({b"a/f": b"f"}, {b"g": b"g"})


@pytest.mark.long(
    covered_by=(
        "test_syncing.py::test_a_restored_laptop_overwrites_and_deletes_nothing",
        "test_syncing.py::test_a_restored_cluster_deletes_nothing",
    )
)
@pytest.mark.parametrize("restored", ["laptop", "cluster"])
def test_a_restore_deletes_nothing(cluster, tmp_path, restored: str) -> None:
    fill(cluster)
    one, backup = cluster.laptop("one"), tmp_path / "backup"
    directory = one.folder if restored == "laptop" else cluster.root

    def copy(source: Path, target: Path) -> None:
        if restored == "cluster":
            cluster.ok("down")
        shutil.rmtree(target, ignore_errors=True)
        run("cp", "-a", source, target)
        cluster.up()

    assert settle([one], cluster) == FILES
    copy(directory, backup)
    (one.folder / "g").write_bytes(b"newer")
    (one.folder / "later").write_bytes(b"later")
    settle([one], cluster)
    copy(backup, directory)
    assert sorted(settle([one], cluster).values()) == [b"f", b"g", b"later", b"newer"]
