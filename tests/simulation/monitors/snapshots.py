"""The replicas of snapshots: durable before a snapshot is shown, and never changed afterwards.

Only the bytes count that a snapshot's files can read, and of those the first blocks of each chunk.
A disk that a fault has harmed is passed over. This monitor also tells the steps of a taking to
whoever waits for them (`Stage.taking`).
"""

from collections.abc import Awaitable, Callable, Iterator
from typing import Any

from chunkserver.data_path import DataPath
from chunkserver.disk.entries import ReplicaEntry
from chunkserver.disk.store import Store
from dfs.layout import BLOCK_BYTES, CHUNK_BYTES
from dfs.messages.chunks import ReplicaState
from dfs.rules.chunk.handles import UNPACKED_GENERATION
from dfs.rules.namespace.records import Extent, Inode, key, key_number
from dfs.rules.namespace.tables import CONTENTS, EXTENTS, INODES, Tables
from master.history.snapshots.taking import Servers, Taking
from master.state import queries, snapshots
from master.state.records import Chunk
from master.state.snapshots.past import AsOf
from tests.simulation.replica_files import data_at
from tests.simulation.stage import Stage
from tests.simulation.taps import Taps
from tests.simulation.world.disk import Media
from tests.simulation.world.inode import PAGE_BYTES

WATCHED_BYTES = 3 * BLOCK_BYTES
_ZERO_PAGE = bytes(PAGE_BYTES)


class SnapshotMonitor:
    """Compares replicas whenever they serve or are written to."""

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        # By `_form`, and by a snapshot's number and token and a file's length: its bytes.
        self._frozen: dict[tuple[int, bool], dict[tuple[int, int, int], bytes]] = {}
        self._harmed: dict[int, Media] = {}  # by identity

    def attach(self, taps: Taps) -> None:
        taps.around(Taking, "_while_paused", self._pause)
        taps.around(Taking, "_make_durable", self._make_durable)
        taps.around(DataPath, "_with_version", self._serve)
        for change in ("write_parts", "clear", "truncate"):
            taps.around(Store, change, self._change)
        taps.around(Store, "write_at_once", self._change_at_once)
        for harm in ("wipe", "flip_bit", "spoil", "fail"):
            taps.around(Media, harm, self._harm)

    async def finish(self) -> None:
        """All has been seen while it happened."""

    def _harm(self, original: Callable[..., None], media: Media, *args: Any, **named: Any) -> None:
        self._harmed[id(media)] = media
        original(media, *args, **named)

    # -- taking

    async def _pause(self, original: Callable[..., Awaitable[Any]], *arguments: Any) -> Any:
        self._stage.taking["pause"].notify_all()
        return await original(*arguments)

    async def _make_durable(
        self, original: Callable[..., Awaitable[str]], taking: Taking, number: int, servers: Servers
    ) -> str:
        self._stage.taking["sync"].notify_all()
        why = await original(taking, number, servers)
        record = snapshots.by_number(taking._tables, number)
        if not why and record is not None:
            for chunk, length in _chunks(taking._tables, number):
                for server in chunk.servers:
                    if server in servers:
                        self._freeze(record, chunk, length, f"chunkserver-{server}")
            self._stage.taking["show"].notify_all()
        return why

    def _freeze(self, record: snapshots.Record, chunk: Chunk, length: int, name: str) -> None:
        entry = self._stage.cluster.storing[name].store.index.get(chunk.handle)
        if entry is None or (entry.version, entry.state) != (chunk.version, ReplicaState.SETTLED):
            return
        found = self._bytes(name, entry, length)
        if found is None:
            return
        about = f"chunk {chunk.handle:x} of snapshot {record.number}"
        if found != self._bytes(name, entry, length, durable=True):
            self._stage.broken("snapshots.durable", f"{about} is not synced on {name}")
        known = self._frozen.setdefault(_form(entry), {})
        if known.setdefault((record.number, record.token, length), found) != found:
            self._stage.broken("snapshots.equal", f"{about} differs on {name}")
        self._stage.reach["saw.frozen_replica"] += 1

    # -- afterwards

    def _serve(
        self, original: Callable[..., ReplicaEntry], data_path: DataPath, *arguments: int
    ) -> ReplicaEntry:
        entry = original(data_path, *arguments)
        self._compare(data_path._env.name, entry)
        return entry

    async def _change(
        self,
        original: Callable[..., Awaitable[Any]],
        store: Store,
        entry: ReplicaEntry,
        *arguments: Any,
    ) -> Any:
        answer = await original(store, entry, *arguments)
        if entry.state is ReplicaState.SETTLED:
            self._compare(store._env.name, entry)
        return answer

    def _change_at_once(
        self, original: Callable[..., bool], store: Store, entry: ReplicaEntry, *arguments: Any
    ) -> bool:
        is_written = original(store, entry, *arguments)
        if is_written:
            self._compare(store._env.name, entry)
        return is_written

    def _compare(self, name: str, entry: ReplicaEntry) -> None:
        for (number, token, _), frozen in self._frozen.get(_form(entry), {}).items():
            found = self._bytes(name, entry, len(frozen))
            if found not in (None, frozen) and self._is_current(number, token, entry):
                text = f"chunk {entry.handle:x} of snapshot {number} has changed on {name}"
                self._stage.broken("snapshots.frozen", text)

    def _is_current(self, number: int, token: int, entry: ReplicaEntry) -> bool:
        """Whether the snapshot is shown, and its readers are sent to that version."""
        cluster = self._stage.cluster
        if not cluster.leader():
            return False
        record = snapshots.by_number(cluster.leading().tables, number)
        chunk = queries.chunk_by_handle(cluster.leading().tables, entry.handle)
        is_shown = record is not None and record.shown and record.token == token
        return is_shown and chunk is not None and chunk.version == entry.version

    def _bytes(
        self, name: str, entry: ReplicaEntry, length: int, *, durable: bool = False
    ) -> bytes | None:
        media, path = self._stage.world.disk(name), entry.directory.replica_path(entry.handle)
        if id(media) in self._harmed or not media.exists(path):
            return None
        return data_at(media, media.inode(path), 0, length, durable=durable)


def _form(entry: ReplicaEntry) -> tuple[int, bool]:
    """An overlay that was packed and unpacked has other replicas, with its borrowed blocks."""
    return entry.handle, entry.generation >= UNPACKED_GENERATION


def _chunks(tables: Tables, number: int) -> Iterator[tuple[Chunk, int]]:
    """Yield the chunks of a snapshot's files, and how many bytes of each are watched."""
    then, record = AsOf(tables, number), snapshots.by_number(tables, number)
    assert record is not None
    for row_key, value in list(then.scan(EXTENTS)):
        inode, extent = key_number(row_key), Extent.decode(value)
        row, chunk = then.get(INODES, key(inode)), queries.chunk_by_handle(tables, extent.handle)
        if row is None or not Inode.links_of(row) or then.get(CONTENTS, key(inode)) is not None:
            continue
        length = Inode.decode(inode, row).size_bytes - key_number(row_key, 8) * CHUNK_BYTES
        cut = WATCHED_BYTES if extent.cut_bytes is None else extent.cut_bytes
        if chunk and not chunk.fresh and chunk.handle < record.frontier and length > 0:
            yield chunk, min(length, cut, WATCHED_BYTES)
