"""The logic of the write chain: checks versions, forwards requests, and finds the server at fault.

This module does no I/O; `chunkserver.data_path` moves the data. A link is a server of the chain.
The rules:

- Requests for a chunk are applied in the order in which they arrive (each handler calls
  `ChunkQueues.enter` before it first waits). A request keeps its turn until it is applied here and
  passed to the connection to the next link. So every link applies the same order.
- At its turn, a request is checked against the replica. It is refused before anything is forwarded.
- A link waits for the next one as long as that makes progress with the request or with earlier ones
  (`dfs.net.rpc.calls`). The time depends on the network and on other writers.
- Each link tolerates a shorter silence than the link before it. So the neighbour of a hanging link
  notices it first, and names the right one. Until then it reports that it is working
  (`chain_waits`).
"""

from collections import deque

import trio
from msgspec.structs import replace

from chunkserver.disk.changes import Part
from chunkserver.disk.entries import ReplicaEntry
from chunkserver.disk.format import ENTRY_BYTES, block_count
from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES, BLOCKS_PER_CHUNK, CHUNK_BYTES
from dfs.messages.chunks import (
    RUNS_MAX,
    ClearBlocks,
    CutChunk,
    ReplicaState,
    SyncChunk,
    WriteChunk,
)
from dfs.net.rpc.calls import copy_of

ChainRequest = WriteChunk | ClearBlocks | SyncChunk | CutChunk

# Errors of a call that mean that the next link itself failed, not its disk or replica.
_LINK_FAILURES = frozenset(
    {
        Code.CONNECTION_LOST,
        Code.TIMEOUT,
        Code.OVERLOADED,
        Code.UNAVAILABLE,
        Code.UNAUTHENTICATED,
        Code.BAD_MESSAGE,
    }
)


# -- versions


