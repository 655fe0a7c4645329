"""What the checkers find in a history."""

from dataclasses import dataclass
from enum import StrEnum

from tests.coherence.history import Call


class Kind(StrEnum):
    OLD = "old"  # a read lacks a change that had returned before it began
    EARLY = "early"  # a read has what nobody had begun to write
    BACKWARDS = "backwards"  # a read is older than one that had ended before it began
    LOST = "lost"  # an update under a lock, or an append, is gone
    TORN = "torn"  # an append is not in one piece, or a read has bytes that nobody wrote
    SHORT = "short"  # a read ends before the file does
    UNSETTLED = "unsettled"  # what a dead mount has left reads differently at different times
    UNCACHED = "uncached"  # a program that is alone has to fetch what it has read before
    OVERTAKEN = "overtaken"  # an append waits while another mount has three turns
    WINNERS = "winners"  # two calls have made a name, or removed it, where only one could
    REPEATED = "repeated"  # a listing has a name twice that did not change meanwhile
    WRONG = "wrong"  # a name leads to an inode or to contents that nobody put there
    SPLIT = "split"  # two calls disagree after the last change
    ERROR = "error"
    STUCK = "stuck"


@dataclass(frozen=True)
class Violation:
    kind: Kind
    call: Call
    text: str

    def __str__(self) -> str:
        return f"{self.kind}: {self.call.program} at {self.call.began:.4f}: {self.text}"
