"""The keys of the configuration files of masters, chunkservers and clients, as dataclasses.

The limits, timeouts and batch sizes that operators can set have their fields and defaults here
(C9). A name ends with the unit. A field's comment is its reference documentation.

There are three kinds of files: `client.toml` (Client), a master's (Master) and a chunkserver's
(Chunkserver). The cluster's key is in a separate file, and the others have its path. So a
configuration can be shown to others.

`loader` reads the files, with `toml_text`, `units` and `unknown_keys`. `key_file` reads the keys.
"""

from dataclasses import dataclass, field
from typing import Literal

from dfs.config.growing import AtLeast
from dfs.config.key_file import KEY_MIN_BYTES as KEY_MIN_BYTES
from dfs.config.key_file import read_keys
from dfs.config.loader import check_address as check_address
from dfs.config.loader import from_table as from_table
from dfs.config.loader import load as load

ENVIRONMENT_VARIABLE = "DFS_CONFIG"
# Values of `listen` that mean all addresses of the machine.
WILDCARD_HOSTS = ("0.0.0.0", "[::]", "::")


@dataclass(frozen=True)
class Rpc:
    """Limits of every connection, on both sides."""

    max_header_bytes: int = 4 << 20  # largest encoded message, without its payload
    max_payload_bytes: int = 8 << 20  # largest payload of one message
    max_in_flight: int = 256  # unanswered requests per connection
    max_queued_bytes: int = 32 << 20  # data that waits to be sent, per connection
    # Open connections of a process; each chunkserver has two with the leader, each client one.
    max_connections: int = 4096
    handshake_timeout_s: float = 3.0  # time for a peer to prove the cluster key
    connect_timeout_s: float = 2.0  # time for a TCP connection to be accepted
    receive_buffer_bytes: int = 64 << 10  # largest single receive, per connection
    max_request_bytes: int = 64 << 20  # payloads of unfinished requests, per connection
    buffer_pool_bytes: int = 64 << 20  # idle payload buffers that a node keeps for reuse
    idle_probe_s: float = 20.0  # a peer that was silent for this long is pinged
    probe_timeout_s: float = 3.0  # time for the answer to a ping; then the connection is closed
    # Longest pause before the first retry; it doubles with each attempt.
    retry_first_s: float = 0.02
    retry_max_s: float = 1.0  # longest pause between retries
    # Connections in their handshake at a time; a new one replaces the oldest. After a failover all
    # clients and chunkservers connect at once, and must not displace each other.
    max_handshakes: int = 1024
    # Data in one direction under one TLS key; then the connection is replaced.
    max_connection_bytes: int = 256 << 30
    encrypt_loopback: bool = False  # encrypt connections within this machine, too, for tests
    throttled_s: float = 60.0  # time for repeating a call that a credential's rate limit refuses


