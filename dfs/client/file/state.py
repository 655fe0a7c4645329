"""One inode that is open on this client, for all its handles: reading, syncing, and its end.

`dfs.client.file.data_cache` has what the file is, `dfs.client.file.modification` how it changes.
This module adds the file's lifecycle: it stays until the last handle is closed and everything is
written, or until the session ends. That takes along what was not written, unless the client is a
mount: then the journal has it, and the handles move to a successor (J8).
"""

import errno
import math
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, AsyncExitStack, nullcontext
from functools import partial
from typing import Protocol, Self

import trio

from dfs.client.chunks.holes import chunks_with_data, seek, seek_in_chunks
from dfs.client.file.data_versions import History
from dfs.client.file.inline_data import Fallocate
from dfs.client.file.lease import FileLease
from dfs.client.file.modification import ChangingFile
from dfs.client.file.reader import ReadAhead
from dfs.client.lanes.settled_file import SettledFile
from dfs.client.masters.session import expired
from dfs.client.prefetch.first_read import FirstRead
from dfs.client.replay.journal import Change
from dfs.client.rows.file_users import FileUser
from dfs.client.shared import BUFFERED_S, Shared
from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES, CHUNK_BYTES, CONTENTS_MAX_BYTES, FILE_MAX_BYTES
from dfs.messages.chunks import Clearing
from dfs.messages.common import Attributes, Credentials
from dfs.messages.credentials import ALLOCATED_PER_BYTE
from dfs.messages.metadata import Numbered
from dfs.messages.operations import CloneChunks, CommitWrite
from dfs.messages.rows import Changing
from dfs.rules.namespace.cloning import CHUNKS_AT_ONCE
from dfs.rules.namespace.snapshot_inodes import is_history
from dfs.runtime.network import Buffer
from dfs.runtime.shielding import run_shielded

AGAIN_S = 1.0  # until a closed file is tried again that could not be committed
READ_ROUNDS = 6  # of a file that is truncated again and again


class Handle(Protocol):
    """An `OpenFile`, as its file sees it."""

    attributes: Attributes
    caller: Credentials
    writes: bool

    def move_to(self, state: FileState) -> None: ...


