"""A new form of a chunk or pack is safe before the old one goes.

packs.durable    what is committed is synced on every server; a body has its digest and its label
packs.redundant  a new body has all its copies or pieces, each on another machine
packs.degraded   no new chunk uses an older pack of which the leader knows a server to be away
packs.secret     the items of a class with a key are encrypted, and no two packs have one salt
packs.source     only a frozen chunk with extents and without a deferred size is packed
packs.items      a pack has every item that a chunk uses
packs.replicas   a packed chunk has no map and no replicas, lacks none, and keeps its losses

The first four look at the disks when the leader proposes a commit. A disk that a fault has harmed
is passed over. The others look at every master's state as it changes.
"""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from chunkserver.disk import format as layout
from dfs.messages.chunks import ReplicaState
from dfs.messages.packs import Body, PackedChunk, Place
from dfs.rules.chunk import bodies, item_sets, segments
from dfs.rules.chunk.checksums import checksum
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.tables import Tables
from master.packs.jobs import Job, Jobs
from master.state import queries, snapshots
from master.state.files import deferred_sizes
from master.state.packs import pack_rows, packing, storage_classes
from master.state.packs.pack_commands import CommitPacked, CommitUnpacked, ReplaceBody, ReplacePiece
from master.state.records import Chunk
from master.state.transaction import Transaction
from tests.simulation.monitors.snapshots import WATCHED_BYTES, SnapshotMonitor
from tests.simulation.replica_files import data_at
from tests.simulation.stage import Stage
from tests.simulation.taps import Taps
from tests.simulation.world.disk import Media


