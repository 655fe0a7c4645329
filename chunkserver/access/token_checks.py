"""Checks the requests of a volume's credential against their tokens (`dfs.rules.chunk.tokens`).

Invariants for a request that passes:
- The leader has given this credential each chunk that it names, in that version.
- It is forwarded only to the chunk's own servers, and changes only their replicas.
- A change names a session, so the fence applies, and concerns no chunk that a snapshot has frozen.

A bad token gives STALE_VERSION, on which clients ask the leader again. An honest client has one
after the cluster key was replaced, the masters' clocks were set forward, or this server was away.
"""

from dataclasses import dataclass, field
from typing import Any

from chunkserver.access.ended_writes import EndedWrites
from dfs.errors import Code, Failure
from dfs.layout import CHUNK_BYTES
from dfs.messages.batched_reads import READS_MAX, ChunksUsed, ReadChunks
from dfs.messages.chunks import ClearBlocks, CutChunk, ReadTables, SyncChunk, WriteChunk
from dfs.messages.new_chunks import CreateChunks, FirstData
from dfs.rules.chunk import tokens
from dfs.rules.chunk.handles import CUT_GENERATION, UNPACKED_GENERATION

CHANGES = (WriteChunk, ClearBlocks, CutChunk, CreateChunks)
_GENERATION_END = min(CUT_GENERATION, UNPACKED_GENERATION)  # a recovery relies on these two


@dataclass(slots=True)
class TokenChecker:
    """The checks for one credential, at the server with that address."""

    address: str
    keys: tuple[bytes, ...] = ()
    now_ns: int = 0  # the masters' time, as of the credential's lease
    ended: EndedWrites = field(default_factory=EndedWrites)

    def check(self, message: Any, frontier: int) -> None:
        """Raise Failure unless the request is allowed."""
        if isinstance(message, CHANGES):
            self._check_change(message, frontier)
            return
        for part in _parts(message):
            self._check_token(part)
        if isinstance(message, SyncChunk):
            self._check_chain(message)

    def _check_change(
        self, message: WriteChunk | ClearBlocks | CutChunk | CreateChunks, frontier: int
    ) -> None:
        if message.session <= 0:
            raise Failure(Code.BAD_MESSAGE, "a client's change must name its session")
        for part in _parts(message):
            self._check_token(part)
            if tokens.is_read_only(part.token):
                raise self._stale(part.handle, "its token allows only reading")
            if tokens.write_left_s(part.token, self.now_ns) <= 0:
                raise self._stale(part.handle, "its token has expired")
            if part.handle < frontier:
                raise self._stale(part.handle, "a snapshot has frozen it")
            if self.ended.has_ended(part.handle, tokens.issued_s(part.token), self.now_ns):
                raise self._stale(part.handle, "its token has ended")
        if isinstance(message, CreateChunks):
            for chunk in message.chunks:
                self._check_servers(chunk, message.chain)
            return
        self._check_chain(message)
        length_bytes = message.length_bytes if isinstance(message, CutChunk) else 0
        if not (0 <= message.generation < _GENERATION_END and 0 <= length_bytes <= CHUNK_BYTES):
            raise Failure(Code.BAD_MESSAGE, "no chunk has that generation or length")

    def _check_token(self, part: Any) -> None:
        chunk = (part.handle, part.version, getattr(part, "recipe", None))
        for key in self.keys:
            if tokens.is_valid(key, chunk, part.token):
                return
        raise self._stale(part.handle, "its token is not valid")

    def _check_chain(self, message: WriteChunk | ClearBlocks | CutChunk | SyncChunk) -> None:
        """A request takes the whole chain, or fans out to one replica."""
        addresses = tokens.addresses_of(message.token)
        fans_out = not message.chain and self.address in addresses
        if not fans_out and addresses != [self.address, *message.chain]:
            raise self._stale(message.handle, "its token names other servers")

    def _check_servers(self, chunk: FirstData, chain: tuple[str, ...]) -> None:
        if sorted(tokens.addresses_of(chunk.token)) != sorted((self.address, *chain)):
            raise self._stale(chunk.handle, "its token names other servers")

    def _stale(self, handle: int, why: str) -> Failure:
        return Failure(Code.STALE_VERSION, f"chunk {handle:x}: {why}", detail=self.address)


def _parts(message: Any) -> tuple[Any, ...]:
    """Return the parts of a request that each have a handle, a version and a token."""
    parts: tuple[Any, ...] = (message,)
    if isinstance(message, ReadChunks | ChunksUsed):
        parts = message.reads
    elif isinstance(message, ReadTables | CreateChunks):
        parts = message.chunks
    if len(parts) > READS_MAX:
        raise Failure(Code.BAD_MESSAGE, f"a request names {READS_MAX} chunks at most")
    if isinstance(message, ChunksUsed) and message.handles != tuple(p.handle for p in parts):
        raise Failure(Code.BAD_MESSAGE, "a report of use lacks tokens")
    return parts