@dataclass(frozen=True)
class Raft:
    """Times and sizes of the masters' log. The default timeouts give a failover in 0.64 s."""

    election_timeout_min_s: float = 0.5  # shortest silence of the leader before an election
    election_timeout_max_s: float = 1.0  # longest silence of the leader before an election
    heartbeat_s: float = 0.15  # interval of the leader's heartbeats to followers
    # Length of the leader's lease for reads, as a fraction of `election_timeout_min_s`.
    lease_fraction: float = 0.9
    batch_bytes: int = 4 << 20  # size of one AppendEntries message
    max_command_bytes: int = 1 << 20  # size of one log entry; at most half of `batch_bytes`
    max_batches_in_flight: int = 2  # log entries that are proposed and not committed yet
    max_pending: int = 8192  # proposals that wait for a log entry
    compact_entries: int = 20_000  # the log is trimmed when it has more entries
    keep_entries: int = 10_000  # entries kept for lagging followers when the log is trimmed
    map_size_bytes: int = 64 << 30  # address space reserved for the state file, not disk space
    max_commands_per_batch: int = 1024  # proposals in one log entry
    compact_bytes: int = 128 << 20  # the log is trimmed when it takes more memory than this
    keep_bytes: int = 32 << 20  # size of the log kept for lagging followers, within `keep_entries`
    window_bytes: int = 16 << 20  # entries sent to a follower and not acknowledged yet
    max_inbox: int = 4096  # unprocessed messages from other masters
    overlay_bytes: int = 32 << 20  # changes of the state that are not on disk yet
    # Flushes that take less than this run in the event loop, and delay reads by as much. A thread
    # would cost a third of the leader's processor time.
    inline_flush_below_s: float = 0.004
    # The longest time until applied state is flushed (the log has it already).
    apply_flush_s: float = 0.25
    # Batching interval: followers that a majority does not need are sent entries this often, and
    # all followers apply entries this often. A commit waits this long when a follower stalls.
    together_s: float = 0.02
    # Size of one piece of a Raft snapshot that is sent to a follower.
    snapshot_piece_bytes: int = 1 << 20
    # Fetching a Raft snapshot fails after this long without a piece.
    snapshot_timeout_s: float = 10.0
    redial_s: float = 0.1  # pause between attempts to connect to another master
    # Pause between attempts to connect to a master that has another key.
    redial_refused_s: float = 10.0
    link_timeout_s: float = 3.0  # a link that receives nothing for this long is closed
    # Interval of the checks that clients could connect to a master; longer while they succeed.
    reach_s: float = 1.0
    ready_lag_entries: int = 1000  # a master that lags by more entries is not ready
    verify_below_bytes: int = 512 << 20  # smaller state files are verified completely at a start
    # A master whose disk syncs, and which answers other masters, within this time is never suspect.
    # Raise it above the round trip to a distant master.
    slow_s: float = 0.05


@dataclass(frozen=True)
class Metrics:
    """The HTTP endpoint for metrics and health (`metrics_listen`)."""

    max_connections: int = 16  # connections at a time; a new one replaces the oldest
    max_request_bytes: int = 8192  # largest HTTP request
    request_timeout_s: float = 5.0  # time for a whole request and its answer
    cache_s: float = 1.0  # for how long an answer is reused
    loop_probe_s: float = 0.5  # interval at which the event loop's delay is measured
    disk_probe_s: float = 10.0  # interval at which the free space of a master's disk is measured


@dataclass(frozen=True)
class Log:
    """Limits for repeated log lines, so that a log stays readable."""

    similar_lines: int = 10  # warnings of one kind per interval; further ones are only counted
    similar_interval_s: float = 60.0  # the length of that interval
    max_kinds: int = 1024  # kinds that are counted separately at a time


