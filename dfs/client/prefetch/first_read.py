"""Connects one open file with the prefetcher, until its first read has got what was fetched."""

from dfs.client.prefetch.prefetcher import Prefetcher
from dfs.messages.common import Attributes


class FirstRead:
    """Belongs to an inode that is open here, with all its handles."""

    def __init__(self, prefetcher: Prefetcher, inode: int) -> None:
        self._prefetcher = prefetcher
        self._inode = inode
        self.is_pending = True
        self._is_noted = False
        self._is_writable = False
        self._ahead_bytes = 0

    def at_once(self) -> bool:
        """Take what was fetched. Returns False if that has to be waited for."""
        if not self.is_pending:  # a writer may have opened the file while the caller waited
            return True
        if not self._is_noted:
            self._is_noted = True
            self._prefetcher.note(self._inode)
        if self._prefetcher.is_ready(self._inode) or self._prefetcher.load_from_disk(self._inode):
            self._take()
        return not self.is_pending

    async def wait(self, row: Attributes, offset: int) -> None:
        """Return when the read cache has whatever the prefetcher can supply."""
        if not self.at_once():
            await self._prefetcher.fetch(row, offset)
            self._take()

    def _take(self) -> None:
        if self.is_pending:
            self.is_pending = False
            self._ahead_bytes = self._prefetcher.take(self._inode)

    def opened_for_writing(self) -> None:
        self.is_pending = False
        self._is_writable = True
        self._prefetcher.drop(self._inode)

    def closed(self, read_bytes: int) -> None:
        if self._is_writable:
            self._prefetcher.drop(self._inode)
        else:
            self._prefetcher.closed(
                self._inode, ahead_bytes=self._ahead_bytes, read_bytes=read_bytes
            )
