"""Announces a file's new size to the other mounts that have it open.

A kernel uses the size that it knows, without asking its mount, for page faults, copy_file_range(2),
sendfile(2), splice(2) and the position of an append. A recall cannot invalidate that size. So a
call that extends or truncates a file returns only when these mounts have given the new size to
their kernels (`fuse.sizes`).

This costs nothing while no other mount has the file open. The leader says so when it grants
ownership, and it stays true until the next recall: whoever opens the file asks for its row.

No lock of the file is held during an announcement. The other mount may need the file to answer.
"""

from __future__ import annotations

import logging

from dfs.client.masters.leader import Leader
from dfs.client.masters.sessions import Sessions
from dfs.client.rows.leases import Leases
from dfs.errors import Failure
from dfs.messages.sizes import AnnounceSize, NewSize, SizeTaken
from dfs.rpc import Handlers, Request

log = logging.getLogger(__name__)


class SizeAnnouncer:
    """Sends this client's announcements, and hands those of others to its caches."""

    def __init__(self, leader: Leader, sessions: Sessions, leases: Leases) -> None:
        self._leader, self._sessions, self._leases = leader, sessions, leases

    def handlers(self) -> Handlers:
        return {NewSize: self._take}

    async def _take(self, request: Request) -> SizeTaken:
        return SizeTaken(await self._leases.caches.take_size(request.message))

    def is_needed(self, inode: int) -> bool:
        """Whether another mount may have the file open."""
        return not self._leases.is_only_user(inode) and self._sessions.leader_passes_sizes

    async def announce(self, inode: int, size_bytes: int, *, truncated: bool = False) -> None:
        """Return when other mounts know the size, if they need it.

        The change has been made, so a failure is only logged.
        """
        if not self.is_needed(inode):
            return
        grant, size = self._leases.grant(inode), NewSize(inode, size_bytes, truncated)
        try:
            taken = await self._leader.ask(lambda: AnnounceSize(self._sessions.id, size), SizeTaken)
        except Failure as failure:
            log.warning("inode %d: other mounts may not know its size: %s", inode, failure.message)
            return
        if not taken.wants_more and grant is not None:
            grant.is_only_user = True
