"""Configuration: the keys of all files, as typed dataclasses. `dfs.config.loader` reads them.

Every limit, timeout and batch size of the system has its field and default here (C9), and not in
the code that uses it. A name ends with the unit.

There are three kinds of files: `client.toml` (Client), a master's (Master) and a chunkserver's
(Chunkserver). The cluster's key is in a separate file, and the others have its path. So a
configuration can be shown to others.
"""

from __future__ import annotations

from dataclasses import dataclass, field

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

    max_header_bytes: int = 4 << 20
    max_payload_bytes: int = 8 << 20
    max_in_flight: int = 256  # unanswered requests per connection
    max_queued_bytes: int = 32 << 20  # data that waits to be sent, per connection
    max_connections: int = 4096  # each chunkserver has two with the leader, each client one
    handshake_timeout_s: float = 3.0
    connect_timeout_s: float = 2.0
    receive_buffer_bytes: int = 64 << 10  # largest single receive, per connection
    max_request_bytes: int = 64 << 20  # payloads of unfinished requests, per connection
    buffer_pool_bytes: int = 64 << 20  # idle payload buffers that a node keeps for reuse
    idle_probe_s: float = 20.0  # a peer that was silent for this long is asked whether it is there
    probe_timeout_s: float = 3.0  # time for its answer; after that the connection is closed
    retry_first_s: float = 0.02  # the longest first pause between attempts; it doubles up to:
    retry_max_s: float = 1.0
    # Unproven connections at a time; a new one replaces the oldest. After a failover all clients
    # and chunkservers come at once, and must not displace each other.
    max_handshakes: int = 1024
    # Data in one direction under one TLS key; then the connection is replaced.
    max_connection_bytes: int = 256 << 30
    encrypt_loopback: bool = False  # encrypt connections within this machine, too, for tests


@dataclass(frozen=True)
class Raft:
    """Times and sizes of the masters' log. The default timeouts give a failover in 0.64 s."""

    election_timeout_min_s: float = 0.5
    election_timeout_max_s: float = 1.0
    heartbeat_s: float = 0.15
    lease_fraction: float = 0.9  # of the minimum election timeout
    batch_bytes: int = 4 << 20  # size of one AppendEntries message
    max_command_bytes: int = 1 << 20  # size of one log entry; at most half of `batch_bytes`
    max_batches_in_flight: int = 2
    max_pending: int = 8192  # proposals that wait for a log entry
    compact_entries: int = 20_000  # the log is trimmed when it has more entries
    keep_entries: int = 10_000  # entries kept for lagging followers when the log is trimmed
    map_size_bytes: int = 64 << 30  # address space reserved for the state file, not disk space
    max_commands_per_batch: int = 1024  # proposals in one log entry
    compact_bytes: int = 128 << 20  # the log is trimmed when it is larger in memory
    keep_bytes: int = 32 << 20  # size of the log kept for lagging followers, within `keep_entries`
    window_bytes: int = 16 << 20  # entries sent to a follower and not acknowledged yet
    max_inbox: int = 4096  # unprocessed messages from other masters
    overlay_bytes: int = 32 << 20  # changes of the state that are not on disk yet
    # Faster flushes run in the event loop. A thread would cost a third of the leader's processor
    # time. Reads may have to wait for this long.
    inline_flush_below_s: float = 0.004
    # The longest time until applied state is flushed (the log has it already).
    apply_flush_s: float = 0.25
    # Followers that a majority does not need are sent entries at this interval, and all followers
    # apply entries at it. A commit waits for this long when a follower stalls.
    together_s: float = 0.02
    snapshot_piece_bytes: int = 1 << 20  # size of one FetchSnapshot answer
    snapshot_timeout_s: float = 10.0  # a fetch fails after this long without a piece
    redial_s: float = 0.1  # pause between attempts to connect to another master
    redial_refused_s: float = 10.0  # the same if the other master has another key
    link_timeout_s: float = 3.0  # a link that receives nothing for this long is closed
    # Interval of the tests whether clients could connect to a master; longer while they can.
    reach_s: float = 1.0
    ready_lag_entries: int = 1000  # a master that lags by more entries is not ready
    verify_below_bytes: int = 512 << 20  # smaller state files are verified completely at a start


@dataclass(frozen=True)
class Metrics:
    """The HTTP endpoint for metrics and health (`metrics_listen`)."""

    max_connections: int = 16  # at a time; a new one replaces the oldest
    max_request_bytes: int = 8192
    request_timeout_s: float = 5.0  # for a whole request and its answer
    cache_s: float = 1.0  # for how long an answer is reused
    loop_probe_s: float = 0.5  # interval at which the event loop's delay is measured
    disk_probe_s: float = 10.0  # interval at which the free space of a master's disk is measured


