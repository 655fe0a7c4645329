"""An open file of a snapshot. Its reads end with ESTALE once the snapshot is removed.

After the removal its chunks may be deleted, and its inode numbers used again. So a read counts only
if the snapshot is still there when the bytes have arrived. The row's `clones` is the snapshot's
number, which distinguishes it from a later one in the same slot.
"""

from collections.abc import Awaitable

from dfs.client.file.open_file import OpenFile
from dfs.client.lanes.settled_file import SettledFile
from dfs.errors import Failure
from dfs.runtime.network import Buffer


class SnapshotFile(OpenFile):
    """An `OpenFile` that is open for reading only."""

    async def read(self, offset: int, length_bytes: int) -> bytes | memoryview:
        return await self._unless_removed(super().read(offset, length_bytes))

    def read_at_once(self, offset: int, length_bytes: int) -> Buffer | None:
        is_same = self.state.clones == self.attributes.clones
        return super().read_at_once(offset, length_bytes) if is_same else None

    def settled(self) -> SettledFile | None:
        return super().settled() if self.state.clones == self.attributes.clones else None

    async def seek(self, offset: int, whence: int) -> int:
        return await self._unless_removed(super().seek(offset, whence))

    async def sync(self, *, only_data: bool = False) -> None:
        """A snapshot is durable before anybody sees it."""
        self.must_be_usable()

    async def _must_be_source(self) -> None:
        self.must_be_usable()
        await self.state.must_be_in(self.attributes.clones)

    async def _unless_removed[T](self, work: Awaitable[T]) -> T:
        try:
            result = await work
        except Failure as failure:
            if not failure.retryable:  # otherwise the masters may be unavailable
                await self._must_be_source()
            raise
        await self.state.must_be_in(self.attributes.clones)
        return result
