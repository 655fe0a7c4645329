"""Tracks bounds on the size that the kernel has for each file, and corrects that size.

The kernel silently ignores a reply with attributes, and the size that a short read implies, if the
inode has changed since the request. So its size may be any that it was told since the last
correction. A FUSE notification can only raise a size. To lower one, the mount forces a GETATTR.
"""

from collections.abc import Iterator
from contextlib import contextmanager

import trio

from fuse.coherence.notices import End, LowerSize, Notices, RaiseSize


class KernelSizes:
    """The file sizes in one mount's kernel. A correction never waits for a page's lock."""

    def __init__(self, notices: Notices) -> None:
        self._notices = notices
        self.sent: dict[int, int] = {}  # inode -> the size that the kernel was told last
        self._bounds: dict[int, tuple[int, int]] = {}  # the least and the greatest, if they differ
        self.before_append: dict[int, int] = {}  # see `appending`
        self._raising: dict[trio.Event, int] = {}  # the end of a notice -> its inode

    def note(self, inode: int, size_bytes: int) -> None:
        """Record that the kernel is sent this size, which it may ignore."""
        if self.sent.setdefault(inode, size_bytes) != size_bytes:
            least, most = self.bounds(inode)
            self._set(inode, min(least, size_bytes), max(most, size_bytes))
            self.sent[inode] = size_bytes

    def bounds(self, inode: int) -> tuple[int, int]:
        """The least and greatest size that the kernel may have, without this mount's writes."""
        sent = self.sent.get(inode, 0)
        return self._bounds.get(inode) or (sent, sent)

    def _set(self, inode: int, least: int, most: int) -> None:
        if least == most:
            self._bounds.pop(inode, None)
            self.sent[inode] = least
        else:
            self._bounds[inode] = least, most

    def forget(self, inode: int) -> None:
        self.sent.pop(inode, None)
        self._bounds.pop(inode, None)

    async def raise_to(self, inode: int, size_bytes: int) -> None:
        """Return when the kernel's size is at least this. It never waits for the cluster."""
        if not size_bytes:
            return
        self.note(inode, size_bytes)
        done = trio.Event()
        self._raising[done] = inode
        try:
            await self._notices.until_done_or_blocked(RaiseSize(inode, size_bytes))
        finally:
            del self._raising[done]
            done.set()
        most = self.bounds(inode)[1]
        self._set(inode, min(size_bytes, self.sent.get(inode, 0)), most)

    async def until_raised(self, inode: int) -> bool:
        """Wait until the kernel has the sizes that are on their way. Returns whether any were."""
        ends = [done for done, other in self._raising.items() if other == inode]
        for done in ends:
            await done.wait()
        return bool(ends)

    async def lower_to(self, inode: int, size_bytes: int, users: tuple[int, ...]) -> bool:
        """If the kernel's size is larger, have it ask for the attributes, and wait for that.

        Returns False if it has ignored the answers.
        """
        end = await self._notices.until_done_or_blocked(LowerSize(inode, size_bytes, users))
        return end is not End.IGNORED

    def note_at_most(self, inode: int, size_bytes: int) -> None:
        """Record that the kernel's size is known to be at most this."""
        self._set(inode, min(self.bounds(inode)[0], size_bytes), size_bytes)

    def shown(self, inode: int, size_bytes: int) -> int:
        """The size to report to the kernel now: during `appending`, at most the old size."""
        return min(size_bytes, self.before_append.get(inode, size_bytes))

    @contextmanager
    def appending(self, inode: int, size_bytes: int) -> Iterator[None]:
        """Report the old size during an append, since other mounts may not have the new one yet."""
        self.before_append[inode] = size_bytes
        try:
            yield
        finally:
            self.before_append.pop(inode, None)
