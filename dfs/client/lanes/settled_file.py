"""What an open file tells the granter. It is valid only within one step of the event loop."""

from collections.abc import Callable
from typing import NamedTuple

from dfs.client.chunks.locations import ChunkLocations
from dfs.client.file.reader import FileReader, ReadAhead
from dfs.client.shared import Shared


class SettledFile(NamedTuple):
    """A file under a valid lease, with no write that is in progress or uncommitted."""

    shared: Shared
    locations: ChunkLocations
    reader: FileReader
    ahead: ReadAhead  # of the handle
    size_bytes: int
    is_in_chunks: bool  # otherwise the masters may have its bytes, whatever chunks it has
    count_read: Callable[[int], None]  # bytes, for the prefetcher