def parts_of(message: WriteChunk, payload: memoryview, max_chain: int) -> list[Part]:
    """Return what the message writes, in ascending order. Raises Failure BAD_MESSAGE.

    The checksums are not verified yet.
    """
    if message.note < 0 or not 0 <= message.end_bytes <= CHUNK_BYTES:
        text = f"no file ends at byte {message.end_bytes} of a chunk, under note {message.note}"
        raise Failure(Code.BAD_MESSAGE, text)
    if len(message.chain) >= max_chain:
        raise Failure(Code.BAD_MESSAGE, f"a chain of {len(message.chain) + 1}, {max_chain} at most")
    if not message.runs:
        _check_range(message.offset, len(payload), 0)
        return [Part(message.offset, payload, message.checksums)]
    offsets, lengths = message.runs[::2], message.runs[1::2]
    if not len(offsets) == len(lengths) <= RUNS_MAX or sum(lengths) != len(payload):
        text = f"{len(payload)} bytes do not make up {len(offsets)} runs, {RUNS_MAX} at most"
        raise Failure(Code.BAD_MESSAGE, text)
    parts, end, at, sums_at = list[Part](), 0, 0, 0
    for offset, length in zip(offsets, lengths, strict=True):
        _check_range(offset, length, end)
        sums_end = sums_at + ENTRY_BYTES * (block_count(offset + length) - offset // BLOCK_BYTES)
        sums = message.checksums[sums_at:sums_end]
        parts.append(Part(offset, payload[at : at + length], sums))
        end, at, sums_at = offset + length, at + length, sums_end
    return parts


def _check_range(offset: int, length_bytes: int, after: int) -> None:
    if length_bytes < 1 or offset < after or offset + length_bytes > CHUNK_BYTES:
        end = offset + length_bytes
        raise Failure(Code.BAD_MESSAGE, f"a chunk has no range [{offset}, {end}) from {after} on")


def check_blocks(message: ClearBlocks) -> None:
    """Raise Failure BAD_MESSAGE for blocks outside a chunk."""
    end = message.first + message.count
    if message.first < 0 or message.count < 1 or end > BLOCKS_PER_CHUNK:
        raise Failure(Code.BAD_MESSAGE, f"a chunk has no blocks {message.first} to {end - 1}")


def check_version(entry: ReplicaEntry, wanted: int) -> None:
    """Raise Failure STALE_VERSION unless the replica serves the version in the request.

    Raises UNAVAILABLE until a leader has confirmed that the disk is not an old copy
    (`chunkserver.control.epochs`).
    If only a missing key prevents the replica's resync, the error says so, and writers wait.
    """
    if not entry.directory.vouched:
        text = f"chunk {entry.handle:x}: no leading master has confirmed its disk yet"
        raise Failure(Code.UNAVAILABLE, text)
    if entry.missing_key and (wanted, entry.state) != (entry.version, ReplicaState.SETTLED):
        raise copy_of(entry.missing_key)
    if wanted != entry.version:
        text = (
            f"chunk {entry.handle:x} has version {entry.version} here, the request names {wanted}"
        )
        raise Failure(Code.STALE_VERSION, text)
    if entry.state is not ReplicaState.SETTLED:
        text = f"chunk {entry.handle:x} is yet to be resynced here with its other replicas"
        raise Failure(Code.STALE_VERSION, text)


def check_write(entry: ReplicaEntry, message: WriteChunk | ClearBlocks) -> None:
    """Raise Failure STALE_VERSION unless the replica has the request's version and generation."""
    check_version(entry, message.version)
    if message.generation != entry.generation:
        text = (
            f"chunk {entry.handle:x} has generation {entry.generation} here, "
            f"the write names {message.generation}"
        )
        raise Failure(Code.STALE_VERSION, text)


# -- the next link


def for_next_link(message: ChainRequest) -> tuple[str, ChainRequest]:
    """Return the next link's address, and the request for it. The chain must not be empty."""
    rest = message.chain[1:]
    if isinstance(message, SyncChunk):
        return message.chain[0], replace(message, chain=rest)
    return message.chain[0], replace(message, chain=rest, session=0)


def link_silence_s(links: int, timeout_s: float, margin_s: float) -> float:
    """Return how long the next of `links` links may be silent.

    More links after it need more time.
    """
    return timeout_s + margin_s * (links - 2)


def blame(error: Failure, link: str) -> Failure:
    """Return the answer when the call to the next link has failed.

    If the link could not be reached or did not answer, the chain is broken there. An error that the
    link reports is passed on with its address, unless the error names another one.
    """
    if error.code in _LINK_FAILURES:
        text = f"chain broken at {link}: {error.message}"
        return Failure(Code.CHAIN_BROKEN, text, detail=link)
    detail = error.detail or link
    return Failure(error.code, error.message, errno=error.errno, detail=detail)


class Window:
    """Limits the unfinished requests to one link. Waiting requests are served in order.

    The limits are lower than those of the connection. So the link reads every request, and can
    report progress on it.
    """

    def __init__(self, max_requests: int, max_bytes: int) -> None:
        self._max_requests, self._max_bytes = max_requests, max_bytes
        self._requests = 0
        self._bytes = 0
        self._waiting: deque[tuple[int, trio.Event]] = deque()

    async def enter(self, length_bytes: int) -> None:
        """Wait for capacity. The caller must call `leave` later, also after a failure."""
        if not self._waiting and self._fits(length_bytes):
            self._take(length_bytes)
            return
        place = (length_bytes, trio.Event())
        self._waiting.append(place)
        try:
            await place[1].wait()
        except trio.Cancelled:
            if place[1].is_set():
                self.leave(length_bytes)
            else:
                self._waiting.remove(place)
            raise

    def leave(self, length_bytes: int) -> None:
        self._requests -= 1
        self._bytes -= length_bytes
        while self._waiting and self._fits(self._waiting[0][0]):
            size, event = self._waiting.popleft()
            self._take(size)
            event.set()

    def _fits(self, length_bytes: int) -> bool:
        if self._requests == 0:
            return True
        return self._requests < self._max_requests and self._bytes + length_bytes <= self._max_bytes

    def _take(self, length_bytes: int) -> None:
        self._requests += 1
        self._bytes += length_bytes
