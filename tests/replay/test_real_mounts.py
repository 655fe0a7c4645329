"""Real mounts that are paused, or that fill their cluster."""

import errno
import fcntl
import mmap
import os
import random
import shutil
import signal
import sqlite3
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress

import pytest

from dfs.rules.levels import REMAINS
from tests.stored.cluster import facts, fill
from tests.waiting import until
from tests.whole.earlier import Cluster, source_of

pytestmark = [pytest.mark.mount, pytest.mark.timeout(300)]
FULL_BYTES = 21 << 20  # `small_disks`, less 1.8 MiB for packs and 12 KiB for each of 100 replicas
# Python ignores an error of a buffered write unless the program closes the file.
WRITE = "import sys\nwith open(sys.argv[2], 'wb') as to: to.write(open(sys.argv[1], 'rb').read())"


@pytest.fixture
def cluster(tmp_path):
    made = Cluster(tmp_path)
    yield made
    made.source = None
    made("down", "--force", "--purge", "--yes")


def mounted(cluster, count):
    places = [cluster.root.parent / f"mount-{number}" for number in range(count)]
    for place in places:
        cluster.ok("up", "--masters", 1, "--mount", place)
    return places


@contextmanager
def paused(pid):
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


def first_mount(cluster):
    return min((id, pid) for (role, id), pid in cluster.pids().items() if role == "mount")[1]


def pause_loses_nothing(cluster, here, there):
    data, pid = os.urandom(100_000), first_mount(cluster)
    (here / "inbox").mkdir()
    with (
        closing(sqlite3.connect(here / "base", autocommit=True)) as base,
        (here / "inbox/log").open("ab", buffering=0) as log,
    ):
        base.execute("create table rows (number)")
        base.execute("insert into rows values (1)")
        log.write(b"before ")
        (here / "inbox/moved").write_bytes(data)
        with paused(pid):
            os.listdir(there / "inbox")  # a child process would wait to close the open files
            with closing(sqlite3.connect(there / "base", timeout=60)) as other:
                assert other.execute("select * from rows").fetchall() == [(1,)]
        log.write(b"after")
        base.execute("insert into rows values (2)")
    assert (there / "inbox/moved").read_bytes() == data
    assert (there / "inbox/log").read_bytes() == b"before after"
    with closing(sqlite3.connect(there / "base")) as other:
        assert other.execute("select * from rows").fetchall() == [(1,), (2,)]
    assert not list(there.rglob("dfs-unsaved-*"))


def test_a_pause_loses_no_file_no_transaction_and_no_descriptor(cluster):
    pause_loses_nothing(cluster, *mounted(cluster, 2))


@pytest.mark.long(covered_by="test_replay.py")
@pytest.mark.parametrize("has", ["ownership", "a lease", "a lock"])
def test_stores_into_mappings_outlast_a_pause_and_undo_nothing(cluster, has):
    here, there = mounted(cluster, 2)
    pid, descriptors, mappings = first_mount(cluster), [], []
    for name in ("alone", "shared"):
        (there / name).write_bytes(bytes(8192))
        descriptors.append(descriptor := os.open(here / name, os.O_RDWR))
        if has != "a lease":
            os.write(descriptor, b"\0")
            os.fsync(descriptor)
        if has == "a lock" and name == "shared":
            fcntl.flock(descriptor, fcntl.LOCK_SH)
        mappings.append(mmap.mmap(descriptor, 0, trackfd=False))
        mappings[-1][:4] = b"here"
    try:
        with paused(pid), (there / "shared").open("r+b") as other:
            fcntl.flock(other, fcntl.LOCK_EX)
            other.seek(4)
            other.write(b"there")
        (saved,) = until(lambda: list(there.glob("dfs-unsaved-*/shared")))
        until(lambda: saved.read_bytes().startswith(b"here"))
        with pytest.raises(OSError, match="Input/output error"):
            os.fsync(descriptors[1])
        os.fsync(descriptors[0])
    finally:
        for mapping, descriptor in zip(mappings, descriptors, strict=True):
            mapping.close()
            with suppress(OSError):  # of the file whose lock is lost
                os.close(descriptor)
    assert (there / "alone").read_bytes().startswith(b"here")
    assert (there / "shared").read_bytes().startswith(b"\0\0\0\0there")