@dataclass(frozen=True)
class Log:
    """Limits for repeated log lines, so that a log stays readable."""

    similar_lines: int = 10  # warnings of one kind per interval; further ones are only counted
    similar_interval_s: float = 60.0
    max_kinds: int = 1024  # kinds that are counted separately at a time


@dataclass(frozen=True)
class MasterLimits:
    session_ttl_s: float = 30.0
    max_sessions: int = 10_000
    lease_ttl_s: float = 5.0  # a client that was silent for this long has lost its leases
    contents_bytes: int = 4 << 30  # total contents of small files that the masters keep; 0: none
    contents_reserve_bytes: int = 256 << 20  # small files leave this much free on the leader's disk
    # New names leave this much free, since the log and removals need it.
    names_reserve_bytes: int = 128 << 20
    max_leases: int = 1_000_000  # of all clients together; each lease is on one inode
    # An operation waits this long for other clients' leases; then it is put off.
    recall_wait_s: float = 1.0
    fought_over_s: float = 1.0  # an inode that changed its owner twice in this time is fought over
    neighbours: int = 256  # further names of a directory that are sent along with a requested one
    max_operations_per_submit: int = 1024
    max_directory_page: int = 2048
    chunk_replicas: int = 3  # if raised, existing chunks get more replicas, too
    min_replicas: int = 2
    heartbeat_s: float = 1.0
    server_timeout_s: float = 5.0  # a chunkserver without a heartbeat for this long counts as dead
    # A chunkserver without a heartbeat for this long gets no requests.
    server_silence_s: float = 2.5
    servers_return_s: float = 2.5  # a new leader waits this long for known chunkservers to register
    hand_over_s: float = 10.0  # how long `dfs snapshot create` waits for a silent client
    pause_s: float = 0.8  # how long all writers pause for a snapshot at most
    # If the cluster's time leaps forward, the trash disregards the leap for this long; 0: never.
    clock_doubt_s: float = 86_400.0
    reap_batch: int = 256  # orphans, chunks and deletions per command
    reap_interval_s: float = 1.0
    check_slice: int = 256  # records that `dfs fsck` reads at a time, outside the event loop
    check_share: float = 0.5  # largest share of the time that it uses
    check_page: int = 1024  # chunks, and replicas per server, that it compares at a time
    check_findings: int = 1000  # findings of each kind that it lists; further ones are only counted
    check_confirm_s: float = 2.0  # pause before a suspicious chunk is checked again
    check_looks: int = 5  # checks of a chunk that keeps changing, before it counts as undecided
    check_batch: int = 256  # suspicious chunks checked again at a time
    check_timeout_s: float = 5.0  # time for a chunkserver to list a page
    check_verify_timeout_s: float = 60.0  # time for it to read a replica from its disk
    check_abandoned_s: float = 30.0  # a check that no client follows for this long ends
    deletion_grace_s: float = 60.0  # how long unneeded replicas are kept
    deletion_grace_full_s: float = 5.0  # the same on a server with less free space than:
    nearly_full_fraction: float = 0.05
    # Time for settling a chunk for which a client waits, before the client asks again.
    raise_timeout_s: float = 0.75
    settle_wait_s: float = 1.0  # how long settling waits for missing replicas to return
    lost_wait_s: float = 60.0  # the same if the present replicas lost unsynced data in a power loss
    # For one request to settle; the source may have to send a whole chunk.
    settle_timeout_s: float = 15.0
    settle_retry_s: float = 0.1  # pause after a first failure; it doubles up to:
    settle_retry_max_s: float = 30.0
    settles_at_once: int = 32  # without those for which clients wait
    settles_per_server: int = 8  # with the same source
    repair_grace_s: float = 60.0  # how long repair waits for a dead server to return
    # How long a server that a client has dropped is not used for the chunk again.
    repair_rejoin_s: float = 5.0
    repair_interval_s: float = 1.0  # interval at which repair looks for work
    repair_scan_chunks: int = 512  # chunks checked at a time, in the leader's event loop
    repair_queue: int = 1024  # waiting chunks per class; others are found again later
    repair_copies_at_once: int = 16
    repair_changes_at_once: int = 32  # chunks under repair, including those that need no copy
    copies_per_server: int = 2  # copies to or from one server at a time
    repair_bytes_per_s: int = 200 << 20  # total rate of copying in the cluster; 0: no limit
    # Clients count as busy from this rate on; repair then gets:
    repair_busy_bytes_per_s: int = 4 << 20
    repair_share: float = 0.3  # this share of the total rate,
    repair_floor_bytes_per_s: int = 16 << 20  # but at least this much
    repair_timeout_s: float = 20.0  # time that a copy may take in addition to the time at its rate
    repair_retry_s: float = 5.0  # pause after a chunk's first failure; it doubles up to:
    repair_retry_max_s: float = 120.0
    # Period over which the rate is measured, to estimate the remaining time.
    repair_rate_window_s: float = 30.0
    rebalance_band: float = 0.05  # difference in the used fraction of servers that is not balanced
    rebalance_bytes_per_s: int = 50 << 20  # rate of balancing, as part of the above
    rebalance_copies_at_once: int = 2
    drain_page: int = 1024  # replicas of a disk listed at a time
    snapshot_interval_s: float = 3600.0  # interval of the metadata dumps in snapshots/; 0: none
    snapshots_kept: int = 24  # number of dumps kept
    snapshot_reserve_bytes: int = 256 << 20  # no dump is made that would leave less free space
    # Rate at which a running master dumps uncompressed metadata. It uses a fifth of a processor.
    dump_bytes_per_s: int = 8 << 20
    dump_frame_bytes: int = 256 << 10  # uncompressed metadata in a frame of a dump
    # Size of one FetchDump answer, and of one transaction of a load.
    dump_piece_bytes: int = 1 << 20


