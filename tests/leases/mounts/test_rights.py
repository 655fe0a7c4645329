"""ACLs and flags: what one mount sets holds on the other at once."""

import errno
import fcntl
import mmap
import os
import shutil
import subprocess
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest

from dfs.config import Mount
from dfs.messages.common import ROOT, Credentials
from dfs.rules.namespace import acls, flags
from fuse.coherence.kernel_cache import MARGIN_S
from tests.fuse.space import KEEP_SIZE, PUNCH_HOLE, ZERO_RANGE, fallocate
from tests.namespace.kernel_oracle import as_caller, change_flags
from tests.support.syscalls import BOB, CAPABILITY, READ_BY_BOB, in_directory, opened, refused
from tests.waiting import pause, until

pytestmark = [
    pytest.mark.mount,
    pytest.mark.skipif(os.geteuid() != 0, reason="acts as several users"),
]

Sides = tuple[Path, Path]


def opened_by_bob(path: Path, how: int = os.O_RDONLY) -> int:
    """The errno, in a process of its own. What is above the directory is of no interest."""
    directory = os.open(path.parent, os.O_PATH)
    child = os.fork()
    if child == 0:
        os._exit(as_caller(BOB, lambda: os.open(path.name, how, dir_fd=directory)))
    os.close(directory)
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])


def test_a_list_set_on_one_mount_holds_on_the_other(sides: Sides) -> None:
    for side in sides:
        side.chmod(0o755)
    (sides[0] / "f").write_bytes(b"x")
    (sides[0] / "f").chmod(0o600)
    for _ in range(5):
        assert opened_by_bob(sides[1] / "f") == errno.EACCES
        os.setxattr(sides[0] / "f", acls.ACCESS, READ_BY_BOB)
        assert opened_by_bob(sides[1] / "f") == 0
        assert opened_by_bob(sides[1] / "f", os.O_WRONLY) == errno.EACCES
        (sides[1] / "f").chmod(0o600)  # takes the mask away
        assert opened_by_bob(sides[0] / "f") == errno.EACCES
        os.removexattr(sides[1] / "f", acls.ACCESS)


def test_a_list_read_through_a_descriptor_is_the_present_one(sides: Sides) -> None:
    """The kernel would keep it for longer than the attributes, and not ask for those."""
    (sides[0] / "d").mkdir()
    with opened(sides[1] / "d", os.O_RDONLY) as directory:
        with pytest.raises(OSError, match="No data"):
            os.getxattr(directory, acls.DEFAULT)
        pause(Mount().kernel_trust_s + 1.5 * MARGIN_S)
        os.setxattr(sides[0] / "d", acls.DEFAULT, READ_BY_BOB)
        assert os.getxattr(directory, acls.DEFAULT) == READ_BY_BOB
        os.removexattr(sides[0] / "d", acls.DEFAULT)
        with pytest.raises(OSError, match="No data"):
            os.getxattr(directory, acls.DEFAULT)


def test_a_list_that_is_read_amid_its_change_is_not_kept(sides: Sides) -> None:
    """The leader gives no lease meanwhile, so no recall would follow."""
    (sides[0] / "f").write_bytes(b"x")
    is_over = threading.Event()

    def has_list(file: int) -> bool:
        with suppress(OSError):
            return bool(os.getxattr(file, acls.ACCESS))
        return False

    def read_on(file: int) -> None:
        while not is_over.wait(0.0001):
            has_list(file)

    with opened(sides[1] / "f", os.O_RDONLY) as file, ThreadPoolExecutor() as pool:
        pool.submit(read_on, file)
        try:
            for _ in range(10):
                os.setxattr(sides[0] / "f", acls.ACCESS, READ_BY_BOB)
                assert has_list(file)
                os.removexattr(sides[0] / "f", acls.ACCESS)
                assert not has_list(file)
        finally:
            is_over.set()


def test_a_new_mode_holds_at_once_although_notices_of_growth_cross_its_answer(sides: Sides) -> None:
    for side in sides:
        side.chmod(0o755)
    is_over = threading.Event()

    def append(log: int) -> None:
        while not is_over.wait(0.001):
            os.write(log, b"line\n")

    (sides[0] / "f").touch()
    with (
        opened(sides[0] / "f", os.O_WRONLY | os.O_APPEND) as log,
        opened(sides[1] / "f", os.O_RDONLY),
        ThreadPoolExecutor() as pool,
    ):
        pool.submit(append, log)
        try:
            for mode in [0o600, 0o644] * 15:
                (sides[0] / "f").chmod(mode)
                assert opened_by_bob(sides[1] / "f") == (errno.EACCES if mode == 0o600 else 0)
        finally:
            is_over.set()


