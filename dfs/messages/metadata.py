"""Requests of clients to the leading master. Wire ids 60 to 109, and 490 to 499.

Reads are answered by the leader from its own state while it holds the Raft lease; any other master
answers `NOT_LEADER` with the leader's address. Errors of reads are RPC errors (`Failure`), not
`Refused`. Changes travel in `Submit`.
"""

from msgspec import field

from dfs.messages.common import Attributes, Done, Refused
from dfs.messages.credentials import Credential, RateLimits
from dfs.messages.locks import FileLocks
from dfs.messages.operations import Operation
from dfs.messages.shards import Shards
from dfs.net.rpc.codec import Message
from dfs.rules.levels import Release

CHUNKS_MAX = 1024  # the largest range of chunks per request

# -- sessions


class OpenSession(Message, tag=60):
    """Begin a session. `client` describes the client for operators (host, pid, mount point).

    With `born_ns` the state must be that one (`shards.Shard`).
    """

    client: str
    release: Release = Release()
    born_ns: int = 0


class SessionOpened(Message, tag=61):
    session: int
    ttl_s: float  # the session may be ended after this long without a RegisterOpens
    root_inode: int
    cluster: str
    credential: Credential | None = None  # with which it was opened; None: the cluster key


class CloseSession(Message, tag=63):
    """End the session: its open handles are closed and its stored answers deleted. Answers Done."""

    session: int


RESCUE_FOLDERS_MAX = 8


class RegisterOpens(Message, tag=64):
    """A session's heartbeat, with all inodes that it has open.

    Answers `Registered`, or NO_SESSION.

    With `introduces`, the session also reports all its leases and locks. This is the first thing to
    do on a new connection. The number rises with each such report, and a report that arrives after
    a newer one is refused. The payload then has all inodes with a lease, as big-endian unsigned
    64-bit numbers; the session owns the first `owned` of them. `locks` are the locks that its
    programs hold, and the files whose locks it keeps.

    `follows_sizes`: the client wants new sizes of its open files (`dfs.messages.sizes`).
    """

    session: int
    inodes: tuple[int, ...]
    introduces: int = 0
    owned: int = 0
    locks: tuple[FileLocks, ...] = ()
    release: Release = Release()
    follows_sizes: bool = False
    proofs: dict[int, bytes] = field(default_factory=dict)  # in a report: see `Rows`
    cleaned: int = 0  # the last `Registered.cleaning` of which the client's disk has nothing
    shards_version: int = 0  # of the `Shards` that the client knows
    unreached: tuple[int, ...] = ()  # chunkservers that do not answer this client
    lacks_lanes: bool = False  # it is a mount, and Python carries all its reads
    lacks_root: bool = False  # it is a mount that cannot reach all open files by their inodes
    lacks_host_pids: bool = False  # it is a mount in a pid namespace, which may hide its programs
    replays: bool = False  # it is a mount that keeps a journal: `dfs.messages.remains`
    rescue_folders: tuple[str, ...] = ()  # the paths of at most RESCUE_FOLDERS_MAX that still exist


class Registered(Message, tag=62):
    """The answer to a heartbeat.

    `introduced`: this leader knows the leases and locks of the session, which it reported on this
    connection. Otherwise the session has to report them. `holds`: its leases are valid, for
    `lease_ttl_s` from when the request was sent. Otherwise it has no leases and must not use its
    cached rows. `now_ns` is the leader's time. `small_files`: the masters have space for the
    contents of more small files. `leases`: how many inodes the session may keep a lease on, because
    leases are scarce; 0: no limit. `full`: the masters have no space for more names; the client
    leaves operations that need space to the leader, which refuses them. `level`: that of the state
    (`dfs.rules.levels`), which all chunkservers know, so the client may send them messages of it.
    `snapshots` changes with each snapshot that is taken. `paused`: one is being taken, and the
    client must not write (`dfs.client.snapshot_pause`). `passes_sizes` is always true: clients of
    0.20.0 send `dfs.messages.sizes.AnnounceSize` only then.
    """

    introduced: bool
    holds: bool
    lease_ttl_s: float
    now_ns: int = 0
    small_files: bool = False
    leases: int = 0
    full: bool = False
    level: int = 0
    snapshots: int = 0
    paused: bool = False
    passes_sizes: bool = False
    use_report_s: float = 0.0  # how often to send `classes.ReportUse`; 0: never
    # 0, unless the cluster is a mirror. Then it is read-only, and gateways serve until that time.
    serves_until_ns: int = 0
    promotions: int = 0  # as in `mirror.Site`
    audits: int = 0  # 1: the audit trail is on; 2: it wants reads, too
    limits: RateLimits | None = None  # of the credential
    cleaning: int = 0  # changes when disk caches have to be emptied for an erasure
    shards: Shards | None = None  # from shard 0, if the client knows another version
    read_last: tuple[int, ...] = ()  # chunkservers with a slow disk or link
    unreached: tuple[Replica, ...] = ()  # the current addresses of `RegisterOpens.unreached`
    credit_bytes: int | None = None  # for a client that `replays`: `dfs.client.file.credit`


