"""Messages among masters, chunkservers and operators. Wire ids 140 to 199, 450 to 479, 500 to 509.

A chunkserver keeps one connection to the leading master. It registers, reports its replicas in
pages, and then sends heartbeats. The master sends its own requests over the same connection
(`SettleChunk`, `FetchReplica`, `DeleteReplicas` and others). Masters exchange Raft messages and
snapshots.
"""

import enum

from dfs.messages.alerts import Alert
from dfs.messages.audit import AuditStatus
from dfs.messages.classes import PackStatus, Storage
from dfs.messages.erasure import ErasureStatus
from dfs.messages.health import Evidence
from dfs.messages.kms import GatewayKeys
from dfs.messages.mirror import MirrorStatus
from dfs.messages.search import SearchStatus
from dfs.messages.shards import ShardStatus
from dfs.messages.trash import Evicted
from dfs.net.rpc.codec import Message
from dfs.rules.levels import Release

# -- chunkserver to master


class Emptying(enum.IntEnum):
    """What a chunkserver does with a disk that an operator drains."""

    UNTOLD = 0  # nothing: the disk is not drained, or the server does not know it yet
    BESIDE = 1  # it moves the replicas to its other disks
    ELSEWHERE = 2  # these cannot take all of them: other servers must


class DiskReport(Message, tag=140):
    """One data directory of a chunkserver."""

    path: str
    total_bytes: int
    free_bytes: int
    replicas: int
    healthy: bool
    problem: str = ""  # why it has failed; if it is healthy, why it takes no replicas despite space
    damaged_blocks: int = 0  # found by scrub or by readers and not repaired yet
    quarantined_files: int = 0
    scrubbed_ns: int = 0  # when the last complete pass ended, 0 for never
    scrub_fraction: float = 0.0  # of the present pass, 0 when none runs
    encrypted: str = ""  # yes, no or unknown; "" from a chunkserver that does not report it
    swap_encrypted: str = ""  # the same for its machine's swap; or none
    emptying: int = 0  # an `Emptying`
    missing: bool = False  # the directory is empty, and is not used in place of a missing disk
    slow_sync_s: float = 0.0  # how long a small sync takes, if that is too long; otherwise 0
    pack_reserve_bytes: int = 0  # free space beyond `free_bytes` that only packs may use
    held_bytes: int | None = None  # what the directory takes; None until that is counted
    file_system: str = ""  # as in `DiskSpace`
    damaged: tuple[tuple[int, bytes], ...] = ()  # some replicas, each with a bitmap of such blocks
    is_listable: bool = False  # its server knows `dfs.messages.disk_usage`: from 0.20.0 on


class Setup(Message, tag=453):
    """What a master or chunkserver knows about its own key file and address."""

    keys: tuple[str, ...]  # fingerprints of the keys that it accepts; it proves the first
    key_problem: str = ""  # why it has not taken its key file as it is now
    loopback: str = ""  # its configured address, if only its own machine can connect there
    storage: Storage | None = None  # of a chunkserver


class CountMissingDisks(Message, tag=450):
    """A chunkserver with empty data directories asks whether it may use them.

    `present`: the identities of its other directories. Answers MissingDisks.
    """

    server: int
    present: tuple[str, ...]


class MissingDisks(Message, tag=451):
    """How many disks the server has had that are neither present nor given up."""

    count: int


class RegisterServer(Message, tag=141):
    """A chunkserver introduces itself to the leader. Answers Registered.

    Refused with CONFIG in these cases: another live server uses the id; the cluster has another
    name; the server's data belongs to another cluster of that name; the server has chunks that were
    created after this state was saved; the server has seen the group of masters that replaced this
    one.
    """

    server: int
    address: str
    zone: str
    cluster: str
    disks: tuple[DiskReport, ...]
    lineage: int = 0  # the highest lineage that the server has seen, see `Registered`
    born_ns: int = 0  # when the cluster was created whose data the server has; 0: it has none yet
    top_handle: int = 0  # the highest handle of its chunks
    epochs: tuple[tuple[str, int], ...] = ()  # of its data directories, with their identities
    release: Release = Release()
    setup: Setup | None = None
    machine: str = ""  # as in its configuration