@dataclass(frozen=True)
class MasterLimits:
    """Limits and timeouts of a master: the table `[limits]`."""

    session_ttl_s: float = 30.0  # the session of a client that was silent for this long ends
    max_sessions: int = 10_000  # client sessions at a time
    lease_ttl_s: float = 5.0  # a client that was silent for this long has lost its leases
    contents_bytes: int = 4 << 30  # total contents of small files that the masters keep; 0: none
    contents_reserve_bytes: int = 256 << 20  # small files leave this much free on the leader's disk
    # New names are refused with less free space on the leader's disk; the log and removals need it.
    names_reserve_bytes: int = 128 << 20
    max_leases: int = 1_000_000  # leases of all clients together; each is on one inode
    # An operation waits this long for other clients to return leases; then it is postponed.
    recall_wait_s: float = 1.0
    # An inode that changes its owner twice in this time is contended, and gets no owner for a
    # while.
    fought_over_s: float = 1.0
    neighbours: int = 256  # further names of a directory that are sent along with a requested one
    max_operations_per_submit: int = 1024  # most operations in one request of a client
    max_directory_page: int = 2048  # most directory entries in one answer
    chunk_replicas: int = 3  # replicas of each chunk; if raised, existing chunks get more, too
    min_replicas: int = 2  # fewest replicas with which a chunk accepts writes
    heartbeat_s: float = 1.0  # interval of the chunkservers' heartbeats
    server_timeout_s: float = 5.0  # a chunkserver without a heartbeat for this long counts as dead
    # A chunkserver without a heartbeat for this long gets no requests.
    server_silence_s: float = 2.5
    servers_return_s: float = 2.5  # a new leader waits this long for known chunkservers to register
    hand_over_s: float = 10.0  # how long `dfs snapshot create` waits for a silent client
    pause_s: float = 0.8  # longest pause of all writers while a snapshot is taken
    reap_batch: int = 256  # orphans, chunks and deletions that one log command cleans up
    reap_interval_s: float = 1.0  # interval of the cleanup of orphans and of unneeded replicas
    check_slice: int = 256  # records that `dfs fsck` reads at a time, outside the event loop
    check_share: float = 0.5  # largest share of the leader's time that `dfs fsck` uses
    check_page: int = 1024  # chunks, and replicas per server, that `dfs fsck` compares at a time
    # Findings of each kind that `dfs fsck` lists; further ones are only counted.
    check_findings: int = 1000
    check_confirm_s: float = 2.0  # pause before `dfs fsck` checks a suspicious chunk again
    # How often `dfs fsck` checks a chunk that keeps changing, before it counts as undecided.
    check_looks: int = 5
    check_batch: int = 256  # suspicious chunks that `dfs fsck` checks again at a time
    check_timeout_s: float = 5.0  # time for a chunkserver to list a page for `dfs fsck`
    # Time for a chunkserver to read a replica for `dfs fsck --deep`.
    check_verify_timeout_s: float = 60.0
    check_abandoned_s: float = 30.0  # a `dfs fsck` that no client follows for this long ends
    deletion_grace_s: float = 60.0  # how long unneeded replicas are kept
    # How long unneeded replicas are kept on a nearly full server.
    deletion_grace_full_s: float = 5.0
    # A server with less than this fraction of free space counts as nearly full.
    nearly_full_fraction: float = 0.05
    # How long a client's request waits for the resync of a chunk, before the client asks again.
    raise_timeout_s: float = 0.75
    settle_wait_s: float = 1.0  # how long a resync waits for missing replicas to return
    # How long a resync waits for missing replicas if the others lost unsynced data in a power loss.
    lost_wait_s: float = 60.0
    settle_timeout_s: float = 15.0  # time for one resync; the source may have to send a whole chunk
    # Pause after the first failed resync of a chunk; it doubles with each failure.
    settle_retry_s: float = 0.1
    settle_retry_max_s: float = 30.0  # longest pause between attempts to resync a chunk
    settles_at_once: int = 32  # resyncs at a time, not counting those for which clients wait
    settles_per_server: int = 8  # resyncs at a time with the same source server
    repair_grace_s: float = 60.0  # how long repair waits for a dead server to return
    # How long a server that a client has dropped is not used for the chunk again.
    repair_rejoin_s: float = 5.0
    repair_interval_s: float = 1.0  # interval at which repair looks for work
    repair_scan_chunks: int = 512  # chunks that repair checks at a time, in the leader's event loop
    # Waiting work of each kind in the leader's queue, except resyncs; more is found again later.
    repair_queue: int = 1024
    # Replicas that repair copies at a time in the cluster. Unless set: at least one for each disk.
    repair_copies_at_once: int = AtLeast.COPIES_AT_ONCE
    # Chunks under repair, with those that need no copy. Unless set: at least two for each disk.
    repair_changes_at_once: int = AtLeast.CHANGES_AT_ONCE
    # Copies to or from one server at a time. Unless set: so many for each of its disks.
    copies_per_server: int = AtLeast.COPIES_PER_SERVER
    # Total rate at which repair copies in the cluster; 0: no limit. Unless set, it grows with the
    # disks, by `repair_disk_bytes_per_s`.
    repair_bytes_per_s: int = AtLeast.BYTES_PER_S
    # Clients count as busy from this rate of reads and writes on.
    repair_busy_bytes_per_s: int = 4 << 20
    repair_share: float = 0.3  # share of the total rate that repair gets while clients are busy
    # Lowest rate to which busy clients slow repair down. Unless set, it grows with the disks, by
    # the share `repair_share` of `repair_disk_bytes_per_s`.
    repair_floor_bytes_per_s: int = AtLeast.FLOOR_BYTES_PER_S
    repair_timeout_s: float = 20.0  # time that a copy may take in addition to the time at its rate
    # Pause after the first failed repair of a chunk; it doubles with each failure.
    repair_retry_s: float = 5.0
    repair_retry_max_s: float = 120.0  # longest pause between attempts to repair a chunk
    # Period over which the rate of repair is measured, to estimate the remaining time.
    repair_rate_window_s: float = 30.0
    # Difference in the used fraction of servers that rebalancing tolerates.
    rebalance_band: float = 0.05
    rebalance_bytes_per_s: int = 50 << 20  # rate of rebalancing, as part of `repair_bytes_per_s`
    rebalance_copies_at_once: int = 2  # replicas that rebalancing copies at a time
    drain_page: int = 1024  # replicas of a drained disk that are listed at a time
    snapshot_interval_s: float = 3600.0  # interval of the metadata dumps in snapshots/; 0: none
    snapshots_kept: int = 24  # for how many of these intervals metadata dumps are kept
    snapshot_reserve_bytes: int = 256 << 20  # no dump is made that would leave less free space
    # Rate at which a running master dumps uncompressed metadata. It uses about half a processor.
    dump_bytes_per_s: int = 48 << 20
    dump_frame_bytes: int = 256 << 10  # uncompressed metadata in a frame of a dump
    # Size of one piece when a dump is fetched, and of one transaction when it is loaded.
    dump_piece_bytes: int = 1 << 20
    # If the cluster's clock jumps forward, the trash and the gateways' cleaning jobs ignore the
    # jump for this long; 0: not at all.
    clock_doubt_s: float = 86_400.0
    pack_jobs_at_once: int = 4  # jobs that pack, unpack or rewrite at a time in the cluster
    pack_job_timeout_s: float = 1800.0  # time for one job on packs
    pack_interval_s: float = 600.0  # longest time between two searches for due chunks and packs
    # after a dump was loaded, unknown servers may bring packs for so long, if files lack data
    pack_search_s: float = 7 * 86_400.0
    pack_bytes: int = 64 << 20  # size of a full pack; 64 MiB at most
    coded_pack_bytes: int = 1 << 20  # smaller packs are replicated, whatever their class's code
    dead_fraction: float = 0.05  # share of a class that may be dead before packs are rewritten
    quiet_s: float = 7 * 86_400.0  # a busy chunk is packed once it has been quiet for this long
    mark_gap_s: float = 2.0  # least time between two states that a mirror gets
    mark_gap_max_s: float = 900.0  # most time between them, if writers have to copy much after each
    # So long after an erasure its data leaves packs, caches, dumps and the masters' files.
    erasure_cleaning_s: float = 7 * 86_400.0
    # Pages of the chunkservers' full reports that the leader takes each second, from all together.
    # Six pages of 4,096 replicas take about a tenth of its time.
    report_pages_per_s: float = 6.0
    # What repair may read and write on each disk together, while clients are not busy.
    repair_disk_bytes_per_s: int = 80 << 20
    # Percentage of disks that fail in a year, for the estimate of durability in `dfs status`.
    disk_failure_percent: float = 2.0
    # For how long only changes are written after a large dump; 0: every dump is whole.
    dump_delay_max_s: float = 604_800.0
    # With less free space than this on each disk, a mount's writes wait for the chunkservers.
    credit_margin_bytes: int = 4 << 30


