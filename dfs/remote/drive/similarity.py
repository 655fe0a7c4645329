"""Estimates whether a file is an edit of another, from the beginnings of both.

It is a guess, so it may only make the client more careful: it never passes a link on.
"""

from contextlib import closing, suppress
from typing import NamedTuple

from dfs.remote.drive.seams import Folder, Name

HEAD_BYTES = 8 << 10
PIECES = 24
PIECE_MIN_BYTES, PIECE_MAX_BYTES = 3, 12
SIMILAR = 0.5  # the share of the pieces that an edit leaves
GROWTH, GROWTH_BYTES = 4, 64  # further into a file, short pieces would be found by chance


class Sample(NamedTuple):
    """Evenly spaced pieces of the first `length` bytes of a file."""

    length: int
    pieces: list[bytes]

    @classmethod
    def of(cls, head: bytes) -> Sample:
        size = min(PIECE_MAX_BYTES, max(PIECE_MIN_BYTES, len(head) // 8))
        starts = range(0, len(head) - size + 1, len(head) // PIECES + 1)
        return cls(len(head), [head[start : start + size] for start in starts])

    def share_in(self, head: bytes) -> float:
        """Return the share of the pieces that another file has, from 0 to 1."""
        head = head[: GROWTH * self.length + GROWTH_BYTES]
        return sum(piece in head for piece in self.pieces) / max(1, len(self.pieces))


def head_of(folder: Folder, name: Name) -> bytes:
    """Return the beginning of a local file, or nothing if it cannot be read."""
    with suppress(OSError), closing(folder.open(name)) as file:
        return file.read(0, HEAD_BYTES)
    return b""
