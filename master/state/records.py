"""The keys and values of all records that the masters keep besides the namespace's rows.

As in `dfs.rules.namespace.records`: a value begins with the byte of its format, 1, integers are
big-endian, `#` is an unsigned integer of 64 bits.

    table         key              value after the format byte
    chunks        # handle         the fields of `Chunk`, fixed layout, then its servers; from
                                   level 4 on also the fields from `storage_class` on, unless all
                                   are empty; from level 9 on `cut_bytes` and `length_bytes`;
                                   from level 22 on `key_class`
    replica_sets  u8 redundancy, sorted u32 servers    # number of chunks with that replica set
    sessions      # session        the fields of `SessionRecord`, then the client's description
    answers       # session, # sequence   the answer, encoded as a message
    orphans       # inode          u8 kind, three numbers (see `Orphan`)
    deletions     # server, # handle   i64 time in ns when it was recorded
    servers       # server         u16 length of the address, address, zone
    modes         # server, path   u8 mode, two times in ns (see `Mode`; path "": the server itself)
    quotas, rooms                  see `master.state.quotas.quota_use`
    counters      "counters"       the fields of `Counters`, fixed layout
    settings      "format"         nothing: the format byte is that of the whole state, which is 1
                                   and the state's level (see `master.state.level`)
                  "recovering"     see `master.state.recovery`; present during a recovery
                  "epoch", # server, identity      the highest known epoch of that data directory
                  "machine", # server   the name of its machine, if it has one; from level 6 on
                  "versions"     new versions of chunks are above this number (see `next_version`)
                  "lost …"       see `master.state.trash`
                  "names …"      see `master.state.files.name_index`
                  "identity …"   see `master.state.identities.records`
                  "note …"       see `master.state.files.expiring_notes`
                  "credential …", "limited session …"   see `master.state.volumes.credentials`
                  "erasure …"    see `master.state.erasure.records`
                  "shard …"      see `master.state.volumes.shards`
                  "feed …"       see `master.state.activity.feed`
                  "snap …"       see `master.state.snapshots` and `master.state.snapshots.past`
                  "writable from"   see `master.state.recovery`
                  "pack …"       see `master.state.packs.pack_rows`
                  "open end", # inode   two numbers (see `master.state.files.deferred_sizes`)
                  "quota t", # inode    see `master.state.quotas.temporary_quotas`
"""

import struct
from dataclasses import dataclass
from typing import NamedTuple

from dfs.layout import BLOCKS_PER_CHUNK
from dfs.rules.chunk.bitmaps import ALL_BLOCKS, BASES_MAX
from dfs.rules.chunk.handles import is_of_pack, is_piece
from dfs.rules.chunk.redundancy import Redundancy, from_code
from dfs.rules.namespace.records import FORMAT, check_format
from dfs.rules.namespace.storage_classes import key_of

SERVER_END = 2**32

COUNTERS_KEY = b"counters"
FORMAT_KEY = b"format"
MACHINE_KEY = b"machine"
EPOCH_KEY = b"epoch"  # the prefix of such keys
VERSIONS_KEY = b"versions"

_CHUNK = struct.Struct(">B2Q2I2Q??BB")
_AT_REST = struct.Struct(">I2qIB?")  # class, two times, borrowers, number of bases, is it packed
_BASE = struct.Struct(f">Q{BLOCKS_PER_CHUNK // 8}s")
_PACKING = struct.Struct(">QHIIBB")  # followed by the hooks, and by the packs (#)
_TAIL = struct.Struct(">II")
_KEY_CLASS = struct.Struct(">I")
HOOK_BYTES = 8
_SESSION = struct.Struct(">B3Qq?")
_ORPHAN = struct.Struct(">BB3Q")
_COUNTERS = struct.Struct(">B2Qq4Q")
COUNTERS_BYTES = _COUNTERS.size
_NUMBER = struct.Struct(">BQ")
_SERVER = struct.Struct(">BH")
_DELETION = struct.Struct(">Bq")
_MODE = struct.Struct(">BBqq")


