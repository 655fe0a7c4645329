"""The data of several new files in one message. Wire ids 1120 and 1121.

`dfs.client.chunks.write_batches` sends it, and `chunkserver.writes.new_replicas` answers it.
"""

from dfs.net.rpc.codec import Message

CHUNKS_MAX = 16  # in one message; more could make a slow disk seem stalled


class FirstData(Message, tag=1120):
    """The first bytes of a chunk. `checksums` are packed as in `dfs.rules.chunk.checksums`."""

    handle: int
    version: int
    length_bytes: int
    checksums: bytes
    token: bytes = b""
    key_digest: bytes = b""


class CreateChunks(Message, tag=1121):
    """Create replicas with their data. Answers Done once all are durable on the whole chain.

    The payload has the data of the chunks, one after the other. A server that already has one of
    them refuses the whole message. `chain` and `session` are as in `WriteChunk`.
    """

    chunks: tuple[FirstData, ...]
    chain: tuple[str, ...]
    session: int = 0