@dataclass(frozen=True)
class Master:
    """The file for `dfs master run --config FILE`."""

    cluster: str  # the cluster's name, the same in all its files
    id: int  # this master's number, one of those in `masters`
    listen: str  # host:port on which the server listens
    data_dir: str  # directory of the log, the metadata and its dumps
    key_file: str  # path of the file with the cluster's key
    # Id -> address of all masters, including this one. After the first start it is only used to
    # find masters that have moved.
    masters: dict[str, str]
    advertise: str = ""  # the address at which others reach this master; "": `listen`
    rpc: Rpc = field(default_factory=Rpc)
    raft: Raft = field(default_factory=Raft)
    limits: MasterLimits = field(default_factory=MasterLimits)
    metrics_listen: str = ""  # host:port for /metrics, /health and /ready; "": none
    metrics: Metrics = field(default_factory=Metrics)
    log_format: str = "text"  # "text", or "json" for one object per line
    log_level: str = "info"  # "debug", "info", "warning" or "error"
    log: Log = field(default_factory=Log)
    debug_sync_delay_ms: float = 0.0  # makes every fsync slower by this time, for tests
    encrypt: bool = True  # encrypt the connections that this process makes to other machines
    shard: int = 0  # the shard of this master and those in `masters`, from 0 to 48
    # The region in which the shard's servers stand, for volumes that are bound to one; "": none.
    region: str = ""