def is_gone(directory: int) -> bool:
    try:
        os.listxattr(f"/proc/self/fd/{directory}")
    except OSError as error:
        return error.errno == errno.ESTALE
    return False


def test_a_removed_directory_of_another_user_has_no_names(cluster, sides: Sides) -> None:
    """The kernel asks for its ACL first. ESTALE would use up the one restart of a system call."""
    (sides[0] / "d").mkdir(0o755)
    os.chown(sides[0] / "d", BOB.uid, BOB.gid)
    with opened(sides[1] / "d", os.O_PATH) as directory:
        (sides[0] / "d").rmdir()
        config = cluster.root / "client.toml"
        emptied = cluster.dfs("--config", config, "trash", "empty", "--yes", f"/{sides[0].name}")
        assert emptied.returncode == 0, emptied.stderr
        until(lambda: is_gone(directory))
        with pytest.raises(FileNotFoundError):
            os.open("f", os.O_WRONLY | os.O_CREAT, dir_fd=directory)


def test_new_files_inherit_whatever_the_umask(sides: Sides) -> None:
    os.setxattr(sides[0], acls.DEFAULT, READ_BY_BOB)
    before = os.umask(0o077)
    try:
        (sides[1] / "f").write_bytes(b"x")
        (sides[1] / "d").mkdir()
        (sides[1] / "d" / "below").write_bytes(b"x")
    finally:
        os.umask(before)
    sides[0].chmod(0o755)
    assert (sides[0] / "f").stat().st_mode & 0o777 == 0o640
    assert opened_by_bob(sides[0] / "f") == 0
    assert os.getxattr(sides[0] / "d" / "below", acls.ACCESS) == READ_BY_BOB


def test_programs_copy_lists(sides: Sides) -> None:
    (sides[0] / "f").write_bytes(b"x")
    os.setxattr(sides[0] / "f", acls.ACCESS, READ_BY_BOB)
    subprocess.run(["cp", "-a", sides[0] / "f", sides[0] / "copied"], check=True)
    subprocess.run(["rsync", "-aA", sides[0] / "f", sides[0] / "synced"], check=True)
    for name in ("copied", "synced"):
        assert os.getxattr(sides[1] / name, acls.ACCESS) == READ_BY_BOB


def test_flags_hold_on_both_mounts(sides: Sides) -> None:
    (sides[0] / "f").write_bytes(b"one")
    with opened(sides[0] / "f", os.O_RDONLY) as file:
        change_flags(file, flags.IMMUTABLE)
        for side in sides:
            for call in (os.unlink, lambda path: os.chmod(path, 0o777)):
                with refused(errno.EPERM):
                    call(side / "f")
            with refused(errno.EPERM):
                os.open(side / "f", os.O_WRONLY | os.O_APPEND)
        change_flags(file, flags.APPEND)
        with opened(sides[1] / "f", os.O_WRONLY | os.O_APPEND) as log:
            os.write(log, b" two")
            fcntl.fcntl(log, fcntl.F_SETFL, 0)
            os.pwrite(log, b" three", 0)
            with refused(errno.EPERM):
                fallocate(log, PUNCH_HOLE | KEEP_SIZE, 0, 3)
        for wrong in (os.O_WRONLY, os.O_WRONLY | os.O_TRUNC | os.O_APPEND):
            with refused(errno.EPERM):
                os.open(sides[1] / "f", wrong)
        change_flags(file, 0)
    assert (sides[1] / "f").read_bytes() == b"one two three"


@pytest.mark.skipif(not shutil.which("lsattr"), reason="lsattr is not installed")
def test_what_was_open_before_obeys_flags_too(sides: Sides) -> None:
    with opened(sides[0] / "f", os.O_CREAT | os.O_RDWR) as file:
        os.pwrite(file, b"x", 0)
        before_ns = os.fstat(file).st_ctime_ns
        change_flags(file, flags.IMMUTABLE)
        assert os.fstat(file).st_ctime_ns > before_ns
        with refused(errno.EPERM):
            os.pwrite(file, b"y", 0)
        change_flags(file, flags.APPEND)
        with refused(errno.EPERM):
            os.ftruncate(file, 10)
        fallocate(file, 0, 0, 10)  # makes it longer and changes no byte
        change_flags(file, 0)
    assert (sides[1] / "f").read_bytes() == b"x" + bytes(9)


@pytest.mark.parametrize(("offset", "length"), [(0, 100), (0, 4096), (10, 5000), (4096, 70_000)])
@pytest.mark.parametrize("is_cached", [True, False])
def test_a_refused_write_is_not_read_back(
    sides: Sides, offset: int, length: int, *, is_cached: bool
) -> None:
    old = b"o" * 9000
    (sides[1] / "f").write_bytes(old)
    with opened(sides[0] / "f", os.O_RDWR) as file:
        change_flags(file, flags.IMMUTABLE)
        assert not is_cached or os.pread(file, 10_000, 0) == old
        with refused(errno.EPERM):
            os.pwrite(file, b"n" * length, offset)
        seen = os.pread(file, 10_000, 0)
        change_flags(file, 0)
    assert seen == old == (sides[1] / "f").read_bytes()


