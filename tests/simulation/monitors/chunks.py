"""The replicas' rules: what an acknowledgement asserts of every link, versions, reads, deletions.

Looks where requests enter and answers leave (`DataPath._write`, `_sync`, `_read`), and at the media
of the disks. What an acknowledged write asserts is its own bytes; bytes that a later request for
the same chunk may have changed are passed over. Nor is anything asked of a disk that a fault has
harmed, or of a link that was down in between and had not been asked to sync.
"""

from collections import deque
from collections.abc import Callable, Coroutine
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from chunkserver.data_path import DataPath
from chunkserver.disk import format as layout
from chunkserver.disk.blocks import Blocks
from chunkserver.disk.datadir import DataDir
from dfs.client.chunks import small_copies
from dfs.client.chunks.fan_out import FanOut
from dfs.client.chunks.write_batches import WriteBatches
from dfs.messages.chunks import (
    ChunkChanged,
    CutChunk,
    ReadChunk,
    ReplicaState,
    SyncChunk,
    WriteChunk,
)
from dfs.messages.metadata import ChunkLocation
from dfs.net.rpc import Reply, Request
from dfs.rules.chunk.handles import is_of_pack
from dfs.rules.namespace.tables import Tables
from dfs.runtime.current import current_env
from master.packs.jobs import Job, Jobs
from master.state import queries
from tests.simulation.further_shards import is_further_node
from tests.simulation.replica_files import data_at
from tests.simulation.stage import Stage
from tests.simulation.taps import Taps
from tests.simulation.world.disk import Media
from tests.simulation.world.inode import PAGE_BYTES, Inode

CLOCKS_DIFFER_S = 1.0
KEPT = 64  # changes of a chunk that are remembered
_ZERO_PAGE = bytes(PAGE_BYTES)


@dataclass(eq=False, slots=True)
class _Change:
    """A change of a chunk, one run of its bytes, as it came to the first link."""

    version: int
    offset: int
    data: bytes | None  # None: anything may have changed
    links: tuple[str, ...]  # nodes, the first one first
    lives: tuple[object, ...]  # their incarnations when it came
    acknowledged: bool = False
    deleted_on: set[str] = field(default_factory=set)  # links, since it was acknowledged

    def overlaps(self, other: _Change) -> bool:
        if self.data is None or other.data is None:
            return True
        apart = self.offset + len(self.data) <= other.offset
        return not apart and other.offset < self.offset + len(self.data)


