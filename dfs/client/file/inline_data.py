"""Inline data: the bytes of a small file, stored as a row (`CONTENTS_MAX_BYTES`).

Each write replaces the whole row by one operation. A client that owns the file carries it out by
itself, so the write waits neither for a chunkserver nor for a commit. A file that grows beyond the
limit moves to chunks, and stays there. So does a file whose storage class has a key, with its first
write: masters have no keys. Only the records of services stay rows in such a class.

fallocate(2) replaces the row as well. Space within the file is allocated as zeros in the row, so
later writes there make it no longer. The row cannot record space behind the end. This client
remembers that allocation while the file is open, and accepts writes there even if the masters are
full.
"""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import NamedTuple

from dfs.client.shared import Shared
from dfs.layout import CONTENTS_MAX_BYTES
from dfs.messages.chunks import Clearing
from dfs.messages.common import Credentials
from dfs.messages.operations import SetContents
from dfs.messages.rows import Wanted
from dfs.rules.chunk.checksums import checksum
from dfs.rules.namespace import queries
from dfs.runtime.network import Buffer


class Fallocate(NamedTuple):
    """One call of fallocate(2), about the bytes [start, stop) of a file."""

    start: int
    stop: int
    clearing: Clearing
    caller: Credentials
    grows: bool  # the file ends at `stop` at the earliest


class SmallFile:
    """One inode's bytes, as long as nothing is known to have changed them elsewhere."""

    def __init__(
        self,
        shared: Shared,
        inode: int,
        make_part: Callable[[SetContents], Awaitable[None]],
        *,
        is_new: bool,
    ) -> None:
        self._shared, self._inode, self._make_part = shared, inode, make_part
        self._data: bytes | None = b"" if is_new else None  # None: the file has chunks
        self._known = is_new
        self._turn = 0  # raised so that answers to earlier requests are ignored
        self._errors = 0  # that there had been when the file moved to chunks
        self._allocated_bytes = 0  # up to there fallocate(2) has promised space
        self.is_secret = False  # whether its class has a key
        self.is_record = False  # see `OpenFile.keep_with_masters`

    async def load(self) -> bytes | None:
        """Return the bytes, without the zeros at the end; None for a file with chunks."""
        while not self._known:
            turn = self._turn
            question = partial(queries.contents, inode=self._inode)
            wanted = Wanted(self._inode, contents=True)
            along = self._shared.limits.contents_along
            data = await self._shared.rows.ask(question, wanted, contents_along=along)
            if turn == self._turn:  # else the file has been written or moved meanwhile
                self._learn(data)
        return self._data

    def load_at_once(self) -> bytes | None:
        """Like `load`, but None as well if the leader would have to be asked."""
        return self._data if self._known else self._shared.rows.known(queries.contents, self._inode)

    @property
    def is_in_chunks(self) -> bool:
        """Whether the masters are known not to have the file's bytes."""
        return self._known and self._data is None

    def _learn(self, data: bytes | None) -> None:
        self._data, self._known = data, True
        self._turn += 1

    def invalidate(self) -> None:
        """The bytes may have changed."""
        self._known = False
        self._turn += 1

    def outgrow(self, errors: int) -> None:
        """The file's bytes are in chunks from now on; there have been so many write errors."""
        self._errors = errors
        self._learn(None)

    def doubt(self, errors: int) -> None:
        """Ask the masters again if errors came since: perhaps the bytes did not reach chunks."""
        if self._data is None and errors != self._errors:
            self._known = False

    def takes(self, stop: int) -> bool:
        """Whether a file with bytes up to there stays small.

        Masters without space for more small files still keep the bytes that they have.
        """
        if stop > CONTENTS_MAX_BYTES or (self.is_secret and not self.is_record):
            return False
        has_space = stop <= max(self._allocated_bytes, len(self._data or b""))
        return has_space or self._shared.leases.small_files

    async def write(
        self,
        offset: int,
        data: Buffer,
        size_bytes: int,
        caller: Credentials,
        make_part: Callable[[SetContents], Awaitable[None]],
    ) -> None:
        """Write within the bounds of a small file, whose size is `size_bytes` now."""
        size_bytes = max(size_bytes, offset + len(data))
        await self._replace(self._with(offset, data), size_bytes, caller, make_part)

    def write_at_once(
        self,
        offset: int,
        data: Buffer,
        size_bytes: int,
        caller: Credentials,
        make_part: Callable[[SetContents], bool],
    ) -> bool:
        """Like `write`. False unless the file is known to stay small, and `make_part` succeeds."""
        stop = offset + len(data)
        if not self._known and (before := self.load_at_once()) is not None:
            self._learn(before)
        if not self._known or self._data is None or not self.takes(stop):
            return False
        after = self._with(offset, data)
        operation = SetContents(self._inode, after, max(size_bytes, stop), checksum(after), caller)
        if not make_part(operation):
            return False
        self._learn(after)
        return True

    def _with(self, offset: int, data: Buffer) -> bytes:
        """Return the file's bytes after a write."""
        before = self._data or b""
        return b"".join((before[:offset].ljust(offset, b"\0"), data, before[offset + len(data) :]))

    async def clear(self, request: Fallocate, size_bytes: int) -> None:
        """Clear part of a file that has `size_bytes` now. It grows only as far as this `takes` it.

        The row is written even if no byte changes: for Linux the call changes the file.
        """
        start, stop, clearing, caller, grows = request
        data = self._data or b""
        if clearing is not Clearing.ROOM and start < len(data):
            data = data[:start] + bytes(min(stop, len(data)) - start) + data[stop:]
        if clearing is not Clearing.HOLE and self.takes(stop):
            size_bytes = max(size_bytes, stop * grows)
            data = data.ljust(min(stop, size_bytes), b"\0")
            self._allocated_bytes = max(self._allocated_bytes, stop)
        await self._replace(data, size_bytes, caller, self._make_part)

    async def _replace(
        self,
        data: bytes,
        size_bytes: int,
        caller: Credentials,
        make_part: Callable[[SetContents], Awaitable[None]],
    ) -> None:
        operation = SetContents(self._inode, data, size_bytes, checksum(data), caller)
        self.invalidate()  # a caller that is cancelled does not know whether this was done
        await make_part(operation)
        self._learn(data)