class Registered(Message, tag=142):
    """The leader has accepted the chunkserver.

    `lineage` identifies the group of masters. A group that is founded anew has a higher number than
    the group that it replaces; the replaced group then gets no chunkservers any more. `born_ns` is
    when the cluster was created; founding the masters anew with its state does not change it.
    `old`: the data directories that are old copies, each with the epoch that it had already
    reached. The server must not trust their replicas before they are resynced.
    """

    heartbeat_s: float
    lineage: int = 0
    born_ns: int = 0
    old: tuple[tuple[str, int], ...] = ()


class TellEpochs(Message, tag=166):
    """These epochs are durably stored on the server's disks. Answers Done.

    From now on a copy of a data directory with a lower epoch is recognized as old.
    """

    server: int
    epochs: tuple[tuple[str, int], ...]  # as in RegisterServer


class DiskState(enum.IntEnum):
    """What the server can still do with the disk that holds a replica."""

    WORKS = 0
    READ_ONLY = 1  # it has failed: it accepts no changes, but reads may succeed
    DEAD = 2  # it cannot be read either


class ReplicaReport(Message, tag=143):
    handle: int
    version: int
    length_bytes: int
    state: int = 0  # a `chunks.ReplicaState`
    damaged: bool = False  # has blocks that do not match their checksums
    old: bool = False  # LOST, and on an old copy of its disk: any data may be missing
    disk: int = 0  # a `DiskState`; a replica counts as a copy only if its disk works
    is_unpacked: bool = False  # made from a recipe, so it has all blocks even of an overlay
    is_cut: bool = False  # unpacked, and what lay beyond its length was erased before
    is_hung: bool = False  # its disk is DEAD only because it hangs, and may return


class ReportReplicas(Message, tag=144):
    """One page of the full report after registration; `last` marks the end.

    Answers ReportAnswer. `is_extra`: the full report is not complete, and may have these replicas
    in another page, too. That happens only after the leader has asked for a pause.
    """

    server: int
    replicas: tuple[ReplicaReport, ...]
    last: bool
    is_extra: bool = False


class ReportAnswer(Message, tag=145):
    """Replicas of the page that are unknown to the master or out of date.

    The server deletes them after its `unknown_grace_s`, or after `grace_s` if that is longer. It
    waits for `pause_s` before the next page of its full report.
    """

    delete: tuple[int, ...]
    grace_s: float = 0.0
    pause_s: float = 0.0


class Heartbeat(Message, tag=146):
    """A chunkserver reports that it is alive. Answers Done.

    `stalled_s`: for how long the server's reads and writes have made no progress. `client_bytes`
    and `repair_bytes`: how much was read and written since the server started. UNAVAILABLE when the
    leader does not know the server (it must register again).
    """

    server: int
    disks: tuple[DiskReport, ...]
    stalled_s: float
    client_bytes: int = 0
    repair_bytes: int = 0
    setup: Setup | None = None
    wall_ns: int = 0  # its clock
    evidence: Evidence | None = None  # the answer may be a ServerVerdict


# -- master to chunkserver


# 147 and 148 raised versions without a resync. Do not reuse them.


class ReportChunk(Message, tag=1580):
    """Report one replica ahead of the full report. Answers ReplicaReport; version 0 for none."""

    handle: int


class DeleteReplicas(Message, tag=149):
    """Delete these replicas, except those newer than the version given with their handle.

    While the request is in flight, the server may have joined the chunk's replica set again, which
    raises the version. Unknown replicas are no error. Answers Deleted.
    """

    replicas: tuple[tuple[int, int], ...]


class Deleted(Message, tag=165):
    """`kept`: replicas that still exist.

    They are newer, being copied, or their disk refused the deletion. `disks` were measured
    afterwards; there are none if that took long. So an empty order asks for the present space.
    """

    kept: tuple[int, ...] = ()
    disks: tuple[DiskReport, ...] = ()


class SettleChunk(Message, tag=150):
    """To the source: make the replicas at `chain` equal to this one, and raise all to `version`.

    Servers that are also in `joining` do not belong to the chunk's replica set yet. Answers
    Settled. Errors: CHAIN_BROKEN or DISK (`detail`: the address of the server that failed),
    NO_REPLICA, and STALE_VERSION when this replica has a higher version already.
    """

    handle: int
    version: int
    chain: tuple[str, ...]
    joining: tuple[str, ...] = ()


