"""The twin of `fuse/_runs.c` in Python, and the kernel's side of a run, on any clock."""

import errno
import os
from collections.abc import Callable, Iterable
from struct import Struct

from dfs.client import OpenFile
from dfs.client.file.dirty import PIECE_OVERHEAD_BYTES
from dfs.client.file.runs import RunLimits
from dfs.messages.common import ROOT
from fuse.calls import WRITE, WRITE_CACHE
from fuse.runs import SMALL_BYTES, Answered, Writer

RUN_BYTES, RUN_PIECES = 1 << 20, 256
GETXATTR = 22
HEADER = Struct("=IIQQII8x")  # length, opcode, unique, inode, uid, gid
WRITE_IN = Struct("=QQII8xI4x")  # handle, offset, size, write flags, flags
REFUSAL = Struct("=IiQ")  # length, error, unique
WRITTEN = Struct("=IiQI4x")  # the same, and size
CAPABILITY = b"security.capability\0"


def answer(
    requests: Iterable[bytes],
    reply: Callable[[bytes], object],
    boottime: Callable[[], float],
    writer: Writer,
    limits: RunLimits,
) -> Answered:
    """Answer requests as long as they continue the run. Their end stands for a pause."""
    pieces, following = _Pieces(writer, limits), iter(requests)
    written_s, writes, questions, left = 0.0, 0, 0, b""
    while boottime() < limits.until_s and (left := next(following, b"")):
        now_s, body = boottime(), left[HEADER.size :]
        if len(left) < HEADER.size or now_s >= limits.until_s:
            break
        length, opcode, unique, *origin = HEADER.unpack_from(left)
        if length != len(left) or origin != [writer.inode, writer.uid, writer.gid]:
            break
        if opcode == GETXATTR and body[8:] == CAPABILITY:
            questions += 1
            reply(REFUSAL.pack(REFUSAL.size, -errno.ENODATA, unique))
        elif opcode == WRITE and (size := pieces.keep(body)):
            writes, written_s = writes + 1, now_s
            reply(WRITTEN.pack(WRITTEN.size, 0, unique, size))
        else:
            break
        left = b""
    return Answered(pieces.kept, written_s, writes, questions, left)


class _Pieces:
    def __init__(self, writer: Writer, limits: RunLimits) -> None:
        self.kept: list[tuple[int, bytes]] = []
        self._writer, self._used, self._stop = writer, 0, -1
        self._start_max, self._stop_max, self._budget, _ = limits

    def keep(self, body: bytes) -> int:
        """Keep the data of a write that continues the run. Returns its size; 0 if it does not."""
        data = body[WRITE_IN.size :]
        if not 0 < len(data) < SMALL_BYTES:
            return 0
        handle, offset, size, how, flags = WRITE_IN.unpack_from(body)
        if (handle, flags, size) != (self._writer.handle, self._writer.flags, len(data)):
            return 0
        if how & WRITE_CACHE or offset > self._start_max or offset + size > self._stop_max:
            return 0
        is_new = offset != self._stop
        charge = size + is_new * PIECE_OVERHEAD_BYTES
        is_full = self._used + size > RUN_BYTES or len(self.kept) + is_new > RUN_PIECES
        if is_full or charge > self._budget:
            return 0
        start, before = (offset, b"") if is_new else self.kept.pop()
        self.kept.append((start, before + data))
        self._used += size
        self._budget -= charge
        self._stop = offset + size
        self._start_max = max(self._start_max, self._stop)
        return size


# -- the kernel's side


def request(writer: Writer, opcode: int, body: bytes, unique: int = 2) -> bytes:
    origin = writer.inode, writer.uid, writer.gid
    return HEADER.pack(HEADER.size + len(body), opcode, unique, *origin) + body


def write(writer: Writer, offset: int, data: bytes, unique: int = 2, how: int = 0) -> bytes:
    about = WRITE_IN.pack(writer.handle, offset, len(data), how, writer.flags)
    return request(writer, WRITE, about + data, unique)


def question(writer: Writer, name: bytes = CAPABILITY, unique: int = 2) -> bytes:
    return request(writer, GETXATTR, bytes(8) + name, unique)


def offer(file: OpenFile, *writes: tuple[int, bytes], each_s: float = 0.0) -> int:
    """Offer writes to one run of a simulated client. Returns how many of them were answered.

    After each answer `each_s` pass on the client's clock.
    """
    writer, clock = Writer(file.inode, 1, os.O_WRONLY, 0, 0), file.state.shared.env.clock
    replies: list[bytes] = []

    def reply(message: bytes) -> None:
        replies.append(message)
        if each_s:
            clock.charge(each_s)

    def run(limits: RunLimits) -> tuple[list[tuple[int, bytes]], float]:
        requests = (write(writer, *one) for one in writes)
        return answer(requests, reply, clock.boottime, writer, limits)[:2]

    file.write_run(run, ROOT)
    return len(replies)
