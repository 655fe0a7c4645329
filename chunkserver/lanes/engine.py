"""The interface to what carries reads: `compiled`, or its twin in the simulator.

No call waits for a disk or a peer. A read that overlaps a revocation goes to Python. One that was
complete before may still be on its way to the peer, like an answer in Python's outbox.
"""

from collections.abc import Iterable
from enum import IntEnum
from typing import NamedTuple, Protocol

from chunkserver.packs.reader import Key, OpenPack
from dfs.net.rpc.lanes import Lane
from dfs.rules.chunk.recipes import Recipe
from dfs.runtime import File
from dfs.runtime.network import Stream

ANSWER_MAX_BYTES = 2 << 20


class Kind(IntEnum):
    """Of a source. A pack is known by its number, the others by a handle."""

    FILE = 0
    PACK = 1
    RECIPE = 2


class OpenFile(NamedTuple):
    """A replica, or a copy or piece of a pack. `checksums` has 0 for a hole."""

    handle: int
    version: int
    file: File
    length_bytes: int
    checksums: bytes


class Counts(NamedTuple):
    """What a lane has answered. `packed_bytes` counts the data before its compression."""

    reads: int = 0
    sent_bytes: int = 0
    replica_bytes: int = 0
    packed_bytes: int = 0
    seconds: float = 0.0


class Thread(Protocol):
    """The thread of one lane. It answers nothing before `admit`."""

    def admit(self, until: float, *, needs_permits: bool) -> None:
        """Let the peer read until that boottime: all sources, or the chunks of its permits."""

    def permit(self, handle: int, version: int, recipe: Key | None, /) -> None:
        """Add a permit. It may displace another one."""

    def drop_permits(self) -> None: ...

    def take_counts(self) -> tuple[int, int, int, int, float]:
        """Return the fields of `Counts` since the last call."""

    def lingers(self) -> bool:
        """Whether it has yet to exit although its lane is closed. It may wait for a disk."""


class ServerLane(Lane, Protocol):
    @property
    def thread(self) -> Thread: ...


class Engine(Protocol):
    """The sources of one server, which all its lanes share."""

    def open_lane(self, stream: Stream, received: bytes) -> ServerLane | None:
        """An `OpenLane`."""

    def publish_file(self, file: OpenFile) -> None:
        """It stays open until it is revoked, and its readers are done. Raises OSError."""

    def publish_pack(self, pack: OpenPack) -> None: ...

    def publish_recipe(self, at: Key, recipe: Recipe) -> None: ...

    def revoke(self, kind: Kind, number: int) -> None: ...

    def take_used(self) -> Iterable[int]:
        """Return the handles of the files and recipes that were read since the last call."""
