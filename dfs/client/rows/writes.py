"""The writes to files' data that are in progress, and when a new one may begin.

A write begins only while this client owns the file, and a release waits until it has ended. For a
snapshot, new writes are held back (`dfs.client.snapshot_pause`). A kernel may pass one system call
on as several writes, so the rest of a call that has begun is let through.
"""

from collections.abc import Callable, Collection, Mapping

import trio

from dfs.client.lanes.revocation import GrantedInodes
from dfs.client.rows.file_users import FileUser
from dfs.client.rows.inode_state import NO_STATE, OWNED, InodeStates
from dfs.runtime import Clock
from dfs.runtime.broadcast import Broadcast


class Writes:
    """The writes of one client. `is_valid` says whether its leases are."""

    def __init__(
        self,
        clock: Clock,
        nursery: trio.Nursery,
        states: InodeStates,
        users: Mapping[int, FileUser],
        granted: GrantedInodes,
        is_valid: Callable[[], bool],
    ) -> None:
        self._boottime, self._nursery, self._states = clock.boottime, nursery, states
        self._users, self._granted, self._is_valid = users, granted, is_valid
        self.are_held = False
        self._count = 0  # writes that have begun and not ended, of all files
        self._finishing: dict[int, None] = {}  # files whose call goes on while writes are held
        self._written = Broadcast()  # the last write to a file has ended

    def begin(self, inode: int) -> bool:
        """Begin to write data if this client owns the file. It owns the file until `end`.

        False as well while the masters may still truncate the file on this client's request, even
        if the program has given up on it: they would take away the chunk that is written to.
        """
        state = self._states.get(inode, NO_STATE)
        if (
            state.ownership is not OWNED
            or state.truncations
            or (self.are_held and inode not in self._finishing)
            or not self._is_valid()
        ):
            return False
        self._granted.revoke(inode)
        state.writes += 1
        state.is_used = True
        self._count += 1
        state.last_used = self._boottime()
        return True

    def is_writing(self, inode: int) -> bool:
        """Whether a write to the file has begun and not ended."""
        return self._states.get(inode, NO_STATE).writes > 0

    def end(self, inode: int) -> None:
        """End a write that `begin` has allowed. The client has the data now."""
        state = self._states[inode]
        state.writes -= 1
        self._count -= 1
        if not state.writes:
            self._states.tidy(inode)
            self._written.notify_all()

    def hold(self, holds: bool) -> None:
        """Block or unblock new writes. System calls that have begun may finish."""
        if holds and not self.are_held:
            for inode in self._users:
                if self.is_in_call(inode) and inode not in self._finishing:
                    self._finishing[inode] = None
                    self._nursery.start_soon(self._finish_call, inode)
        self.are_held = holds
        self._written.notify_all()

    async def _finish_call(self, inode: int) -> None:
        while self.are_held and self.is_in_call(inode):
            await self._users[inode].until_call_ends()
        del self._finishing[inode]
        self._written.notify_all()

    def is_in_call(self, inode: int) -> bool:
        """Whether this client owns the file, and a system call on it has arrived only in part."""
        user = self._users.get(inode)
        return user is not None and self._states.ownership(inode) is OWNED and user.is_in_call()

    async def until_ended(self, inodes: Collection[int]) -> None:
        """Return when no write to these files is in progress."""
        while any(map(self.is_writing, inodes)):
            await self._written.wait()

    async def until_all_end(self) -> None:
        """Return when no write is in progress, and no call that is being finished."""
        while self._count or self._finishing:
            await self._written.wait()

    async def until_allowed(self, inode: int = 0) -> None:
        """Return when writes are not held, or not those to this file."""
        while self.are_held and inode not in self._finishing:
            await self._written.wait()