class ReportAccess(Message, tag=75):
    """When programs of the session have read inodes: the inode, its atime, and its ctime when read.

    No lease is recalled for this. Inodes that have changed since, or that another client owns, are
    left as they are. Answers Done.
    """

    session: int
    accesses: tuple[int, ...]


# -- changes


class Numbered(Message, tag=65):
    """One operation with its sequence number, which is unique within the session and rises from 1.

    `forgotten`: inodes that the operation may change besides those that it names. The sender does
    not use its cached rows of them until it has the answer. `number`: the number of a new inode,
    from those reserved with `TakeInodes`; 0: the next free one. `at_ns`: when the operation
    happened; 0: when the leader puts it into the log.
    """

    sequence: int
    operation: Operation
    forgotten: tuple[int, ...] = ()
    number: int = 0
    at_ns: int = 0


class Submit(Message, tag=66):
    """Apply operations, each number once (C3), in the order given.

    `answered_below`: the client has all answers to lower numbers, so the masters may delete them.
    Operations with lower numbers are refused with NO_SESSION. Answers `Submitted` once all are
    committed.
    """

    session: int
    answered_below: int
    operations: tuple[Numbered, ...]


class SubmitDone(Message, tag=68):
    """Apply operations that the session has already answered by itself, in exactly that order.

    The session owns every inode that they change (`rows.InodeRows.owned`). Answers `Submitted`.
    """

    session: int
    answered_below: int
    operations: tuple[Numbered, ...]


class TakeInodes(Message, tag=69):
    """Reserve `count` numbers for new inodes. Answers `InodesTaken`."""

    session: int
    count: int


class InodesTaken(Message, tag=70):
    """The reserved numbers begin at `first`."""

    first: int
    count: int


# -- reads


class DirectoryEntry(Message, tag=73):
    name: bytes
    cookie: int
    attributes: Attributes


class DirectoryPage(Message, tag=74):
    entries: tuple[DirectoryEntry, ...]
    complete: bool  # no entry follows
    newer_cookie: int = 0  # of later entries, or lower; 0: unknown, as after the first page


class OpenInode(Message, tag=81):
    """Record that the session has the inode open.

    Answers its Attributes; ENOENT when it is gone.
    """

    session: int
    inode: int


class CloseInode(Message, tag=82):
    """The session has closed its last handle of the inode. A notice, without answer."""

    session: int
    inode: int


class GetChunks(Message, tag=83):
    """Get the chunks [first_index, first_index + count) of a file. Answers ChunkMap.

    Chunks beyond `CHUNKS_MAX` are left out of the answer. They must not be taken for holes.
    With `skips_hole` the range begins at the next chunk that exists.
    """

    inode: int
    first_index: int
    count: int
    skips_hole: bool = False


class Replica(Message, tag=84):
    """A chunkserver that holds a chunk; `address` is "" while the server is unknown or gone."""

    server: int
    address: str


