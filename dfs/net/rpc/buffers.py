"""Reusable buffers for the payloads of requests and answers.

A new buffer of a megabyte costs page faults for each request; a used one does not. The pool keeps
at most `limit_bytes` of idle buffers and drops the rest. Each connection limits how many buffers it
uses at a time; the pool does not.

Invariant: a lent buffer is used again only when no view of it is left. The last view may go in any
thread, so a buffer returns by a single append to a list. Only one thread takes buffers.
"""

import ctypes
from functools import cache
from typing import Any

_SMALLEST_BYTES = 64 << 10
_LENT_MIN_BYTES = 256 << 10  # a smaller buffer is cheaper to make than to lend


class BufferPool:
    """Idle buffers by size. All sizes are powers of two."""

    def __init__(self, limit_bytes: int) -> None:
        self._limit_bytes = limit_bytes
        self._idle: dict[int, list[bytearray]] = {}

    @property
    def idle_bytes(self) -> int:
        """The total size of the idle buffers."""
        return sum([size * len(idle) for size, idle in self._idle.copy().items()])

    def take(self, length_bytes: int) -> bytearray:
        """Return a buffer of at least that length, with arbitrary contents."""
        size = max(_SMALLEST_BYTES, 1 << (length_bytes - 1).bit_length())
        idle = self._idle.get(size)
        if idle:
            return idle.pop()
        if self.idle_bytes + size > self._limit_bytes:  # other sizes must not keep this one out
            self._idle = {}
        return bytearray(size)

    def lend(self, length_bytes: int) -> memoryview:
        """Return a buffer of that length, with arbitrary contents, that comes back by itself.

        It is new unless the length is a size of the pool, so it takes no more memory than it shows.
        """
        if length_bytes < _LENT_MIN_BYTES or length_bytes.bit_count() != 1:
            return memoryview(bytearray(length_bytes))
        buffer = self.take(length_bytes)
        loan = _loan_type(length_bytes).from_buffer(buffer)
        loan.pool, loan.buffer = self, buffer
        return memoryview(loan).cast("B")

    def give_back(self, buffer: bytearray) -> None:
        """Return a buffer from `take` to the pool. The caller must not use it any more."""
        size = len(buffer)
        if self.idle_bytes + size <= self._limit_bytes:
            self._idle.setdefault(size, []).append(buffer)


@cache
def _loan_type(size_bytes: int) -> Any:
    """The class of the object to which all views of a lent buffer refer.

    With `__buffer__` in place of ctypes, a view's `obj` would not tell the size of the buffer.
    """

    def give_back(loan: Any) -> None:
        loan.pool.give_back(loan.buffer)

    return type("Loan", (ctypes.c_ubyte * size_bytes,), {"__del__": give_back})
