"""The counters of a client, which `dfs.client.metrics` reads."""

from dataclasses import dataclass, field

from dfs.daemon.metrics.instruments import TimingsByName


@dataclass(slots=True)
class ClientMeter:
    """The counters of one client since it was opened."""

    read_bytes: int = 0  # given to the caller
    written_bytes: int = 0  # taken from the caller
    cache_hits: int = 0  # pieces of reads that needed no chunkserver
    cache_misses: int = 0
    in_flight_packets: int = 0
    in_flight_bytes: int = 0
    checksum_mismatches: int = 0  # answers of chunkservers that were passed over for that
    failed_reads: int = 0  # attempts, each at one replica
    failed_writes: int = 0  # attempts, each at one chain
    dropped_replicas: int = 0  # taken out of their chunk's set because they failed a write
    write_errors: int = 0  # reported to callers
    master_retries: int = 0
    lost_sessions: int = 0
    unapplied_changes: int = 0  # that a replay has left out
    recalls: int = 0  # of rows cached here
    row_hits: int = 0  # questions answered from them
    row_misses: int = 0  # questions that the leader was asked
    operations: TimingsByName = field(default_factory=TimingsByName)
    unanswered_since: float | None = None  # monotonic; since when every attempt at masters failed
    copied_bytes: int = 0  # of shared or frozen chunks, before they were changed
    borrowed_bytes: int = 0  # of such chunks, by overlays
    fetched_bytes: int = 0  # received from chunkservers, compressed if they were packed
    prefetched_bytes: int = 0  # of files that no program had asked for yet
    prefetch_unused_bytes: int = 0
    hedged_reads: int = 0  # late reads that were also asked of another replica
    won_hedges: int = 0  # those of them that it answered first