class FileState(ChangingFile):
    """One inode open here. `on_released` is called when its last handle is gone and all written."""

    def __init__(
        self,
        shared: Shared,
        attributes: Attributes,
        history: History,
        on_released: Callable[[FileState], None],
        *,
        created: bool = False,
    ) -> None:
        super().__init__(shared, attributes, history, created=created)
        self._on_released = on_released
        self.handles = 0  # the last one is kept until its data is written
        self.open_handles: dict[Handle, None] = {}  # that programs have not closed
        self.first_read: FirstRead | None = None
        self._read_bytes = 0

    def new_lease(self, caller: Credentials) -> FileLease:
        """For a handle. If the file kept it, only the garbage collector could free the two."""
        return FileLease(self.shared, self, caller)

    def pending_times(self) -> Change | None:
        """Return the mtime of uncommitted writes, as an entry of the journal."""
        if self.is_clean:
            return None
        commit = CommitWrite(self.inode, 0, self.writes.caller, mtime_ns=self.writes.mtime_ns)
        return Change(Numbered(0, commit), ())

    def note_closed(self) -> None:
        """A program has closed a descriptor through which it could write."""
        self.history.closed_at = self.shared.note_made()

    def is_in_shard_of(self, other: FileState) -> bool:
        return self.shared is other.shared

    async def read(self, ahead: ReadAhead, offset: int, length_bytes: int) -> bytes | memoryview:
        """See `OpenFile.read`.

        Holes are filled up to the size that the file had before. If it was truncated meanwhile,
        there would be zeros that nobody has written: then it is read again.
        """
        if self.first_read and self.first_read.is_pending:
            await self.first_read.wait(self.look_at_once() or await self.look(), offset)
        for _ in range(READ_ROUNDS):
            row = self.look_at_once() or await self.look()
            size_bytes = max(row.size_bytes, self.writes.end)
            invalidations = self.invalidations
            self.must_not_be_lost()
            data = await self._read(
                ahead, offset, min(offset + length_bytes, size_bytes), size_bytes
            )
            if len(data) and self.look_at_once() is None:
                await self.look()
            if invalidations == self.invalidations:
                break
        self.must_not_be_lost()  # the data may lack what was written last
        self._read_bytes += len(data)
        self.shared.meter.read_bytes += len(data)
        return data

    def read_at_once(self, ahead: ReadAhead, offset: int, length_bytes: int) -> Buffer | None:
        """See `OpenFile.read_at_once`."""
        row = self.look_at_once()
        if row is None or offset >= row.size_bytes or not self.writes.is_clean:
            return None
        if self.first_read and self.first_read.is_pending and not self.first_read.at_once():
            return None
        stop = min(offset + length_bytes, row.size_bytes)
        data: Buffer | None
        if row.size_bytes <= CONTENTS_MAX_BYTES and (small := self.small.load_at_once()):
            data = small[offset:stop].ljust(stop - offset, b"\0")
        else:
            data = self.reader.read_at_once(ahead, offset, stop, row.size_bytes)
        if data is None or not self.shared.leases.valid():  # this process may have stood still
            return None
        self._read_bytes += len(data)
        self.shared.meter.read_bytes += len(data)
        return data

    def settled(self, ahead: ReadAhead) -> SettledFile | None:
        """See `OpenFile.settled`."""
        if self.reader.is_local or self.lost is not None or not self.writes.is_clean:
            return None
        row = self.look_at_once()
        if row is None or self.shared.leases.writes.is_writing(self.inode):
            return None
        self.small.doubt(self.errors.count)
        return SettledFile(
            self.shared,
            self.locations,
            self.reader,
            ahead,
            row.size_bytes,
            self.small.is_in_chunks,
            self._count_read,
        )

    def _count_read(self, length_bytes: int) -> None:
        self._read_bytes += length_bytes

    async def _read(
        self, ahead: ReadAhead, start: int, stop: int, size_bytes: int
    ) -> bytes | memoryview:
        if stop <= start:
            return b""
        small = await self.load_small()
        if small is not None:
            return small[start:stop].ljust(stop - start, b"\0")
        data = await self.reader.read(ahead, start, stop, size_bytes)
        return memoryview(data) if isinstance(data, bytearray) else data

    def steps_of_clearing(
        self, start: int, stop: int, clearing: Clearing
    ) -> Iterator[tuple[int, int]]:
        """Divide a range under a rate limit, since recalls and snapshots wait for each step."""
        while clearing is not Clearing.HOLE and stop <= FILE_MAX_BYTES:
            rate = self.shared.sessions.rate_limits.bytes_per_s
            end = start + int(BUFFERED_S * ALLOCATED_PER_BYTE * rate)
            end -= end % BLOCK_BYTES
            if not start < end < stop:
                break
            yield start, end
            start = end
        yield start, stop

    async def clear(self, request: Fallocate) -> None:
        """fallocate(2): see `OpenFile.clear`.

        Once begun, it goes on though the caller is killed. Else some replicas would be cleared and
        others not. A caller that is killed before that clears nothing: other clients may have
        written there since.
        """
        await self.own()
        try:
            await self.appending.acquire()
        except BaseException:
            self.shared.leases.writes.end(self.inode)
            raise
        is_awaited = True

        async def run() -> None:
            is_reported = False  # if it is, the kernel drops its pages by itself
            try:
                await self.clear_in_turn(request)
                is_reported = is_awaited
            finally:
                if not is_reported:
                    self.invalidate_all()
                    await self.shared.leases.caches.invalidate((Changing(self.inode),))
                self.release()

        self.handles += 1  # the caller's may be closed before
        if self.lost is None:  # else the present session does not have it open
            self.shared.sessions.current.opens.add(self.inode)
        try:
            await run_shielded(self.shared.nursery, run)
        except trio.Cancelled:
            is_awaited = False
            raise

    async def clone(
        self,
        source: FileState,
        source_offset: int,
        offset: int,
        length_bytes: int,
        caller: Credentials,
    ) -> int | None:
        """See `OpenFile.clone`. Writers of both files wait meanwhile."""
        self.must_take_writes(await self.look(), caller)
        if source_offset % CHUNK_BYTES or offset % CHUNK_BYTES:
            return None
        if await source.size() <= CONTENTS_MAX_BYTES and await source.load_small() is not None:
            return None
        async with AsyncExitStack() as stack:
            both = sorted({source, self}, key=lambda file: file.inode)
            for file in both:
                await stack.enter_async_context(file.writes.paused())
            errors = source.errors.count
            if not is_history(source.inode):
                await source.sync()  # what was durable in one file stays so in the other
            if errors != source.errors.count or not (source.is_clean and self.is_clean):
                return None
            size = await source.size()
            length = min(length_bytes, size - source_offset)
            if length <= 0:
                return 0
            to_end = source_offset + length == size and offset + length >= await self.size()
            if not to_end:
                length -= length % CHUNK_BYTES
            length = min(length, CHUNKS_AT_ONCE * CHUNK_BYTES)
            if not length:
                return None
            first, at = source_offset // CHUNK_BYTES, offset // CHUNK_BYTES
            operation = CloneChunks(
                inode=source.inode,
                target=self.inode,
                first=first,
                at=at,
                count=-(-length // CHUNK_BYTES),
                end_bytes=offset + length,
                caller=caller,
            )
            try:
                perform = partial(
                    self.shared.sessions.perform, operation, session=self.writes.session
                )
                await self.shared.quotas.patiently(perform)
            except Failure as failure:
                if failure.errno == errno.EOPNOTSUPP:
                    return None
                if failure.errno == errno.ENOENT:
                    await source.size()  # raises ESTALE if its snapshot has been removed
                raise
            finally:
                for file in both:
                    file.invalidate_all()
            return length

    async def seek(self, offset: int, whence: int) -> int:
        await self.flush()
        size = (await self.look()).size_bytes
        small = await self.load_small()
        if small is not None:
            return seek([(0, len(small))] if small else [], offset, whence, size)
        await self.shared.sessions.commits.drained()  # or the masters lack chunks made here
        return await seek_in_chunks(self.shared, self.inode, offset, whence, size)

    # -- writing out

    async def flush(self) -> None:
        """Return when all written data is on its replicas and committed, or counted as an error."""
        await self.writes.flush()

    async def flush_through_replay(self) -> None:
        """The same, also for data of an earlier session. Raises if the file is lost meanwhile."""
        await self.writes.flush()
        await self.shared.until_recovered()
        if self.writes.session.journal:
            self.must_not_be_lost()

    async def sync(self, *, only_data: bool = False) -> None:
        """As `flush`, and durable, also what other clients have written.

        With `only_data` the file's times may be lost: fdatasync(2).
        """
        await self.shared.sizes.until_announced(self.inode)
        await self.shared.commit(for_data=only_data)
        patiently = self.shared.patiently
        # Without a lease others' writes go unreported.
        row = self.look_at_once() or await patiently(self.look)
        synced = self.history.others_synced
        chunks = () if synced else await patiently(partial(chunks_with_data, self.shared, row))
        errors, invalidations = self.errors.count, self.invalidations
        await self.writes.sync(chunks, times=not only_data)
        await self.shared.commit(for_data=only_data)  # the size that goes with it
        self.must_not_be_lost()
        is_known = self.history.version is not None  # else others may have written meanwhile
        if errors == self.errors.count and invalidations == self.invalidations and is_known:
            self.history.others_synced = True

    async def sync_own(self) -> None:
        """As `sync`, but only what was written here."""
        await self.writes.sync()

    def until_refused(self) -> AbstractContextManager[None]:
        """See `FileSpace.until_refused`."""
        return self.writes.space.until_refused()

    def removal(self) -> AbstractContextManager[None]:
        """The body takes the file's last name. See `FileSpace.removal`."""
        has_writers = any(handle.writes for handle in self.open_handles)
        return nullcontext() if has_writers else self.writes.removal()

    def send_all(self) -> None:
        self.writes.send_all()

    # -- the end

    def patience(self) -> AbstractContextManager[trio.CancelScope]:
        """Bound the wait of a close: a hard client's data may wait for long, its handles not."""
        seconds = self.limits.retry_for_s if self.shared.hard else math.inf
        return self.shared.env.clock.move_on_after(seconds)

    def release(self) -> None:
        """A handle is closed. Written data still goes out, also if the file is removed next."""
        if self.handles == 1 and self.lost is None and not self.writes.is_clean:
            self.shared.nursery.start_soon(self._finish)
        else:
            self._let_go()

    async def _finish(self) -> None:
        await self.writes.until_batch_is_over()
        await self.flush()
        while self.lost is None and not self.writes.is_clean:  # no leader can be reached just now
            await self.shared.env.clock.sleep(AGAIN_S)
            await self.flush()
        self._let_go()

    def _let_go(self) -> None:
        self.handles -= 1
        if self.lost is not None:
            return
        if not self.handles:
            self.shared.leases.granted.revoke(self.inode)
            self.shared.leases.note_closed(self.inode)
            self.reader.leave()
            self.writes.leave()
            if self.first_read:
                self.first_read.closed(self._read_bytes)
            self._on_released(self)
        self.shared.sessions.close_inode(self.inode)

    def lose(self, failure: Failure) -> FileUser | None:
        """Nothing can be written any more, and calls raise that failure. Returns the user."""
        self.lost = failure
        self.history.version, self.history.others_synced = None, False
        self.reader.invalidate()
        text = f"inode {self.inode}: the session has expired, what was written last is lost"
        self.writes.abandon(Failure(Code.NO_SESSION, text, errno=errno.EIO))
        return self.shared.leases.note_closed(self.inode)

    def renew(self) -> Self | None:
        """A mount's session has ended: move the handles to a successor, if there are any."""
        user, old, handles = self.lose(expired()), self.history, list(self.open_handles)
        # What is still in progress here must not change what the successor knows.
        history = History(unsynced=old.unsynced, errors=old.errors, closed_at=old.closed_at)
        history.overtaken = old.overtaken
        if not handles:
            return None
        new = type(self)(self.shared, handles[0].attributes, history, self._on_released)
        new.place, new.handles, new.open_handles = self.place, len(handles), self.open_handles
        self.successor = new
        self.shared.leases.set_user(self.inode, user)
        for handle in handles:
            self.shared.sessions.current.opens.add(self.inode)
            handle.move_to(new)
        return new
