"""The interface of the carrier, which sends granted reads on lanes and answers them.

`fuse/lanes/reads.h` implements it, and has its invariants. The simulator has a twin.
"""

import enum
from collections.abc import Callable
from typing import NamedTuple, Protocol

from dfs.net.rpc.lanes import Lane
from dfs.runtime.network import Stream

READ_MAX_BYTES = 1 << 20
ALL_INODES = 0

Counts = tuple[int, int, int, float]  # answered reads, their bytes, bytes received, seconds


class Grant(NamedTuple):
    """Permits one handle to read the file's bytes [start, stop) from one chunk."""

    inode: int
    file_handle: int
    start: int
    stop: int
    source: int  # see `overlays.Part.number`
    blocks: bytes  # a bitmap of those that this source has
    chunk: int
    version: int
    recipe: tuple[int, int] | None
    token: bytes
    patience_s: float  # a read is late after so long
    reuse_until_s: float  # boottime until which a run may submit further reads
    deadline_s: float  # boottime at which the lease ends


class Cause(enum.IntEnum):
    """Why a read was returned unanswered."""

    REVOKED = 0
    EXPIRED = 1
    LATE = 2
    FAILED = 3  # refused, damaged or too short
    DISCONNECTED = 4


class LaneThread(Protocol):
    def take_counts(self) -> tuple[Counts, Counts]:
        """Return those of small and of large reads since the last call."""

    def round_trip_s(self) -> float:
        """The shortest one of the network, which a busy process does not lengthen."""


Turns = tuple[LaneThread, LaneThread]  # the lane for this read and for the next; often the same


class ReadLane(Lane, Protocol):
    @property
    def thread(self) -> LaneThread: ...


OpenReadLane = Callable[[Stream, bytes], ReadLane | None]


class Carrier(Protocol):
    def submit(self, request: bytes, threads: Turns, grant: Grant, /) -> bool:
        """Send a read. Returns False if it stays with the caller."""

    def revoke(self, inode: int, /) -> None:
        """End the inode's grants, and return its reads. This never waits for the network."""

    def return_late_reads(self) -> int:
        """Cancel them at their servers, too. The result is the number of reads still awaited."""

    def take_back(self) -> list[tuple[bytes, int, int]]:
        """Hand over the returned requests, each with its inode and `Cause`."""