def appended(directory: Path, mode: int, how: int, caller: Credentials) -> tuple[int, int, int]:
    """What comes of a write and of fallocate, and the mode then, where a file can only grow."""
    with opened(directory / f"{mode:o} {how} {caller.uid}", os.O_CREAT | os.O_RDWR | how) as file:
        os.fchmod(file, mode)
        change_flags(file, flags.APPEND)
        written = as_caller(caller, lambda: os.write(file, b"x"))
        made = as_caller(caller, lambda: fallocate(file, 0, 0, 10))
        left = os.fstat(file).st_mode
        change_flags(file, 0)
    return written, made, left


@pytest.mark.parametrize("mode", [0o644, 0o4755, 0o2775, 0o2765, 0o2644])
def test_who_appends_takes_no_set_id_bits_away(sides: Sides, tmp_path: Path, mode: int) -> None:
    """A local disk refuses that, since the mode of such a file is fixed."""
    for caller in (ROOT, BOB):
        for how in (0, os.O_APPEND):
            found = [appended(top, mode, how, caller) for top in (sides[0], tmp_path)]
            assert found[0] == found[1], (caller, how)


def test_the_owner_sets_no_times_of_what_can_only_be_appended_to(sides: Sides) -> None:
    path = sides[0] / "f"
    path.write_bytes(b"x")
    os.chown(path, BOB.uid, BOB.gid)
    sides[0].chmod(0o755)
    with opened(path, os.O_RDONLY) as file, in_directory(sides[0]):
        change_flags(file, flags.APPEND)
        assert as_caller(BOB, lambda: os.utime("f")) == 0
        os.utime("f")  # as root
        assert as_caller(BOB, lambda: os.utime("f", ns=(5, 5))) == errno.EPERM
        change_flags(file, 0)
        assert as_caller(BOB, lambda: os.utime("f", ns=(5, 5))) == 0
    assert path.stat().st_mtime_ns == 5


def test_lsattr_shows_flags(sides: Sides) -> None:
    (sides[0] / "f").touch()
    subprocess.run(["chattr", "+a", sides[0] / "f"], check=True)
    shown = subprocess.run(["lsattr", sides[1] / "f"], check=True, capture_output=True, text=True)
    assert "a" in shown.stdout.split()[0]
    subprocess.run(["chattr", "-a", sides[1] / "f"], check=True)


def write_mapped(file: int) -> None:
    with mmap.mmap(file, 1) as mapped:
        mapped[0] = 1
        mapped.flush()


WRITES: dict[str, Callable[[int], object]] = {
    "write": lambda file: os.pwrite(file, b"y", 0),
    "mapping": write_mapped,
    "ftruncate": lambda file: os.ftruncate(file, 0),
    "room": lambda file: fallocate(file, KEEP_SIZE, 0, 10),
    "zeros": lambda file: fallocate(file, ZERO_RANGE, 0, 100_000),
}


@pytest.mark.parametrize("write", [pytest.param(write, id=name) for name, write in WRITES.items()])
@pytest.mark.parametrize("size", [1, 200_000])
def test_who_writes_to_a_program_takes_away_what_another_mount_has_just_given_it(
    sides: Sides, tmp_path: Path, size: int, write: Callable[[int], object]
) -> None:
    """Set-id bits and capabilities, as on a local disk: who writes counts, not who has opened."""

    def left(here: Path, there: Path, opener: Credentials, writer: Credentials) -> object:
        path, files = here / f"{opener.uid}-{writer.uid}", list[int]()
        path.write_bytes(bytes(size))
        path.chmod(0o666)
        with in_directory(here):
            as_caller(opener, lambda: files.append(os.open(path.name, os.O_RDWR)))
        os.pwrite(files[0], b"x", 0)  # what the kernel knows of the file is from now
        (there / path.name).chmod(0o6775)
        os.setxattr(there / path.name, "security.capability", CAPABILITY)
        assert as_caller(writer, lambda: write(files[0])) == 0
        seen = [
            ((d / path.name).stat().st_mode, os.listxattr(d / path.name)) for d in (there, here)
        ]
        os.close(files[0])
        assert seen[0] == seen[1]
        return seen[0]

    for directory in (sides[0], tmp_path):
        directory.chmod(0o755)
    for opener in (ROOT, BOB):
        for writer in (ROOT, BOB):
            assert left(*sides, opener, writer) == left(tmp_path, tmp_path, opener, writer)