class Settled(Message, tag=151):
    """`copied_bytes` were sent to the other replicas.

    `damaged`: blocks of which no replica has good data. `note` and `end_bytes`: the end of the file
    in this chunk, as its writer has sent it (`chunks.WriteChunk`). `blocks` are allocated on disk.
    """

    length_bytes: int
    digest: int
    copied_bytes: int
    damaged: bytes = b""
    note: int = 0
    end_bytes: int = 0
    blocks: int = 0


class FenceFresh(Message, tag=459):
    """No write under an older version of this fresh chunk shall succeed here.

    A server without a complete replica keeps an empty JOINING one of that version, durably. The
    first write replaces it. Answers the `ReplicaReport` of what the server has now.
    """

    handle: int
    version: int


class FetchReplica(Message, tag=152):
    """Copy a chunk from one of `sources` into a new replica, in state JOINING. Answers Done.

    An existing replica of the chunk is reused where it matches. Reads at most `bytes_per_s` (0: no
    limit). The copying ends when the caller cancels the request. Errors name the source in
    `detail`.
    """

    handle: int
    version: int
    sources: tuple[str, ...]
    bytes_per_s: int = 0
    recipe: tuple[int, int] | None = None  # of a packed chunk (`metadata.ChunkLocation`)
    key_digest: bytes = b""  # for the replica of a packed chunk; any other has its source's key


class Suspicion(Message, tag=153):
    """A reason why the replicas of a chunk may differ, or why one of them is bad."""

    handle: int
    version: int
    damaged: bool = False  # the reporting server's own replica has damaged blocks
    address: str = ""  # the server of the chain that failed, "" for none


class ReportSuspicions(Message, tag=154):
    """A chunkserver asks the leader to resync these chunks. Answers Done."""

    server: int
    suspicions: tuple[Suspicion, ...]


# -- master to master


class RaftMessage(Message, tag=160):
    """One message of the Raft protocol.

    A notice, without answer. The payload is its msgpack form.
    """

    sender: int


class FetchSnapshot(Message, tag=161):
    """Get a piece of the newest snapshot file. Answers SnapshotPiece; the payload is the data.

    The first request has `index` 0, which means the newest snapshot. Further requests have the
    index of the first answer. UNAVAILABLE when that snapshot has been deleted.
    """

    index: int
    offset: int


class SnapshotPiece(Message, tag=162):
    index: int
    total_bytes: int
    digest: int  # xxh3_64 of the whole file


# -- finding the leader


class GetMasters(Message, tag=163):
    """Ask the leader for the addresses of all masters. Answers Masters."""

    zone: str = ""  # of the client


class Masters(Message, tag=164):
    """The addresses of the present members, in the order of their ids.

    `drained`: if a chunkserver asks, those of its disks that an operator drains.
    """

    addresses: tuple[str, ...]
    drained: tuple[str, ...] = ()
    servers_in_zone: tuple[int, ...] | None = None  # None without a zone
    level: int = 0  # of the state, for chunkservers


# -- operators


class GetClusterStatus(Message, tag=170):
    """Answers ClusterStatus. Any master answers, with what it knows itself."""


class MasterStatus(Message, tag=171):
    id: int
    address: str
    state: str  # leader, follower, candidate or unknown
    reachable: bool
    version: str = ""  # of dfs; "" while it is not known
    clock_ahead_s: float = 0.0  # ahead of most other masters, as far as is known
    suspect: str = ""  # why it should not lead


class ServerStatus(Message, tag=172):
    id: int
    address: str
    zone: str
    alive: bool
    disks: tuple[DiskReport, ...]
    replicas: int
    version: str = ""  # of dfs; "" while it is not known
    problem: str = ""  # if it sends heartbeats but is not alive: why it cannot be reached
    setup: Setup | None = None
    stalled_s: float = 0.0  # as in Heartbeat
    clock_ahead_s: float = 0.0  # ahead of the masters' clocks
    unreached: str = ""  # why the leader cannot connect to it, though it counts as alive
    machine: str = ""  # as in its configuration
    suspect: str = ""  # why the server or its link is suspect
    suspect_disks: tuple[tuple[str, str], ...] = ()  # paths, each with the reason
    stalled_disks: tuple[str, ...] = ()  # of a dead server: those for which its process waits
    unreached_by: tuple[str, ...] = ()  # hosts of clients that say so