@dataclass(frozen=True)
class ChunkserverLimits:
    """Limits and timeouts of a chunkserver: the table `[limits]`."""

    max_open_replicas: int = 512  # replica files that are kept open
    report_page: int = 4096  # replicas in one page of a report to the leader
    downstream_timeout_s: float = 2.1  # longest silence of the next server in a write chain
    reserve_bytes: int = 64 << 20  # free space kept on each disk
    # How long replicas unknown to the master are kept. At a mirror, 60 s at least.
    unknown_grace_s: float = 60.0
    hop_margin_s: float = 0.25  # added to `downstream_timeout_s` for each further server of a chain
    # While a disk answers faster than this, its I/O runs in the event loop.
    inline_below_s: float = 0.02
    # While small syncs are faster than this on average, they run in the event loop. Those of a
    # server's only writer may take four times as long.
    inline_sync_below_s: float = 0.001
    # After a disk was slow, its I/O runs in threads for at least this long.
    slow_memory_s: float = 2.0
    # If a disk has made no progress for this long, its replicas count as silent to writers who ask.
    # This must be less than the clients' read_timeout_s.
    hangs_after_s: float = 1.0
    # Written data is synced after this time, even if no client requested it.
    rest_after_s: float = 30.0
    # A replica is synced once this much was written to it, even without a request. On a spinning
    # disk its data is only written out, after an eighth of this.
    sync_ahead_bytes: int = 16 << 20
    control_timeout_s: float = 2.0  # time for the master's answer
    max_chain: int = 8  # most servers in a write chain
    # If no leader has accepted a heartbeat for this long, clients' writes are refused. This must be
    # less than the masters' server_timeout_s, because after that time they rely on it.
    unconfirmed_s: float = 4.5
    heartbeat_s: float = 1.0  # interval of heartbeats until the master has sent its own value
    # If an old copy of a disk is put back, it is recognized if it is older than this.
    epoch_s: float = 60.0
    verify_bytes_per_s: int = 128 << 20  # rate at which `dfs fsck --deep` reads replicas
    drain_bytes_per_s: int = 64 << 20  # rate at which a drained disk's replicas move to other disks
    suspect_after_s: float = 1.5  # how long a broken chain is left for the writer to report
    settle_packet_bytes: int = 1 << 20  # data sent at a time in a resync
    stop_sync_s: float = 5.0  # an orderly stop syncs written data for at most this long
    # Rate at which the scrub reads each disk to verify it; 0: no scrub.
    scrub_bytes_per_s: int = 20 << 20
    scrub_min_bytes_per_s: int = 1 << 20  # rate of the scrub while clients keep the disk busy
    # Pause before the scrub after a start, so that clients and resyncs go first.
    scrub_first_s: float = 60.0
    # Time from the start of one scrub pass to the start of the next.
    scrub_interval_s: float = 14 * 86_400.0
    scrub_read_bytes: int = 1 << 20  # size of one read of the scrub
    scrub_save_s: float = 60.0  # interval at which the progress of the scrub is saved
    max_checks: int = 1024  # replicas that readers have reported and that wait for a check
    # Quarantined blocks kept on each disk; the oldest are deleted first.
    quarantine_bytes: int = 1 << 30
    quarantine_page: int = 256  # quarantined files listed in one answer
    read_errors_max: int = 16  # unreadable blocks after which a disk counts as failed
    max_suspicions: int = 16_384  # damaged replicas that wait to be reported
    suspicion_batch: int = 256  # damaged replicas reported in one message
    # A report of damage is repeated after this time if the master has not dealt with it.
    suspicion_repeat_s: float = 30.0
    even_band: float = 0.1  # difference in the used fraction of a server's disks that is tolerated
    disk_probe_s: float = 10.0  # interval at which a small sync is timed on each disk
    slow_sync_s: float = 0.25  # a disk on which a small sync takes longer gets new chunks last
    # Further free space on each disk that only packs use, so that a full cluster can compact them;
    # at most a fiftieth of the disk.
    pack_reserve_bytes: int = 1 << 30
    pack_cache_bytes: int = 64 << 20  # memory for recipes, indexes and segments that clients read
    pack_timeout_s: float = 30.0  # time for one request to another server during a job on packs
    storage_probe_s: float = 10.0  # interval at which keys are read again, and buckets are tried
    # A chunk that clients use in four of 24 such periods counts as busy, and is not packed.
    busy_hour_s: float = 3600.0
    # A disk's index of headers, which shortens a start, is updated when it lacks so many replicas.
    index_after_replicas: int = 128
    # A server starts without a disk that hardly advances for this long, and adds it later.
    disk_start_s: float = 15.0
    # Connections of mounts that get a thread for their reads; the event loop serves all others.
    max_lanes: int = 128