@dataclass(frozen=True)
class Master:
    """The file for `dfs master run --config FILE`."""

    cluster: str
    id: int
    listen: str
    data_dir: str
    key_file: str
    # Id -> address, including this master. Later used only to find masters that have moved.
    masters: dict[str, str]
    advertise: str = ""  # the address at which others reach this master; "": `listen`
    rpc: Rpc = field(default_factory=Rpc)
    raft: Raft = field(default_factory=Raft)
    limits: MasterLimits = field(default_factory=MasterLimits)
    metrics_listen: str = ""  # host:port for /metrics, /health and /ready; "": none
    metrics: Metrics = field(default_factory=Metrics)
    log_format: str = "text"  # or "json": one object per line
    log_level: str = "info"  # or "debug", "warning", "error"
    log: Log = field(default_factory=Log)
    debug_sync_delay_ms: float = 0.0  # makes every fsync slower by this time, for tests
    encrypt: bool = True  # encrypt the connections that this process makes to other machines


@dataclass(frozen=True)
class ChunkserverLimits:
    max_open_replicas: int = 512
    report_page: int = 4096
    downstream_timeout_s: float = 2.1
    reserve_bytes: int = 64 << 20  # free space kept on each disk
    unknown_grace_s: float = 60.0  # how long replicas unknown to the master are kept
    hop_margin_s: float = 0.25  # added to the timeout above for each further server of a chain
    inline_below_s: float = 0.02  # while a disk is faster than this, the event loop waits for it
    inline_sync_below_s: float = 0.001  # the same for syncs of little data, by their recent average
    slow_memory_s: float = 2.0  # after it was slower, threads wait for it at least this long
    # If a disk has made no progress for this long, its replicas count as silent to writers who ask.
    # This must be less than the clients' read_timeout_s.
    hangs_after_s: float = 1.0
    # Written data is synced after this time, even if no client requested it.
    rest_after_s: float = 30.0
    sync_ahead_bytes: int = 16 << 20  # the same once a replica has got this much
    control_timeout_s: float = 2.0  # time for the master's answer
    max_chain: int = 8  # servers in a write chain
    # If no leader has accepted a heartbeat for this long, clients' writes are refused. This must be
    # less than the masters' server_timeout_s, because after that time they rely on it.
    unconfirmed_s: float = 4.5
    heartbeat_s: float = 1.0  # interval of heartbeats until the master has sent its own value
    # If an old copy of a disk is put back, it is recognized if it is older than this.
    epoch_s: float = 60.0
    verify_bytes_per_s: int = 128 << 20  # rate at which `dfs fsck --deep` reads replicas
    drain_bytes_per_s: int = 64 << 20  # rate at which a drained disk's replicas move to other disks
    even_band: float = 0.1  # difference in the used fraction of its disks that is not evened out
    disk_probe_s: float = 10.0  # interval at which a small sync is timed on each disk
    slow_sync_s: float = 0.25  # a disk on which that takes longer gets new chunks last
    suspect_after_s: float = 1.5  # how long a broken chain is left for the writer to report
    settle_packet_bytes: int = 1 << 20  # data sent at a time to make another replica equal
    stop_sync_s: float = 5.0  # an orderly stop syncs written data for at most this long
    scrub_bytes_per_s: int = 20 << 20  # rate at which each disk is read to verify it; 0: no scrub
    scrub_min_bytes_per_s: int = 1 << 20  # the same while clients keep the disk busy
    scrub_first_s: float = 60.0  # pause before the scrub after a start, for clients and settling
    scrub_interval_s: float = 14 * 86_400.0  # from the start of one pass to the start of the next
    scrub_read_bytes: int = 1 << 20  # size of one read
    scrub_save_s: float = 60.0  # interval at which the progress of a pass is saved
    max_checks: int = 1024  # replicas that readers have reported and that wait for a check
    # Quarantined blocks kept on each disk; the oldest are deleted first.
    quarantine_bytes: int = 1 << 30
    quarantine_page: int = 256  # files listed in one answer
    read_errors_max: int = 16  # unreadable blocks after which a disk counts as failed
    max_suspicions: int = 16_384  # damaged replicas that wait to be reported
    suspicion_batch: int = 256  # reported in one message
    # A report is repeated after this time if the master has not dealt with it.
    suspicion_repeat_s: float = 30.0


