"""Answers a credential's requests for rows, as if its volume were the whole file system.

The usual reply is built over tables that lack all foreign inodes. So neighbours, predictions and
locations need no rules of their own, and nothing foreign is recalled.

The first inode of a request is the one that a program waits for: a missing permission for it gives
EACCES. Others are mostly predictions, and are left out.
"""

import errno
import stat
from collections.abc import Iterator
from functools import lru_cache

from msgspec.structs import replace

from dfs.config import MasterLimits
from dfs.errors import Failure
from dfs.messages.rows import ADDED_MAX, GetRows, InodeRows, Rows, Wanted
from dfs.net.rpc import Request
from dfs.rules.namespace import rights, xattrs
from dfs.rules.namespace.permissions import EXECUTE, READ
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import Inode, decode_entry, key, key_number
from dfs.rules.namespace.refusals import refusal
from dfs.rules.namespace.snapshot_inodes import is_history, is_listing
from dfs.rules.namespace.tables import INODES, Readable
from master.access.scope import Place, Scope
from master.leases import row_replies
from master.leases.grants import LeaseGranter, LeaseSource
from master.leases.queues import queued_part
from master.state.snapshots.scans import Scans
from master.state.volumes import credentials

ROOTS_CACHED = 256
LISTED_MAX = 8192  # after so many names, the rest of a request is left out


class VolumeRows:
    """A `Readable` without the inodes outside of the volume. Its root is its own parent."""

    def __init__(self, scope: Scope, tables: Readable) -> None:
        self._scope = scope
        self._tables = tables
        self._root_key = key(scope.volume)

    def get(self, table: str, key: bytes) -> bytes | None:
        value = self._tables.get(table, key)
        if value is None or table != INODES:
            return value
        volume = self._scope.volume
        if Inode.quota_of(value) != volume and not self._scope.contains(key_number(key)):
            return None
        return _as_root(volume, value) if key == self._root_key else value

    def scan(
        self, table: str, start: bytes = b"", end: bytes | None = None
    ) -> Iterator[tuple[bytes, bytes]]:
        return self._tables.scan(table, start, end)


@lru_cache(maxsize=ROOTS_CACHED)
def _as_root(volume: int, row: bytes) -> bytes:
    return replace(Inode.decode(volume, row), parent=volume).encode()


class LimitedGranter(LeaseGranter):
    """Grants ownership only of what the credential may write, and no leases beyond its limits."""

    def __init__(
        self,
        leases: LeaseSource,
        request: Request,
        missed: dict[int, None],
        scope: Scope,
        *,
        may_cache: bool,
        may_own: bool,
    ) -> None:
        super().__init__(leases, request.message.session, request.connection, missed)
        self._scope = scope
        self._may_hold = self._may and may_own
        queued = queued_part(request.message)
        waits = queued is not None and queued.waits  # an open file needs its lease
        self._may_cache = self._may_hold if waits else self._may and may_cache

    def miss(self, inode: int) -> None:
        """Only another session of the same volume is asked for an inode that is not committed."""
        scope = self._scope
        creator = self.leases.table.owner(inode) or self.leases.taker(inode)
        credential = credentials.of_session(scope.tables, creator)
        if credential is not None and credential.volume == scope.volume:
            super().miss(inode)

    def want_along(self, inode: int) -> None:
        if self._scope.may_write(inode):
            super().want_along(inode)

    def grant(self, inode: int, *, own: bool, directory: bool) -> tuple[bool, bool]:
        own = own and self._scope.may_write(inode)
        self._limit(inode, is_needed=own)
        return super().grant(inode, own=own, directory=directory)

    def grant_along(self, inode: int, *, own: bool) -> tuple[bool, bool]:
        self._limit(inode, is_needed=False)
        return super().grant_along(inode, own=own and self._scope.may_write(inode))

    def _limit(self, inode: int, *, is_needed: bool) -> None:
        is_needed = is_needed or self.session in self.leases.table.holders(inode)
        self._may = self._may_hold if is_needed else self._may_cache