class ChunkMonitor:
    """Breaks the run as a chunkserver says what is not so."""

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self._changes: dict[int, deque[_Change]] = {}  # by chunk, in the order of arrival
        self._primaries: dict[tuple[int, int], str] = {}
        self._versions: dict[tuple[str, int], int] = {}  # node, chunk -> highest seen on its disk
        self._harmed: dict[int, Media] = {}  # by identity; held, so that it stays their own
        self._planned: set[tuple[int, int]] = set()  # server and handle, by jobs on packs
        # By session and chunk: the nodes that have answered the last write that fanned out.
        self._answered: dict[tuple[int, int], list[str]] = {}
        self._copies: set[int] = set()  # new chunks that were sent to all replicas at once

    def attach(self, taps: Taps) -> None:
        taps.around(Jobs, "hold", self._hold)
        taps.around(DataPath, "_write", self._write)
        taps.around(WriteBatches, "_send", self._batch)
        taps.around(FanOut, "_send", self._fan_out)
        taps.replace(small_copies, "fan_out", partial(self._copy, small_copies.fan_out))
        taps.around(DataPath, "_truncate", self._cut)
        taps.around(DataPath, "_clear", self._cut)  # either may change any byte
        taps.around(DataPath, "_sync", self._sync)
        taps.around(DataPath, "_read", self._read)
        taps.around(DataDir, "remove", self._remove)
        taps.around(Blocks, "_found_damaged", self._damaged)
        for harm in ("wipe", "flip_bit", "spoil", "fail"):
            taps.around(Media, harm, self._harm)

    async def finish(self) -> None:
        """All has been seen while it happened."""

    # -- who and where

    def _harm(self, original: Callable[..., None], media: Media, *args: Any, **named: Any) -> None:
        self._harmed[id(media)] = media
        original(media, *args, **named)

    def _file(self, name: str, handle: int) -> Inode | None:
        """The file of the replica, as that node's index knows it."""
        server = self._stage.cluster.storing[name]
        entry = server.store.index.get(handle)
        media = self._stage.world.disk(name)
        path = "" if entry is None else entry.directory.replica_path(handle)
        return media.inode(path) if path and media.exists(path) else None

    def _life(self, name: str) -> object:
        """The incarnation that lives on a node, None when none does."""
        return self._stage.world.env(name) if self._stage.world.is_alive(name) else None

    # -- changes

    def _write(self, original: Callable[..., Any], data_path: DataPath, request: Request) -> Any:
        message: WriteChunk = request.message
        answer = original(data_path, request)
        if request.connection.peer.role != "client":
            return answer
        if message.create and not message.chain and is_further_node(request.connection.address):
            self._copies.add(message.handle)  # `_copy` does not see that client
        changes = [self._noted(data_path, message, *run) for run in _runs(request)]
        if isinstance(answer, ChunkChanged):
            self._acknowledged(data_path, message, changes)
            return answer
        return self._written(data_path, answer, message, changes)

    async def _fan_out(
        self, original: Callable[..., Any], fan_out: FanOut, location: ChunkLocation, *rest: Any
    ) -> Any:
        """Each replica answers for itself, so the client needs the answers of all."""
        answered = self._answered[fan_out._session.number, location.handle] = []
        failed = await original(fan_out, location, *rest)
        self._stage.reach["saw.failed_fan_out" if failed else "saw.fan_out"] += 1
        if not failed:
            self._check_links(location, tuple(answered))
        return failed

    async def _copy(
        self, original: Callable[..., Any], shared: Any, target: Any, message: WriteChunk, data: Any
    ) -> Any:
        """A copy that fans out and succeeds is durable on every replica."""
        self._copies.add(target.handle)
        links = tuple(f"chunkserver-{replica.server}" for replica in target.replicas)
        lives = tuple(map(self._life, links))
        answer = await original(shared, target, message, data)
        self._stage.reach["saw.fanned_out_copy"] += 1
        change = _Change(message.version, message.offset, bytes(data), links, lives)
        self._changes[target.handle].append(change)
        self._check_change(target.handle, change, synced=True)
        return answer

    async def _batch(
        self, original: Callable[..., Any], batches: WriteBatches, writes: list[Any], *rest: Any
    ) -> Any:
        """A batch that succeeds is durable on every replica of each of its chunks."""
        changes = {}
        for write in writes:
            location, data = write.location, b"".join(write.packet.buffers)
            links = tuple(f"chunkserver-{replica.server}" for replica in location.replicas)
            change = _Change(location.version, 0, data, links, tuple(map(self._life, links)))
            self._changes.setdefault(location.handle, deque(maxlen=KEPT)).append(change)
            changes[location.handle] = change
        is_durable = await original(batches, writes, *rest)
        self._stage.reach["saw.batch" if is_durable else "saw.failed_batch"] += 1
        if is_durable:
            for handle, change in changes.items():
                self._check_change(handle, change, synced=True)
        return is_durable

    def _cut(self, original: Callable[..., Any], data_path: DataPath, request: Request) -> Any:
        answer = original(data_path, request)
        self._noted(data_path, request.message, 0, None)
        return answer

    def _noted(
        self, data_path: DataPath, message: WriteChunk | CutChunk, offset: int, data: bytes | None
    ) -> _Change:
        links = (data_path._env.name, *(address.split(":")[0] for address in message.chain))
        lives = tuple(self._life(name) for name in links)
        change = _Change(message.version, offset, data, links, lives)
        self._changes.setdefault(message.handle, deque(maxlen=KEPT)).append(change)
        return change

    async def _written(
        self,
        data_path: DataPath,
        answer: Coroutine[Any, Any, Any],
        message: WriteChunk,
        changes: list[_Change],
    ) -> Any:
        done = await answer
        self._acknowledged(data_path, message, changes)
        return done

    def _acknowledged(
        self, data_path: DataPath, message: WriteChunk, changes: list[_Change]
    ) -> None:
        self._stage.reach["saw.write_ack"] += 1
        self._stage.reach["saw.told_end"] += message.note > 0
        self._stage.reach["saw.runs_ack"] += len(changes) > 1
        answered = self._answered.get((message.session, message.handle))
        if answered is not None and message.note and not message.chain:
            answered.append(data_path._env.name)
        elif not (message.create and message.handle in self._copies):  # see `_copy`
            self._check_primary(data_path._env.name, message)
            self._check_links(message, changes[0].links)
        for change in changes:
            change.acknowledged = True
            self._check_change(message.handle, change, synced=message.sync)

    def _sync(self, original: Callable[..., Any], data_path: DataPath, request: Request) -> Any:
        answer = original(data_path, request)
        if request.connection.peer.role != "client":
            return answer
        message: SyncChunk = request.message
        due = [c for c in self._changes.get(message.handle, ()) if c.acknowledged]
        return self._synced(answer, message, due)

    async def _synced(
        self, answer: Coroutine[Any, Any, Any], message: SyncChunk, due: list[_Change]
    ) -> Any:
        done = await answer
        self._stage.reach["saw.sync_ack"] += 1
        for change in due:
            if change.version == message.version:
                self._check_change(message.handle, change, synced=True)
        return done

    def _check_primary(self, name: str, message: WriteChunk) -> None:
        first = self._primaries.setdefault((message.handle, message.version), name)
        if first != name:
            text = f"{first} and {name} order chunk {message.handle:x}, version {message.version}"
            self._stage.broken("chunks.primary", text)

    def _check_links(self, message: WriteChunk | ChunkLocation, links: tuple[str, ...]) -> None:
        """The chain has every replica of that version, as the leader's state says."""
        leader = self._stage.cluster.leader()
        found = leader and queries.chunk_by_handle(
            self._stage.cluster.running[leader].tables, message.handle
        )
        if not found or found.version != message.version:
            return
        left_out = [s for s in found.servers if f"chunkserver-{s}" not in links]
        if left_out:
            text = f"chunk {message.handle:x} is acknowledged without servers {left_out}"
            self._stage.broken("chunks.chain", text)

    def _check_change(self, handle: int, change: _Change, *, synced: bool) -> None:
        later = False
        for other in self._changes[handle]:
            if later and other.overlaps(change):
                return
            later = later or other is change
        if not later:  # too long ago to know what came after it
            return
        for name, life in zip(change.links, change.lives, strict=True):
            if life is not None and self._life(name) is life:
                self._check_replica(name, handle, change, synced=synced)

    def _check_replica(self, name: str, handle: int, change: _Change, *, synced: bool) -> None:
        if id(self._stage.world.disk(name)) in self._harmed or change.data is None:
            return
        inode = self._file(name, handle)
        if inode is None and name in change.deleted_on:
            return  # a slow link answers late, and `_remove` has judged the deletion
        if inode is not None and self._version_on_disk(inode) > change.version:
            return  # it has been settled with others since
        self._stage.reach["saw.durable_replica" if synced else "saw.applied_replica"] += 1
        media, where = self._stage.world.disk(name), (change.offset, len(change.data))
        if inode is None or data_at(media, inode, *where, durable=synced) != change.data:
            state = "durable" if synced else "applied"
            end = change.offset + len(change.data)
            text = f"chunk {handle:x} [{change.offset}, {end}) is acknowledged, not {state} on"
            self._stage.broken("chunks.ack", f"{text} {name}")

    # -- versions, reads

    def _version_on_disk(self, inode: Inode) -> int:
        header = self._header(inode)
        return -1 if header is None else header.version

    @staticmethod
    def _header(inode: Inode) -> layout.Header | None:
        content = bytearray(layout.HEADER_BYTES)
        inode.read_into(memoryview(content), 0)
        found = layout.valid_headers(bytes(content))
        return found[0][0] if found else None

    def _read(self, original: Callable[..., Any], data_path: DataPath, request: Request) -> Any:
        answer = original(data_path, request)
        if isinstance(answer, Reply):
            self._check_read(data_path._env.name, request.message)
            return answer
        return self._read_later(data_path._env.name, answer, request.message)

    async def _read_later(
        self, name: str, answer: Coroutine[Any, Any, Reply], message: ReadChunk
    ) -> Reply:
        reply = await answer
        self._check_read(name, message)
        return reply

    def _check_read(self, name: str, message: ReadChunk) -> None:
        self._stage.reach["saw.chunk_read"] += 1
        inode = self._file(name, message.handle)
        header = None if inode is None else self._header(inode)
        if header is None or id(self._stage.world.disk(name)) in self._harmed:
            return
        place = name, message.handle
        if header.version < self._versions.get(place, 0):
            text = f"{name} went back to version {header.version} of chunk {message.handle:x}"
            self._stage.broken("chunks.version", text)
        self._versions[place] = header.version
        if header.version != message.version or header.state is not ReplicaState.SETTLED:
            text = f"{name} reads chunk {message.handle:x} at version {message.version}, has"
            self._stage.broken("chunks.read", f"{text} {header.version}, {header.state.name}")

    def _damaged(self, original: Callable[..., Any], blocks: Blocks, block: int, why: str) -> Any:
        """Blocks are damaged by faults of the disk alone; what a crash tears is recovered."""
        name = current_env.get().name
        if id(self._stage.world.disk(name)) not in self._harmed:
            text = f"block {block} of {blocks._about} is damaged: {why}"
            self._stage.broken("chunks.torn", text)
        return original(blocks, block, why)

    # -- deletions

    def _remove(self, original: Callable[..., None], directory: DataDir, handle: int) -> None:
        self._stage.reach["saw.deletion"] += 1
        name, leader = directory._env.name, self._stage.cluster.leader()
        if self._is_spare(name, directory, handle):
            original(directory, handle)
            return
        self._versions.pop((name, handle), None)
        for change in self._changes.get(handle, ()):
            if change.acknowledged:
                change.deleted_on.add(name)
        if leader and directory._env is self._life(name):
            tables = self._stage.cluster.running[leader].tables
            is_fence = self._is_fence(tables, name, handle)
            if not is_fence:
                self._check_grace(tables, name, handle)
            version = queries.replica_version(tables, handle, int(name.split("-")[1]))
            if version is not None and not is_fence:
                text = f"{name} deletes its replica of chunk {handle:x}, which {leader} refers to"
                self._stage.broken("chunks.deleted", text)
        original(directory, handle)

    def _hold(self, original: Callable[..., None], jobs: Jobs, job: Job, replicas: Any) -> None:
        self._planned.update(replicas)
        original(jobs, job, replicas)

    def _is_fence(self, tables: Tables, name: str, handle: int) -> bool:
        """Whether the replica is one that the first write of a fresh chunk replaces."""
        entry = self._stage.cluster.storing[name].store.index.get(handle)
        is_joining = entry is not None and entry.state is ReplicaState.JOINING
        chunk = queries.chunk_by_handle(tables, handle) if is_joining else None
        return chunk is not None and chunk.fresh

    def _is_spare(self, name: str, directory: DataDir, handle: int) -> bool:
        """Whether the server has a newer replica of the chunk on another disk."""
        entry = self._stage.cluster.storing[name].store.index.get(handle)
        return entry is not None and entry.directory is not directory

    def _clocks_are_wrong(self) -> bool:
        kinds = [strike.kind for strike in self._stage.plan.strikes]
        return any("wall" in kind or "drift" in kind for kind in kinds)

    def _check_grace(self, tables: Tables, name: str, handle: int) -> None:
        """Clocks may disagree, and jump where that is one of the run's faults.

        Unpacking renews a note, while the order for the old replica may be on its way.
        """
        server = int(name.split("-")[1])
        noted_ns = queries.deletion_noted(tables, server, handle)
        is_renewed = (server, handle) in self._planned and not is_of_pack(handle)
        if noted_ns is None or is_renewed or self._clocks_are_wrong():
            return
        self._stage.reach["saw.grace"] += 1
        age_s = (self._stage.world.clock.wall_ns() - noted_ns) / 1e9
        if age_s < self._stage.plan.knobs.deletion_grace_s - CLOCKS_DIFFER_S:
            text = f"{name} deletes its replica of chunk {handle:x} after {age_s:.3f} s"
            self._stage.broken("chunks.grace", text)


def _runs(request: Request) -> list[tuple[int, bytes]]:
    """The offset and the data of each run that the request writes."""
    message, payload = request.message, bytes(request.payload)
    if not message.runs:
        return [(message.offset, payload)]
    found, at = [], 0
    for offset, length in zip(message.runs[::2], message.runs[1::2], strict=True):
        found.append((offset, payload[at : at + length]))
        at += length
    return found
