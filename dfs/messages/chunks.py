"""Requests to chunkservers, from clients and from other chunkservers. Wire ids 110 to 139.

Writes go to the chain's first server (the primary), which orders them; `chain` lists the addresses
of the remaining servers. Each server applies and forwards a write at the same time. It answers when
it and all servers after it have applied the write. A write may be repeated without harm, so a
client sends unacknowledged writes again. Every request names the chunk's version; a replica with
another version refuses it with STALE_VERSION. Changes also name the generation; a replica with
another generation refuses them, because a pending truncation has to be carried out first. Reads
name no generation: the reader hides the data beyond the truncation point.

**A resync** makes all replicas of a chunk equal. It is needed when the replica set changes, when a
replica returns after a crash, and when a block is damaged. The master raises the chunk's version
and chooses one replica as the source. The source fences the others (`FenceReplica`): they take the
new version and serve nobody. It compares their checksum tables with its own and sends the blocks
that differ (`SettleBlocks`). Then it lets them serve the new version (`EndSettling`), itself last.
Every step may be repeated.

From level 22 on, a message that may create a replica has the `key_digest` of the key that encrypts
it, if any. That key never encrypts a payload. `dfs.rules.chunk.key_errors` has the errors without
it.

A client with a credential adds the `token` of the chunk's location (`dfs.rules.chunk.tokens`).

Errors: STALE_VERSION, NO_REPLICA, CORRUPT, DISK (errno EIO, ENOSPC, EROFS; `detail` is the address
of the server concerned), CHAIN_BROKEN (`detail` is the address of the server that failed).
"""

import enum

from dfs.net.rpc.codec import Message

RUNS_MAX = 256  # of one WriteChunk
TABLES_MAX = 64  # of one ReadTables


class WriteChunk(Message, tag=110):
    """Write the payload. Answers ChunkChanged once every replica of the chain has applied it.

    `checksums` are packed as in `dfs.rules.chunk.checksums`, computed by the client and verified by
    each server. `create` makes the replica when it is missing (the chunk was just allocated). With
    `sync` the answer comes only once the data is durable on every server (fsync in the same round
    trip). `session` is the client's session, and 0 between chunkservers.

    With a `note` other than 0, `end_bytes` says where the file ends in this chunk.
    `dfs.client.file.deferred_size` explains this. A client may send such a message to each replica,
    without a chain (`dfs.client.chunks.fan_out`).

    With `runs` the payload has several parts of the chunk: `runs` are the offset and the length of
    each in turn, rising and apart from each other. `offset` is that of the first one, and
    `checksums` are those of all, one run after the other.
    """

    handle: int
    version: int
    generation: int
    offset: int
    checksums: bytes
    chain: tuple[str, ...]
    create: bool = False
    sync: bool = False
    session: int = 0
    note: int = 0
    end_bytes: int = 0
    runs: tuple[int, ...] = ()
    token: bytes = b""
    key_digest: bytes = b""


class ChunkChanged(Message, tag=129):
    """Answers WriteChunk and ClearBlocks: how many of the chunk's blocks are allocated on disk."""

    blocks: int


class Clearing(enum.IntEnum):
    """What happens to blocks that are cleared."""

    HOLE = 0  # they read as zeros and use no disk space
    ZEROS = 1  # they read as zeros and have disk space
    ROOM = 2  # holes get disk space and read as zeros; other blocks keep their data


class ClearBlocks(Message, tag=130):
    """Clear the whole blocks [first, first + count) on every server. Answers ChunkChanged.

    The other fields are those of WriteChunk.
    """

    handle: int
    version: int
    generation: int
    first: int
    count: int
    clearing: Clearing
    chain: tuple[str, ...]
    create: bool = False
    session: int = 0
    token: bytes = b""
    key_digest: bytes = b""


class GetDataMap(Message, tag=131):
    """Which blocks of this server's replica are data, and not holes. Answers DataMap."""

    handle: int
    version: int
    recipe: tuple[int, int] | None = None  # of a packed chunk (`metadata.ChunkLocation`)
    token: bytes = b""


