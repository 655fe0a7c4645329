"""The lease on one open file, for a cache of its data outside of this client: a kernel's pages.

Data that is read while the lease `is_held` stays right until `Caches.invalidate` or
`Caches.invalidate_all` is called, or `valid_s` is over.

A leader may have no lease to give, since the file's size cannot be recovered. The file stays
readable all the same, under a *waiver* (`Leases.waive`), which ends with the next recall or
heartbeat.
"""

import errno

from dfs.client.file.modification import ChangingFile
from dfs.client.rows.file_users import FileUser
from dfs.client.shared import Shared
from dfs.errors import Code, Failure
from dfs.messages.common import Credentials
from dfs.rules.namespace import snapshot_inodes
from dfs.runtime import Buffer


class FileLease:
    """A handle's view of its file's lease."""

    __slots__ = ("_caller", "_file", "_leases", "_shared")

    def __init__(self, shared: Shared, file: ChangingFile, caller: Credentials) -> None:
        self._shared, self._caller = shared, caller
        self._leases = shared.leases
        self._file = file

    def move_to(self, file: ChangingFile) -> None:
        """Go on in a mount's next session."""
        self._file = file

    @property
    def is_held(self) -> bool:
        """Whether nobody else can change the data before this client has answered a recall.

        False from the moment in which a recall begins to invalidate the file.
        """
        if self._file.lost is not None:
            return False
        inode = self._file.inode
        if self._leases.covers(inode):
            return True
        return snapshot_inodes.is_history(inode) and not snapshot_inodes.is_leased(inode)

    def valid_s(self) -> float:
        """Seconds until the session's leases run out here; 0 if it is lost."""
        return self._leases.left_s() if self._file.lost is None else 0.0

    async def until_held(self) -> None:
        """Return in a step in which `is_held` is true. Raises as a read does."""
        if self.is_held:
            return
        backoff = self._shared.backoff()
        while not self.is_held:
            self._file.must_not_be_lost()
            if backoff.is_over:
                text = f"inode {self._file.inode}: the leader has confirmed no lease in time"
                raise Failure(Code.UNAVAILABLE, text, errno=errno.EIO)
            try:
                is_in_vain = await self._shared.rows.ask_for_lease(self._file.inode)
            except Failure as failure:
                if failure.errno == errno.ENOENT:
                    await self.size()  # raises ESTALE, with the reason
                raise
            if is_in_vain:
                await backoff.wait()

    @property
    def is_owned(self) -> bool:
        return self._file.lost is None and self._file.is_ours

    @property
    def is_paused(self) -> bool:
        """Whether this client holds writes back for a snapshot."""
        return self._leases.writes.are_held

    @property
    def overtaken(self) -> int:
        """In how many of this mount's outages others have changed the file (J11)."""
        return self._file.history.overtaken

    @property
    def is_broken(self) -> bool:
        """Whether a mount's replay has made the handle fail."""
        return self._file.lost is not None and self._shared.recovery is not None

    def save_aside(self, offset: int, data: Buffer) -> None:
        """Save pages from before such an outage in a rescue folder."""
        self._file.save_aside(offset, data, self._caller)

    async def own(self) -> None:
        """Get ownership, and count as a use of the turn. Raises as a write does."""
        await self._file.lasting(self._own)

    async def _own(self, file: ChangingFile) -> None:
        await self._shared.patiently(file.own, clients=False)
        self._leases.writes.end(file.inode)
        file.must_not_be_lost()

    async def size(self) -> int:
        """The file's size as a reader here sees it."""
        size_bytes = await self._file.lasting(ChangingFile.size)
        self._file.must_not_be_lost()
        return size_bytes

    def ends_at(self, offset: int) -> bool:
        """Whether an append would go there now. False if that is not known at once."""
        return self._file.ends_at(offset)

    def lacks_xattr(self, name: bytes) -> bool:
        """Whether the file is known not to have that extended attribute."""
        return self._leases.valid() and self._leases.held.xattr(self._file.inode, name) == b""

    def set_user(self, user: FileUser | None) -> None:
        """Recalls and snapshots wait for it. It is forgotten when the file is closed or lost."""
        if self._file.lost is None:  # otherwise the inode may be open anew
            self._leases.set_user(self._file.inode, user)