@dataclass(frozen=True)
class Chunkserver:
    """The file for `dfs chunkserver run --config FILE`."""

    cluster: str  # the cluster's name, the same in all its files
    id: int  # this chunkserver's number, unique in its shard
    listen: str  # host:port on which the server listens
    data_dirs: tuple[str, ...]  # directories for replicas, one on each disk
    key_file: str  # path of the file with the cluster's key
    masters: tuple[str, ...]  # addresses of the masters
    advertise: str = ""  # the address at which others reach this chunkserver; "": `listen`
    # Failure domain: a name for servers that may fail together, such as a rack; "": the host of its
    # address.
    zone: str = ""
    rpc: Rpc = field(default_factory=Rpc)
    limits: ChunkserverLimits = field(default_factory=ChunkserverLimits)
    metrics_listen: str = ""  # host:port for /metrics, /health and /ready; "": none
    metrics: Metrics = field(default_factory=Metrics)
    log_format: str = "text"  # "text", or "json" for one object per line
    log_level: str = "info"  # "debug", "info", "warning" or "error"
    log: Log = field(default_factory=Log)
    debug_sync_delay_ms: float = 0.0  # makes every fsync slower by this time, for tests
    encrypt: bool = True  # encrypt the connections that this process makes to other machines
    # Use an empty data directory in place of a missing disk, without `dfs disk accept`.
    accept_empty_disks: bool = False
    # A label such as "hdd" for the servers that get the packs of storage classes with that tier.
    tier: str = ""
    keys_dir: str = ""  # directory of the keys of storage classes; "": `keys` beside `key_file`
    # Directory of the settings of outside buckets; "": `buckets` beside `key_file`.
    buckets_dir: str = ""
    # A name that all chunkservers of one machine share. Together they get only one copy of a chunk
    # and one piece of a pack; "": this server counts as a machine of its own.
    machine: str = ""
    # The settings of the key management service; "": `kms.toml` beside `key_file`.
    kms_file: str = ""
    shard: int = 0  # the shard of this chunkserver and of `masters`
    # The region in which this server stands. Servers that name another one refuse it; "": none.
    region: str = ""


