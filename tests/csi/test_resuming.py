"""Programs keep their files, locks and data while the driver's processes are replaced or killed."""

import errno
import fcntl
import mmap
import os
import signal
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from itertools import count
from pathlib import Path
from random import Random
from typing import BinaryIO

import pytest

from dfs.rules.namespace import acls
from fuse.kernel import is_at_least
from tests.csi.driver import MIB, NEEDS, Driver, pid_of
from tests.support.syscalls import READ_BY_BOB, opened, refused
from tests.waiting import pause, until

pytestmark = NEEDS
resends = pytest.mark.skipif(not is_at_least((6, 9)), reason="this kernel repeats no requests")


@contextmanager
def stopped(driver: Driver, role: str) -> Iterator[None]:
    os.kill(pid := driver.local.pids()[role, 1], signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


def outside(driver: Driver, id: str) -> Path:
    return driver.local.mount / id[1:]


def test_a_killed_process_leaves_files_locks_and_unwritten_data(driver: Driver) -> None:
    volume, data = driver.publish(id := driver.create("killed")), os.urandom(3 * MIB)
    (volume / "folder").mkdir()
    folder = os.open(volume / "folder", os.O_RDONLY)
    with (volume / "data").open("w+b", 0) as file, (volume / "gone").open("w+b", 0) as nameless:
        nameless.write(b"nameless")
        (volume / "gone").unlink()
        fcntl.lockf(file, fcntl.LOCK_EX, 10)
        file.write(data[:MIB])
        os.fsync(file.fileno())
        mapped, pid = mmap.mmap(file.fileno(), 4096), pid_of(volume)
        mapped[:6] = b"mapped"
        with stopped(driver, "chunkserver"):
            file.write(data[MIB : 2 * MIB])
            os.kill(pid, signal.SIGKILL)
        until(lambda: not Path(f"/proc/{pid}/exe").exists())
        file.write(data[2 * MIB :])
        mapped.flush()
        (outside(driver, id) / "folder/new").touch()
        assert (os.pread(nameless.fileno(), 99, 0), os.listdir(folder)) == (b"nameless", ["new"])
        with (outside(driver, id) / "data").open("r+b") as other:
            assert other.read() == b"mapped" + data[6:]
            with pytest.raises(BlockingIOError):
                fcntl.lockf(other, fcntl.LOCK_EX | fcntl.LOCK_NB)
            mapped.close()
            file.close()
            fcntl.lockf(other, fcntl.LOCK_EX | fcntl.LOCK_NB)
    os.close(folder)
    assert pid_of(volume) != pid
    driver.unpublish(id)


def test_the_kernel_keeps_no_acl_that_a_killed_process_gave_it(driver: Driver) -> None:
    volume = driver.publish(id := driver.create("acl"))
    (volume / "folder").mkdir()
    with opened(volume / "folder", os.O_RDONLY) as folder:
        pid = pid_of(volume)
        with refused(errno.ENODATA):
            os.getxattr(folder, acls.DEFAULT)
        os.kill(pid, signal.SIGKILL)
        until(lambda: pid_of(volume) != pid)
        os.setxattr(outside(driver, id) / "folder", acls.DEFAULT, READ_BY_BOB)
        assert os.getxattr(folder, acls.DEFAULT) == READ_BY_BOB
    driver.unpublish(id)


def test_a_call_in_progress_is_repeated_or_refused_and_never_hangs(driver: Driver) -> None:
    volume, data = driver.publish(id := driver.create("progress")), os.urandom(MIB)
    with ThreadPoolExecutor() as pool, (volume / "data").open("wb", 0) as file:
        pid = pid_of(volume)
        with stopped(driver, "chunkserver"):
            file.write(data)
            syncing = pool.submit(os.fsync, file.fileno())
            pause(1)
            assert not syncing.done()
            os.kill(pid, signal.SIGKILL)
        error = syncing.exception(120)
        assert (error and error.errno) == (None if is_at_least((6, 9)) else errno.ESTALE)
        file.write(b"!")
    assert (outside(driver, id) / "data").read_bytes() == data + b"!"
    driver.unpublish(id)


def work(top: Path, stop: threading.Event, rounds: list[int]) -> None:
    """Any call that fails ends the test."""
    with (top / "log").open("ab", 0) as log, (top / "lock").open("w") as lock:
        for number in count():
            fcntl.flock(lock, fcntl.LOCK_EX)
            log.write(b"%d\n" % number)
            (folder := top / f"{number}").mkdir()
            with (folder / "new").open("xb") as file:
                file.write(Random(number).randbytes(number % 4 * 30_000))
            (folder / "new").rename(folder / "done")
            (folder / "link").symlink_to("done")
            (folder / "link").unlink()
            if number % 7 == 0:
                os.fsync(log.fileno())
            fcntl.flock(lock, fcntl.LOCK_UN)
            rounds.append(number)
            if stop.is_set():
                return


def while_working(driver: Driver, name: str, *events: Callable[[Path], object]) -> None:
    volume = driver.publish(id := driver.create(name, 1000 * MIB))
    stop, rounds = threading.Event(), list[int]()
    with ThreadPoolExecutor() as pool:
        worker = pool.submit(work, volume, stop, rounds)
        for event in (*events, lambda _: stop.set()):
            before = len(rounds)
            until(lambda before=before: len(rounds) > before + 10 or worker.done())
            event(volume)
        worker.result()
    driver.unpublish(id)
    top = outside(driver, id)
    assert (top / "log").read_text().split() == [str(number) for number in rounds]
    for number in rounds:
        assert os.listdir(top / f"{number}") == ["done"]
        assert (top / f"{number}/done").read_bytes() == Random(number).randbytes(
            number % 4 * 30_000
        )


def replacing(driver: Driver, role: str, number: int) -> Callable[[Path], None]:
    def replace(_: Path) -> None:
        driver.stop(role, number)
        driver.start(role)

    return replace


def test_no_call_fails_while_the_drivers_processes_are_replaced(driver: Driver) -> None:
    events = ("node", signal.SIGKILL), ("mounts", signal.SIGTERM), ("node", signal.SIGTERM)
    while_working(driver, "replaced", *(replacing(driver, *event) for event in events))


def kill_at_some_moment(chance: Random, volume: Path) -> None:
    pid = pid_of(volume)
    pause(chance.uniform(0, 0.1))
    os.kill(pid, signal.SIGKILL)
    until(lambda: pid_of(volume) != pid)


@resends
@pytest.mark.long_except("2")
@pytest.mark.parametrize("kills", [2, 4])
def test_an_attribute_is_created_and_removed_once_whatever_is_killed(
    driver: Driver, kills: int
) -> None:
    volume, chance = driver.publish(id := driver.create(f"attributes-{kills}")), Random(kills)
    (file := volume / "file").touch()
    stop, rounds = threading.Event(), list[None]()

    def change() -> None:
        while not stop.is_set():
            os.setxattr(file, "user.a", b"1", os.XATTR_CREATE)
            os.setxattr(file, "user.a", b"2", os.XATTR_REPLACE)
            os.removexattr(file, "user.a")
            rounds.append(None)

    with ThreadPoolExecutor() as pool:
        worker = pool.submit(change)
        for _ in range(kills):
            rounds.clear()
            until(lambda: len(rounds) > 3 or worker.done())
            kill_at_some_moment(chance, volume)
        stop.set()
        worker.result()
    driver.unpublish(id)


@pytest.mark.long(
    covered_by=(
        "test_a_killed_process_leaves_files_locks_and_unwritten_data",
        "test_no_call_fails_while_the_drivers_processes_are_replaced",
    )
)
@resends
@pytest.mark.timeout(900)
def test_no_call_fails_at_whatever_moment_the_process_is_killed(driver: Driver) -> None:
    kill = partial(kill_at_some_moment, Random(1))
    while_working(driver, "kills", *[kill] * 10, replacing(driver, "mounts", signal.SIGKILL))


def opened_by(uid: int, path: Path) -> BinaryIO:
    path.touch()
    path.chmod(0o666)
    with opened(path.parent, os.O_RDONLY) as folder:
        os.seteuid(uid)
        try:
            return os.fdopen(os.open(path.name, os.O_WRONLY, dir_fd=folder), "wb", 0)
        finally:
            os.seteuid(0)


def test_what_others_have_changed_meanwhile_stays_and_is_reported(driver: Driver) -> None:
    """Ann loses a lock, so her file is saved aside though nobody has touched it (J12)."""
    volume, data = driver.publish(id := driver.create("conflict")), b"x" * 100_000
    changed, log = (volume / "changed").open("wb", 0), (volume / "log").open("ab", 0)
    lock, guarded = (opened_by(1001, volume / name) for name in ("lock", "guarded"))
    fcntl.flock(lock, fcntl.LOCK_EX)
    with stopped(driver, "chunkserver"):
        for file in (changed, log, guarded):
            file.write(data)
        driver.stop("mounts", signal.SIGKILL)
    for name in ("changed", "log", "lock"):
        with (outside(driver, id) / name).open("ab") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            file.write(b"theirs")
    driver.start("mounts")
    log.write(b"!")
    log.close()
    for file in (changed, lock, guarded):
        with pytest.raises(OSError, match="Input/output"):
            file.write(b"!")
        with pytest.raises(OSError, match="Input/output"):
            file.close()
    assert (volume / "changed").read_bytes() == b"theirs"
    assert (volume / "log").read_bytes() == b"theirs" + data + b"!"
    assert (volume / "guarded").read_bytes() == b""
    assert [one.read_bytes() for one in volume.glob("dfs-unsaved-*/guarded")] == [data]
    driver.unpublish(id)


@pytest.mark.long(covered_by="test_a_killed_process_leaves_files_locks_and_unwritten_data")
def test_a_shutdown_without_the_cluster_loses_nothing(driver: Driver) -> None:
    volume, data = driver.publish(id := driver.create("shutdown")), os.urandom(MIB)
    file = (volume / "last").open("wb", 0)
    with stopped(driver, "chunkserver"):
        file.write(data)
        for role in ("mounts", "node"):
            driver.stop(role)
    [wanted] = (one.with_name("mount.json") for one in driver.base.glob("state/mounts/*/synced"))
    wanted.write_text(wanted.read_text().replace('"boot":"', '"boot":"earlier-'))
    with pytest.raises(OSError, match="not connected"):
        file.close()
    for role in ("mounts", "node"):
        driver.start(role)
    until(lambda: not wanted.exists())
    assert (outside(driver, id) / "last").read_bytes() == data
    assert (driver.publish(id) / "last").read_bytes() == data
    driver.unpublish(id)


@pytest.mark.long(covered_by="test_a_killed_process_leaves_files_locks_and_unwritten_data")
def test_a_lock_stays_while_others_only_look(driver: Driver) -> None:
    volume = driver.publish(id := driver.create("looked-at"))
    with (volume / "file").open("wb", 0) as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        file.write(b"one")
        driver.stop("mounts")
        assert (outside(driver, id) / "file").read_bytes() == b"one"
        driver.start("mounts")
        file.write(b"two")
        with (outside(driver, id) / "file").open("rb") as other, pytest.raises(BlockingIOError):
            fcntl.flock(other, fcntl.LOCK_EX | fcntl.LOCK_NB)
    driver.unpublish(id)


def test_what_a_power_loss_has_left_stops_no_other_volume(driver: Driver) -> None:
    (left := driver.base / "state/mounts/.left").mkdir()
    for name in ("mount.json", "facts", "7.1.writes"):
        (left / name).write_bytes(bytes(4096))
    left = left.rename(left.with_name("999-left"))
    until(lambda: not left.exists())
    (driver.publish(id := driver.create("after")) / "file").touch()
    driver.unpublish(id)


def lane_bytes(pid: int) -> int:
    """What the threads of that process's lanes have written."""
    threads = Path(f"/proc/{pid}/task").iterdir()
    with suppress(FileNotFoundError, ProcessLookupError):  # a thread has ended
        lanes = (one for one in threads if (one / "comm").read_text() == "lane\n")
        return sum(int((one / "io").read_text().split()[3]) for one in lanes)
    return 0


@pytest.mark.long(covered_by="test_a_killed_process_leaves_files_locks_and_unwritten_data")
def test_reads_on_lanes_go_on_with_the_next_process(driver: Driver) -> None:
    """The file is packed, or it would be read from the replica on this machine."""
    volume, data = driver.publish(id := driver.create("lanes")), os.urandom(12 * MIB)
    (volume / "data").write_bytes(data)
    packed = driver.local.dfs("--config", driver.local.root / "client.toml", "class", "apply", "/")
    assert packed.returncode == 0, packed.stderr
    descriptor, stop = os.open(volume / "data", os.O_RDONLY | os.O_DIRECT), threading.Event()

    def read() -> None:
        offset = 0
        while not stop.is_set():
            offset = (offset + 5 * MIB + 70_000) % len(data)
            assert os.pread(descriptor, 4096, offset) == data[offset : offset + 4096]

    with ThreadPoolExecutor() as pool, open(descriptor):
        reading, pid = pool.submit(read), pid_of(volume)
        try:
            until(lambda: lane_bytes(pid) > 100_000)
            os.kill(pid, signal.SIGTERM)
            until(lambda: pid_of(volume) != pid and lane_bytes(pid_of(volume)) > 100_000)
        finally:
            stop.set()
            reading.result()
    driver.unpublish(id)