class ChunkLocation(Message, tag=85):
    """One chunk of a file. Its replicas are in the order of the write chain, the primary first.

    `version` rises whenever the replica set changes, `generation` whenever the file is truncated
    inside this chunk. While `cut_bytes` is not None, a truncation to that length is pending.
    Readers then treat all bytes from there on as zeros, whatever the replicas hold. A writer first
    carries out the truncation along the chain (`chunks.CutChunk`) and then reports it in its
    `CommitWrite`.

    `fresh`: no `CommitWrite` has reported a write to this chunk, so its replicas may not exist. A
    writer creates missing replicas, and a reader treats a missing replica as zeros. If the chunk is
    not fresh, a missing replica is a loss and never means zeros. The replicas of a fresh chunk may
    have a dead writer's bytes, so the next writer replaces it.

    `losses` rises whenever acknowledged data that was not synced may be lost, because all replicas
    lost power. A client that wrote while the number was lower has to report an error at its next
    fsync.

    `blocks`: how many of its blocks are allocated on disk, as far as the masters know. `shared`:
    other files have or had the same chunk, so a writer makes a copy first.

    An overlay has `bases`, and does not have their blocks itself. A packed chunk has a `recipe`: a
    pack, and the number of an item in it. It is `shared`, durable, and has no replicas; `replicas`
    are servers that read it from its packs if a request names the recipe.

    For disk caches: `founding` is the id that makes the handle unique among all clusters, or 0.
    `has_key`: the storage class of the chunk or of its file encrypts.

    From level 22 on: `key_class` is the storage class whose key encrypts the chunk as it is stored,
    or 0. A writer that creates its replicas names the `key_digest`.
    """

    index: int
    handle: int
    version: int
    generation: int
    replicas: tuple[Replica, ...]
    cut_bytes: int | None = None
    fresh: bool = False
    losses: int = 0
    blocks: int = 0
    shared: bool = False
    bases: tuple[Borrowed, ...] = ()
    recipe: tuple[int, int] | None = None
    founding: int = 0
    has_key: bool = False
    token: bytes = b""  # only in answers to a credential (`dfs.rules.chunk.tokens`)
    key_class: int = 0
    key_digest: bytes = b""


class Borrowed(Message, tag=490):
    """The blocks that an overlay reads from another chunk, as a bitmap like `DataMap.blocks`."""

    blocks: bytes
    base: ChunkLocation


class ChunkMap(Message, tag=86):
    """The chunks that exist in the requested range, in order. Holes are left out."""

    size_bytes: int
    data_version: int
    chunks: tuple[ChunkLocation, ...]


class StatFs(Message, tag=87):
    """Answers FsInfo of the file system, limited by the tightest quota that applies to `inode`."""

    inode: int = 0


class FsInfo(Message, tag=88):
    """Space as users see it, in bytes of files: the raw space divided by the number of replicas.

    `available_bytes`: how much can be written before any limit is reached. `inodes_free`: how many
    more files can be created; -1: only space limits them. `trash_bytes`: how much more than
    the available bytes can be written, since the trash gives way.
    """

    total_bytes: int
    free_bytes: int
    inodes_used: int
    available_bytes: int
    inodes_free: int = -1
    trash_bytes: int = 0


class TakeChunks(Message, tag=71):
    """Reserve handles and servers for chunks that the session may create itself.

    Answers `ChunksTaken`.
    """

    session: int
    count: int
    avoid: tuple[int, ...] = ()


class ChunksTaken(Message, tag=72):
    """The handles begin at `first_handle`. Each chunk should have `wanted` replicas."""

    first_handle: int
    wanted: int
    chains: tuple[tuple[Replica, ...], ...]
    tokens: tuple[bytes, ...] = ()  # for a credential: one for each chunk
    key_digests: tuple[bytes, ...] = ()  # of the classes' keys, by `storage_classes.key_of`


class MoveAway(Message, tag=80):
    """These servers have no space for a chunk's next write: move the chunk to other servers.

    A writer sends this when it cannot drop these servers, because too few replicas would be left.
    Answers Done when another server is to take the chunk; the client then sees a new version.
    Otherwise answers DISK with ENOSPC. The handle 0 stands for a chunk that is being made: then
    Done says that other servers have space for it.
    """

    handle: int
    servers: tuple[int, ...]


# -- answers of changes


class RoomTaken(Message, tag=76):
    """The session may use that much more of the quota."""

    files: int
    bytes: int


class ClassSet(Message, tag=523):
    """The answer of `SetClass`. Chunks from `next_index` on are left; 0: none."""

    next_index: int = 0


Answer = Done | Attributes | ChunkMap | RoomTaken | ClassSet | Refused


class Submitted(Message, tag=67):
    """The answers, in the order of the operations."""

    answers: tuple[Answer, ...]