class Base(NamedTuple):
    """A chunk from which an overlay borrows blocks. Bit i of `blocks` stands for block i."""

    handle: int
    blocks: int


def is_possible_map(bases: tuple[Base, ...]) -> bool:
    """Whether there are few enough bases, each named once and lending blocks that no other does."""
    seen = 0
    for _, blocks in bases:
        if not 0 < blocks <= ALL_BLOCKS or blocks & seen:
            return False
        seen |= blocks
    return len(dict(bases)) == len(bases) <= BASES_MAX


class Packing(NamedTuple):
    """Where a packed chunk is: its recipe is that item of that pack."""

    pack: int
    item: int
    storage_class: int  # that of its packs; if the chunk has another one, it is packed again
    plain_bytes: int  # of data, without holes
    hooks: tuple[bytes, ...]  # its smallest fingerprints, by which similar chunks find it
    packs: tuple[int, ...]  # all packs of which it uses items

    def encode(self) -> bytes:
        head = _PACKING.pack(*self[:4], len(self.hooks), len(self.packs))
        return head + b"".join(self.hooks) + struct.pack(f">{len(self.packs)}Q", *self.packs)

    @staticmethod
    def decode(value: bytes, at: int) -> Packing:
        *fields, hooks, packs = _PACKING.unpack_from(value, at)
        rest = struct.unpack_from(
            ">" + f"{HOOK_BYTES}s" * hooks + "Q" * packs, value, at + _PACKING.size
        )
        return Packing._make((*fields, rest[:hooks], rest[hooks:]))