@dataclass(frozen=True)
class ClientLimits:
    """Limits and timeouts of mounts, gateways and commands: the table `[limits]`."""

    packet_bytes: int = 1 << 20  # most data in one write to a chunkserver
    write_window_bytes: int = 8 << 20  # data sent and not acknowledged yet, per file
    dirty_bytes: int = 64 << 20  # data written and not sent yet, per mount
    read_ahead_bytes: int = 8 << 20  # most data that is read ahead, per open file
    cache_bytes: int = 128 << 20  # size of the read cache, per mount
    # Replicas of chunkservers on the same machine whose files a mount has open; 0: none.
    local_replicas: int = 256
    metadata_timeout_s: float = 2.0  # time for one attempt of a request to the masters
    # Longest silence of a chunkserver; must be more than the timeouts of a write chain.
    data_timeout_s: float = 2.2
    # Time for one request to a chunkserver that is slow but not silent.
    slow_timeout_s: float = 15.0
    # How long calls are retried before they fail with EIO; a mount's writes and syncs keep waiting.
    retry_for_s: float = 60.0
    # Packets in flight per file, and operations in one request to the leader.
    max_in_flight: int = 64
    submits_in_flight: int = 4  # batches of operations sent and not answered yet
    # Size of one batch of operations; must be less than the masters' `max_command_bytes`.
    submit_bytes: int = 256 << 10
    # Largest distance between operation numbers that wait for an answer.
    sequence_window: int = 1024
    probe_timeout_s: float = 0.25  # time for a server that has just failed to show that it is alive
    # Interval of heartbeats to the leader; a fifth of the masters' `lease_ttl_s`.
    sign_of_life_s: float = 1.0
    leased_inodes: int = 50_000  # inodes whose metadata is cached
    small_files_bytes: int = 16 << 20  # size of the cache for the contents of small files
    contents_along: int = 32  # files of a directory that are read ahead at a time; 0: none
    places: int = 64  # new chunks that are preallocated at a time
    place_s: float = 10.0  # how long a preallocated chunk may be used
    # How long a client may keep an inode that it has just got, although others want it.
    turn_s: float = 0.03
    # A wanted inode is returned before `turn_s` is over, after this long without a change.
    pause_s: float = 0.005
    lock_retry_s: float = 2.0  # a program that waits for a file lock asks again after this time
    access_report_s: float = 5.0  # interval at which access times are reported to the masters
    noted_accesses: int = 10_000  # inodes whose access times are remembered
    quota_keep_s: float = 2.0  # how long an unused quota reservation is kept
    # How long an operation waits for other clients to return quota reservations.
    quota_patience_s: float = 5.0
    kept_locks: int = 1000  # files whose locks the client keeps managing locally while none is held
    # File locks of all programs; one message reports all of them to a new leader.
    held_locks: int = 50_000
    inode_numbers: int = 4096  # inode numbers reserved at a time for new files
    # Write-behind: metadata changes that were made locally and not sent to the masters yet.
    behind_changes: int = 8192
    behind_bytes: int = 16 << 20  # write-behind: total size of the changes that were not sent yet
    behind_at_once: int = 512  # write-behind: changes in one batch
    # Write-behind: operations that may be sent since the oldest unanswered one.
    behind_span: int = 32_768
    gather_s: float = 0.5  # how long changes are collected while no program waits for them
    leader_search_s: float = 0.25  # the longest pause between attempts to find the leader
    read_timeout_s: float = 1.5  # longest silence of a chunkserver if other replicas can be read
    write_behind_s: float = 2.0  # written data is sent after this time even without a flush
    avoid_server_s: float = 10.0  # how long a server that failed is asked last
    # Closed files whose data version and unsynced chunks are remembered.
    remembered_files: int = 65_536
    sync_chunks: int = 65_536  # an fsync of a file with more chunks first looks for its holes
    close_timeout_s: float = 60.0  # time for flushing everything when the client ends
    parallel_files: int = 8  # files that one command copies or reads at a time
    watch_interval_s: float = 1.0  # interval at which a waiting command checks the cluster
    # Data that waits to be written to `cache_dir`; what exceeds this is not cached.
    cache_dir_queue_bytes: int = 32 << 20
    cache_dir_timeout_s: float = 0.5  # time for a read from `cache_dir`; then servers are asked
    # Of data that is newer than the last snapshot and arrives faster, `cache_dir` gets only a part.
    cache_dir_fresh_bytes_per_s: int = 64 << 20
    # A read that takes this long, and four times as long as usual, is also asked of another
    # replica; 0: never.
    hedge_after_s: float = 0.05