class DataMap(Message, tag=132):
    """The blocks with data, as a bitmap like those of `ReplicaTable`.

    It also has the replica's length, and whether a sync would have nothing to do.
    """

    blocks: bytes
    length_bytes: int = 0
    is_durable: bool = False


class SyncChunk(Message, tag=111):
    """Make all earlier writes durable on every server of the chain. Answers Done."""

    handle: int
    version: int
    chain: tuple[str, ...]
    token: bytes = b""


class CutChunk(Message, tag=112):
    """Truncate every replica to `length_bytes` and raise its generation to `generation`.

    A replica that has that generation, or a higher one, stays as it is, because the request may
    arrive when the file has another owner already. Answers Done when the truncation is durable.
    `create` makes an empty replica when it is missing (the chunk is fresh). `session`: as in
    WriteChunk.
    """

    handle: int
    version: int
    generation: int
    length_bytes: int
    chain: tuple[str, ...]
    create: bool = False
    session: int = 0
    token: bytes = b""
    key_digest: bytes = b""


class FenceSession(Message, tag=126):
    """From the leader: accept no more changes from that session.

    Answers once none is in progress: `ReportSuspicions` with the chunks in which one has failed, or
    Done if there are none.
    """

    session: int


class ReadChunk(Message, tag=113):
    """Answers ChunkData. The payload is the data, shorter than requested where the replica ends."""

    handle: int
    version: int
    offset: int
    length_bytes: int
    recipe: tuple[int, int] | None = None  # of a packed chunk (`metadata.ChunkLocation`)
    token: bytes = b""


class ChunkData(Message, tag=114):
    """`checksums` are those of the payload, from the requested offset on (`dfs.rules.chunk`).

    Whole blocks have the checksum that the writer computed. The reader verifies all of them.
    """

    checksums: bytes


class InspectReplica(Message, tag=115):
    """Answers ReplicaInfo of this server's replica, or NO_REPLICA. TIMEOUT if its disk hangs."""

    handle: int
    is_probe: bool = False  # only check that its disk does not hang; answers Done


class ReplicaInfo(Message, tag=116):
    """`digest` is xxh3_64 over the packed block checksums.

    Replicas with equal digests are equal.
    """

    handle: int
    version: int
    generation: int
    length_bytes: int
    digest: int
    state: int = 0  # a ReplicaState


# -- resync: from the source to the other replicas


class ReplicaState(enum.IntEnum):
    """How far a replica can be trusted. A replica with a lower state is a better source."""

    SETTLED = 0  # serves requests
    UNSETTLED = 1  # has all acknowledged data; unacknowledged data may differ
    LOST = 2  # after a power loss: may lack acknowledged data that was not synced
    JOINING = 3  # is still being made: never a source


class FenceReplica(Message, tag=117):
    """Take this version and serve nobody until `EndSettling`. Answers ReplicaTable.

    A replica that already serves this version is left as it is, and its state says so: an earlier
    attempt has succeeded here. STALE_VERSION when the replica has a higher version.

    `joining`: this server's replica does not belong to the chunk's replica set yet. It may be an
    old one that is to be updated. If there is none, an empty one is made. Durable when answered.
    """

    handle: int
    version: int
    joining: bool = False
    key_digest: bytes = b""


class ReplicaTable(Message, tag=118):
    """Payload: the packed checksums of all blocks, as in `dfs.rules.chunk.checksums`.

    `damaged` and `doubtful` are bitmaps of blocks (bit i of the big-endian integer is block i):
    `damaged` blocks do not match their checksums. The checksums of `doubtful` blocks were computed
    anew after an unclean stop. `note` and `end_bytes`: the end of the file, as in WriteChunk.
    """

    generation: int
    length_bytes: int
    state: int  # a ReplicaState
    damaged: bytes = b""
    doubtful: bytes = b""
    note: int = 0
    end_bytes: int = 0
    key_digest: bytes = b""


class SettleBlocks(Message, tag=119):
    """Write whole blocks of the source (the last one may be shorter). Answers Done.

    The payload is their data. Only a fenced replica of exactly this version accepts it.
    `length_bytes` is the source's length; the replica drops everything beyond it.
    """

    handle: int
    version: int
    offset: int
    checksums: bytes
    length_bytes: int


