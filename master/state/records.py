"""The keys and values of all records that the masters keep besides the namespace's rows.

As in `dfs.namespace.records`: a value begins with the byte of its format, 1, integers are
big-endian, `#` is an unsigned integer of 64 bits.

    table         key              value after the format byte
    chunks        # handle         the fields of `Chunk`, fixed layout, then its servers
    replica_sets  u8 redundancy, sorted u32 servers    # number of chunks with that replica set
    sessions      # session        the fields of `SessionRecord`, then the client's description
    answers       # session, # sequence   the answer, encoded as a message
    orphans       # inode          u8 kind, three numbers (see `Orphan`)
    deletions     # server, # handle   i64 time in ns when it was recorded
    servers       # server         u16 length of the address, address, zone
    modes         # server, path   u8 mode, two times in ns (see `Mode`; path "": the server itself)
    quotas, rooms                  see `master.state.quota_use`
    counters      "counters"       the fields of `Counters`, fixed layout
    settings      "format"         nothing: the format byte is that of the whole state, which is 1
                                   and the state's level (see `master.state.level`)
                  "recovering"     see `master.state.recovery`; present during a recovery
                  "epoch", # server, identity      the highest known epoch of that data directory
                  "versions"     new versions of chunks are above this number (see `next_version`)
                  "lost …"       see `master.state.trash`
                  "names …"      see `master.state.name_index`
                  "feed …"       see `master.state.feed`
                  "snap …"       see `master.state.snapshots` and `master.state.past`
                  "open end", # inode   two numbers (see `master.state.deferred_sizes`)
"""

from __future__ import annotations

import struct
from dataclasses import dataclass

from dfs.chunk.redundancy import Redundancy, from_code
from dfs.namespace.records import FORMAT, check_format

SERVER_END = 2**32

COUNTERS_KEY = b"counters"
FORMAT_KEY = b"format"
EPOCH_KEY = b"epoch"  # the prefix of such keys
VERSIONS_KEY = b"versions"

_CHUNK = struct.Struct(">B2Q2I2Q??BB")
_SESSION = struct.Struct(">B3Qq?")
_ORPHAN = struct.Struct(">BB3Q")
_COUNTERS = struct.Struct(">B2Qq4Q")
COUNTERS_BYTES = _COUNTERS.size
_NUMBER = struct.Struct(">BQ")
_SERVER = struct.Struct(">BH")
_DELETION = struct.Struct(">Bq")
_MODE = struct.Struct(">BBqq")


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
        return head + struct.pack(f">{count}I", *self.servers)

    @staticmethod
    def decode(value: bytes) -> Chunk:
        check_format(value, "chunks")
        _, *fields, code, count = _CHUNK.unpack_from(value)
        handle, version, references, losses, inode, index, fresh, shared = fields
        servers = struct.unpack_from(f">{count}I", value, _CHUNK.size)
        redundancy = from_code(code)
        about = handle, version, references, losses, inode, index, fresh
        return Chunk(*about, redundancy, servers, shared)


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
