"""Makes sure that the kernel checks permissions by an open file's present mode and owner.

While others write to the file, a notice often crosses the answer to a GETATTR. The kernel then
ignores that answer, and goes on with the values that it had.

Invariant: once other clients may have changed them, no program's GETATTR is answered before the
kernel is known to have the new values, unless the file is out of reach.
"""

from __future__ import annotations

from dfs.messages.common import Attributes
from fuse._coherence.notices import End, Notices, RenewRights, Rights


class KernelRights:
    """Of one open file."""

    __slots__ = ("_doubts", "_told", "is_shared")

    def __init__(self, attributes: Attributes, *, is_shared: bool) -> None:
        self.is_shared = is_shared  # this client has been without its lease
        self._told = Rights.of(attributes)
        self._doubts = 0  # changes that the kernel may have ignored

    def note(self, attributes: Attributes) -> bool:
        """The kernel is told these. Returns whether it may have others afterwards."""
        if (rights := Rights.of(attributes)) != self._told:
            self._told = rights
            self._doubts += self.is_shared
        return self._doubts > 0

    async def renew(self, notices: Notices, inode: int, users: tuple[int, ...]) -> None:
        doubts = self._doubts
        end = await notices.until_done_or_blocked(RenewRights(inode, self._told, users))
        if end is not End.IGNORED and self._doubts == doubts:
            self._doubts = 0
