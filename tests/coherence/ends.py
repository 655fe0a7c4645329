"""Programs that move the end of a file, and programs that look at it. No byte written is zero."""

import fcntl
import mmap
import os
import random
import re
from time import monotonic

from tests.coherence import access
from tests.coherence.access import PAGE
from tests.coherence.history import NEVER, Act, Way
from tests.coherence.programs import Program, shared_numbers
from tests.coherence.tables import sync_sometimes

MIB = 1 << 20
LOG_MAX_BYTES = 256 * MIB  # appenders use up their shares of this, and end
TAIL_BYTES, LOOK_BYTES = 100, 64 << 10  # read before the end that is known; read at most
SINGLE_BYTES = 600  # parts of a `writev`: more than one request of the kernel has pages
RESIZED_MAX_BYTES = 16 * PAGE


class Log:
    """A file to which so many programs append."""

    def __init__(self, appenders: int) -> None:
        self.appended = shared_numbers(appenders)  # bytes of each one's calls that have returned
        self.share_bytes = LOG_MAX_BYTES // appenders


def creates(me: Program, name: str = "file", size: int = 0) -> None:
    with (me.directory / name).open("wb") as file:
        file.truncate(size)
        os.fsync(file.fileno())


def appends(
    me: Program, log: Log, number: int, how: str, sizes: range, pause_s: float, weight: float = 1
) -> None:
    """Each record with one `write` or `writev`. With `fcntl`, O_APPEND is set after the open."""
    descriptor = os.open(me.file, os.O_RDWR if how == "fcntl" else os.O_WRONLY | os.O_APPEND)
    fcntl.fcntl(descriptor, fcntl.F_SETFL, os.O_APPEND)
    for turn in me.turns(pause_s, weight=weight):
        size, tag = random.choice(sizes), 1 + 2 * number + turn % 2
        if log.appended[number] + size > log.share_bytes:
            return
        singles = [bytes([tag])] * SINGLE_BYTES if how == "writev" else []
        parts = [*singles, bytes([tag]) * (size - len(singles))]
        with me.calling(Act.APPEND, key=tag, value=size):
            assert os.writev(descriptor, parts) == size
        log.appended[number] += size
        sync_sometimes(me, descriptor)


def follows(me: Program, log: Log, how: str) -> None:
    read = access.reader(me.file, how)
    for _ in me.turns(0.01):
        at = max(0, int(sum(log.appended)) - TAIL_BYTES)
        began = monotonic()
        data = read(at, LOOK_BYTES)
        ended = monotonic()
        nonzero = _nonzero(data)
        least, most = at + len(data) if data else 0, at + nonzero if nonzero < LOOK_BYTES else NEVER
        me.record(Act.SIZE, began, ended, least=least, most=most, way=access.way_of(how))


def measures(me: Program) -> None:
    descriptor = os.open(me.file, os.O_RDONLY)
    for _ in me.turns(0.01):
        began = monotonic()
        size = os.fstat(descriptor).st_size
        me.record(Act.SIZE, began, monotonic(), least=size, most=size)


def finds_runs(me: Program) -> None:
    data, at = me.file.read_bytes(), 0
    me.record(Act.RUN, monotonic(), monotonic(), value=0)  # shows that even an empty file was read
    while at < len(data):
        end = re.compile(b"\\x%02x+" % data[at]).match(data, at).end()
        me.record(Act.RUN, monotonic(), monotonic(), key=data[at], value=end - at)
        at = end


def _nonzero(data: bytes) -> int:
    """How many bytes precede the first zero."""
    return len(data.partition(b"\0")[0])


def fills(me: Program, key: int) -> None:
    """Make the file `key` as large as it will ever be, so that it can be mapped."""
    with (me.directory / str(key)).open("wb", buffering=0) as file:
        with me.calling(Act.RESIZE, key=key, value=RESIZED_MAX_BYTES):
            file.write(b"x" * RESIZED_MAX_BYTES)
        with me.calling(Act.SYNC):
            os.fsync(file.fileno())


def resizes(me: Program, key: int, how: str) -> None:
    """Shorten the file by ftruncate, and extend it by writes."""
    descriptor, write = access.writer(me.directory / str(key), how, RESIZED_MAX_BYTES)
    size = RESIZED_MAX_BYTES
    for _ in me.turns(0.02):
        before, size = size, random.randrange(RESIZED_MAX_BYTES)
        with me.calling(Act.RESIZE, key=key, value=size):
            if size <= before:
                os.ftruncate(descriptor, size)
            else:
                write(before, b"x" * (size - before))
        sync_sometimes(me, descriptor)


def reads_to_the_end(me: Program, key: int, how: str) -> None:
    read = access.reader(me.directory / str(key), how)
    for _ in me.turns(0.003):
        began = monotonic()
        data = read(0, RESIZED_MAX_BYTES)
        fields = {"least": len(data), "most": _nonzero(data), "way": access.way_of(how)}
        me.record(Act.SIZE, began, monotonic(), key=key, **fields)


def maps_to_the_end(me: Program, key: int) -> None:
    """A mapping has zeros in the rest of the file's last page, and no pages beyond that."""
    descriptor = os.open(me.directory / str(key), os.O_RDONLY)
    mapping = mmap.mmap(descriptor, RESIZED_MAX_BYTES, prot=mmap.PROT_READ)
    for _ in me.turns(0.003):
        began = monotonic()
        data = access.mapped_pages(mapping)
        least = max(len(data.rstrip(b"\0")), len(data) - PAGE + 1)
        fields = {"least": least, "most": _nonzero(data), "way": Way.PAGES}
        me.record(Act.SIZE, began, monotonic(), key=key, **fields)
