"""Converts the rows of a master's old state. Does no I/O but through tables.

Old rows that are kept as they are: names, extended attributes, symlinks, servers and their modes,
members, a recovery in progress. Sessions and their answers end, since all clients are new programs.
The others, as of f1cdf44, each behind the byte of its format (1 where nothing is said); `#` is an
unsigned integer of 64 bits:

    inodes     # inode           mode, links, uid, gid, rdev, size, four times, data version,
                                 parent, entries, next cookie, chunks, trim epoch, trims, bytes of
                                 the names and of the values of extended attributes
    chunks     # inode, # index  handle, version, generation, cut, trim epoch, fresh, wanted
                                 replicas, number of servers, losses (format 2 only), the servers
    trims      # inode, # epoch  # first index: all chunks from there on with a lower epoch are
                                 truncated away, and wait for their deletion
    handles    # handle          # inode, # index
    deletions  # server, # handle    time (format 2; 1: nothing)

In the new state files have `extents`, which lead to `chunks` by handle
(`dfs.rules.namespace.records` and `master.state.records` of a64cc6b). Chunks that were truncated
away are noted for deletion here.

The old state does not say how many blocks of a chunk are holes, so all up to the file's end count
as used. The next write to the chunk corrects that.
"""

import struct
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field

from dfs.layout import BLOCK_BYTES, CHUNK_BYTES
from dfs.rules.namespace.tables import Readable

Row = tuple[str, bytes, bytes]  # table, key, value

AS_THEY_ARE = ("dentries", "dirindex", "xattrs", "symlinks", "servers", "modes", "settings")
OLD_TABLES = (
    *AS_THEY_ARE,
    "inodes",
    "chunks",
    "trims",
    "handles",
    "replica_sets",
    "sessions",
    "answers",
    "orphans",
    "deletions",
    "counters",
)
NEW_TABLES = (
    *AS_THEY_ARE,
    "inodes",
    "extents",
    "contents",
    "chunks",
    "replica_sets",
    "sessions",
    "answers",
    "orphans",
    "deletions",
    "quotas",
    "rooms",
    "counters",
)

_FORMAT = 1
_COUNTERS_KEY = b"counters"
_ORPHANED_INODE = 0  # the kind of an orphan; the others end

_KEY, _KEY2 = struct.Struct(">Q"), struct.Struct(">QQ")
_OLD_INODE = struct.Struct(">B4I2Q4q5Q4I")
_OLD_CHUNKS = {1: struct.Struct(">B3QqI?BB"), 2: struct.Struct(">B3QqI?BBI")}
_OLD_COUNTERS = struct.Struct(">B2Qq3Q")
_NUMBER = struct.Struct(">BQ")
_TIME = struct.Struct(">Bq")

_INODE = struct.Struct(">B4I2Q4q5Q2IBQIQI2H")
_EXTENT = struct.Struct(">B2QiH")
_CHUNK = struct.Struct(">B2Q2I2Q??BB")
_COUNTERS = struct.Struct(">B2Qq4Q")


@dataclass(frozen=True, slots=True)
class _OldChunk:
    index: int
    handle: int
    version: int
    generation: int
    cut: int  # -1: none
    epoch: int
    fresh: bool
    wanted: int
    losses: int
    servers: tuple[int, ...]


