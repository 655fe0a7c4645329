"""A client's metrics and its readiness, read from its parts when somebody asks."""

from collections.abc import Iterator

from prometheus_client.core import Metric

from dfs.client.client import Client
from dfs.client.disk_cache.updater import CacheMeter
from dfs.client.shared import Shared
from dfs.daemon.metrics.families import counter, gauge, histogram

# An election may take as long (C6) without the client counting as unready.
UNREADY_AFTER_S = 3.0

PREFIX = "dfs_client_"
# The counters of `ClientMeter` that are metrics of the same name.
COUNTERS = {
    "read_bytes": "Data given to programs.",
    "written_bytes": "Data taken from programs.",
    "copied_bytes": "Data of shared or frozen chunks that was copied before a write.",
    "borrowed_bytes": "Data of such chunks that new overlays borrowed, and did not copy.",
    "cache_hits": "Pieces of reads answered from read-ahead or unsent writes.",
    "cache_misses": "Pieces of reads that a chunkserver had to be asked for.",
    "fetched_bytes": "Data received from chunkservers; packed data counts as compressed.",
    "prefetched_bytes": "Data of files that were fetched before a program read them.",
    "prefetch_unused_bytes": "Prefetched data that no program has read.",
    "hedged_reads": "Late reads that were also asked of another replica.",
    "won_hedges": "Those of them that the other replica answered first.",
    "row_hits": "Questions about names and attributes answered under leases.",
    "row_misses": "The same, asked of the leader.",
    "recalls": "Times the leader wanted leased rows back.",
    "checksum_mismatches": "Answers of chunkservers that did not match their checksums.",
    "dropped_replicas": "Replicas taken out of their chunk's set because they failed a write.",
    "write_errors": "Writes that failed for good; write, fsync or close reports them.",
    "lost_sessions": "Sessions that expired.",
    "unapplied_changes": "Changes that a mount could not apply after that, and saved aside.",
}
# The same for `CacheMeter`. Without a `cache_dir` they are 0.
DISK_CACHE_COUNTERS = {
    "hit_bytes": "Data read from the disk cache.",
    "miss_bytes": "Data that could have been in the disk cache, and came from chunkservers.",
    "stored_bytes": "Data added to the disk cache.",
    "skipped_bytes": "Data not added: the cache was full, its disk busy, or the data too new.",
    "validations": "Checksum tables requested to validate cached blocks.",
    "errors": "Damaged blocks, and accesses of the cache's disk that failed or took too long.",
}
DISK_CACHE_GAUGES = {
    "used_bytes": "Space that blocks take in the disk cache, for all its processes.",
    "limit_bytes": "The most space that the disk cache takes.",
}


class ClientMetrics:
    """The collector of one client. The figures of its shards are added up."""

    def __init__(self, client: Client) -> None:
        self._client, self._shared = client, client.shared

    def collect(self) -> Iterator[Metric]:
        meter = self._shared.meter
        for name, about in COUNTERS.items():
            yield counter(PREFIX + name, about, self._counted(name))
        for name, value, about in self._gauges():
            yield gauge(PREFIX + name, about, value)
        about = "Attempts that failed and were made anew, elsewhere or later."
        retries = {
            "master": self._counted("master_retries"),
            "read": self._counted("failed_reads"),
            "write": self._counted("failed_writes"),
        }
        yield counter(PREFIX + "retries", about, retries, ("what",))
        about = "Changes of names and attributes, all attempts and failovers included."
        name = PREFIX + "operation_duration_seconds"
        yield histogram(name, about, meter.operations, "operation")
        of_cache = self._shared.disk_cache.meter if self._shared.disk_cache else CacheMeter()
        for name, about in DISK_CACHE_COUNTERS.items():
            yield counter(f"{PREFIX}disk_cache_{name}", about, getattr(of_cache, name))
        for name, about in DISK_CACHE_GAUGES.items():
            yield gauge(f"{PREFIX}disk_cache_{name}", about, getattr(of_cache, name))

    def _counted(self, name: str) -> int:
        return sum(getattr(one.shared.meter, name) for one in self._client.open_clients())

    def _gauges(self) -> Iterator[tuple[str, float, str]]:
        shared, each = self._shared, [one.shared for one in self._client.open_clients()]
        dirty_bytes = sum(one.dirty_budget.taken_bytes for one in each)
        limit_bytes = sum(one.dirty_budget.limit_bytes for one in each)
        changes = sum(one.sessions.commits.uncommitted for one in each)
        yield "open_files", self._client.open_count, "Inodes open."
        yield "dirty_bytes", dirty_bytes, "Written data that is not on its replicas yet."
        yield "dirty_limit_bytes", limit_bytes, "The dirty bytes at which writers wait."
        about = "Dirty data in flight to chunkservers."
        yield "in_flight_bytes", self._counted("in_flight_bytes"), about
        yield "in_flight_packets", self._counted("in_flight_packets"), "The same in packets."
        yield "cache_bytes", shared.cache.used_bytes, "Data kept of what was read."
        yield "leased_inodes", sum(len(one.leases.held) for one in each), "Inodes known here."
        yield "uncommitted_changes", changes, "Changes of names and attributes not committed yet."
        about = "For how long written data has waited for unavailable servers; 0 if none does."
        yield "stalled_seconds", max(one.stalls.seconds for one in each), about
        is_bypassed = any(one.disk_cache and one.disk_cache.updater.is_bypassed() for one in each)
        about = "1 while the disk cache is not used, because its disk hangs, is slow or fails."
        yield "disk_cache_bypassed", int(is_bypassed), about
        yield "session", int(bool(shared.sessions.id)), "1 while it has a session."
        about = "For how long every request to the masters has failed; 0 if the last one did not."
        yield "unanswered_seconds", max(map(_unanswered_s, each)), about


def reasons(client: Client) -> list[str]:
    """Why this client cannot serve just now; nothing when it can."""
    shared = client.shared
    if not shared.sessions.id:
        return ["no session with the masters"]
    silent_s = _unanswered_s(shared)
    if silent_s > UNREADY_AFTER_S:
        return [f"no leading master has answered for {silent_s:.0f} s"]
    return []


def _unanswered_s(shared: Shared) -> float:
    since = shared.meter.unanswered_since
    return 0.0 if since is None else shared.env.clock.monotonic() - since