class History(Message, tag=316):
    """What the cluster remembers: snapshots, and the trash."""

    snapshots: int
    newest_age_s: float  # 0 without snapshots
    schedules: int
    late_s: float  # for how long a scheduled snapshot has been due
    trash_names: int
    problem: str = ""  # why the last attempt at a scheduled snapshot has failed
    evicted: tuple[Evicted, ...] = ()  # in the last week
    alerts: tuple[Alert, ...] = ()  # about mass changes
    last_good: tuple[bytes, ...] = ()  # snapshots that stay for rewinds although space is short


class MasterDisk(Message, tag=454):
    """The disk of one master. `free_bytes`: by how much its state can grow."""

    path: str
    free_bytes: int
    reserve_bytes: int  # with less, new names are refused
    is_map_full: bool = False  # `raft.map_size_bytes` is the limit, not the disk
    dump_lacks_bytes: int = 0  # how much more free space the scheduled dumps need
    stalled_s: float = 0.0  # for how long the present write of the log has lasted
    sync_s: float = 0.0  # how long recent ones took
    lacks_inodes: bool = False  # from release 0.20.0 on


class Refusal(Message, tag=455):
    """A server that the answering master has refused a moment ago. `role`: as in `Identity`."""

    role: str
    id: int
    address: str
    reason: str


class ClusterTime(Message, tag=456):
    """How the time of the masters' state relates to their clocks (`clock_jumps` there)."""

    clock_ns: int  # the time on which the masters' clocks agree
    ahead_s: float  # of the clocks; it stands still until they have caught up
    doubted_s: float = 0.0  # sum of the forward clock jumps that the trash disregards
    doubted_for_s: float = 0.0  # for how much longer


class ClusterStatus(Message, tag=173):
    cluster: str
    master: int  # the master that answers
    leader: int  # 0: no leader is known
    leader_address: str
    term: int
    commit_index: int
    applied_index: int
    masters: tuple[MasterStatus, ...]
    servers: tuple[ServerStatus, ...]
    sessions: int
    inodes: int
    chunks: int
    under_replicated: int
    state_digest: str = ""  # hash of the whole replicated state at applied_index (GetStateDigest)
    # Of the chunks without enough replicas on live servers (`under_replicated`), how many have
    endangered: int = 0  # one replica, and
    unreadable: int = 0  # no replica.
    copies: int = 0  # how many replicas a new chunk gets; 0: unknown
    gathering: bool = False  # a new leader is still waiting for known chunkservers to register
    recovering: str = ""  # the source of a recovery in progress (GetRecovery), or ""
    encrypted: str = ""  # of the answering master's data directory, as in DiskReport
    swap_encrypted: str = ""
    release: Release = Release()  # of the master that answers
    level: int = 0  # of the state, see `dfs.rules.levels`
    # The servers that keep the level from rising, as text. Empty when none does, or no leader
    # answers.
    level_awaits: tuple[str, ...] = ()
    history: History | None = None
    started_ns: int = 0  # distinguishes two processes with one id
    born_ns: int = 0  # as in Registered
    setup: Setup | None = None
    disk: MasterDisk | None = None
    time: ClusterTime | None = None
    refused: tuple[Refusal, ...] = ()
    min_copies: int = 0  # how many chunkservers a write needs
    max_sessions: int = 0
    lacks_lease: bool = False  # it leads, but a majority has not confirmed that recently
    packs: PackStatus | None = None  # from the leader
    mirror: MirrorStatus | None = None  # None without a second site
    audit: AuditStatus | None = None  # from the leader, if the trail was ever on
    search: SearchStatus | None = None  # from the leader
    # From the leader:
    fits_bytes: int | None = None  # of new files, with their copies
    spare_machines: int | None = None  # that may fail before a replicated chunk is unreadable
    blocked_volumes: int = 0  # whose credentials cannot add data
    gateway_keys: tuple[GatewayKeys, ...] = ()
    erasures: ErasureStatus | None = None  # None: none is unfinished
    shard: ShardStatus | None = None  # None in a cluster that has neither shards nor a region
    gateway_notes: tuple[tuple[str, str], ...] = ()  # code and sentence; from release 0.20.0 on
    rescue_folders: tuple[str, ...] = ()  # as mounts report them to the leader


class GetStateDigest(Message, tag=174):
    """Like GetClusterStatus, with `state_digest`. Reads the whole state. Any master answers."""


CATCHING_UP = "catching up"  # `detail` of UNAVAILABLE: the new master has not caught up yet


class AddMaster(Message, tag=175):
    """Add a master to the Raft group. Only one change may be in progress. Answers Done."""

    id: int
    address: str


