"""Set-id bits after every way to change a file, beside a local disk.

Whoever may write to a program must not thereby act as its owner. Which bits go depends on who
changes the file, and the same has to hold for small files, whose bytes the masters have, for large
ones, and on every mount.
"""

import ctypes
import errno
import fcntl
import mmap
import os
import stat
import subprocess
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import pytest

from tests.fuse.space import KEEP_SIZE, PUNCH_HOLE, ZERO_RANGE, fallocate
from tests.marks import always
from tests.support.syscalls import copy_file_range, opened

pytestmark = [
    pytest.mark.mount,
    pytest.mark.skipif(os.geteuid() != 0, reason="acts as several users"),
]

OWNER, GROUP, STRANGER, OTHER_GROUP = 1000, 2000, 1001, 3000
SIZES = {"small": 10, "large": 100_000}
MODE = 0o6666  # without execution by the group it also matters who is in it
SOURCE = "source"
FICLONE = 0x40049409
CAP_FSETID = 1 << 4
CAPABILITIES_V3 = 0x20080522
_LIBC = ctypes.CDLL(None, use_errno=True)

Call = Callable[[str], object]


def of_open_file(flags: int, work: Callable[[int], object]) -> Call:
    def call(name: str) -> None:
        with opened(Path(name), flags) as file:
            work(file)

    return call


def change_mapped(file: int) -> None:
    with mmap.mmap(file, 10) as mapped:
        mapped[0] = 1
        mapped.flush()


def copy(file: int) -> None:
    with opened(Path(SOURCE), os.O_RDONLY) as source:
        copy_file_range(source, file, 5, 0, 0)


def clone(file: int) -> None:
    with opened(Path(SOURCE), os.O_RDONLY) as source:
        fcntl.ioctl(file, FICLONE, source)


def allocate(mode: int, offset: int = 0, length: int = 5000) -> Call:
    return of_open_file(os.O_RDWR, lambda file: fallocate(file, mode, offset, length))


CALLS: dict[str, Call] = {
    "write": of_open_file(os.O_WRONLY, lambda file: os.write(file, b"x")),
    "write, also read": of_open_file(os.O_RDWR, lambda file: os.write(file, b"x")),
    "pwrite": of_open_file(os.O_WRONLY, lambda file: os.pwrite(file, b"x", 150_000)),
    "append": of_open_file(os.O_WRONLY | os.O_APPEND, lambda file: os.write(file, b"x")),
    "write nothing": of_open_file(os.O_WRONLY, lambda file: os.write(file, b"")),
    "truncate": lambda name: os.truncate(name, 5),
    "truncate to the same size": lambda name: os.truncate(name, os.stat(name).st_size),
    "ftruncate": of_open_file(os.O_WRONLY, lambda file: os.ftruncate(file, 200_000)),
    "O_TRUNC": of_open_file(os.O_WRONLY | os.O_TRUNC, lambda _: None),
    "fallocate": allocate(0),
    "fallocate, keep size": allocate(KEEP_SIZE, length=300_000),
    "punch hole": allocate(PUNCH_HOLE | KEEP_SIZE),
    "punch hole behind the end": allocate(PUNCH_HOLE | KEEP_SIZE, 1 << 20),
    "zero range": allocate(ZERO_RANGE, length=70_000),
    "zero range, keep size": allocate(ZERO_RANGE | KEEP_SIZE, 200_000),
    "copy_file_range": of_open_file(os.O_RDWR, copy),
    "FICLONE": of_open_file(os.O_RDWR, clone),
    "shared mapping": of_open_file(os.O_RDWR, change_mapped),
    "chown": lambda name: os.chown(name, os.geteuid(), -1),
    "chgrp": lambda name: os.chown(name, -1, os.getegid()),
}


def become(uid: int, gid: int, *groups: int) -> None:
    os.setgroups(groups)
    os.setresgid(gid, gid, gid)
    os.setresuid(uid, uid, uid)


def drop_fsetid() -> None:
    """As root in a container mostly is."""
    header, data = (ctypes.c_uint32 * 2)(CAPABILITIES_V3, 0), (ctypes.c_uint32 * 6)()
    assert _LIBC.capget(header, data) == 0
    data[0] &= ~CAP_FSETID
    assert _LIBC.capset(header, data) == 0


CALLERS: dict[str, Callable[[], None]] = {
    "the owner": partial(become, OWNER, OTHER_GROUP),
    "a stranger": partial(become, STRANGER, OTHER_GROUP),
    "a member of the group": partial(become, STRANGER, GROUP),
    "a member by a supplementary group": partial(become, STRANGER, OTHER_GROUP, GROUP),
    "root": lambda: None,
    "root without CAP_FSETID": drop_fsetid,
}