@dataclass(frozen=True)
class Chunkserver:
    """The file for `dfs chunkserver run --config FILE`."""

    cluster: str
    id: int
    listen: str
    data_dirs: tuple[str, ...]
    key_file: str
    masters: tuple[str, ...]  # addresses
    advertise: str = ""
    # Servers that may fail together, for example a rack; "": the host of its address.
    zone: str = ""
    rpc: Rpc = field(default_factory=Rpc)
    limits: ChunkserverLimits = field(default_factory=ChunkserverLimits)
    metrics_listen: str = ""  # host:port for /metrics, /health and /ready; "": none
    metrics: Metrics = field(default_factory=Metrics)
    log_format: str = "text"  # or "json": one object per line
    log_level: str = "info"  # or "debug", "warning", "error"
    log: Log = field(default_factory=Log)
    debug_sync_delay_ms: float = 0.0
    encrypt: bool = True  # encrypt the connections that this process makes to other machines
    # Use an empty data directory in place of a missing disk, without `dfs disk accept`.
    accept_empty_disks: bool = False


@dataclass(frozen=True)
class ClientLimits:
    packet_bytes: int = 1 << 20  # size of one WriteChunk
    write_window_bytes: int = 8 << 20  # data sent and not acknowledged yet, per file
    dirty_bytes: int = 64 << 20  # data written and not sent yet, per mount
    read_ahead_bytes: int = 8 << 20  # per open file
    cache_bytes: int = 128 << 20  # data read ahead and kept, per mount
    # Replicas of chunkservers on the same machine whose files a mount has open; 0: none.
    local_replicas: int = 256
    metadata_timeout_s: float = 2.0  # for one attempt
    # A server's longest silence; more than the timeouts of a chain (C6: 3 s).
    data_timeout_s: float = 2.2
    slow_timeout_s: float = 15.0  # for one request to a server that is not silent
    # How long calls are retried before they fail with EIO; a mount's writes and syncs wait on.
    retry_for_s: float = 60.0
    max_in_flight: int = 64  # packets per file, and operations in one Submit
    submits_in_flight: int = 4  # batches of operations sent and not answered yet
    # Operations in one batch; less than the masters' max_command_bytes.
    submit_bytes: int = 256 << 10
    # Largest distance between operation numbers that wait for an answer.
    sequence_window: int = 1024
    probe_timeout_s: float = 0.25  # time for a server that has just failed to show that it is alive
    sign_of_life_s: float = 1.0  # interval of signs of life; a fifth of `lease_ttl_s`
    leased_inodes: int = 50_000  # inodes whose rows are cached
    small_files_bytes: int = 16 << 20  # data of small files that is cached with these rows
    contents_along: int = 32  # small files that are read ahead together with a requested one
    places: int = 64  # new chunks reserved at a time
    place_s: float = 10.0  # how long a reserved chunk may be used
    # How long a client may use an inode that it has just got, though others want it.
    turn_s: float = 0.03
    pause_s: float = 0.005  # it gives the inode back earlier after this long without a change
    lock_retry_s: float = 2.0  # a program that waits for a file lock asks again after this time
    access_report_s: float = 5.0  # interval at which access times are reported to the masters
    noted_accesses: int = 10_000  # inodes whose access times are remembered
    quota_keep_s: float = 2.0  # how long unused room in a quota is kept
    # How long an operation waits for other clients to give back room in a quota.
    quota_patience_s: float = 5.0
    kept_locks: int = 1000  # files whose locks the client decides on though none is held
    held_locks: int = 50_000  # of all programs; one message reports all of them to a new leader
    inode_numbers: int = 4096  # inode numbers reserved at a time for new files
    # Changes that were answered by the client and not sent to the masters yet.
    behind_changes: int = 8192
    behind_bytes: int = 16 << 20  # the same in bytes
    behind_at_once: int = 512  # such changes in one batch
    behind_span: int = 32_768  # operation numbers since the oldest unanswered one
    gather_s: float = 0.5  # how long changes are collected while no program waits for them
    leader_search_s: float = 0.25  # the longest pause between attempts to find the leader
    read_timeout_s: float = 1.5  # a server's longest silence if other replicas can be read
    write_behind_s: float = 2.0  # written data is sent after this time even without a flush
    avoid_server_s: float = 10.0  # how long a server that failed is asked last
    # Closed files whose data version and unsynced chunks are remembered.
    remembered_files: int = 65_536
    sync_chunks: int = 65_536  # an fsync of a file with more chunks first looks for its holes
    close_timeout_s: float = 60.0  # time for flushing everything when the client ends
    parallel_files: int = 8  # files that one command copies or reads at a time
    watch_interval_s: float = 1.0  # interval at which a waiting command checks the cluster