class RemoveMaster(Message, tag=176):
    """Remove a master from the Raft group. Answers Done."""

    id: int


class TransferLeadership(Message, tag=177):
    """The leader hands over to the master `id` (0: the most up-to-date one). Answers Done."""

    id: int


class CreateSnapshot(Message, tag=178):
    """The master that gets this writes a snapshot and compacts its log. Answers Done."""


# -- operators: servers, disks, repair


class ServerMode(enum.IntEnum):
    """The mode that an operator has set for a server or for one of its disks."""

    IN_SERVICE = 0
    DRAINING = 1  # its replicas are moved to other servers, and it gets no new ones
    MAINTENANCE = 2  # it will return: its absence starts no repair, and it gets no new replicas


class SetServerMode(Message, tag=179):
    """Change the mode of a server (`disk` "") or of one of its disks. Answers Done.

    CONFIG for an unknown server or disk. `seconds` limits a maintenance; 0: it lasts until the mode
    is changed.
    """

    server: int
    mode: int  # a ServerMode
    disk: str = ""
    seconds: float = 0.0


class RemoveServer(Message, tag=180):
    """Remove a server that holds no replica from the registry. Answers Done.

    Otherwise answers CONFIG, with the number of chunks that still have a replica there. A live
    server must be stopped first.
    """

    server: int


class AcceptDisk(Message, tag=452):
    """Use that empty data directory in place of a missing disk. Answers Done, or CONFIG.

    The leader passes it on to the chunkserver.
    """

    server: int
    disk: str


class ResetTime(Message, tag=457):
    """Set the time of the state back to the masters' clocks. Answers Done.

    It is a command of the log, too.
    """


class NoteTime(Message, tag=458):
    """A command of the log that gives the state the time of its entry.

    `leap`: only in entries of old logs, the times before and after a jump of the leader's clock.
    """

    leap: tuple[int, int] | None = None


class GetRepairStatus(Message, tag=181):
    """Answers RepairStatus, from the leader."""


class RepairClass(Message, tag=182):
    """One class of the repair queue.

    `name`: settling, endangered, under-replicated, draining, misplaced, rebalancing, surplus,
    deletions.
    """

    name: str
    chunks: int  # waiting and running
    running: int
    bytes: int  # still to be copied, as far as known


class ServerRepair(Message, tag=183):
    """The mode of a server or disk (`disk` "": the server), and its progress."""

    server: int
    disk: str
    mode: int
    replicas: int
    until_s: float = 0.0  # time left of a maintenance
    dead_for_s: float = 0.0
    repaired_in_s: float = 0.0  # time until repair replaces a dead server's replicas
    unseen: bool = False  # no server reports this disk: `replicas` are those of the whole server


class QueuedWork(Message, tag=500):
    """One kind of work in the leader's queue for chunks."""

    kind: str
    waiting: int  # including what is known but not queued yet
    running: int
    backoff: int  # delayed after a failure


class CodeDurability(Message, tag=1661):
    """The packs of a class that have the code k+m, and so many sound pieces."""

    storage_class: str
    k: int
    m: int
    pieces: int
    packs: int
    pack_loss: float  # the yearly chance for each of them


class Durability(Message, tag=1660):
    """A leader's estimate (`docs/operate/hardware.md`). Each loss is a yearly chance."""

    disk_repair_s: float  # for the disk that takes longest, while clients are busy
    needs_replacement: bool  # its data has nowhere else to go, so that time includes a day
    any_loss: float
    chunk_loss: float  # of the replicated chunk with the fewest live copies; 0 without any
    metadata_loss: float
    codes: tuple[CodeDurability, ...] = ()


class RepairStatus(Message, tag=184):
    classes: tuple[RepairClass, ...]
    servers: tuple[ServerRepair, ...]
    bytes_per_s: float  # copied recently
    cap_bytes_per_s: int  # the present limit for copying; 0: none
    eta_s: float  # until the queue is empty at the present rate; -1: unknown
    copied_bytes: int = 0  # since this leader took over
    unreadable: int = 0  # chunks of which no complete replica is known
    stuck: str = ""  # why waiting work cannot be done now (no free space, ...), or ""
    queue: tuple[QueuedWork, ...] = ()  # the kinds that have any work, the most urgent first
    client_bytes: int = 0  # that chunkservers have read and written for clients, under this leader
    durability: Durability | None = None  # once the leader knows enough