class EndSettling(Message, tag=120):
    """Truncate to the source's length, take its generation, sync, serve again. Answers Done.

    `damaged` is a bitmap of the blocks of which no replica has good data. The payload has their
    checksums, packed. This server refuses to read them from now on. CORRUPT when the replica's
    digest then differs from `digest` (as in ReplicaInfo). `note` and `end_bytes`: the end of the
    file, as the source has it.
    """

    handle: int
    version: int
    generation: int
    length_bytes: int
    digest: int
    damaged: bytes = b""
    note: int = 0
    end_bytes: int = 0


class ReadFenced(Message, tag=124):
    """Read from a fenced replica of this version, because the source lacks a block.

    Answers ChunkData.
    """

    handle: int
    version: int
    offset: int
    length_bytes: int


class ReadTable(Message, tag=125):
    """Get the checksum table of a replica that serves this version. Answers ReplicaTable."""

    handle: int
    version: int
    recipe: tuple[int, int] | None = None  # of a packed chunk (`metadata.ChunkLocation`)
    token: bytes = b""


class ReadTables(Message, tag=1100):
    """From a client: get the checksums of several chunks. Answers ChecksumTables."""

    chunks: tuple[ReadTable, ...]


class ChecksumTables(Message, tag=1101):
    """The packed checksums of each chunk, or b"" if this server cannot serve it."""

    tables: tuple[bytes, ...]


# -- requests of fsck to a chunkserver


class ListReplicas(Message, tag=121):
    """List at most `limit` replicas with handles above `after`, in order. Answers ReplicaPage.

    `up_to`: the highest handle to list; the page then shows the present state. With 0, pages may
    show the state at the time of the first page (`after` 0). With `verify` the server first reads
    each replica from its disk and compares it with its checksums, which takes time.
    """

    after: int
    limit: int
    verify: bool = False
    up_to: int = 0


class ListedReplica(Message, tag=122):
    """`damaged` is a bitmap of blocks known to be damaged, as in `ReplicaTable`.

    `digest` is that of `ReplicaInfo`, if the request had `verify`. "" then means that the replica
    cannot be read.
    """

    handle: int
    version: int
    generation: int
    length_bytes: int
    state: int  # a ReplicaState
    disk: str
    damaged_blocks: int = 0
    damaged: bytes = b""
    digest: str = ""  # 16 hex digits
    disk_state: int = 0  # a `cluster.DiskState`


class ReplicaPage(Message, tag=123):
    """`quarantined`: paths of the files in quarantine; only in the first page (`after` 0)."""

    replicas: tuple[ListedReplica, ...]
    complete: bool  # no page follows
    quarantined: tuple[str, ...] = ()


# -- damage


class CheckBlocks(Message, tag=128):
    """A notice, without answer: data that this server sent did not match its checksums.

    The server verifies the blocks of that range and has damaged ones repaired.
    """

    handle: int
    version: int
    offset: int
    length_bytes: int
    token: bytes = b""


# -- clients on the same machine


class FindReplica(Message, tag=133):
    """Where is the file of this replica? Answers ReplicaFile.

    `boot` identifies the asking machine (`Disk.boot`). Errors as for ReadChunk.
    """

    handle: int
    version: int
    boot: int


class ReplicaFile(Message, tag=134):
    """`directory` is a data directory and has an `identity` in its identity.json.

    `path` is the replica's file, "" if the server runs on another machine. From `data_offset` on it
    has the data, and from `table_offset` on the packed checksum of each block.
    """

    directory: str = ""
    identity: str = ""
    path: str = ""
    table_offset: int = 0
    data_offset: int = 0
    key: bytes = b""  # of an encrypted replica (`dfs.rules.chunk.encrypted_file`); from level 22 on


class LoadBlocks(Message, tag=135):
    """Bring a range of the replica into the page cache. Answers Done.

    A client that reads the replica's file asks for this, so that it never waits for a disk itself.
    Errors as for ReadChunk.
    """

    handle: int
    version: int
    offset: int
    length_bytes: int
