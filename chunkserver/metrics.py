"""A chunkserver's metrics and readiness. They are collected when somebody asks."""

from collections.abc import Callable, Iterator, Sequence
from functools import partial

from prometheus_client.core import Metric

from chunkserver.control.leader import ControlConnection
from chunkserver.disk.datadir import DataDir
from chunkserver.disk.store import Store
from chunkserver.packs.service import PackService
from dfs.daemon.metrics.families import Number, counter, gauge, histogram
from dfs.messages.batched_reads import ReadChunks
from dfs.messages.chunks import CutChunk, ReadChunk, SyncChunk, WriteChunk
from dfs.messages.cluster import DiskState
from dfs.messages.new_chunks import CreateChunks
from dfs.messages.scrubbing import DiskScrub
from dfs.net.rpc.meter import Meter
from dfs.runtime import Env

SCRUB_STATES = ("running", "waiting", "paused", "off", "failed")

Scrub = Callable[[], Sequence[DiskScrub]]


class ChunkserverMetrics:
    """Collects the metrics of one chunkserver.

    `scrub` returns the scrub's progress for each disk.
    """

    def __init__(self, env: Env, meter: Meter, store: Store) -> None:
        self._env, self._meter, self._store = env, meter, store
        self.control: ControlConnection | None = None  # None until the server serves
        self.packs: PackService | None = None
        self.scrub: Scrub = tuple
        self.count_lane_reads: Callable[[], None] = lambda: None

    def reasons(self) -> list[str]:
        """Why this chunkserver cannot serve now; empty if it can."""
        if self.control is None:
            return ["starting"]
        found = [] if self.control.registered else ["not registered with a leading master"]
        disks = self._store.directories
        if not any(disk.writable for disk in disks):
            problems = "; ".join(f"{disk.path}: {disk.problem}" for disk in disks)
            found.append(f"no disk is healthy: {problems}")
        return found

    def collect(self) -> Iterator[Metric]:
        self.count_lane_reads()
        yield gauge(
            "dfs_chunkserver_registered",
            "1 while it is registered with a leading master.",
            int(self.control is not None and self.control.registered),
        )
        yield from self._data()
        yield from self._packs()
        yield from self._replicas()
        yield from self._disks()
        yield from self._scrub()

    def _data(self) -> Iterator[Metric]:
        requests, store = self._meter.requests, self._store.meter
        yield counter(
            "dfs_chunkserver_read_bytes",
            "Data sent to readers.",
            requests[ReadChunk].sent_bytes + requests[ReadChunks].sent_bytes,
        )
        yield gauge("dfs_chunkserver_lanes", "Connections with a thread for reads.", store.lanes)
        yield counter(
            "dfs_chunkserver_lane_reads", "Reads that these threads answered.", store.lane_reads
        )
        yield counter(
            "dfs_chunkserver_written_bytes",
            "Data received down write chains, for each link of them.",
            requests[WriteChunk].received_bytes + requests[CreateChunks].received_bytes,
        )
        kinds: tuple[type, ...] = (WriteChunk, SyncChunk, CutChunk)
        calls = {kind.__name__: self._meter.calls[kind] for kind in kinds}
        yield histogram(
            "dfs_chunkserver_chain_duration_seconds",
            "How long the links behind this one took.",
            calls,
            "message",
        )
        yield counter(
            "dfs_chunkserver_broken_links", "Failures of the next link.", store.broken_links
        )
        yield counter(
            "dfs_chunkserver_checksum_mismatches",
            "Data that did not match its checksum: in transit (packet), on disk (replica).",
            {"packet": store.damaged_packets, "replica": store.damaged_reads},
            ("where",),
        )

    def _packs(self) -> Iterator[Metric]:
        packs = self.packs
        yield counter(
            "dfs_chunkserver_pack_read_bytes",
            "Data of packed chunks that was sent to readers.",
            packs.read_bytes if packs else 0,
        )
        yield counter(
            "dfs_chunkserver_pack_decoded_bytes",
            "Data that was decoded from other pieces, as its own was silent or damaged.",
            packs.access.decoded_bytes if packs else 0,
        )
        buckets = packs.storage.report().buckets if packs else ()
        yield gauge(
            "dfs_chunkserver_bucket_healthy",
            "0 while this server cannot use an outside bucket.",
            {one.name: int(not one.problem) for one in buckets},
            ("bucket",),
        )
        if packs:
            yield from packs.storage.wrapped_keys.collect()

    def _replicas(self) -> Iterator[Metric]:
        store = self._store
        yield gauge("dfs_chunkserver_open_replicas", "Replica files open.", store.open_count)
        yield gauge(
            "dfs_chunkserver_unsynced_replicas",
            "Replicas written to and not synced since.",
            store.syncs.in_use_count,
        )

    def _disks(self) -> Iterator[Metric]:
        now, each = self._env.clock.monotonic(), partial(_by_disk, self._store.directories)
        about = "0 once a disk has failed and is read-only, or while it hangs."
        yield each("disk_healthy", about, lambda d: int(d.state is DiskState.WORKS))
        about = "Free space for new data, the reserve not counted."
        yield each("disk_free_bytes", about, lambda d: d.free_bytes)
        yield each("disk_total_bytes", "Size of the file system.", lambda d: d.report().total_bytes)
        yield each("disk_replicas", "Replicas on the disk.", lambda d: d.replicas)
        about = "For how long the disk has made no progress."
        yield each("disk_stalled_seconds", about, lambda d: _since(d.lane.busy_since, now))
        yield histogram(
            "dfs_chunkserver_disk_sync_duration_seconds",
            "Syncs of replicas, waiting for the disk's turn included.",
            self._store.meter.syncs,
            "disk",
        )

    def _scrub(self) -> Iterator[Metric]:
        disks = self.scrub()
        each = partial(_by_disk, disks)
        yield gauge(
            "dfs_chunkserver_scrub_state",
            "1 for what the scrub of the disk does just now.",
            {(d.path, state): int(d.state == state) for d in disks for state in SCRUB_STATES},
            ("disk", "state"),
        )
        about = "Read and checked in the present pass."
        yield each("scrub_pass_bytes", about, lambda d: d.current.bytes)
        about = "How much of the present pass is done, 0 to 1."
        yield each("scrub_pass_ratio", about, lambda d: d.fraction)
        yield each("scrub_rate_bytes_per_second", "Lately.", lambda d: d.bytes_per_s)
        yield each(
            "scrub_last_pass_end_timestamp_seconds",
            "When the last whole pass ended, since 1970; 0: there was none.",
            lambda d: d.last.ended_ns / 1e9,
        )
        yield each(
            "scrub_last_pass_seconds",
            "How long it took.",
            lambda d: (d.last.ended_ns - d.last.began_ns) / 1e9,
        )
        about = "Damaged blocks that it found."
        yield each("scrub_last_pass_found_blocks", about, lambda d: d.last.found)
        about = "Blocks known to be damaged and not repaired yet."
        yield each("damaged_blocks", about, lambda d: d.damaged_blocks)
        yield counter(
            "dfs_chunkserver_disk_read_errors",
            "Blocks that the disk could not read.",
            {d.path: d.read_errors for d in disks},
            ("disk",),
        )
        yield gauge(
            "dfs_chunkserver_quarantined_files",
            "Damaged blocks and unreadable replicas that are set aside.",
            {(d.path, "block"): d.quarantined_blocks for d in disks}
            | {(d.path, "replica"): d.quarantined_replicas for d in disks},
            ("disk", "kind"),
        )
        yield each("quarantined_bytes", "Their size.", lambda d: d.quarantined_bytes)


def _by_disk[D: (DataDir, DiskScrub)](
    disks: Sequence[D], name: str, about: str, value: Callable[[D], Number]
) -> Metric:
    return gauge(f"dfs_chunkserver_{name}", about, {d.path: value(d) for d in disks}, ("disk",))


def _since(busy_since: float | None, now: float) -> float:
    return 0.0 if busy_since is None else max(0.0, now - busy_since)