def reply(
    scope: Scope, message: GetRows, limits: MasterLimits, granter: LeaseGranter, scans: Scans
) -> Rows:
    wanted = list(_permitted(scope, message.wanted, limits))
    highest = max((one.inode for one in wanted), default=0)
    tables = VolumeRows(scope, scope.view(highest, scans))
    found = row_replies.reply_with_rows(tables, wanted, limits, granter).inodes
    if scope.limits_users:
        _note_shown(scope, found)
    return Rows(tuple(_without_secrets(scope, one) for one in found))


def _permitted(scope: Scope, wanted: tuple[Wanted, ...], limits: MasterLimits) -> Iterator[Wanted]:
    listed = 0
    for place, one in enumerate(wanted):
        if listed > LISTED_MAX:
            return
        listed += len(one.names) + (one.neighbours or one.following > 0) * limits.neighbours
        listed += (one.since_cookie > 0) * ADDED_MAX
        if one.listing and scope.contains(one.inode):
            directory = find_inode(scope.view(one.inode), one.inode)
            listed += min(
                one.listing, limits.max_directory_page, directory.entries if directory else 0
            )
        try:
            yield _for_user(scope, one) if scope.limits_users else one
        except Failure as failure:
            if failure.errno == errno.ENOENT:
                yield one  # the reply says so
            elif failure.errno != errno.EACCES or not (place or one.along):
                raise


def _for_user(scope: Scope, wanted: Wanted) -> Wanted:
    """Return the request without the extras that its user may not have. Raises EACCES."""
    inode = scope.require_data(wanted.inode) if wanted.contents else scope.require(wanted.inode)
    if not stat.S_ISDIR(inode.mode) or rights.can_be_owner(scope.credential, inode):
        return wanted
    may_search = scope.permits(inode, EXECUTE)
    may_list = scope.permits(inode, READ)
    if (wanted.names and not may_search) or (wanted.listing and not (may_list and may_search)):
        raise refusal(errno.EACCES, f"directory {inode.number}")
    if may_search and may_list:
        return wanted
    return replace(wanted, neighbours=False, following=0, since_cookie=0)


def _note_shown(scope: Scope, found: tuple[InodeRows, ...]) -> None:
    rows = {one.inode: one.row for one in found if one.row}
    for one in found:
        if is_history(one.inode) and not is_listing(one.inode):
            for name, entry in zip(one.names, one.entries, strict=True):
                if entry and (number := decode_entry(entry)[0]) in rows:
                    scope.note_place(Inode.decode(number, rows[number]), Place(one.inode, name))
        elif one.row and not is_history(one.inode) and not stat.S_ISDIR(Inode.mode_of(one.row)):
            scope.note_shown(Inode.decode(one.inode, one.row))


def _without_secrets(scope: Scope, rows: InodeRows) -> InodeRows:
    """Remove the location and the extended attributes that the credential may not read."""
    if not rows.xattrs and not (rows.location and scope.limits_users):
        return rows
    may_read = scope.may_read(Inode.decode(rows.inode, rows.row))
    if rows.xattrs:
        pairs = zip(rows.xattrs[::2], rows.xattrs[1::2], strict=True)
        shown = (pair for pair in pairs if _is_shown(scope, pair[0], may_read=may_read))
        rows = replace(rows, xattrs=tuple(part for pair in shown for part in pair))
    return rows if may_read else replace(rows, location=None)


def _is_shown(scope: Scope, name: bytes, *, may_read: bool) -> bool:
    """Clients need S3's record to recognize a file that holds ciphertext."""
    if name == rights.S3_RECORD or name.startswith(xattrs.USER):
        return may_read
    if name.startswith(xattrs.TRUSTED):
        return not scope.limits_users and not name.startswith(rights.SERVICE_XATTRS)
    return True
