"""How a chunk is stored: the number of its pieces, and how many of them are enough.

A chunk has whole copies, with two exceptions. A packed chunk has none. A piece of an erasure-coded
pack has one replica, and is judged together with the other pieces (`master.packs.rebuilding`).
"""

from dataclasses import dataclass

PIECES_MAX = 16
_PIECE = 0x80  # a bit of the code


@dataclass(frozen=True, slots=True)
class Redundancy:
    """`copies` whole copies, each on another server."""

    copies: int
    is_piece: bool = False

    @property
    def code(self) -> int:
        """The byte that stands for it in the replicated state."""
        return self.copies | _PIECE * self.is_piece

    def raised(self, copies: int) -> Redundancy:
        """A redundancy with at least so many copies, unless this is one of the exceptions."""
        return Redundancy(copies) if 0 < self.copies < copies and not self.is_piece else self

    def lacks(self, pieces: int) -> int:
        """How many pieces are missing."""
        return max(0, self.copies - pieces)

    def exceeds(self, pieces: int) -> int:
        """How many pieces are not needed."""
        return max(0, pieces - self.copies)

    def is_endangered(self, pieces: int) -> bool:
        """Whether one more loss would lose the chunk, although it should have several pieces."""
        return pieces == 1 and self.copies > 1

    def is_readable(self, pieces: int) -> bool:
        """Whether so many pieces are enough to read the chunk."""
        return pieces > 0

    def least(self, min_replicas: int) -> int:
        """How many pieces a chunk must have for writes, if `min_replicas` are demanded."""
        return max(1, min(min_replicas, self.copies))


NO_COPIES, ONE_PIECE = Redundancy(0), Redundancy(1, is_piece=True)


def from_code(code: int) -> Redundancy:
    return ONE_PIECE if code == ONE_PIECE.code else Redundancy(code)
