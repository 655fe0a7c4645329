"""What may be done to a file system at random: what programs do with names and files.

Each kind draws what it needs, and answers what is to be done; in the current directory, or with a
descriptor that is open.
"""

import fcntl
import mmap
import os
import random
from collections.abc import Callable
from pathlib import Path
from typing import Any

from dfs.rules.namespace import acls, flags
from dfs.rules.namespace.acls import GROUP_OWNER, MASK, OTHERS, OWNER, USER, AclEntry
from tests.fuse.space import KEEP_SIZE, PUNCH_HOLE, ZERO_RANGE, fallocate
from tests.namespace.kernel_oracle import change_flags, flags_of
from tests.support.syscalls import copy_file_range, described, rename_with

SIZES = (0, 1, 100, 4095, 4096, 5000, 70_000, 200_000)
MODES = (0o600, 0o644, 0o755, 0o700, 0o666, 0o777, 0o4755, 0o2775, 0o1777)
CLEARINGS = (0, KEEP_SIZE, PUNCH_HOLE | KEEP_SIZE, ZERO_RANGE, ZERO_RANGE | KEEP_SIZE)
USERS = (0, 1001, 1002)
ANY = 2**32 - 1  # what the kernel has for an id where there is none

Act = Callable[[list[int]], Any]  # with the descriptor, where it needs one
Kind = Callable[[random.Random, str, str], Act]


def make_directory(random_: random.Random, name: str, other: str) -> Act:
    return lambda _: os.mkdir(name, 0o755)


def remove_directory(random_: random.Random, name: str, other: str) -> Act:
    return lambda _: os.rmdir(name)


def unlink(random_: random.Random, name: str, other: str) -> Act:
    return lambda _: os.unlink(name)


def rename(random_: random.Random, name: str, other: str) -> Act:
    return lambda _: os.rename(name, other)


def link(random_: random.Random, name: str, other: str) -> Act:
    return lambda _: os.link(name, other, follow_symlinks=False)


def symlink(random_: random.Random, name: str, other: str) -> Act:
    return lambda _: os.symlink("missing/" + other, name)


def write_file(random_: random.Random, name: str, other: str) -> Act:
    data = _data(random_)
    return lambda _: Path(name).write_bytes(data)


def append_to_file(random_: random.Random, name: str, other: str) -> Act:
    data = _data(random_)

    def act(_: list[int]) -> int:
        with Path(name).open("ab") as file:
            return file.write(data)

    return act


def truncate(random_: random.Random, name: str, other: str) -> Act:
    size = random_.choice(SIZES)
    return lambda _: os.truncate(name, size)


def change_mode(random_: random.Random, name: str, other: str) -> Act:
    mode = random_.choice(MODES)
    return lambda _: os.chmod(name, mode)


def set_times(random_: random.Random, name: str, other: str) -> Act:
    at = random_.randrange(10**18)

    def act(_: list[int]) -> int:
        os.utime(name, ns=(at, at))
        return Path(name).stat().st_mtime_ns

    return act


def set_xattr(random_: random.Random, name: str, other: str) -> Act:
    value = random_.randbytes(random_.randrange(30))
    return lambda _: os.setxattr(name, "user." + other[0], value)


def remove_xattr(random_: random.Random, name: str, other: str) -> Act:
    return lambda _: os.removexattr(name, "user." + other[0])


def open_file(random_: random.Random, name: str, other: str) -> Act:
    flags = random_.choice((0, os.O_CREAT, os.O_CREAT | os.O_EXCL, os.O_TRUNC, os.O_APPEND))

    def act(opened: list[int]) -> None:
        opened.append(os.open(name, os.O_RDWR | flags, 0o644))

    return act


def open_nameless(random_: random.Random, name: str, other: str) -> Act:
    flags = random_.choice((0, 0, os.O_EXCL))

    def act(opened: list[int]) -> None:
        where = os.path.dirname(name) or "."
        opened.append(os.open(where, os.O_TMPFILE | os.O_RDWR | flags, 0o644))

    return act


def link_open(random_: random.Random, name: str, other: str) -> Act:
    """As a file without a name gets one; others have one or more, or had."""

    def act(opened: list[int]) -> None:
        source = f"/proc/self/fd/{opened[0]}"
        os.link(source, name, src_dir_fd=opened[0], follow_symlinks=True)

    return act


def write_open(random_: random.Random, name: str, other: str) -> Act:
    data, offset = _data(random_) or b"x", random_.choice(SIZES)
    return lambda opened: os.pwrite(opened[0], data, offset)


