"""Announces a file's new size to the other mounts that have it open.

A kernel uses the size that it knows, without asking its mount, for page faults, copy_file_range(2),
sendfile(2), splice(2) and the position of an append. A recall cannot invalidate that size. So a
call that extends or truncates a file returns only when these mounts have given the new size to
their kernels (`fuse.coherence.sizes`).

This costs nothing while no other mount has the file open. The leader says so when it grants
ownership, and it stays true until the next recall: whoever opens the file asks for its row.
If all those mounts accept late sizes, growth is announced in the background
(`dfs.client.file.late_sizes`).

No lock of the file is held during an announcement. The other mount may need the file to answer.
"""

import logging

from dfs.client.file.late_sizes import LateSizes
from dfs.client.masters.leader import Leader
from dfs.client.masters.sessions import Sessions
from dfs.client.rows.leases import Leases
from dfs.errors import Failure
from dfs.messages.sizes import AnnounceSize, NewSize, SizeTaken
from dfs.net.rpc import Handlers, Request

log = logging.getLogger(__name__)


class SizeAnnouncer:
    """Sends this client's announcements, and hands those of others to its caches."""

    def __init__(self, leader: Leader, sessions: Sessions, leases: Leases) -> None:
        self._leader, self._sessions, self._leases = leader, sessions, leases
        self.late: LateSizes | None = None
        self.accepts_late = False  # for the files that are open here

    def handlers(self) -> Handlers:
        return {NewSize: self._take}

    async def _take(self, request: Request) -> SizeTaken:
        wants_more = await self._leases.caches.take_size(request.message)
        return SizeTaken(wants_more, may_be_late=self.accepts_late)

    def is_followed(self, inode: int) -> bool:
        """Whether another mount may have the file open."""
        return not self._leases.is_only_user(inode)

    def is_needed(self, inode: int) -> bool:
        """Whether a call that extends the file has to `announce` that."""
        return self.is_followed(inode) and not (self.late and self.late.covers(inode))

    async def announce(self, inode: int, size_bytes: int, *, truncated: bool = False) -> None:
        """Return when other mounts know the size, if they need it now."""
        if truncated:
            await self.until_announced(inode)
        if not self.is_followed(inode) or not (truncated or self.is_needed(inode)):
            return
        grant = self._leases.grant(inode)
        self._leases.turns.send_if_single(inode)
        with self._leases.turns.waiting(inode):
            taken = await self.send(NewSize(inode, size_bytes, truncated))
        if taken is None or grant is None:
            return
        if not taken.wants_more:
            grant.is_only_user = True
        elif taken.may_be_late and self.late and grant is self._leases.grant(inode):
            self.late.begin(inode, size_bytes)

    async def send(self, size: NewSize) -> SizeTaken | None:
        """The change has been made, so a failure is only logged."""
        try:
            return await self._leader.ask(lambda: AnnounceSize(self._sessions.id, size), SizeTaken)
        except Failure as failure:
            text = "inode %d: other mounts may not know its size: %s"
            log.warning(text, size.inode, failure.message)
            return None

    async def until_announced(self, inode: int | None = None) -> None:
        """Return when no growth of the file, or of any file, is left to be announced late."""
        if self.late:
            await self.late.finish(inode)
