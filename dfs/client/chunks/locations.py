"""Caches the locations of one open file's chunks, as the masters have returned them.

Also owns what this client has done to the chunks and the masters do not know yet: which fresh ones
it has written, which truncations it has carried out, and how many blocks are allocated. The next
commit reports that (`report`), except the truncations: the masters commit those before the client
writes behind them. It reports as well which blocks overlays have stopped borrowing (`taken`). Every
map that the masters send is corrected by those, since it may be older.

As long as a chunk is fresh, nothing of it was acknowledged, and a write makes the replicas that are
missing. No other replica is ever made by a write: it would hide lost data behind zeros.

A fresh chunk reads as zeros, but its replicas may have what a dead or failed writer has left. The
first commit would show that. So only the writer that has made the chunk changes it, and only until
it fails (`may_have_leftovers`). Any other replaces it first, like a shared one.

So does the writer of a chunk that lacks the key of its file's class, since the file got that class
later (`_lacks_key`). A copy borrows only what has its own key.
"""

from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from itertools import chain

from msgspec.structs import replace

from dfs.client.chunks import overlays
from dfs.client.masters.session import ClientSession
from dfs.client.shared import Shared
from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES, BLOCKS_PER_CHUNK, CHUNK_BYTES
from dfs.messages.common import Done
from dfs.messages.metadata import ChunkLocation, ChunkMap, GetChunks, MoveAway
from dfs.messages.operations import AllocateChunks, DropReplicas, ReplaceChunk
from dfs.rules.chunk import bitmaps
from dfs.rules.levels import ENCRYPTED_REPLICAS
from dfs.rules.namespace.records import Extent, key2, key_number
from dfs.rules.namespace.storage_classes import key_of
from dfs.runtime.lock import Lock

FETCH_CHUNKS = 16  # locations asked for at a time: 1 GiB of file


@dataclass(slots=True)
class _Count:
    """How many of a chunk's blocks are allocated: as the masters know it, and as it is."""

    handle: int
    reported: int
    now: int


Report = tuple[tuple[int, ...], tuple[int, ...]]
Taken = tuple[tuple[int, int, bytes], ...]


