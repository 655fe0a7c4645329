"""Fuzzes `fuse/_calls.c` behind the real libfuse. The test plays the kernel, on a socket.

Fields have any values. No request is shorter than its kind demands, since libfuse trusts the kernel
in that. `scripts/sanitize` runs more of them.
"""

import errno
import fcntl
import os
import socket
import struct
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from random import Random

import pytest

from tests.fuse import echo_session
from tests.fuse.echo_session import DROPPED, WILD_ERRNO, encoded

FUZZ_SEEDS = int(os.environ.get("DFS_FUZZ_SEEDS", "300"))
REQUEST, ANSWER = struct.Struct("=IIQQIII4x"), struct.Struct("=IiQ")
WRITE, INIT, GETLK, SETLK, SETLKW, IOCTL = 16, 26, 31, 32, 33, 39
FALLOCATE, LSEEK, COPY, TMPFILE, STATX = 43, 46, 47, 51, 52
READDIRPLUS, OFFSET_MAX = 1 << 13, 2**63 - 1


@pytest.fixture
def kernel() -> Iterator[socket.socket]:
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    command = sys.executable, "-m", echo_session.__name__, str(theirs.fileno())
    top = Path(__file__).parents[2]
    with subprocess.Popen(command, pass_fds=[theirs.fileno()], cwd=top) as session, ours:
        theirs.close()
        about = struct.pack("=4I48x", 7, 31, 1 << 17, READDIRPLUS)
        assert ask(ours, (INIT, 2, 0, 0, 0, 0), about)[0] == 0
        yield ours
    assert session.returncode == 0


def ask(kernel: socket.socket, header: tuple[int, ...], body: bytes) -> tuple[int, bytes]:
    kernel.send(REQUEST.pack(REQUEST.size + len(body), *header) + body)
    answer = kernel.recv(1 << 16)
    length, error, number = ANSWER.unpack_from(answer)
    assert (length, number) == (len(answer), header[1])
    return -error, answer[ANSWER.size :]


def numbers(random: Random, layout: str) -> tuple[int, ...]:
    """Values for the fields of a struct, often at the ends of their ranges."""
    data = b""
    for size in map(struct.calcsize, layout):
        top = 1 << 8 * size
        value = random.choice((0, 1, top // 2 - 1, top // 2, top - 1, random.randrange(top)))
        data += value.to_bytes(size, sys.byteorder)
    return struct.unpack(f"={layout}", data)


def requests(random: Random) -> Iterator[tuple[int, bytes, str, tuple[object, ...]]]:
    """Opcode, body, handler, and its arguments after the inode. No handler: ENOSYS is expected."""
    handle, owner, offset, length, mode, pid, command = numbers(random, "QQqqiiI")
    data, pack = random.randbytes(random.choice((0, 1, 23, 24, 25, 4096))), struct.pack
    start, end = sorted((offset & OFFSET_MAX, length & OFFSET_MAX))
    lock = pack("=QQqqii8x", handle, owner, start, end, fcntl.F_WRLCK, pid)
    locked = handle, owner, fcntl.F_WRLCK, start, 0 if end == OFFSET_MAX else end - start + 1, pid
    yield GETLK, lock, "getlk", locked
    yield SETLK, lock, "setlk", (*locked, 0)
    yield SETLKW, lock, "setlk", (*locked, 1)
    yield SETLKW, lock[:-8] + pack("=I4x", 1), "flock", (handle, owner, fcntl.LOCK_EX)
    body = pack("=Qqqi4x", handle, offset, length, mode)
    yield FALLOCATE, body, "fallocate", (handle, mode, offset, length)
    yield LSEEK, pack("=Qqi4x", handle, offset, mode) + data, "lseek", (handle, offset, mode)
    copy = numbers(random, "QqQQqHi")  # a newer libfuse shortens large copies
    yield COPY, pack("=QqQQqQq", *copy), "copy_file_range", copy
    body = pack("=QIIQII", handle, 0, command, owner, len(data), command) + data
    yield IOCTL, body, "ioctl", (handle, command, 0, data, command)
    yield STATX, random.randbytes(24), "statx", ()
    body = pack("=QqIIQi4x", handle, offset, len(data) + 1, command, owner, mode)
    yield WRITE, body + data + b"!", "", ()
    yield TMPFILE, random.randbytes(16) + b"/\0", "", ()
    yield random.randrange(5000, 1 << 31), data, "", ()


def test_every_request_arrives_as_it_was_sent_and_gets_one_answer(kernel: socket.socket) -> None:
    for seed in range(FUZZ_SEEDS):
        random = Random(seed)
        for opcode, body, name, arguments in requests(random):
            number, (inode, uid, gid) = random.randrange(1, 1 << 64), numbers(random, "QII")
            pid = random.choice((DROPPED, WILD_ERRNO, *numbers(random, "IIIII")))
            current = opcode, number, pid, body[:64].ljust(64, b"\0"), inode, uid, gid
            expected = 0, encoded(name, (inode, *arguments), current)
            if not name or pid in (DROPPED, WILD_ERRNO):
                expected = errno.EIO if name else errno.ENOSYS, b""
            assert ask(kernel, (opcode, number, inode, uid, gid, pid), body) == expected, seed
