"""Handles fallocate(2), ftruncate(2), copy_file_range(2), and lseek(2) for data and holes."""

import errno
import os
from collections.abc import Coroutine
from typing import Any

from dfs.errors import os_failure
from dfs.layout import CHUNK_BYTES, FILE_MAX_BYTES
from dfs.messages.chunks import Clearing
from dfs.messages.common import Attributes, Credentials
from dfs.messages.operations import SetAttributes
from fuse.backend import Backend
from fuse.callers.set_id_credentials import SetIdCredentials
from fuse.calls import caller_of_request, pid_of_caller
from fuse.coherence.kernel_cache import KernelCache
from fuse.coherence.leases import lease_of
from fuse.coherence.sizes import Change
from fuse.errors import refusal
from fuse.handlers.ciphertext import CiphertextCopies
from fuse.handlers.handles import Handles

# fallocate(2)
KEEP_SIZE = 0x01
PUNCH_HOLE = 0x02
ZERO_RANGE = 0x10
COPIED_AT_ONCE = (1 << 32) - CHUNK_BYTES  # the kernel takes the answer as 32 bits
# Sharing chunks needs a sync of the file and a commit by the masters. Smaller ranges are copied
# faster.
SHARED_FROM_BYTES = 4 << 20
MODES = {
    0: Clearing.ROOM,
    KEEP_SIZE: Clearing.ROOM,
    PUNCH_HOLE | KEEP_SIZE: Clearing.HOLE,
    ZERO_RANGE: Clearing.ZEROS,
    ZERO_RANGE | KEEP_SIZE: Clearing.ZEROS,
}


class MountSpace:
    """Answers the requests for space, holes and copies that `fuse.calls` passes on."""

    def __init__(
        self,
        backend: Backend,
        handles: Handles,
        kernel_cache: KernelCache,
        credentials: SetIdCredentials,
        copies: CiphertextCopies,
        *,
        sync: bool = False,
    ) -> None:
        self._handles, self._kernel_cache, self._sync = handles, kernel_cache, sync
        self._backend, self._credentials, self._files = backend, credentials, kernel_cache.files
        self._copies = copies

    def fallocate(
        self, inode: int, handle: int, mode: int, offset: int, length_bytes: int
    ) -> Coroutine[Any, Any, None]:
        """Reserve or clear a range: fallocate(2).

        Modes that would move data (FALLOC_FL_COLLAPSE_RANGE and others) fail with EOPNOTSUPP.
        """
        caller = self._credentials.whole(inode, caller_of_request())
        self._files.note_locked(inode, pid_of_caller())
        return self._fallocate(inode, handle, mode, offset, length_bytes, caller)

    async def _fallocate(
        self,
        inode: int,
        handle: int,
        mode: int,
        offset: int,
        length_bytes: int,
        caller: Credentials | None,
    ) -> None:
        if mode not in MODES:
            raise os_failure(errno.EOPNOTSUPP, f"inode {inode}: fallocate with mode {mode:#x}")
        opened = self._handles.get(handle)
        grows = not mode & KEEP_SIZE
        await self._files.settle(inode)
        await opened.file.clear(offset, length_bytes, MODES[mode], caller, grows=grows)
        self._note_size(inode, offset + length_bytes if grows else 0)
        if self._sync or opened.flags & os.O_DSYNC:  # the kernel asks for a sync only after writes
            await opened.file.sync()

    def truncation(self, number: int, operation: SetAttributes, pid: int, change: Change) -> Change:
        """Return how to truncate through this handle. `change` is the usual way.

        Raises if the kernel wants to undo a failed write (`fuse.coherence.truncations`). A write
        with O_DIRECT that fails before its first request, as with EFAULT, cannot be recognised. But
        its check of `security.capability` has acquired ownership, so it names the true size. Such a
        truncation is done without releasing ownership, and only frees the space past the end.
        """
        handle, size_bytes = self._handles.get(number), operation.size_bytes or 0
        file, lease = self._files.of(handle), lease_of(handle.file)
        if not file.truncations.is_of_program(pid):
            file.calls.note_locked(pid)
            raise refusal(errno.EIO)
        if handle.is_direct or not (handle.flags & os.O_DIRECT or file.calls.is_wanted):
            return change

        async def keep_size() -> Attributes:
            known = self._backend.known_attributes(file.inode)
            if known is None or known.size_bytes != size_bytes or not lease.is_owned:
                return await change()
            behind_bytes = min(known.allocated_bytes, FILE_MAX_BYTES - size_bytes)
            await handle.file.clear(size_bytes, behind_bytes, Clearing.HOLE, operation.caller)
            return await self._backend.attributes(file.inode)

        return keep_size

    def copy(
        self,
        source_inode: int,
        source: int,
        source_offset: int,
        inode: int,
        handle: int,
        offset: int,
        length_bytes: int,
        flags: int,
    ) -> Coroutine[Any, Any, int]:
        """Copy by sharing chunks: copy_file_range(2).

        If data has to be copied, this fails with EOPNOTSUPP, and the kernel copies it.
        """
        place = source_offset, offset, min(length_bytes, COPIED_AT_ONCE)
        caller = self._credentials.whole(inode, caller_of_request())
        self._files.note_locked(inode, pid_of_caller())
        return self._copy(source, handle, place, caller)

    async def _copy(
        self, source: int, handle: int, place: tuple[int, int, int], caller: Credentials | None
    ) -> int:
        from_file, file = self._handles.get(source).file, self._handles.get(handle).file
        await self._files.settle(from_file.inode)
        await self._files.settle(file.inode)
        if self._copies.has_notes and place[:2] == (0, 0) and not (caller or file.caller).uid:
            await self._copies.sharing(from_file, file.inode)
        done = await file.clone(from_file, *place, caller, least_bytes=SHARED_FROM_BYTES)
        if done is None:
            raise os_failure(errno.EOPNOTSUPP, f"inode {file.inode}: its data has to be copied")
        self._note_size(file.inode, place[1] + done)
        return done

    def _note_size(self, inode: int, size_bytes: int) -> None:
        if file := self._files.get(inode):
            file.written_end = max(file.written_end, size_bytes)

    async def lseek(self, inode: int, handle: int, offset: int, whence: int) -> int:
        """Find data or a hole: SEEK_DATA and SEEK_HOLE.

        Pages that were changed through a mapping count as data.
        """
        if self._handles.is_written(inode):
            await self._kernel_cache.until_written_back(inode)
        return await self._handles.get(handle).file.seek(offset, whence)
