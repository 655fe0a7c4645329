"""How a chunk is stored: the number of its pieces, and how many of them are enough.

Only this module decides that. Today there are only whole copies. Another kind, such as erasure
coding, would be added here, with its own code.
"""

from __future__ import annotations

from dataclasses import dataclass

PIECES_MAX = 16


@dataclass(frozen=True, slots=True)
class Redundancy:
    """`copies` whole copies, each on another server."""

    copies: int

    @property
    def code(self) -> int:
        """The byte that stands for it in the replicated state."""
        return self.copies

    def raised(self, copies: int) -> Redundancy:
        """A redundancy with at least so many copies."""
        return self if self.copies >= copies else Redundancy(copies)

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


def from_code(code: int) -> Redundancy:
    return Redundancy(code)
