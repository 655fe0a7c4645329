"""Adds tokens to the chunks in an answer to a volume's credential, outside of the state (C7).

`master.access` has decided that the credential may read them. It gets a write token for a chunk
that it has reserved, and for an unshared chunk of a file that it may write. After a `chmod`, a
write token lasts until it expires. Snapshots and clones end it at once
(`chunkserver.access.admission`, `master.clients.clones`), and a removal within seconds
(`master.clients.removed_files`).
"""

from functools import cached_property
from typing import Any

from msgspec.structs import replace

from dfs.messages.credentials import Credential
from dfs.messages.metadata import ChunkLocation, ChunkMap, ChunksTaken, Submit, Submitted
from dfs.messages.rows import InodeRows, Rows
from dfs.rules.chunk import tokens
from dfs.rules.namespace import extents
from master.access import scope
from master.shared import Shared
from master.state import founding, queries

FIRST_VERSION = 1


class TokenIssuer:
    """Makes the tokens of one answer."""

    def __init__(self, shared: Shared, credential: Credential) -> None:
        self._tables = shared.tables
        self._keyring = shared.endpoint.keyring
        self._clock = shared.raft.clock
        self._credential = credential

    @cached_property
    def _key(self) -> bytes:
        founding_id = founding.id_of(self._tables)
        return tokens.key_for(self._keyring.first, founding_id, self._credential.number)

    def add_tokens(self, asked: Any, answer: Any) -> Any:
        """Return the answer to a request or an operation, with tokens."""
        if isinstance(answer, Rows):
            return replace(answer, inodes=tuple(map(self._in_rows, answer.inodes)))
        if isinstance(answer, Submitted) and isinstance(asked, Submit):
            operations = (numbered.operation for numbered in asked.operations)
            return Submitted(tuple(map(self.add_tokens, operations, answer.answers)))
        if isinstance(answer, ChunkMap):
            return self._in_map(getattr(asked, "inode", 0), answer)
        if isinstance(answer, ChunksTaken) and not self._credential.read_only:
            return self._in_reservation(answer)
        return answer

    def _in_rows(self, rows: InodeRows) -> InodeRows:
        if rows.location is None:
            return rows
        return replace(rows, location=self._in_location(rows.location, write=False))

    def _in_map(self, inode: int, chunk_map: ChunkMap) -> ChunkMap:
        may_write = self._may_write(inode)
        chunks = (
            self._in_location(chunk, write=may_write and self._is_own_chunk(inode, chunk))
            for chunk in chunk_map.chunks
        )
        return replace(chunk_map, chunks=tuple(chunks))

    def _may_write(self, inode: int) -> bool:
        return scope.may_write(self._tables, self._credential, inode)

    def _is_own_chunk(self, inode: int, chunk: ChunkLocation) -> bool:
        """A repeated operation gets its stored answer, which may be old or about another file."""
        present = queries.chunk_by_handle(self._tables, chunk.handle)
        if present is None or present.shared:
            return False
        found = extents.between(self._tables, inode, chunk.index, 1)
        return not chunk.shared and any(extent.handle == chunk.handle for _, extent in found)

    def _in_location(self, chunk: ChunkLocation, *, write: bool) -> ChunkLocation:
        addresses = (replica.address for replica in chunk.replicas)
        chunk_id = (chunk.handle, chunk.version, chunk.recipe)
        token = tokens.make(
            self._key, chunk_id, addresses, write=write, now_ns=self._clock.now_ns()
        )
        bases = (replace(one, base=self._in_location(one.base, write=False)) for one in chunk.bases)
        return replace(chunk, token=token, bases=tuple(bases))

    def _in_reservation(self, taken: ChunksTaken) -> ChunksTaken:
        made = []
        now_ns = self._clock.now_ns()
        for handle, chain in enumerate(taken.chains, taken.first_handle):
            addresses = (replica.address for replica in chain)
            chunk_id = (handle, FIRST_VERSION, None)
            made.append(tokens.make(self._key, chunk_id, addresses, write=True, now_ns=now_ns))
        return replace(taken, tokens=tuple(made))
