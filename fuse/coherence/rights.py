"""Makes sure that the kernel checks permissions by an open file's present mode and owner.

While others write to the file, an invalidation often races with the reply to a GETATTR. The kernel
then discards that reply, and keeps the old values.

Invariant: once other clients may have changed them, no program's GETATTR is answered before the
kernel is known to have the new values, unless the mount cannot open the file
(`fuse.coherence.inodes`).
"""

from dfs.messages.common import Attributes
from fuse.coherence.notices import End, Notices, RenewRights, Rights


class KernelRights:
    """The mode and owner that the kernel was told for one open file."""

    __slots__ = ("_doubts", "_told", "is_shared")

    def __init__(self, attributes: Attributes, *, is_shared: bool) -> None:
        self.is_shared = is_shared  # others may have changed the file since it was opened
        self._told = Rights.of(attributes)
        self._doubts = 0  # changes that the kernel may have ignored

    def note(self, attributes: Attributes) -> bool:
        """Record attributes sent to the kernel. Returns whether it may still have stale rights."""
        if (rights := Rights.of(attributes)) != self._told:
            self._told = rights
            self._doubts += self.is_shared
        return self._doubts > 0

    async def renew(self, notices: Notices, inode: int, users: tuple[int, ...]) -> None:
        doubts = self._doubts
        end = await notices.until_done_or_blocked(RenewRights(inode, self._told, users))
        if end is not End.IGNORED and self._doubts == doubts:
            self._doubts = 0