class PackMonitor(SnapshotMonitor):
    """See the module."""

    def __init__(self, stage: Stage) -> None:
        super().__init__(stage)
        self._salts: dict[bytes, int] = {}  # and their packs

    def attach(self, taps: Taps) -> None:
        taps.around(Jobs, "commit", self._commit)
        taps.around(Jobs, "propose", self._propose)
        taps.replace(packing, "take_recipe", partial(self._take_recipe, packing.take_recipe))
        taps.replace(pack_rows, "put", partial(self._put, pack_rows.put))
        for harm in ("wipe", "flip_bit", "spoil", "fail"):
            taps.around(Media, harm, self._harm)

    # -- commits

    def _commit(self, original: Callable[..., Any], jobs: Jobs, job: Job, command: Any) -> Any:
        """This is before the delay of a slow job, which the real leader does not have here."""
        if isinstance(command, CommitPacked):
            self._check_older(jobs, command)
        return original(jobs, job, command)

    def _propose(self, original: Callable[..., Awaitable[Any]], jobs: Jobs, command: Any) -> Any:
        tables = jobs._tables
        if isinstance(command, CommitPacked) and command.chunks:
            for new in command.bodies:
                if pack_rows.find(tables, new.place.body.pack) is None:
                    data = self._check_body(new.place)
                    self._check_secret(tables, command.storage_class, new.place.body, data)
        elif isinstance(command, ReplaceBody):
            self._check_body(command.new.place)
        elif isinstance(command, ReplacePiece):
            pack = pack_rows.find(tables, command.pack)
            if pack is not None and command.old in pack.body.handles:
                piece = pack.body.handles.index(command.old)
                self._part(pack.body, piece, command.server, command.handle)
        elif isinstance(command, CommitUnpacked):
            self._check_unpacked(command)
        if isinstance(command, CommitPacked | ReplaceBody | ReplacePiece | CommitUnpacked):
            self._stage.reach[f"saw.{type(command).__name__}"] += 1
        return original(jobs, command)

    def _check_unpacked(self, command: CommitUnpacked) -> None:
        for name in (f"chunkserver-{server}" for server in command.servers):
            entry = self._stage.cluster.storing[name].store.index.get(command.handle)
            if entry is not None and entry.version == command.version:
                about = name, entry, min(entry.length_bytes, WATCHED_BYTES)
                if (found := self._bytes(*about)) is None:
                    continue
                file = self._stage.world.disk(name).inode(
                    entry.directory.replica_path(entry.handle)
                )
                headers = layout.valid_headers(file._stable_pages.get(0, b""))
                is_settled = headers and headers[0][0].state is ReplicaState.SETTLED
                if not is_settled or found != self._bytes(*about, durable=True):
                    text = f"unpacked chunk {command.handle:x} is not synced on {name}"
                    self._stage.broken("packs.durable", text)

    def _check_body(self, place: Place) -> bytes | None:
        """Returns its bytes, if they are known."""
        body = place.body
        if body.bucket:
            objects = {k.rpartition("/")[2]: v for k, v in self._stage.outside.objects.items()}
            data, label = (objects.get(f"{body.number:016x}{end}", b"") for end in ("", ".label"))
            self._stage.reach["saw.outside_body"] += 1
            return self._must_be_sealed(body, 0, data + label, "the bucket")
        servers = {replica.server for replicas in place.replicas for replica in replicas}
        machines = {self._stage.plan.knobs.machine_of(server) or server for server in servers}
        if len(machines) < (body.k + body.m if body.m else self._stage.plan.knobs.chunk_replicas):
            self._stage.broken("packs.redundant", f"{body} is only on servers {sorted(servers)}")
        self._stage.reach["saw.coded_body" if body.m else "saw.replicated_body"] += 1
        parts = [
            self._part(body, piece, replica.server, body.handles[piece])
            for piece, replicas in enumerate(place.replicas)
            for replica in replicas
        ][: body.k]
        return None if None in parts else b"".join(parts)[: body.length_bytes]

    def _part(self, body: Body, piece: int, server: int, handle: int) -> bytes | None:
        name = f"chunkserver-{server}"
        media = self._stage.world.disk(name)
        if id(media) in self._harmed:
            return None
        paths = [p for p in media.files("/") if p.endswith(f"{handle:016x}") and "/replicas/" in p]
        length = body.piece_bytes + bodies.LABEL_BYTES
        data = data_at(media, media.inode(paths[0]), 0, length, durable=True) if paths else b""
        return self._must_be_sealed(body, piece, data, name)

    def _must_be_sealed(self, body: Body, piece: int, stored: bytes, where: str) -> bytes:
        data, label = stored[: body.piece_bytes], stored[body.piece_bytes :]
        if checksum(data) != body.digests[piece] or label != bodies.label(body, piece):
            text = f"piece {piece} of body {body.number:x} is not synced and sealed on {where}"
            self._stage.broken("packs.durable", text)
        return data

    def _check_older(self, jobs: Jobs, command: CommitPacked) -> None:
        new = [one.place.body.pack for one in command.bodies]
        for number in (n for chunk in command.chunks for n, _ in chunk.uses if n not in new):
            self._stage.reach["saw.deduplicated"] += 1
            pack = pack_rows.find(jobs._tables, number)
            for servers in pack_rows.servers_of(jobs._tables, pack.body) if pack else ():
                if away := [s for s in servers if not jobs._chunkservers.connected(s)]:
                    self._stage.broken("packs.degraded", f"pack {number:x} lacks servers {away}")

    def _check_secret(self, tables: Tables, number: int, body: Body, data: bytes | None) -> None:
        one = storage_classes.find(tables, number)
        if data is None or one is None or not one.key:
            return
        index = bodies.Index(body.pack, data)
        if self._salts.setdefault(index.salt, body.pack) != body.pack:
            self._stage.broken("packs.secret", f"pack {body.pack:x} has the salt of another")
        [key] = [text for path, text in self._stage.cluster.files.items() if path.endswith(".key")]
        self._stage.reach["saw.encrypted_body"] += 1
        try:
            item = data[: index.offsets[1]]
            aes = AESGCM(segments._derived(bytes.fromhex(key.decode()), b"pack" + index.salt))
            aes.decrypt(index.numbers[0].to_bytes(12, "big"), item, None)
        except InvalidTag:
            if not any(s.kind == "bad_memory_in_job" for s in self._stage.plan.strikes):
                self._stage.broken("packs.secret", f"pack {body.pack:x} is not encrypted")

    # -- states

    def _take_recipe(
        self,
        original: Callable[..., None],
        transaction: Transaction,
        chunk: Chunk,
        storage_class: int,
        packed: PackedChunk,
    ) -> None:
        tables, about, losses = transaction.tables, f"chunk {chunk.handle:x}", chunk.losses
        inode = find_inode(tables, chunk.inode)
        is_end = inode is not None and deferred_sizes.end_chunk(inode.size_bytes) == chunk.index
        for is_wrong, why in (
            (chunk.handle >= snapshots.catalog(tables).frontier, "is not frozen"),
            (not chunk.references, "has no extents"),
            (chunk.version != packed.version, "has changed since it was read"),
            (is_end and deferred_sizes.find(tables, chunk.inode), "has a deferred size"),
        ):
            if is_wrong:
                self._stage.broken("packs.source", f"{about} is packed, and {why}")
        self._stage.reach["saw.packed_overlay" if chunk.bases else "saw.packed_chunk"] += 1
        original(transaction, chunk, storage_class, packed)
        for number, _ in packed.uses:
            self._check_items(tables, pack_rows.find(tables, number))
        now = queries.chunk_by_handle(tables, chunk.handle)
        is_bare = not (now.servers or now.bases or now.redundancy.lacks(0))
        if not is_bare or now.losses != losses or now.version <= packed.version:
            self._stage.broken("packs.replicas", f"{about} is packed as {now}")

    def _put(self, original: Callable[..., None], tables: Tables, pack: pack_rows.Pack) -> None:
        before = pack_rows.find(tables, pack.number)
        original(tables, pack)
        if before is not None and before.items != pack.items:
            self._check_items(tables, pack)

    def _check_items(self, tables: Tables, pack: pack_rows.Pack) -> None:
        for handle, items in pack_rows.users(tables, pack.number):
            if items & ~item_sets.decode(pack.items):
                text = f"pack {pack.number:x} lacks an item that chunk {handle:x} uses"
                self._stage.broken("packs.items", text)