def read_open(random_: random.Random, name: str, other: str) -> Act:
    length, offset = random_.choice(SIZES), random_.choice(SIZES)
    return lambda opened: os.pread(opened[0], length, offset)


def cut_open(random_: random.Random, name: str, other: str) -> Act:
    size = random_.choice(SIZES)
    return lambda opened: os.ftruncate(opened[0], size)


def look_at_open(random_: random.Random, name: str, other: str) -> Act:
    return lambda opened: described(os.fstat(opened[0]))


def change_owner(random_: random.Random, name: str, other: str) -> Act:
    uid, gid = random_.choice((-1, *USERS)), random_.choice(USERS)
    return lambda _: os.chown(name, uid, gid, follow_symlinks=False)


def exchange(random_: random.Random, name: str, other: str) -> Act:
    how = random_.choice((1, 2))  # RENAME_NOREPLACE, RENAME_EXCHANGE
    return lambda _: rename_with(how, Path(name), Path(other))


def set_acl(random_: random.Random, name: str, other: str) -> Act:
    """Of a user who is not the owner; what directories hand down, too."""
    kind = random_.choice((acls.ACCESS, acls.ACCESS, acls.DEFAULT))
    may = [random_.randrange(8) for _ in range(5)]
    entries = (
        AclEntry(OWNER, may[0], ANY),
        AclEntry(USER, may[1], random_.choice(USERS)),
        AclEntry(GROUP_OWNER, may[2], ANY),
        AclEntry(MASK, may[3], ANY),
        AclEntry(OTHERS, may[4], ANY),
    )
    return lambda _: os.setxattr(name, kind, acls.pack(entries))


def set_flags(random_: random.Random, name: str, other: str) -> Act:
    wanted = random_.choice((0, 0, 0, flags.APPEND, flags.IMMUTABLE))

    def act(_: list[int]) -> None:
        file = os.open(name, os.O_RDONLY)
        try:
            change_flags(file, wanted)
        finally:
            os.close(file)

    return act


def may_access(random_: random.Random, name: str, other: str) -> Act:
    mode = random_.choice((0, os.R_OK, os.X_OK, os.R_OK | os.X_OK))
    return lambda _: os.access(name, mode, effective_ids=True)


def clear_open(random_: random.Random, name: str, other: str) -> Act:
    how, offset, length = random_.choice(CLEARINGS), random_.choice(SIZES), random_.choice(SIZES)
    return lambda opened: fallocate(opened[0], how, offset, length)


def write_mapped(random_: random.Random, name: str, other: str) -> Act:
    """Through a page of memory, within the file. The kernel does not know of flags: it would map
    what can only be appended to."""
    at, byte = random_.choice(SIZES), random_.randbytes(1)

    def act(opened: list[int]) -> int:
        size, appends = (
            os.fstat(opened[0]).st_size,
            fcntl.fcntl(opened[0], fcntl.F_GETFL) & os.O_APPEND,
        )
        if at < size and not appends and not flags_of(opened[0]):
            with mmap.mmap(opened[0], size) as mapped:
                mapped[at : at + 1] = byte
        return size

    return act


def copy_from_open(random_: random.Random, name: str, other: str) -> Act:
    """A range to another file, in as many steps as it takes."""
    length, start, at = (random_.choice(SIZES) for _ in range(3))

    def act(opened: list[int]) -> int:
        target, done = os.open(name, os.O_RDWR), 0
        try:
            # A copy to the end of its own source would go on with what it has just written.
            most = min(length, max(1, os.fstat(opened[0]).st_size - start))
            while done < most:
                got = copy_file_range(opened[0], target, length - done, start + done, at + done)
                if not got:
                    break
                done += got
        finally:
            os.close(target)
        return done

    return act


def _data(random_: random.Random) -> bytes:
    return bytes([random_.randrange(1, 256)]) * random_.choice(SIZES)


OPENING = (open_file, open_nameless)
ON_DESCRIPTORS = (
    link_open,
    write_open,
    read_open,
    cut_open,
    look_at_open,
    clear_open,
    write_mapped,
    copy_from_open,
)
KINDS: tuple[Kind, ...] = (
    make_directory,
    make_directory,
    remove_directory,
    unlink,
    rename,
    rename,
    link,
    symlink,
    write_file,
    write_file,
    append_to_file,
    truncate,
    change_mode,
    change_owner,
    exchange,
    set_acl,
    set_flags,
    may_access,
    set_times,
    set_xattr,
    remove_xattr,
    open_file,
    *OPENING,
    *ON_DESCRIPTORS,
    *ON_DESCRIPTORS,
)
