"""Lists the inodes whose ACLs the kernel may have, and ends that caching after a few seconds.

The kernel keeps an ACL until it fetches the attributes again, or is told that they are invalid. But
reading an ACL through a descriptor fetches no attributes, however old they are. So a listed inode
keeps its lease, and a recall invalidates it. The time here only lets unused leases go back.

Invariant: an inode leaves the list only together with an invalidation, or when it is forgotten.
"""

from collections.abc import Awaitable, Callable, Iterator
from itertools import chain

from dfs.runtime import Clock

KEPT_S = 2.0  # at least, and at most twice as long


class CachedAcls:
    """`on_change` gets an inode and whether it is listed now."""

    def __init__(
        self,
        clock: Clock,
        start_soon: Callable[[Callable[[], Awaitable[None]]], None],
        invalidate: Callable[[int], object],
    ) -> None:
        self._clock, self._start_soon, self._invalidate = clock, start_soon, invalidate
        self._young: dict[int, None] = {}
        self._old: dict[int, None] = {}
        self._is_sweeping = False
        self.on_change: Callable[[int, bool], None] = lambda _inode, _is_listed: None

    def __contains__(self, inode: int) -> bool:
        return inode in self._young or inode in self._old

    def __iter__(self) -> Iterator[int]:
        return chain(self._old, self._young)

    def add(self, inode: int) -> None:
        self._old.pop(inode, None)
        self._young[inode] = None
        self.on_change(inode, True)
        if not self._is_sweeping:
            self._is_sweeping = True
            self._start_soon(self._sweep)

    def forget(self, inode: int) -> None:
        if inode in self:
            self._young.pop(inode, None)
            self._old.pop(inode, None)
            self.on_change(inode, False)

    def invalidate(self, inode: int) -> None:
        """Do nothing if the inode is not listed."""
        if inode in self:
            self._invalidate(inode)
            self.forget(inode)

    async def _sweep(self) -> None:
        while self._young or self._old:
            await self._clock.sleep(KEPT_S)
            for inode in list(self._old):
                self.invalidate(inode)
            self._old, self._young = self._young, {}
        self._is_sweeping = False