@dataclass(frozen=True)
class Mount:
    """Settings of a mount that concern the kernel."""

    # Requests of the kernel handled at a time, including those of waiting programs.
    max_tasks: int = 500
    read_ahead_kb: int = 1024  # the kernel's default of 128 KiB would split large reads into eight
    # How long the kernel caches attributes; less than a lease. The mount keeps the inode that long.
    kernel_trust_s: float = 2.0
    # How long it caches names; other clients may have to wait for this long.
    kernel_trust_names_s: float = 2.0
    kernel_trust_absent_s: float = 1.0  # how long it remembers that a name does not exist
    invalidation_queue: int = 65_536  # cached names and inodes that the kernel still has to drop
    # Time for writing all data when the mount ends; systemd allows 90 s.
    sync_timeout_s: float = 60.0
    quiet_s: float = 0.05  # after this long without a write, the kernel has sent all its data
    stop_timeout_s: float = 10.0  # how long the kernel's last requests may delay the end
    # With the option `bg`, a mount begins after this long without a master.
    background_after_s: float = 3.0
    # Whether clients that extend a file wait until this mount knows the size, if it has it open.
    follow_sizes: bool = True


@dataclass(frozen=True)
class Gateway:
    """Settings of the web and S3 gateways."""

    memory_bytes: int = 1 << 30  # for connections, requests and jobs together
    # Names and extended attributes that are cached with the rows of `limits.leased_inodes`.
    names_bytes: int = 64 << 20


@dataclass(frozen=True)
class Watch:
    """The settings of `dfs status --watch`, and of its notices to a webhook (`--notify`)."""

    interval_s: float = 2.0  # interval at which the status is requested
    worse_s: float = 10.0  # a worse state is reported after it has lasted this long in total
    # A better state is reported after this long without interruption. This time doubles with each
    # notice of the last hour, up to `better_max_s`.
    better_s: float = 60.0
    better_max_s: float = 3600.0
    notice_timeout_s: float = 10.0  # time for the receiver's answer
    notice_retry_s: float = 1.0  # pause after a first failure; it doubles up to:
    notice_retry_max_s: float = 300.0


@dataclass(frozen=True)
class Client:
    """`client.toml`: the settings of clients."""

    cluster: str
    key_file: str
    masters: tuple[str, ...]  # addresses
    rpc: Rpc = field(default_factory=Rpc)
    limits: ClientLimits = field(default_factory=ClientLimits)
    mount: Mount = field(default_factory=Mount)
    metrics_listen: str = ""  # host:port for /metrics, /health and /ready of a mount; "": none
    metrics: Metrics = field(default_factory=Metrics)
    log_format: str = "text"  # or "json": one object per line
    log_level: str = "info"  # or "debug", "warning", "error"
    log: Log = field(default_factory=Log)
    watch: Watch = field(default_factory=Watch)
    encrypt: bool = True  # encrypt the connections that this process makes to other machines
    people: str = "dfs"  # or "system": names and groups of accounts come from this machine
    gateway: Gateway = field(default_factory=Gateway)


def load_key(path: str) -> bytes:
    """Return the key with which a process with this key file connects. Raises Failure(CONFIG)."""
    return read_keys(path)[0]