def in_child(directory: Path, caller: str, work: Callable[[], Iterator[str]]) -> list[str]:
    """The lines that `work` tells as that caller, in a process of its own."""
    reading, writing = os.pipe()
    child = os.fork()
    if child == 0:
        try:
            os.chdir(directory)  # above it he may not go
            CALLERS[caller]()
            for line in work():
                os.write(writing, f"{line}\n".encode())
        finally:
            os._exit(0)
    os.close(writing)
    with os.fdopen(reading) as pipe:
        lines = pipe.read().splitlines()
    os.waitpid(child, 0)
    return lines


def outcome(name: str, call: Call) -> str:
    """What has come of it, and the mode as the caller sees it."""
    try:
        call(name)
    except OSError as error:
        return f"{errno.errorcode[error.errno or 0]} {stat.S_IMODE(os.stat(name).st_mode):o}"
    return f"done {stat.S_IMODE(os.stat(name).st_mode):o}"


def modes_after(made: Path, changed: Path, caller: str) -> dict[str, tuple[str, str]]:
    """By size and call: what the caller sees, and what is seen where the file was made."""
    made.chmod(0o777)
    (made / SOURCE).write_bytes(bytes(10))
    cases = {f"{size}, {call}": (SIZES[size], CALLS[call]) for size in SIZES for call in CALLS}
    for name, (size, _) in cases.items():
        (made / name).write_bytes(b"x" * size)
        os.chown(made / name, OWNER, GROUP)
        (made / name).chmod(MODE)
    work = lambda: (outcome(name, call) for name, (_, call) in cases.items())  # noqa: E731
    seen = in_child(changed, caller, work)
    there = [f"{stat.S_IMODE((made / name).stat().st_mode):o}" for name in cases]
    return dict(zip(cases, zip(seen, there, strict=True), strict=True))


def on_a_local_disk(directory: Path, caller: str) -> dict[str, tuple[str, str]]:
    """In Linux 6.1, ext4 ignores a hole behind the end. Later it clears the bits for every hole."""
    found = modes_after(directory, directory, caller)
    holes = {f"{size}, punch hole behind the end": found[f"{size}, punch hole"] for size in SIZES}
    return found | holes


# The other two do the same every time to files that another mount has made: the next test.
@pytest.mark.parametrize(
    "caller",
    always(CALLERS, "the owner", "a member of the group", "root", "root without CAP_FSETID"),
)
def test_set_id_bits_go_as_on_a_local_disk(
    sides: tuple[Path, Path], tmp_path: Path, caller: str
) -> None:
    assert modes_after(sides[0], sides[0], caller) == on_a_local_disk(tmp_path, caller)


@pytest.mark.parametrize("caller", ["a stranger", "a member by a supplementary group"])
def test_set_id_bits_go_from_files_that_another_mount_has_made(
    sides: tuple[Path, Path], tmp_path: Path, caller: str
) -> None:
    assert modes_after(*sides, caller) == on_a_local_disk(tmp_path, caller)


@pytest.mark.parametrize("size", SIZES)
@pytest.mark.parametrize("flags", [os.O_WRONLY, os.O_RDWR, os.O_WRONLY | os.O_APPEND])
def test_set_id_bits_that_another_mount_sets_go_with_the_next_write_of_an_open_file(
    sides: tuple[Path, Path], flags: int, size: str
) -> None:
    """Root has opened the file; who writes is somebody else."""
    (sides[0] / "f").write_bytes(b"x" * SIZES[size])
    with opened(sides[0] / "f", flags) as file:
        for _ in range(2):
            (sides[1] / "f").chmod(0o6777)
            written = in_child(sides[0], "a stranger", lambda: iter([str(os.write(file, b"new"))]))
            assert written == ["3"]
            assert [stat.S_IMODE((side / "f").stat().st_mode) for side in sides] == [0o777] * 2


@pytest.mark.parametrize("size", SIZES)
@pytest.mark.parametrize("call", ["write", "append", "fallocate", "punch hole", "ftruncate"])
def test_whoever_asks_for_nothing_but_the_mode_sees_that_set_id_bits_are_gone(
    sides: tuple[Path, Path], call: str, size: str
) -> None:
    """The kernel has the mode in its cache: of a changed file it distrusts only size and times."""
    program = sides[0] / "program"
    program.write_bytes(b"x" * SIZES[size])
    program.chmod(MODE)
    sides[0].chmod(0o777)
    in_child(sides[0], "a stranger", lambda: map(str, [CALLS[call](program.name)]))
    told = subprocess.run(["stat", "--format=%a", program], capture_output=True, check=True)
    assert told.stdout == b"666\n"
