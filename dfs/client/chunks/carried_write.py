"""A small write that travels in the copy of its shared chunk, and is committed with that copy.

The first append to yesterday's log then waits for one sync and one commit, like any other.

Invariants:
- No earlier write of the file is uncommitted, so its size covers no write that may be lost (C4).
- The write touches only blocks with data, so the file's number of blocks stays the same.
- It counts as done only if the masters answer with the copy. Otherwise it is sent as usual.
"""

from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass

from msgspec.structs import replace

from dfs.client.chunks.packet import Packet
from dfs.messages.common import Credentials
from dfs.messages.metadata import ChunkLocation
from dfs.messages.operations import ReplaceChunk


@dataclass(slots=True)
class CarriedWrite:
    """A packet, and what its commit would say."""

    packet: Packet
    caller: Credentials
    mtime_ns: int
    written_ns: int
    location: ChunkLocation | None = None  # of the copy, once the write is committed

    def added_to(self, operation: ReplaceChunk) -> ReplaceChunk:
        return replace(
            operation,
            caller=self.caller,
            end_bytes=self.packet.stop,
            mtime_ns=self.mtime_ns,
            written_ns=self.written_ns,
        )


# Encloses one attempt at a copy. It gives None if the copy must not carry the packet.
Carrying = Callable[[Packet], AbstractAsyncContextManager[CarriedWrite | None]]
