"""One open handle of a file. What it shares with the inode's other handles is `FileState`.

Owns what is the handle's own: how far it has reported write errors (the rules are those of
`dfs.client.file.write_errors`), and where its reader is.
"""

import errno
from collections.abc import Callable

from dfs.client.file.inline_data import Fallocate
from dfs.client.file.reader import ReadAhead
from dfs.client.file.runs import Run
from dfs.client.file.state import FileState
from dfs.client.file.write_errors import ErrorCursor
from dfs.client.lanes.settled_file import SettledFile
from dfs.errors import os_failure
from dfs.messages.chunks import Clearing
from dfs.messages.common import Attributes, Credentials
from dfs.runtime.network import Buffer


class OpenFile:
    """An open file. Every method raises Failure, its errno fit for the application.

    `attributes` are those at open. `unchanged` says that the file's data is the same as when this
    client last knew it, so pages kept from then are good. Methods that change the file take the
    `caller`, by default the one who has opened it.
    """

    __slots__ = ("__dict__", "__weakref__", "inode")  # a property would slow down every request

    def __init__(
        self,
        state: FileState,
        attributes: Attributes,
        caller: Credentials,
        *,
        unchanged: bool,
        write: bool,
    ) -> None:
        self.inode = state.inode
        self.lease = state.new_lease(caller)  # for a cache of the data outside of this client
        self.attributes = attributes
        self.unchanged = unchanged
        self.state = state
        self.caller = caller
        self.writes = write
        state.open_handles[self] = None
        self._errors = ErrorCursor(state.errors)
        self._read_ahead = ReadAhead(state.limits)
        self._closed = False

    def move_to(self, state: FileState) -> None:
        """Go on in a mount's next session."""
        self.state = state
        self.lease.move_to(state)

    @property
    def size_bytes(self) -> int:
        """How long it was when it was opened."""
        return self.attributes.size_bytes

    @property
    def is_unsynced(self) -> bool:
        """Whether written data waits for a sync on chunkservers.

        A small file's does not: it is as durable as the commit that it is part of.
        """
        return not self.state.is_clean or bool(self.state.history.unsynced)

    async def read(self, offset: int, length_bytes: int) -> bytes | memoryview:
        """Return bytes from `offset` on, fewer than asked only where the file ends.

        Sees every write that returned on any handle of this client. A memoryview may be of a cached
        buffer: do not write to it.
        """
        self.must_be_usable()
        return await self.state.lasting(FileState.read, self._read_ahead, offset, length_bytes)

    def read_at_once(self, offset: int, length_bytes: int) -> Buffer | None:
        """Like `read`, but None unless this machine has the bytes in memory."""
        self.must_be_usable()
        return self.state.read_at_once(self._read_ahead, offset, length_bytes)

    def settled(self) -> SettledFile | None:
        """For a mount's lanes. None if only `read` may answer at present."""
        return None if self._closed else self.state.settled(self._read_ahead)

    def write_at_once(
        self, offset: int, data: Buffer, caller: Credentials | None = None, appends: bool = False
    ) -> bool:
        """Like `write`, if that is simple and needs no waiting. False: nothing is done.

        `appends`: it stands for `append`, and the file ends at `offset`.
        """
        self._must_take_changes()
        return self.state.write_at_once(offset, data, caller or self.caller, appends)

    def write_run(self, run: Run, caller: Credentials) -> bool:
        """Let `run` answer writes, and take their data. False: it was not called.

        Errors are left for `write` to report.
        """
        if self._closed or not self.writes or self.state.lost or self._errors.fails_write:
            return False
        return self.state.write_run(run, caller)

    async def write(self, offset: int, data: Buffer, caller: Credentials | None = None) -> None:
        """Take the data, which goes out later. Waits while buffers are full.

        Raises an earlier write's error, once; the data is then not taken. EBADF when the handle
        was opened for reading only.
        """
        if not self.write_at_once(offset, data, caller):
            await self.state.lasting(FileState.write, offset, data, caller or self.caller)

    async def append(
        self,
        data: Buffer,
        caller: Credentials | None = None,
        before: Callable[[int], None] | None = None,
    ) -> int:
        """As `write`, at the file's end, whichever clients append to it. Returns the offset.

        `before` gets the offset before anything is written.
        """
        self._must_take_changes()
        return await self.state.lasting(FileState.append, data, caller or self.caller, before)

    @property
    def fails_sync(self) -> bool:
        """Whether data is lost, which the next sync of this handle has to report."""
        return self._errors.fails_sync

    async def clear(
        self,
        offset: int,
        length_bytes: int,
        clearing: Clearing,
        caller: Credentials | None = None,
        *,
        grows: bool = False,
    ) -> None:
        """fallocate(2): punch a hole, put zeros, or allocate space. See `Clearing`.

        With `grows` the file ends there at the earliest. ENOSPC.
        """
        stop = offset + length_bytes
        for start, end in self.state.steps_of_clearing(offset, stop, clearing):
            self._must_take_changes()
            request = Fallocate(start, end, clearing, caller or self.caller, grows)
            await self.state.lasting(FileState.clear, request)
            if grows:
                await self.state.announce_size(end)

    async def seek(self, offset: int, whence: int) -> int:
        """Return where data (SEEK_DATA) or a hole (SEEK_HOLE) is next. ENXIO for none."""
        self.must_be_usable()
        return await self.state.lasting(FileState.seek, offset, whence)

    async def clone(
        self,
        source: OpenFile,
        source_offset: int,
        offset: int,
        length_bytes: int,
        caller: Credentials | None = None,
        *,
        least_bytes: int = 0,
    ) -> int | None:
        """Take over part of another file without moving data. Returns how many bytes, 0 at its end.

        None where data has to be copied: for small files, between shards, where fewer than
        `least_bytes` follow, and unless both offsets are where a chunk begins, and the part ends
        with a chunk or with both files.
        """
        await source._must_be_source()
        self._must_take_changes()
        if not self.state.is_in_shard_of(source.state):
            return None
        if await source.state.size() - source_offset < least_bytes:
            return None

        async def clone(state: FileState) -> int | None:
            user = caller or self.caller
            return await state.clone(source.state, source_offset, offset, length_bytes, user)

        done = await self.state.lasting(clone)
        if done:
            await self.state.announce_size(offset + done)
        return done

    def keep_with_masters(self) -> None:
        """Let the file be a row while it is small, even if its class has a key.

        This is for the records of services, which dumps must have and which need no chunkserver.
        """
        self.state.keep_with_masters()

    async def encrypt_contents(self) -> None:
        """Move a small file from the masters to a chunk, if its class has a key.

        Its bytes, times and `data_version` stay, so the handle need not be one for writing.
        """
        self.must_be_usable()
        await self.state.lasting(FileState.encrypt_contents)

    async def leave(self) -> None:
        """One descriptor less: written data goes out now, and other clients will see it.

        Unless they have to ask this client for the file first, this waits for it.
        """
        if self.writes:
            self.state.note_closed()
        if self.writes and self.state.closes_at_once:
            self.must_be_usable()
            self.state.send_all()
            self._errors.after_flush()
        else:
            await self.flush()

    async def flush(self) -> None:
        """Return when all data is on all replicas and the size committed at the masters."""
        self.must_be_usable()
        await self.state.lasting(FileState.flush_through_replay)
        if self.writes:
            self._errors.after_flush()

    async def sync(self, *, only_data: bool = False) -> None:
        """As `flush`, and durable on every replica and at a majority of the masters.

        Covers all of the file, whichever client wrote it. Reports errors also through a handle
        opened for reading only. With `only_data` the file's times may be lost: fdatasync(2).
        """
        self.must_be_usable()
        await self.state.lasting(FileState.sync, only_data=only_data)
        self._errors.after_sync()

    async def close(self) -> None:
        """Flush, then release the handle, also when the flush fails or is cancelled.

        The flush of a file that this client owns is not waited for, nor is one that takes long.
        """
        if self._closed:
            return
        self._closed = True
        del self.state.open_handles[self]
        state = self.state  # a successor would not count this handle
        if self.writes:
            state.note_closed()
        try:
            if self.writes and state.lost is None and not state.closes_at_once:
                with state.patience():
                    await state.flush()
            if self.writes:
                self._errors.at_close()
        finally:
            state.release()

    def must_be_usable(self) -> None:
        """Raise Failure when the handle is closed, or lost with its session."""
        if self._closed:
            raise os_failure(errno.EBADF, f"inode {self.inode}: the handle is closed")
        self.state.must_not_be_lost()

    async def _must_be_source(self) -> None:
        """Raise Failure unless another file can share this one's chunks."""
        self.must_be_usable()

    def _must_take_changes(self) -> None:
        self.must_be_usable()
        if not self.writes:
            raise os_failure(errno.EBADF, f"inode {self.inode} is open for reading only")
        self._errors.before_write()