class ChunkLocations:
    """The locations of one file's chunks."""

    def __init__(
        self, shared: Shared, inode: int, committed_bytes: int, storage_class: int = 0
    ) -> None:
        self._shared = shared
        self.inode = inode
        self.committed_bytes = committed_bytes  # chunks wholly beyond hold no data
        self.key_class = key_class_of(shared, storage_class)  # its key encrypts new chunks
        self._known: dict[int, ChunkLocation | None] = {}  # None: a hole
        # By index, to be reported:
        self._written: dict[int, int] = {}  # handles of fresh chunks
        self._truncations_done: dict[
            int, tuple[int, int, int]
        ] = {}  # generation, handle and losses
        self._counts: dict[int, _Count] = {}
        self._taken: dict[tuple[int, int], int] = {}  # and by handle: blocks not borrowed any more
        self._cut_off: dict[int, int] = {}  # the same, by a truncation that is done
        self._speculative: set[int] = set()  # chunks with a truncation that may not be committed
        # What was reported to the masters, by handle. Their answers may be from before that.
        self._reported_blocks: dict[
            int, int
        ] = {}  # allocated blocks, while only we change the file
        self._made: dict[int, int] = {}  # by index: a new chunk, during its first changes
        self._filled: set[int] = set()  # no longer fresh
        self._owned: dict[int, int] = {}  # blocks that are no longer borrowed
        self.changes = 0  # raised whenever this client begins or has made a change of a chunk
        self._invalidations = 0  # raised so that answers to earlier requests are ignored
        self._asking = Lock()

    def about(self, index: int) -> str:
        """Name a chunk in a log or an error."""
        return f"{self._shared.env.name}: inode {self.inode} chunk {index}"

    def extra(self, location: ChunkLocation, **more: object) -> dict[str, object]:
        """Return what a log in JSON says along with a message about the chunk."""
        return {"inode": self.inode, "chunk": f"{location.handle:x}", **more}

    def is_current(self, location: ChunkLocation) -> bool:
        """Whether that is still the chunk's location and version. It may have been truncated."""
        known = self._known.get(location.index)
        return known is not None and _identity(known) == _identity(location)

    def is_fresh(self, location: ChunkLocation) -> bool:
        """Whether no write to the chunk was acknowledged, as far as is known here."""
        is_reported = location.handle in self._filled  # the location may be from before
        is_written = self._written.get(location.index) == location.handle
        return location.fresh and not is_reported and not is_written

    def may_have_leftovers(self, location: ChunkLocation) -> bool:
        """Whether the replicas of a fresh chunk may have bytes that must never be read."""
        return self.is_fresh(location) and self._made.get(location.index) != location.handle

    def use_key_of(self, storage_class: int) -> None:
        """The file has that class. None of its changes may be in progress or uncommitted."""
        self.key_class = key_class_of(self._shared, storage_class)
        self.invalidate()

    def _lacks_key(self, location: ChunkLocation) -> bool:
        """Whether the chunk is not encrypted as new data of the file has to be."""
        return key_of(self.key_class) not in (0, key_of(location.key_class))

    def disown(self, index: int) -> None:
        """No change of the chunk is in progress. If it is still fresh, it may have leftovers."""
        self._made.pop(index, None)

    def invalidate(self) -> None:
        """The file has changed elsewhere: ask again."""
        self._shared.leases.granted.revoke(self.inode)
        self._known.clear()
        # The file may have other chunks, with truncations of this generation.
        self._truncations_done.clear()
        self._speculative.clear()
        if not self._counts:  # else the changes are our own
            self._reported_blocks.clear()
        self._invalidations += 1

    # -- truncating

    def truncated(
        self, size_bytes: int, extents: Mapping[bytes, bytes | None] | None = None
    ) -> None:
        """The file has been truncated there; the masters count what is left of the last chunk.

        `extents` are the rows that have changed, where that is known.
        """
        self.committed_bytes = size_bytes
        self._counts = {
            at: count for at, count in self._counts.items() if (at + 1) * CHUNK_BYTES <= size_bytes
        }
        if extents is None:
            self.invalidate()
        else:
            self._extents_changed(extents)
        self._reported_blocks.clear()

    async def learn_all(self, count: int) -> bool:
        """Learn all `count` chunks of the file, if there are few. Whether they are known now."""
        if self._count() != count and self.committed_bytes <= FETCH_CHUNKS * CHUNK_BYTES:
            async with self._asking:
                await self._fetch(0, FETCH_CHUNKS)
        return self._count() == count

    def extents(self, count: int, blocks: int) -> dict[bytes, bytes] | None:
        """Return the file's chunks as rows, for a truncate that is carried out here.

        None unless all `count` chunks are known, which have so many blocks, and none is shared: the
        masters have to know of the copy that is made of a shared one.
        """
        known = [location for location in self._known.values() if location is not None]
        if len(known) != count or any(location.shared for location in known):
            return None
        if sum(location.blocks for location in known) != blocks:
            return None
        return {
            key2(self.inode, at.index): Extent(
                at.handle, at.generation, at.cut_bytes, at.blocks
            ).encode()
            for at in sorted(known, key=lambda location: location.index)
        }

    def are_full(self, indexes: Iterable[int]) -> bool:
        """Whether writes to these chunks, within the file, leave the file's extents as they are."""
        return not self.has_news and all(map(self._is_full, indexes))

    def _is_full(self, index: int) -> bool:
        location = self._known.get(index)
        if location is None or location.shared or location.cut_bytes is not None:
            return False
        if location.bases:
            return False
        length_bytes = min(self.committed_bytes - index * CHUNK_BYTES, CHUNK_BYTES)
        return not self.is_fresh(location) and location.blocks * BLOCK_BYTES >= length_bytes

    def _extents_changed(self, rows: Mapping[bytes, bytes | None]) -> None:
        self._shared.leases.granted.revoke(self.inode)
        self._invalidations += 1
        for row_key, value in rows.items():
            index = key_number(row_key, 8)
            self._truncations_done.pop(index, None)  # the chunk is gone, or has a new truncation
            location = self._known[index]
            if value is None or location is None:
                self._known[index] = None
                continue
            now = Extent.decode(value)
            self._speculative.add(index)
            self._known[index] = replace(
                location, generation=now.generation, cut_bytes=now.cut_bytes, blocks=now.blocks
            )

    async def committed(self, location: ChunkLocation) -> ChunkLocation:
        """Return the chunk as the masters have it, who know of every truncation."""
        async with self._asking:
            if location.index in self._speculative:
                await self._fetch(location.index, 1)
            return self._known.get(location.index) or location

    def _count(self) -> int:
        return sum(location is not None for location in self._known.values())

    # -- finding and replacing chunks

    def known(self, index: int) -> ChunkLocation | None:
        """Return the chunk's location; None for a hole, or if the masters have to be asked."""
        return self._known.get(index)

    async def for_read(self, index: int) -> ChunkLocation | None:
        """Return the chunk's location; None for a hole."""
        if index not in self._known:
            async with self._asking:
                if index not in self._known:
                    await self._fetch(index, FETCH_CHUNKS)
        return self._known[index]

    async def probably_borrowed(self, index: int) -> int:
        """Return the blocks that the chunk probably borrows when it is written next."""
        location = self.known(index)
        if location is None and index * CHUNK_BYTES < self.committed_bytes:
            with suppress(Failure):  # the `ChunkWriter` asks again, and decides what that means
                location = await self.for_read(index)
        if location is None:
            return 0
        return bitmaps.ALL_BLOCKS if location.shared else overlays.borrowed(location)

    async def for_write(self, index: int) -> ChunkLocation:
        """Return the chunk's location. Allocates a chunk where there is none. Raises Failure."""
        self.changes += 1
        location = self._known.get(index)
        if location is not None:
            return location
        async with self._asking:
            if index not in self._known and index * CHUNK_BYTES < self.committed_bytes:
                await self._fetch(index, 1)
            return self._known.get(index) or await self._allocate(index)

    async def allocate_first(self) -> ChunkLocation | None:
        """Give a file without chunks its first one. None if that needs the masters."""
        self.changes += 1
        async with self._asking:
            if self._count():
                return None
            return await self._allocate_here(0, self._shared.servers.to_avoid())

    async def refetch(self, old: ChunkLocation) -> bool:
        """Ask the masters again where the chunk is; whether its location has changed."""
        async with self._asking:
            if self.is_current(old):
                await self._fetch(old.index, 1)
        return not self.is_current(old)

    async def drop(self, old: ChunkLocation, failed: tuple[int, ...]) -> bool:
        """Have failed servers taken out of the chunk's replicas; whether its location has changed.

        The masters change nothing when too few replicas would be left.
        """
        operation = DropReplicas(self.inode, old.index, old.handle, old.version, failed)
        invalidations = self._invalidations
        answer = await self._shared.sessions.perform(operation)
        if (
            invalidations != self._invalidations
        ):  # a snapshot may have frozen the chunk since that answer
            return await self.refetch(old)
        if self.is_current(old):
            self.take_answer(answer, old.index, 1)
        return not self.is_current(old)

    async def move_away(self, old: ChunkLocation, full: tuple[int, ...]) -> None:
        """Have the chunk's replicas on full servers replaced by others. ENOSPC without space."""
        await self._shared.sessions.commits.drained()  # or they may not know the chunk yet
        await self._shared.leader.call(MoveAway(old.handle, full), Done)

    async def change(self, operation: ReplaceChunk, session: ClientSession) -> None:
        """Have the masters replace a chunk of the file by another one."""
        async with self._asking:
            answer = await self._shared.sessions.perform(operation, session=session)
            self.changes += 1
            self.take_answer(answer, operation.index, 1)
            self._made[operation.index] = operation.handle

    async def _fetch(self, index: int, count: int) -> None:
        invalidations = -1
        while invalidations != self._invalidations:
            invalidations = self._invalidations
            await self._shared.sessions.commits.drained()  # or the masters lack what was done here
            answer = await self._shared.leader.call(GetChunks(self.inode, index, count), ChunkMap)
        self.take_answer(answer, index, count)

    async def _allocate(self, index: int) -> ChunkLocation:
        avoid = self._shared.servers.to_avoid()
        if location := await self._allocate_here(index, avoid):
            return location
        if not self._knows_all():  # the answer does not say whether the chunk is new
            await self._fetch(index, 1)
            if location := self._known[index]:
                return location
        operation = AllocateChunks(self.inode, index, 1, avoid, key_class=self.key_class)
        self.take_answer(await self._shared.sessions.perform(operation), index, 1)
        location = self._known[index]
        if location is None:
            raise Failure(Code.BAD_MESSAGE, f"inode {self.inode}: chunk {index} was not allocated")
        self._made[index] = location.handle
        return location

    def _knows_all(self) -> bool:
        leases = self._shared.leases
        return leases.owns(self.inode) and leases.count_extents(self.inode) == self._count()

    async def _allocate_here(self, index: int, avoid: tuple[int, ...]) -> ChunkLocation | None:
        """Use a preallocated chunk, without asking. None where the masters have to do it:
        also when not all other chunks of the file are known."""
        others = self._count()
        reserved = self._shared.places.take(avoid, self.key_class)
        if reserved is None:
            return None
        servers = tuple(replica.server for replica in reserved.replicas)
        operation = AllocateChunks(
            self.inode, index, 1, (), (servers,), reserved.wanted, reserved.handle, self.key_class
        )
        if not await self._shared.local.allocate(operation, others):
            return None
        location = ChunkLocation(
            index,
            reserved.handle,
            1,
            0,
            reserved.replicas,
            fresh=True,
            has_key=self.key_class > 0,
            token=reserved.token,
            key_class=self.key_class,
            key_digest=reserved.key_digest(self.key_class),
        )
        self._known[index] = location
        self._made[index] = location.handle
        return location

    def take_answer(self, answer: object, first: int, count: int) -> None:
        """Learn a range of chunks from the masters' answer, which may be older than our reports.

        A truncation that was carried out here is not pending any more, unless the replicas have
        lost data since: it may be lost too, and is carried out again.
        """
        assert isinstance(answer, ChunkMap)
        self._known.update(dict.fromkeys(range(first, first + count)))
        self._speculative.difference_update(range(first, first + count))
        for chunk in answer.chunks:
            if not first <= chunk.index < first + count:
                continue
            done = self._truncations_done.get(chunk.index)
            is_truncated = done == (chunk.generation, chunk.handle, chunk.losses)
            if done is not None and not is_truncated:
                del self._truncations_done[chunk.index]
            self._known[chunk.index] = replace(
                self._corrected(chunk, is_truncated=is_truncated) if chunk.bases else chunk,
                cut_bytes=None if is_truncated else chunk.cut_bytes,
                fresh=chunk.fresh and chunk.handle not in self._filled,
                blocks=self._reported_blocks.get(chunk.handle, chunk.blocks),
                shared=chunk.shared or self._lacks_key(chunk),
            )

    def _corrected(self, overlay: ChunkLocation, *, is_truncated: bool) -> ChunkLocation:
        """Return the location without the blocks that this client knows not to be borrowed."""
        blocks = self._owned.get(overlay.handle, 0)
        blocks |= self._taken.get((overlay.index, overlay.handle), 0)
        if is_truncated and overlay.cut_bytes is not None:
            blocks |= bitmaps.cut_off(overlay.cut_bytes)
        return overlays.without(overlay, blocks)

    # -- what this client has done to the chunks

    def truncation_done(self, old: ChunkLocation) -> ChunkLocation:
        """The pending truncation has been carried out on every replica."""
        self.changes += 1
        done = self._truncations_done[old.index] = old.generation, old.handle, old.losses
        gone = self._cut_off[old.index] = bitmaps.cut_off(old.cut_bytes or 0) if old.bases else 0
        known = self._known.get(old.index)  # perhaps in another version by now
        if known is not None and done == (known.generation, known.handle, known.losses):
            self._known[old.index] = replace(overlays.without(known, gone), cut_bytes=None)
        return replace(overlays.without(old, gone), cut_bytes=None)

    @property
    def truncations_done(self) -> tuple[int, ...]:
        """Finished truncations that the masters consider pending: pairs of index, generation."""
        truncations = (
            (at, generation) for at, (generation, *_) in sorted(self._truncations_done.items())
        )
        return tuple(chain(*truncations))

    def truncations_reported(self, truncations: tuple[int, ...]) -> None:
        """The masters have committed that these are done."""
        for index, generation in zip(truncations[::2], truncations[1::2], strict=True):
            if self._truncations_done.get(index, (-1,))[0] == generation:
                _, handle, _ = self._truncations_done.pop(index)
                if gone := self._cut_off.pop(index, 0):
                    self._owned[handle] = self._owned.get(handle, 0) | gone

    def took(self, overlay: ChunkLocation, blocks: int) -> None:
        """These borrowed blocks are whole and durable on the overlay's replicas now."""
        at = overlay.index, overlay.handle
        self._taken[at] = self._taken.get(at, 0) | blocks
        known = self._known.get(overlay.index)
        if known is not None and known.handle == overlay.handle:
            self._known[overlay.index] = overlays.without(known, blocks)

    @property
    def taken(self) -> Taken:
        """The `taken` of the next `CommitWrite`."""
        return tuple((*at, bitmaps.encode(blocks)) for at, blocks in sorted(self._taken.items()))

    def taken_reported(self, taken: Taken) -> None:
        """The masters know that now."""
        for index, handle, bitmap in taken:
            blocks = bitmaps.decode(bitmap)
            self._owned[handle] = self._owned.get(handle, 0) | blocks
            if left := self._taken.pop((index, handle), 0) & ~blocks:
                self._taken[index, handle] = left

    def forget_taken(self) -> None:
        """Their commit has failed for good. The blocks are borrowed again, as for other clients."""
        if self._taken:
            self._taken.clear()
            self.invalidate()

    def forget_written(self) -> None:
        """Their commit has failed for good. The chunks are fresh again, as for other clients."""
        for index in self._written:
            self._counts.pop(index, None)
            self.disown(index)
        self._written.clear()

    @property
    def needs_commit(self) -> bool:
        """Whether the masters lack more about the chunks than their numbers of blocks."""
        return bool(self._written or self._truncations_done or self._taken)

    @property
    def has_news(self) -> bool:
        """Whether the next commit has anything to report about chunks."""
        return bool(self._taken) or any(self.report())

    def changed(self, location: ChunkLocation, blocks: int, *, clears: bool = False) -> None:
        """A change of the chunk was acknowledged; so many of its blocks are allocated now.

        Answers may arrive in another order than they were given in. So only a change that `clears`
        can make the blocks fewer.
        """
        self.changes += 1
        index, handle, blocks = location.index, location.handle, min(blocks, BLOCKS_PER_CHUNK)
        if location.fresh:
            self._written[index] = handle
        count = self._counts.get(index)
        if count is None or count.handle != handle:
            known, before = (
                self._known.get(index),
                self._reported_blocks.get(handle, location.blocks),
            )
            if known is not None and known.handle == handle:
                before = known.blocks
            count = self._counts[index] = _Count(
                handle, before, self._reported_blocks.get(handle, 0)
            )
        count.now = blocks if clears else max(blocks, count.now)

    def report(self) -> Report:
        """Return the `written` and `blocks` of the next `CommitWrite`."""
        counts = sorted(self._counts.items())
        blocks = [
            (at, count.now, count.reported) for at, count in counts if count.now != count.reported
        ]
        written = sorted(self._written.items())
        return tuple(chain(*written)), tuple(chain(*blocks))

    def reported(self, report: Report) -> None:
        """The masters know that now."""
        written, blocks = report
        for index, handle in zip(written[::2], written[1::2], strict=True):
            if self._written.get(index) == handle:
                del self._written[index]
            self._filled.add(handle)
            self._correct(index, handle, fresh=False)
        for index, now in zip(blocks[::3], blocks[1::3], strict=True):
            count = self._counts.get(index)
            if count is not None:
                count.reported = self._reported_blocks[count.handle] = now
                self._correct(index, count.handle, blocks=now)
        self._counts = {
            at: count for at, count in self._counts.items() if count.now != count.reported
        }

    def _correct(self, index: int, handle: int, **changes: object) -> None:
        location = self._known.get(index)
        if location is not None and location.handle == handle:
            self._known[index] = replace(location, **changes)


def key_class_of(shared: Shared, storage_class: int) -> int:
    """Return the class if its key encrypts replicas, and else 0."""
    has_key = key_of(storage_class) and shared.sessions.level >= ENCRYPTED_REPLICAS
    return storage_class if has_key else 0


def _identity(location: ChunkLocation) -> tuple[object, ...]:
    where = location.replicas, location.recipe, *(_identity(one.base) for one in location.bases)
    return location.handle, location.version, location.generation, *where
