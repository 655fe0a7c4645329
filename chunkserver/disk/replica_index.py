"""The index of a server's replicas in memory, and the queries that it answers without a disk.

`Store` extends it, and makes all changes. A chunk has at most one entry. If it has files on several
disks, the entry is that of the newest, and the others are spares.

A move between disks keeps the version. So if an old copy of the first disk is put back, two files
look equally new. The spare is then a *rival*: it gets the entry if the leader finds the other old.
"""

from chunkserver.disk.chunk_queues import ChunkQueues
from chunkserver.disk.damage import Damage
from chunkserver.disk.datadir import DataDir
from chunkserver.disk.entries import ReplicaEntry
from chunkserver.disk.open_replicas import OpenReplicas
from dfs.caches.lru import LruCache
from dfs.errors import Code, Failure
from dfs.messages.chunks import ReplicaState
from dfs.messages.cluster import DiskState, ReplicaReport
from dfs.rules.chunk.handles import CUT_GENERATION, UNPACKED_GENERATION, number_of

_PLACED_MAX = 32_768  # new replicas whose disks are remembered before they are listed


def _is_old(entry: ReplicaEntry) -> bool:
    return entry.is_lost and entry.handle in entry.directory.old


def _rank(entry: ReplicaEntry) -> tuple[int, int, bool]:
    return entry.version, -entry.state, not _is_old(entry)


class ReplicaIndex:
    """The entries of one server, by handle. `address` is used in errors."""

    def __init__(self, address: str, damage: Damage) -> None:
        self.address = address
        self.damage = damage
        self.index: dict[int, ReplicaEntry] = {}
        # Handle -> disks with an older replica of the chunk.
        self.spares: dict[int, list[DataDir]] = {}
        self._rivals: dict[int, ReplicaEntry] = {}
        self.turns = ChunkQueues()
        self.open_replicas = OpenReplicas(self.turns)
        self.moving_to: dict[int, DataDir] = {}  # by handle, while a move holds the chunk's turn
        self.placed: LruCache[int, DataDir] = LruCache(most_entries=_PLACED_MAX)

    def find(self, handle: int) -> ReplicaEntry:
        """Return a replica's entry. Raises Failure NO_REPLICA."""
        entry = self.index.get(handle)
        if entry is None:
            text = f"{self.address} has no replica of chunk {handle:x}"
            raise Failure(Code.NO_REPLICA, text, detail=self.address)
        return entry

    def choose_better(self, listed: ReplicaEntry, found: ReplicaEntry) -> ReplicaEntry:
        """Return the better of a chunk's two replicas, and note the other as a spare."""
        better, spare = (found, listed) if _rank(found) > _rank(listed) else (listed, found)
        self.spares.setdefault(spare.handle, []).append(spare.directory)
        is_usable = spare.state is not ReplicaState.JOINING and not _is_old(spare)
        if is_usable and spare.version == better.version:
            self._rivals[spare.handle] = spare
        return better

    def take_rival(self, entry: ReplicaEntry) -> ReplicaEntry | None:
        """Return the spare that may replace an entry, which must not have served since."""
        rival = self._rivals.pop(entry.handle, None)
        if rival is None or entry.directory.vouched or self.index.get(entry.handle) is not entry:
            return None
        is_there = rival.directory in self.spares.get(entry.handle, ())
        return rival if is_there and rival.version == entry.version else None

    def has(self, handle: int) -> bool:
        return handle in self.index

    def note_use(self, handle: int) -> None:
        """Keep the replica's file open for longer, if it is open."""
        if self.has(handle) and self.index[handle].replica is not None:
            self.open_replicas.touch(handle)

    def disk_of(self, handle: int) -> DataDir | None:
        """Return the disk that has the replica, or on which it is being created."""
        target = self.moving_to.get(handle)
        if target is not None and target.health.is_stuck:
            return target
        if entry := self.index.get(handle):
            return entry.directory
        return self.placed.get(handle) if self.turns.busy(handle) else None

    def is_stuck(self, handle: int) -> bool:
        """Whether work on the replica would wait for a disk that hangs."""
        disk = self.disk_of(handle)
        return disk is not None and disk.health.is_stuck

    def handles(self) -> list[int]:
        """Return the handles of all replicas in order."""
        return sorted(self.index)

    def top_handle(self) -> int:
        """Return the highest handle of a replica, without the marks of packs; 0 for none."""
        return max(map(number_of, self.index), default=0)

    def version_of(self, handle: int) -> int | None:
        """Return the version of the replica, or None if there is none."""
        entry = self.index.get(handle)
        return None if entry is None else entry.version

    def on(self, directory: DataDir, after: int) -> list[ReplicaEntry]:
        """Return the replicas on one disk with handles above `after`, in order."""
        found = (e for h, e in self.index.items() if h > after and e.directory is directory)
        return sorted(found, key=lambda entry: entry.handle)

    def still_old(self, directory: DataDir) -> frozenset[int]:
        """Return the replicas of an old copy that were not resynced since.

        If a chunk has replicas on two disks, only the older one counts.
        """
        here = (self.index[handle] for handle in directory.old if self.has(handle))
        old = frozenset(e.handle for e in here if e.directory is directory and e.is_lost)
        return old | {handle for handle, disks in self.spares.items() if directory in disks}

    def reports(self, handles: list[int] | None = None) -> list[ReplicaReport]:
        """Return the reports for the master about these replicas, or all, in order of handles."""
        wanted = sorted(self.index) if handles is None else [h for h in handles if self.has(h)]
        found = (self.index[handle] for handle in wanted)
        return [
            ReplicaReport(
                e.handle,
                e.version,
                e.length_bytes,
                e.state,
                damaged=bool(self.damage.blocks(e.handle)),
                old=_is_old(e),
                disk=e.directory.state,
                is_unpacked=e.generation in (UNPACKED_GENERATION, CUT_GENERATION),
                is_cut=e.generation == CUT_GENERATION,
                is_hung=e.directory.health.is_hung,
            )
            for e in found
        ]

    def troubled(self) -> list[int]:
        """Return the replicas that are not in order, as far as this server can tell."""
        damaged = self.damage.known()
        return [
            handle
            for handle, entry in self.index.items()
            if entry.state is not ReplicaState.SETTLED
            or handle in damaged
            or entry.directory.state != DiskState.WORKS
        ]

    def joining(self) -> list[int]:
        """Return the replicas that are still being copied and do not belong to their chunk yet."""
        return [h for h, e in self.index.items() if e.state is ReplicaState.JOINING]

    def damaged_on(self, directory: DataDir) -> dict[int, int]:
        """Return handle -> bitmap of the known damaged blocks on one disk."""
        known = self.damage.known().items()
        return {h: b for h, b in known if self.has(h) and self.index[h].directory is directory}

    def has_spares(self, handle: int) -> bool:
        """Whether there are older replicas of the chunk on other disks."""
        return handle in self.spares
