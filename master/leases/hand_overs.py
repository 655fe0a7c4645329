"""Tells an inode's new owner what the last one knew, and whether others use it, too.

An owner may leave a *clean tail*: no chunk has bytes beyond the file's end. The next owner can then
write past the end, leaving a hole, without truncating first. Invariant: a note of a clean tail
reaches at most one owner, the very next one. So none is left if that one dies with such bytes.

Pure bookkeeping of one leadership. Whatever is forgotten costs only time.
"""

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass

from msgspec.structs import replace

from dfs.caches.lru import LruCache
from dfs.messages.rows import GetRows, Rows
from master.leases.contention import REMEMBERED, Contention
from master.leases.table import LeaseTable


@dataclass(frozen=True, slots=True)
class _Left:
    session: int
    clean_version: int | None  # the `data_version` with a clean tail
    is_counted: bool  # `Contention` has counted this change of owner


class HandOvers:
    """Inodes that had an owner, and have none now."""

    def __init__(
        self,
        table: LeaseTable,
        contention: Contention,
        following: Callable[[int, int], Collection[int]],
    ) -> None:
        """`following(inode, session)` lists the other sessions that want the inode's new sizes."""
        self._table, self._contention, self._following = table, contention, following
        self._left = LruCache[int, _Left](most_entries=REMEMBERED)
        self.repairs = 0  # see `Rows.repairs`

    def note_left(
        self,
        session: int,
        inode: int,
        clean_tails: Mapping[int, int],
        *,
        lost_at: float | None = None,
    ) -> None:
        """Record that an owner gives the inode up. With `lost_at`, another wants to change it."""
        if self._table.owner(inode) == session:
            self._left.put(inode, _Left(session, clean_tails.get(inode), lost_at is not None))
            if lost_at is not None:
                self._contention.note_loss(inode, lost_at)

    def added_to(self, rows: Rows, message: GetRows, now: float) -> Rows:
        """Add these hints to a reply. Call it for each reply that grants ownership, sent or not."""
        session = message.session
        owned = {one.inode: None for one in rows.inodes if one.owned}
        asked = [one.inode for one in message.wanted if one.own and one.inode in owned]
        clean_tails = {}
        for inode in owned:
            left = self._left.pop(inode)
            if left and left.clean_version is not None:
                clean_tails[inode] = left.clean_version
            if left and left.session != session and not left.is_counted:
                self._contention.note_loss(inode, now)
        return replace(
            rows,
            only_user=tuple(i for i in asked if not self._following(i, session)),
            contended=tuple(i for i in asked if self._contention.is_fought_over(i, now)),
            clean_tails=clean_tails,
            repairs=self.repairs,
        )
