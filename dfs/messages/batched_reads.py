"""Reads of several chunks in one request. Wire ids 1140 to 1143.

This is also how packed data travels compressed. A request names chunks, never a range of a pack,
and an answer has only segments of these chunks.
"""

from dfs.messages.chunks import ReadChunk
from dfs.net.rpc.codec import Message
from dfs.net.rpc.problem import Problem

READS_MAX = 256  # of one request


class ReadChunks(Message, tag=1140):
    """Answers ChunkRanges. The lengths together may be as large as that of one `ReadChunk`.

    `ahead`: no program has asked for the data yet, so this does not count as use of the chunks.
    `takes_digests`: a read of less than a block may be answered with `RangeData.digests`.
    """

    reads: tuple[ReadChunk, ...]
    ahead: bool = False
    takes_digests: bool = False


class RangeData(Message, tag=1141):
    """Bytes of a chunk that include the requested ones, as far as the chunk has them.

    Without `items`, the payload has these bytes. Otherwise it has plain items of kind 0 or 1
    (`dfs.rules.chunk.segments`), and `items` are their lengths. The bytes then begin
    `skipped_bytes` into the first item, and are whole blocks. `checksums` are as in `ChunkData`.

    With `digests` there are no `checksums`, and the bytes are only the requested ones. Each item
    has the digest of its data: 8 bytes of xxh3, or 32 of SHA-256. `offset` plus `skipped_bytes` is
    the requested offset, so that damage to either shows.
    """

    offset: int
    length_bytes: int
    checksums: bytes
    items: tuple[int, ...] = ()
    skipped_bytes: int = 0
    digests: tuple[bytes, ...] = ()

    @property
    def payload_bytes(self) -> int:
        return sum(self.items) if self.items else self.length_bytes


class ChunkRanges(Message, tag=1142):
    """A result for each read. The payload has their data in the same order."""

    results: tuple[RangeData | Problem, ...]


class ChunksUsed(Message, tag=1143):
    """A notice: programs have read these chunks, which were fetched `ahead`."""

    handles: tuple[int, ...]
    reads: tuple[ReadChunk, ...] = ()  # from a client with a credential: the token of each chunk