@dataclass(slots=True)
class Rows:
    """The new rows of one old state, in turn. The counts are right once all rows were taken."""

    old: Readable
    counts: Counter[str] = field(default_factory=Counter)  # rows by table
    _sets: Counter[bytes] = field(default_factory=Counter)

    def __iter__(self) -> Iterator[Row]:
        for row in self._all():
            self.counts[row[0]] += 1
            yield row

    def _all(self) -> Iterator[Row]:
        stored = self.old.get("counters", _COUNTERS_KEY)
        if stored is None:
            return  # nothing was ever done to this state
        _, next_inode, next_handle, now_ns, *_ = _OLD_COUNTERS.unpack(stored)
        for table in AS_THEY_ARE:
            for key, value in self.old.scan(table):
                yield table, key, value
        for key, value in self.old.scan("orphans"):
            if value[1] == _ORPHANED_INODE:
                yield "orphans", key, value
        for key, value in self.old.scan("deletions"):
            noted_ns = _TIME.unpack(value)[1] if len(value) == _TIME.size else 0
            yield "deletions", key, _TIME.pack(_FORMAT, noted_ns)
        for key, value in self.old.scan("inodes"):
            yield from self._inode(key, value, now_ns)
        for key, count in sorted(self._sets.items()):
            yield "replica_sets", key, _NUMBER.pack(_FORMAT, count)
        numbers = next_inode, next_handle, now_ns, self.counts["inodes"], self.counts["chunks"]
        yield "counters", _COUNTERS_KEY, _COUNTERS.pack(_FORMAT, *numbers, 0, 0)

    def _inode(self, key: bytes, value: bytes, now_ns: int) -> Iterator[Row]:
        _, *before, chunks, _, trims, names_bytes, values_bytes = _OLD_INODE.unpack(value)
        size_bytes, found, blocks = before[5], 0, 0
        trimmed = self._trims(key) if trims else []
        for chunk in self._chunks(key) if chunks else ():
            if any(first <= chunk.index and chunk.epoch < epoch for first, epoch in trimmed):
                for server in chunk.servers:
                    yield "deletions", _KEY2.pack(server, chunk.handle), _TIME.pack(_FORMAT, now_ns)
                continue
            found += 1
            used = _blocks(chunk, size_bytes)
            blocks += used
            place = _KEY2.pack(_KEY.unpack(key)[0], chunk.index)
            extent = _FORMAT, chunk.handle, chunk.generation, chunk.cut, used
            yield "extents", place, _EXTENT.pack(*extent)
            yield self._chunk(_KEY.unpack(key)[0], chunk)
        after = names_bytes, values_bytes, 0, blocks, 0, 0, 0, 0, 0
        yield "inodes", key, _INODE.pack(_FORMAT, *before, found, *after)

    def _trims(self, inode: bytes) -> list[tuple[int, int]]:
        """(first index, epoch) of the inode's trims."""
        found = self.old.scan("trims", inode, _after(inode))
        return [(_NUMBER.unpack(value)[1], _KEY.unpack(key[8:])[0]) for key, value in found]

    def _chunks(self, inode: bytes) -> Iterator[_OldChunk]:
        for key, value in self.old.scan("chunks", inode, _after(inode)):
            layout = _OLD_CHUNKS[value[0]]
            fields = layout.unpack_from(value)
            handle, version, generation, cut, epoch, fresh, wanted, count = fields[1:9]
            losses = sum(fields[9:])
            servers = struct.unpack_from(f">{count}I", value, layout.size)
            index, about = _KEY.unpack(key[8:])[0], (handle, version, generation, cut, epoch, fresh)
            yield _OldChunk(index, *about, wanted, losses, servers)

    def _chunk(self, inode: int, chunk: _OldChunk) -> Row:
        count = len(chunk.servers)
        self._sets[struct.pack(f">B{count}I", chunk.wanted, *sorted(chunk.servers))] += 1
        about = chunk.handle, chunk.version, 1, chunk.losses, inode, chunk.index
        head = _CHUNK.pack(_FORMAT, *about, chunk.fresh, False, chunk.wanted, count)
        value = head + struct.pack(f">{count}I", *chunk.servers)
        return "chunks", _KEY.pack(chunk.handle), value


def _after(inode: bytes) -> bytes:
    """The end of the range of keys that begin with the inode."""
    return _KEY.pack(_KEY.unpack(inode)[0] + 1)


def _blocks(chunk: _OldChunk, size_bytes: int) -> int:
    """How many blocks of the chunk may have data."""
    if chunk.fresh:
        return 0
    length = min(max(0, size_bytes - chunk.index * CHUNK_BYTES), CHUNK_BYTES)
    if chunk.cut >= 0:
        length = min(length, chunk.cut)
    return -(-length // BLOCK_BYTES)
