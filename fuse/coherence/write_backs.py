"""Passes the dirty pages of one file's mappings to the client, in the order of their arrival.

The kernel cannot drop a dirty page before its write-back is answered. But the client can accept the
data only as the file's owner, and the next owner may be waiting for this very drop. So during a
drop write-backs are answered at once, and their data is queued here. Invariants:

- Every later read and write of the file waits for the queued data (`settle`).
- A write-back never extends the file, which another mount may have truncated.
- The kernel sends whole pages. If one arrives under a shared lease, another mount may write before
  this one does. So the page's *base*, its stored content under that lease, is read first. A
  three-way merge later writes only the bytes that the other mount has left as in the base.
- If data that was acknowledged is lost, the next fsync or close of the file reports that.

The kernel's limit on dirty pages also limits the queue.
"""

import logging
from collections import deque
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial

from pyfuse3 import FUSEError

from dfs.runtime import Buffer
from dfs.runtime.broadcast import Broadcast
from fuse.coherence.ranges import PAGE, Range, around

log = logging.getLogger(__name__)

Write = Callable[[int, Buffer, bytes | None], Awaitable[None]]  # offset, data, base; FUSEError
Read = Callable[[int, int], Awaitable[bytes | None]]  # gets offset and length; None if it fails
StartSoon = Callable[[Callable[[], Awaitable[None]]], None]


@dataclass(slots=True, eq=False)
class _WriteBack:
    write: Write
    pieces: list[tuple[int, Buffer]]
    bases: dict[int, bytes] = field(default_factory=dict)  # by the offsets of the pieces
    lacks_bases: bool = False  # they are being read
    is_awaited: bool = True  # the kernel has no answer yet
    is_over: bool = False
    failure: FUSEError | None = None


class WriteBacks:
    """The write-backs of one file."""

    __slots__ = (
        "_changed",
        "_has_kept",
        "_hurries",
        "_lost",
        "_masks",
        "_on_kept",
        "_start_soon",
        "arrived",
        "waiting",
    )

    def __init__(
        self, changed: Broadcast, start_soon: StartSoon, on_kept: Callable[[bool], None]
    ) -> None:
        """`on_kept` is told whether data that the kernel considers written is not stored yet."""
        self._on_kept, self._has_kept = on_kept, False
        self._changed, self._start_soon = changed, start_soon
        self.waiting: deque[_WriteBack] | None = None  # None while there are none
        self.arrived = 0
        self._hurries = 0
        self._masks: list[Range] = []
        self._lost: FUSEError | None = None

    @contextmanager
    def hurried(self, *masks: Range) -> Iterator[None]:
        """Answer write-backs at once in this context. Discard the bytes in `masks` as invalid."""
        self._hurries += 1
        self._masks += masks
        if self.waiting:
            self._changed.notify_all()
        try:
            yield
        finally:
            self._hurries -= 1
            for mask in masks:
                self._masks.remove(mask)

    async def add(self, offset: int, data: Buffer, write: Write, base: Read | None) -> None:
        """Queue a write-back, and return when it may be answered. `base` reads the merge base."""
        parts = around((offset, offset + len(data)), self._masks)
        pieces = [(start, data[start - offset : stop - offset]) for start, stop in parts]
        one = _WriteBack(write, pieces)
        self.arrived += 1
        if base is not None:
            one.lacks_bases = True
            self._start_soon(partial(self._read_bases, one, base))
        if self.waiting is None:
            self.waiting = deque()
            self._start_soon(self.write_all)
        self.waiting.append(one)
        try:
            while not one.is_over and not self._hurries:
                await self._changed.wait()
        finally:
            one.is_awaited = False
            self._note_kept(self._has_kept or not one.is_over)
        if one.failure is not None:
            raise one.failure

    async def _read_bases(self, one: _WriteBack, read: Read) -> None:
        try:
            for offset, data in one.pieces:
                if (base := await read(offset, len(data))) is not None:
                    one.bases[offset] = base.ljust(len(data), b"\0")
        finally:
            one.lacks_bases = False
            self._changed.notify_all()

    async def until_based(self) -> None:
        """Return when the bases of all queued write-backs are read, so the lease may end."""
        for one in list(self.waiting or ()):
            while one.lacks_bases:
                await self._changed.wait()

    async def write_all(self) -> None:
        """Write what is waiting. After a cancellation it may be called again."""
        earlier: dict[int, Buffer] = {}
        while self.waiting:
            one = self.waiting[0]
            while one.lacks_bases:
                await self._changed.wait()
            try:
                for offset, data in one.pieces:
                    base = one.bases.get(offset)
                    await one.write(offset, data, base and _latest(base, offset, data, earlier))
            except FUSEError as failure:
                one.failure = failure
                if not one.is_awaited:
                    log.error("changed pages of a mapping are lost: %s", failure)
                    self._lost = failure
            one.is_over = True
            self.waiting.popleft()
            self._changed.notify_all()
        self.waiting = None
        self._note_kept(self._has_kept and self._lost is not None)

    def _note_kept(self, has_kept: bool) -> None:
        if has_kept != self._has_kept:
            self._has_kept = has_kept
            self._on_kept(has_kept)

    async def settle(self) -> None:
        """Return when the client has all that was written back so far."""
        if self.waiting:
            last = self.waiting[-1]
            while not last.is_over:
                await self._changed.wait()

    def raise_loss(self) -> None:
        """Raise the error with which acknowledged data was lost, if any, and only once."""
        if lost := self._lost:
            self.forget_loss()
            raise lost

    def note_loss(self, failure: FUSEError) -> None:
        self._lost = failure

    def forget_loss(self) -> None:
        if self._lost:
            self._lost = None
            self._note_kept(self._has_kept and bool(self.waiting))


def _latest(base: bytes, offset: int, data: Buffer, earlier: dict[int, Buffer]) -> bytes:
    """The base, with each page replaced by its previous write-back. Updates `earlier`."""
    latest, view = bytearray(base), memoryview(data)
    for at in range(0, len(view), PAGE):
        page = view[at : at + PAGE]
        before = earlier.get(offset + at, b"")[: len(page)]
        latest[at : at + len(before)] = before
        earlier[offset + at] = page
    return bytes(latest)


def merged(base: bytes, ours: Buffer, theirs: bytes) -> Buffer:
    """Merge three ways: our bytes, except where theirs differ from the base. Cut to `theirs`."""
    if base.startswith(theirs):
        return ours[: len(theirs)]
    result = bytearray(ours[: len(theirs)])
    for start in range(0, len(theirs), PAGE):
        page = slice(start, min(start + PAGE, len(theirs)))
        if theirs[page] != base[page]:
            sides = zip(base[page], result[page], theirs[page], strict=True)
            result[page] = bytes(our if their == old else their for old, our, their in sides)
    return result