@dataclass(frozen=True)
class Mount:
    """Settings of a mount that concern the kernel."""

    # Requests of the kernel handled at a time, including those of waiting programs.
    max_tasks: int = 500
    read_ahead_kb: int = 1024  # the kernel's default of 128 KiB would split large reads into eight
    # How long the kernel caches attributes; less than a lease. The mount keeps the inode that long.
    kernel_trust_s: float = 2.0
    # How long the kernel caches names; other clients may have to wait for this long.
    kernel_trust_names_s: float = 2.0
    kernel_trust_absent_s: float = 1.0  # how long the kernel caches that a name does not exist
    invalidation_queue: int = 65_536  # cached names and inodes that the kernel still has to drop
    # Time for writing all data when the mount ends; systemd allows 90 s.
    sync_timeout_s: float = 60.0
    quiet_s: float = 0.05  # after this long without a write, the kernel has sent all its data
    stop_timeout_s: float = 10.0  # how long the kernel's last requests may delay the end
    # With the option `bg`, a mount begins after this long without a master.
    background_after_s: float = 3.0
    # Whether clients that extend a file wait until this mount knows the size, if it has it open.
    # "late": they do not wait in a series of writes, and this mount learns it up to 20 ms later.
    follow_sizes: bool | Literal["late"] = True
    # Most connections to chunkservers whose reads a compiled thread carries. Each takes 4 MiB of
    # `limits.cache_bytes` while it is open. 0: Python carries all reads.
    lanes: int = 16
    # Sequential reads that together are slower than this leave the lanes for a while, and get
    # `limits.read_ahead_bytes`. The mount's own processor time is not counted. 0: never.
    lane_stream_bytes_per_s: int = 100 << 20


@dataclass(frozen=True)
class Gateway:
    """Settings of the web and S3 gateways."""

    memory_bytes: int = 1 << 30  # memory for connections, requests and jobs together
    # Size of the cache for names and extended attributes; see also `limits.leased_inodes`.
    names_bytes: int = 64 << 20


@dataclass(frozen=True)
class Watch:
    """The settings of `dfs status --watch`, and of its notices to a webhook (`--notify`)."""

    interval_s: float = 2.0  # interval at which the status is requested
    worse_s: float = 10.0  # a worse state is reported after it has lasted this long in total
    # A better state is reported after this long without interruption. This time doubles with each
    # notice of the last hour, up to `better_max_s`.
    better_s: float = 60.0
    better_max_s: float = 3600.0  # upper limit to which `better_s` doubles
    notice_timeout_s: float = 10.0  # time for the webhook's answer
    notice_retry_s: float = 1.0  # pause after the first failed notice; it doubles with each failure
    notice_retry_max_s: float = 300.0  # longest pause between attempts to send a notice


@dataclass(frozen=True)
class Client:
    """`client.toml`: the settings of clients."""

    cluster: str  # the cluster's name, the same in all its files
    key_file: str  # path of the file with the cluster's key
    masters: tuple[str, ...]  # addresses of the masters
    rpc: Rpc = field(default_factory=Rpc)
    limits: ClientLimits = field(default_factory=ClientLimits)
    mount: Mount = field(default_factory=Mount)
    metrics_listen: str = ""  # host:port for /metrics, /health and /ready of a mount; "": none
    metrics: Metrics = field(default_factory=Metrics)
    log_format: str = "text"  # "text", or "json" for one object per line
    log_level: str = "info"  # "debug", "info", "warning" or "error"
    log: Log = field(default_factory=Log)
    watch: Watch = field(default_factory=Watch)
    encrypt: bool = True  # encrypt the connections that this process makes to other machines
    # Source of accounts' names and groups: "dfs", or "system" for this machine's.
    people: str = "dfs"
    gateway: Gateway = field(default_factory=Gateway)
    cache_dir: str = ""  # directory of a cache of file data on this machine's disk; "": none
    cache_dir_bytes: int = 10 << 30  # most disk space that this cache takes; 16 MiB at least
    # Whether this cache also keeps files whose storage class has a key. It does not encrypt them.
    cache_dir_encrypted: bool = False
    # The settings of the key management service, for S3 gateways and `dfs kms`; "": `kms.toml`
    # beside `key_file`.
    kms_file: str = ""
    # The shard of `masters`. Only shard 0 leads to the others; a client of another sees that alone.
    shard: int = 0
    zone: str = ""  # reads prefer the chunkservers that have this `zone`; "": none


def load_key(path: str) -> bytes:
    """Return the key with which a process with this key file connects. Raises Failure(CONFIG)."""
    return read_keys(path)[0]