@dataclass(slots=True)
class Chunk:
    """One chunk: its redundancy and its replicas.

    `inode` and `index` say for which file the chunk was created. They serve messages and estimates
    of its size. They do not prove that the file still has the chunk; only `extents` does.
    """

    handle: int
    version: int  # rises with every change of the replica set
    references: int  # number of extents that refer to it; at 0 the chunk is removed
    losses: int  # how often acknowledged data may have been lost (see `ChunkLocation`)
    inode: int
    index: int
    fresh: bool  # no write to it was committed yet, so replicas may not exist
    redundancy: Redundancy
    servers: tuple[int, ...]  # the chain, primary first
    # Whether several files have had the chunk. Nobody writes to such a chunk any more; writers use
    # copy-on-write. So readers, and old dumps that refer to the chunk, never see the later data of
    # another file.
    shared: bool = False
    storage_class: int = 0  # that of its file (`dfs.rules.namespace.storage_classes`)
    made_s: int = 0  # since 1970 UTC; 0: before level 4
    busy_s: int = 0  # when it was last found to be in constant use; 0: never
    borrowers: int = 0  # number of overlays that have it as a base; it stays while there are any
    bases: tuple[Base, ...] = ()  # the map of an overlay
    packing: Packing | None = None  # a packed chunk has no servers
    cut_bytes: int = 0  # nothing reads beyond this (`master.state.chunks.chunk_tails`); 0: no limit
    length_bytes: int = 0  # as it is stored; known only once its extents are truncated
    key_class: int = 0  # the class whose key encrypts its replicas; 0: they are plain

    @property
    def stored_class(self) -> int:
        """A class with the key that encrypts the chunk as it is stored now, if any does."""
        return self.key_class if self.packing is None else self.packing.storage_class

    @property
    def has_other_key(self) -> bool:
        """Whether it is not stored as its class says, with that class's key or with none."""
        return key_of(self.stored_class) != key_of(self.storage_class)

    @property
    def has_tail(self) -> bool:
        """Whether it still stores what lies beyond `cut_bytes`."""
        return 0 < self.cut_bytes < self.length_bytes

    def reaches(self, stop: int | None) -> bool:
        """Whether it can be read up to that offset, or with None to its original end."""
        return not self.cut_bytes or (stop is not None and stop <= self.cut_bytes)

    @property
    def borrowed(self) -> int:
        """The blocks that it has from its bases."""
        blocks = 0
        for base in self.bases:
            blocks |= base.blocks
        return blocks

    @property
    def about(self) -> str:
        """Its name in messages, with what it was made for."""
        origin = f"chunk {self.index} of inode {self.inode}"
        if is_of_pack(self.handle):
            part = f"piece {self.index}" if is_piece(self.handle) else "the body"
            origin = f"{part} of pack {self.inode:x}"
        return f"chunk {self.handle:x} ({origin})"

    def encode(self) -> bytes:
        count = len(self.servers)
        head = _CHUNK.pack(
            FORMAT,
            self.handle,
            self.version,
            self.references,
            self.losses,
            self.inode,
            self.index,
            self.fresh,
            self.shared,
            self.redundancy.code,
            count,
        )
        return head + struct.pack(f">{count}I", *self.servers) + self._encode_at_rest()

    def _encode_at_rest(self) -> bytes:
        numbers = self.storage_class, self.made_s, self.busy_s, self.borrowers
        if not (any(numbers) or self.bases or self.packing or self.length_bytes or self.key_class):
            return b""
        parts = [_AT_REST.pack(*numbers, len(self.bases), self.packing is not None)]
        for handle, blocks in self.bases:
            parts.append(_BASE.pack(handle, blocks.to_bytes(BLOCKS_PER_CHUNK // 8, "big")))
        if self.packing is not None:
            parts.append(self.packing.encode())
        if self.length_bytes or self.key_class:
            parts.append(_TAIL.pack(self.cut_bytes if self.length_bytes else 0, self.length_bytes))
        if self.key_class:
            parts.append(_KEY_CLASS.pack(self.key_class))
        return b"".join(parts)

    @staticmethod
    def decode(value: bytes) -> Chunk:
        check_format(value, "chunks")
        _, *fields, code, count = _CHUNK.unpack_from(value)
        handle, version, references, losses, inode, index, fresh, shared = fields
        servers = struct.unpack_from(f">{count}I", value, _CHUNK.size)
        redundancy = from_code(code)
        about = handle, version, references, losses, inode, index, fresh
        chunk = Chunk(*about, redundancy, servers, shared)
        if len(value) > _CHUNK.size + 4 * count:
            chunk._decode_at_rest(value, _CHUNK.size + 4 * count)
        return chunk

    def _decode_at_rest(self, value: bytes, at: int) -> None:
        *numbers, bases, is_packed = _AT_REST.unpack_from(value, at)
        self.storage_class, self.made_s, self.busy_s, self.borrowers = numbers
        at += _AT_REST.size
        if bases:
            found = (_BASE.unpack_from(value, at + i * _BASE.size) for i in range(bases))
            self.bases = tuple(Base(handle, int.from_bytes(bits, "big")) for handle, bits in found)
        at += bases * _BASE.size
        if is_packed:
            self.packing = Packing.decode(value, at)
            at += _PACKING.size + HOOK_BYTES * len(self.packing.hooks) + 8 * len(self.packing.packs)
        if len(value) > at:
            self.cut_bytes, self.length_bytes = _TAIL.unpack_from(value, at)
        if len(value) > at + _TAIL.size:
            (self.key_class,) = _KEY_CLASS.unpack_from(value, at + _TAIL.size)


@dataclass(slots=True)
class SessionRecord:
    """A client's session. Answers are stored for sequences in [purged_below, top)."""

    number: int
    answered_below: int  # the client has all answers below
    purged_below: int  # answers below this are deleted
    top: int  # no answer from here on was stored yet
    begun_ns: int
    client: str
    silent: bool = False  # it has lost its leases, and no leader has to wait for it

    def encode(self) -> bytes:
        head = _SESSION.pack(
            FORMAT, self.answered_below, self.purged_below, self.top, self.begun_ns, self.silent
        )
        return head + self.client.encode()

    @staticmethod
    def decode(number: int, value: bytes) -> SessionRecord:
        check_format(value, "sessions")
        _, answered, purged, top, begun_ns, silent = _SESSION.unpack_from(value)
        client = value[_SESSION.size :].decode()
        return SessionRecord(number, answered, purged, top, begun_ns, client, silent)


class OrphanKind:
    """The kinds of entries in `orphans`, and the meaning of their three numbers."""

    INODE = 0  # of an ended session: its number, first and end of the sequences left
    ANSWERS = 1  # of an ended session: its number, first and end of the sequences left
    KEPT = 2  # an inode in the trash; stored under its number plus 2^63 (`master.state.trash`)


@dataclass(slots=True)
class Orphan:
    """Work for `ReapOrphans`.

    Kinds other than INODE are stored under a number that no inode has.
    """

    kind: int
    first: int = 0
    second: int = 0
    third: int = 0

    def encode(self) -> bytes:
        return _ORPHAN.pack(FORMAT, self.kind, self.first, self.second, self.third)

    @staticmethod
    def decode(value: bytes) -> Orphan:
        check_format(value, "orphans")
        return Orphan(*_ORPHAN.unpack(value)[1:])


@dataclass(slots=True)
class Counters:
    """The state's counters, one record."""

    next_inode: int
    next_handle: int
    now_ns: int  # the time of the last change; later changes are never earlier
    inodes: int  # records in `inodes`
    chunks: int  # records in `chunks`
    sessions: int  # records in `sessions`
    contents_bytes: int = 0  # of all records in `contents`

    def encode(self) -> bytes:
        return _COUNTERS.pack(
            FORMAT,
            self.next_inode,
            self.next_handle,
            self.now_ns,
            self.inodes,
            self.chunks,
            self.sessions,
            self.contents_bytes,
        )

    @staticmethod
    def decode(value: bytes) -> Counters:
        check_format(value, "counters")
        return Counters(*_COUNTERS.unpack(value)[1:])


def encode_number(number: int) -> bytes:
    return _NUMBER.pack(FORMAT, number)


def decode_number(value: bytes) -> int:
    check_format(value, "numbers")
    number: int = _NUMBER.unpack(value)[1]
    return number


def encode_server(address: str, zone: str) -> bytes:
    raw = address.encode()
    return _SERVER.pack(FORMAT, len(raw)) + raw + zone.encode()


def decode_server(value: bytes) -> tuple[str, str]:
    """(address, zone)."""
    check_format(value, "servers")
    _, length = _SERVER.unpack_from(value)
    border = _SERVER.size + length
    return value[_SERVER.size : border].decode(), value[border:].decode()


def encode_deletion(noted_ns: int) -> bytes:
    return _DELETION.pack(FORMAT, noted_ns)


def decode_deletion(value: bytes) -> int:
    """Return the time at which the deletion was recorded."""
    check_format(value, "deletions")
    noted_ns: int = _DELETION.unpack(value)[1]
    return noted_ns


@dataclass(frozen=True, slots=True)
class Mode:
    """The mode that an operator has set for a server or for one of its disks."""

    mode: int  # a `messages.cluster.ServerMode`; IN_SERVICE has no record
    since_ns: int
    until_ns: int  # when the mode ends; 0: never

    def encode(self) -> bytes:
        return _MODE.pack(FORMAT, self.mode, self.since_ns, self.until_ns)

    @staticmethod
    def decode(value: bytes) -> Mode:
        check_format(value, "modes")
        return Mode(*_MODE.unpack(value)[1:])


def replica_set_key(redundancy: Redundancy, servers: tuple[int, ...]) -> bytes:
    return struct.pack(f">B{len(servers)}I", redundancy.code, *sorted(servers))


def decode_replica_set_key(key_bytes: bytes) -> tuple[Redundancy, tuple[int, ...]]:
    """(redundancy, servers)."""
    code, *servers = struct.unpack(f">B{(len(key_bytes) - 1) // 4}I", key_bytes)
    return from_code(code), tuple(servers)