@pytest.mark.long(covered_by="test_replay.py")
def test_a_script_that_has_lost_its_lock_changes_nothing_until_it_closes_it(cluster):
    here, there = mounted(cluster, 2)
    (there / "data").write_text("old")
    script = """
        exec 9>lock; flock 9; echo locked; read
        echo stale >data || echo refused; rm data || echo refused; mkdir new || echo refused
        read; exec 9>&-; echo -n " again" >>data
    """
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True, "bufsize": 1}
    with subprocess.Popen(["bash", "-c", script], cwd=here, process_group=0, **pipes) as job:
        assert job.stdout.readline() == "locked\n"
        with paused(first_mount(cluster)), (there / "lock").open() as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            (there / "data").write_text("there")
            job.stdin.write("\n")
        assert [job.stdout.readline() for _ in range(3)] == ["refused\n"] * 3
        (here / "of another job").write_text("works")
    assert (there / "data").read_text() == "there again"


@pytest.mark.long(covered_by="test_a_pause_loses_no_file_no_transaction_and_no_descriptor")
def test_a_cluster_of_the_level_before_opens_whole_and_keeps_remains(cluster, tmp_path):
    cluster.source = source_of("d6973cec", tmp_path / "earlier")
    here, there = mounted(cluster, 2)
    assert cluster.overview()["leader"]["level"] == REMAINS - 1
    fill(here / "old")
    before = facts(here / "old")
    cluster.ok("down")
    cluster.source = None
    cluster.ok("up")
    until(lambda: cluster.overview()["leader"]["level"] >= REMAINS)
    assert facts(there / "old") == before
    pause_loses_nothing(cluster, here, there)
    assert cluster.dfs("--config", cluster.root / "client.toml", "fsck").returncode == 0


@pytest.fixture
def small_disks(cluster):
    """Each chunkserver has space for 24 MiB, besides its reserve."""
    disks = [cluster.root / f"chunkserver-{number}" for number in (1, 2, 3)]
    for disk in disks:
        disk.mkdir(parents=True)
        subprocess.run(
            ["mount", "-t", "tmpfs", "-o", "size=88m,mode=700", "tmpfs", disk], check=True
        )
    yield disks
    cluster("down", "--force")
    for disk in disks:
        subprocess.run(["umount", disk], check=True)


def storing_commands(source, place):
    return (
        ["cp", source, place],
        ["mv", source, place],
        ["sh", "-c", 'tar -cC "$0" "$1" | tar -xC "$2"', source.parent, source.name, place],
        [sys.executable, "-S", "-c", WRITE, source, place / source.name],
    )


def store_until_refused(local, place, dice):
    """Return the contents of the files whose programs have exited with 0.

    Also the size of the refused file, and how long its program ran.
    """
    stored = {}
    for number in range(1000):
        data, name = dice.randbytes(dice.choice((20_000, 300_000, 3_000_000))), f"file-{number}"
        (source := local / name).write_bytes(data)
        command = dice.choice(storing_commands(source, place))
        began = time.monotonic()
        done = subprocess.run(command, capture_output=True, text=True)
        source.unlink(missing_ok=True)
        if done.returncode:
            assert "No space left" in done.stderr or "Wrote only" in done.stderr, done.stderr
            return stored, len(data), time.monotonic() - began
        stored[name] = data
    raise AssertionError("the cluster does not fill up")


@pytest.mark.skipif(os.geteuid() != 0, reason="mounting small file systems needs root")
@pytest.mark.parametrize(
    ("count", "times"),
    [(2, 1), pytest.param(4, 100, marks=[pytest.mark.long, pytest.mark.timeout(7200)])],
)
@pytest.mark.usefixtures("small_disks")
def test_a_program_that_succeeds_on_a_filling_cluster_leaves_a_whole_file(
    cluster, tmp_path, count, times
):
    """Each fill begins right after a removal: into the trash after odd turns, and else past it."""
    mounts = mounted(cluster, count)
    for folder in (folders := ("unkept", "kept")):
        (mounts[0] / folder).mkdir()
    config = cluster.root / "client.toml"
    assert not cluster.dfs("--config", config, "trash", "keep", "/unkept", "--days", 0).returncode

    def work(number, turn):
        (local := tmp_path / f"local-{number}").mkdir(exist_ok=True)
        path = f"{folders[turn % 2]}/{turn}-{number}"
        (place := mounts[number] / path).mkdir()
        dice = random.Random(f"{turn} {number}")
        stored, refused_bytes, refused_s = store_until_refused(local, place, dice)
        for name, written in stored.items():
            data = (mounts[number - 1] / path / name).read_bytes()
            pages = range(0, max(len(data), len(written)), 4096)
            wrong = [at for at in pages if data[at : at + 4096] != written[at : at + 4096]]
            assert not wrong, f"{place / name}: {len(data)} bytes, wrong {wrong[0]} to {wrong[-1]}"
        return place, refused_bytes + sum(map(len, stored.values())), round(refused_s, 1)

    with ThreadPoolExecutor(count) as pool:
        for turn in range(times):
            places, sizes, seconds = zip(*pool.map(work, range(count), [turn] * count), strict=True)
            print(f"fill {turn}: {sum(sizes)} bytes, refused after {seconds} s", flush=True)
            assert sum(sizes) > FULL_BYTES
            for place in places:
                shutil.rmtree(place)


