"""Lanes: connections on which a thread handles reads before Python sees them (`lane.h`).

To its `Connection`, a lane is a stream with the frames that the thread has left. Each side decides
for itself whether it has a lane: the messages are the same.
"""

from collections.abc import Callable
from typing import Protocol

from dfs.runtime.network import Stream


class Lane(Stream, Protocol):
    """Once `close` has returned, the lane no longer uses the stream beneath it."""

    @property
    def activity(self) -> int:
        """Rises when the peer sends bytes, or takes some that had to wait."""
        ...

    async def run(self) -> None:
        """Begin to carry frames. It may go on until it is cancelled. Raises OSError."""
        ...


# Gets an authenticated stream and the bytes that were received behind the handshake.
# Returns None if that stream can have no lane.
OpenLane = Callable[[Stream, bytes], Lane | None]