def resize(disks, size):
    for disk in disks:
        subprocess.run(["mount", "-o", f"remount,size={size}", disk], check=True)


def leave_unsynced(local, place):
    """Return the contents of the files that programs have closed. One has replaced `saved`."""
    stored = {}
    for number in range(5):
        data, name = os.urandom(700_000), f"file-{number}"
        (local / name).write_bytes(data)
        subprocess.run(storing_commands(local / name, place)[number % 4], check=True)
        stored[name] = data
    (place / "file-4").rename(place / "saved")
    stored["saved"] = stored.pop("file-4")
    return stored


def fill_during_a_pause(pid, disks, there):
    with paused(pid):
        resize(disks, "88m")
        os.listdir(there)  # this ends the paused mount's session
        command = ["dd", "if=/dev/urandom", f"of={there}/filler", "bs=100k", "oflag=sync"]
        done = subprocess.run([*command, "count=1000"], capture_output=True, text=True)
        assert "No space left" in done.stderr


def waiting_for_space(place, stored):
    """Return the names of the files that cannot be opened yet. The others have to be whole."""
    waiting = []
    for name, data in stored.items():
        try:
            is_whole = (place / name).read_bytes() == data
        except OSError as error:
            if error.errno != errno.ENOSPC:
                raise
            waiting.append(name)
        else:
            assert is_whole, name
    return waiting


def folder_of_two_mounts(cluster, disks):
    resize(disks, "16g")  # or mounts get no credit, and store each write at once
    here, there = (place / "folder" for place in mounted(cluster, 2))
    here.mkdir()
    return here, there


@pytest.mark.long(covered_by="test_replay.py")
@pytest.mark.skipif(os.geteuid() != 0, reason="mounting small file systems needs root")
@pytest.mark.parametrize("remover", ["the paused mount", "the other mount"])
def test_a_replay_on_a_full_cluster_waits_for_space(cluster, small_disks, tmp_path, remover):
    cluster.ok("up", "--masters", 1)
    with (cluster.root / "client.toml").open("a") as config:
        config.write("\n[limits]\ngather_s = 8.0\nwrite_behind_s = 30.0\n")
    here, there = folder_of_two_mounts(cluster, small_disks)
    pid = first_mount(cluster)
    (here / "saved").write_bytes(b"old")
    stored = leave_unsynced(tmp_path, here)
    fill_during_a_pause(pid, small_disks, there)
    assert "saved" in waiting_for_space(here, stored)
    assert (there / "saved").read_bytes() == b"old"
    (here / "file-0").unlink()
    del stored["file-0"]
    ((here if remover == "the paused mount" else there) / "filler").unlink()
    until(lambda: not waiting_for_space(here, stored))
    assert not waiting_for_space(there, stored)
    assert sorted(os.listdir(there)) == sorted(stored)
    assert not list(there.parent.rglob("dfs-unsaved-*"))


@pytest.mark.long(covered_by="test_replay.py")
@pytest.mark.skipif(os.geteuid() != 0, reason="mounting small file systems needs root")
def test_programs_that_run_into_a_pause_and_a_full_cluster_leave_whole_files(
    cluster, small_disks, tmp_path
):
    here, there = folder_of_two_mounts(cluster, small_disks)
    pid = first_mount(cluster)
    with ThreadPoolExecutor(1) as pool:
        job = pool.submit(store_until_refused, tmp_path, here, random.Random(1))
        until(lambda: len(os.listdir(here)) > 5)
        fill_during_a_pause(pid, small_disks, there)
        stored, *_ = job.result()
    (here / "filler").unlink()
    until(lambda: not waiting_for_space(here, stored))
    assert not waiting_for_space(there, stored)
