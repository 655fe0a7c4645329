"""Collects the rows that a client asks for, and some neighbours. Pure, over tables.

Neighbours are the other names of a small directory, each with the row of its inode. A program that
looks at one of them will mostly look at others next. They are sent only if the client knows no
names of the directory yet, and nobody is changing it. A client can also ask for the names that
follow one, and for those that were added since it last owned the directory.
"""

import stat
from collections.abc import Iterable
from functools import cached_property
from itertools import islice
from typing import Protocol

from msgspec.structs import replace

from dfs.config import MasterLimits
from dfs.errors import Code, Failure
from dfs.layout import LOCATED_MAX_BYTES
from dfs.messages.metadata import ChunkLocation
from dfs.messages.rows import ADDED_MAX, KEPT_NAMES_MAX, InodeRows, Rows, Wanted
from dfs.rules.namespace import snapshot_inodes
from dfs.rules.namespace.flags import JUNCTION
from dfs.rules.namespace.records import (
    FIRST_COOKIE,
    NUMBER_END,
    Inode,
    decode_entry,
    decode_index,
    encode_entry,
    key,
    key2,
    key_number,
    range_of,
)
from dfs.rules.namespace.tables import (
    CONTENTS,
    DENTRIES,
    DIRINDEX,
    INODES,
    SYMLINKS,
    XATTRS,
    Readable,
)
from master.state import trash
from master.state.chunks import chunkmap
from master.state.recovery import recovering

XATTRS_ALONG_BYTES = 4096  # an inode's extended attributes come unasked up to this size
ALONG_BYTES = 1 << 20  # extended attributes and links that come unasked, for a whole answer
# Limit for an answer's attributes and link targets; a frame's header has 4 MiB.
ANSWER_BYTES = 3_500_000


class Granter(Protocol):
    """Grants leases for an answer.

    The results of `grant` say whether there is a lease, and ownership.
    """

    def owned_by_others(self, inode: int) -> bool:
        """Whether another client may have changed the inode without having committed it."""
        ...

    def miss(self, inode: int) -> None:
        """Note that a wanted inode is not committed. Its creator may not have reported it yet."""
        ...

    def pass_over(self, inode: int) -> None:
        """Note that an inode is left out of the answer because another client owns it."""
        ...

    def want_along(self, inode: int) -> None:
        """Note that the client would like to own the inode, if others have to be asked anyway."""
        ...

    def grant(self, inode: int, *, own: bool, directory: bool) -> tuple[bool, bool]:
        """Grant a lease on an inode that the client has asked for."""
        ...

    def grant_along(self, inode: int, *, own: bool) -> tuple[bool, bool]:
        """Grant a lease on an inode that the client has not asked for.

        No other client loses one for it.
        """
        ...


def reply_with_rows(
    tables: Readable, wanted: Iterable[Wanted], limits: MasterLimits, granter: Granter
) -> Rows:
    """The answer to a request for rows. All rows are of the same moment."""
    builder = _ReplyBuilder(tables, limits, granter)
    for one in wanted:
        builder.add(one)
    return Rows(tuple(builder.rows))


class _ReplyBuilder:
    """Builds one reply. An inode that several names lead to is contained once."""

    def __init__(self, tables: Readable, limits: MasterLimits, granter: Granter) -> None:
        self._tables, self._limits, self._granter = tables, limits, granter
        self._added: set[int] = set()
        # Whether inodes that names lead to come with all extended attributes.
        self._with_xattrs = False
        self._bytes = 0  # of extended attributes and link targets
        self.rows: list[InodeRows] = []

    def add(self, wanted: Wanted) -> None:
        """Add all that is wanted of one inode."""
        inode = wanted.inode
        if wanted.along:
            self._add_along(wanted)
            return
        row = self._row(inode)
        if row is None:
            self._granter.miss(inode)
            self.rows.append(InodeRows(inode, False, b""))
            return
        record = Inode.decode(inode, row)
        leased = self._add_rows(record, row, wanted.own, wanted)
        if not stat.S_ISDIR(record.mode) or record.flags & JUNCTION:
            return  # a junction's names are in another shard, so it must not look empty
        if leased and wanted.since_cookie:
            self._add_new_names(record, wanted.since_cookie)
        lists_parent = wanted.listing and not wanted.by_name and wanted.after_cookie < FIRST_COOKIE
        if b".." in wanted.names or lists_parent:
            self._follow(record.parent, own=False)
        neighbours = leased and wanted.neighbours
        if wanted.listing and wanted.by_name:
            self._list_by_name(record, leased, wanted)
        elif wanted.listing:
            self._list(record, leased, wanted, wanted.after_cookie, wanted.listing)
        elif neighbours and record.entries <= self._limits.neighbours:
            self._list(record, leased, wanted, 0, record.entries + 1)
            return
        if wanted.names:
            self._add_names(record, leased, wanted)

    def _add_new_names(self, directory: Inode, since: int) -> None:
        """Attach the names from cookie `since` on to the directory's rows, just added."""
        is_known = FIRST_COOKIE <= since <= directory.next_cookie
        if not is_known or directory.entries > KEPT_NAMES_MAX:
            return
        found = self._index_from(directory, since, ADDED_MAX + 1)
        until = found.pop()[0] if len(found) > ADDED_MAX else directory.next_cookie
        added = tuple(name for _, _, name in found)
        self.rows[-1] = replace(self.rows[-1], added=added, added_from=since, added_to=until)

    def _index_from(
        self, directory: Inode, cookie: int, count: int
    ) -> list[tuple[int, int, bytes]]:
        """Cookie, inode and name of up to `count` entries from that cookie on."""
        start, end = key2(directory.number, cookie), key(directory.number + 1)
        if snapshot_inodes.is_history(directory.number):  # later names need not be passed over
            end = max(start, key2(directory.number, directory.next_cookie))
        found = islice(self._tables.scan(DIRINDEX, start, end), count)
        return [(key_number(index_key, 8), *decode_index(value)) for index_key, value in found]

    def _add_along(self, wanted: Wanted) -> None:
        """Add an inode that has a name, and the names in it, unless another client owns it."""
        row = self._row(wanted.inode)
        if not row or not Inode.links_of(row) or self._granter.owned_by_others(wanted.inode):
            return
        if self._bytes > ALONG_BYTES and stat.S_ISLNK(Inode.mode_of(row)):
            return
        if wanted.own and not stat.S_ISDIR(Inode.mode_of(row)):  # its recall may take long
            self._granter.want_along(wanted.inode)
        if not (wanted.contents or wanted.location or wanted.listing):
            self._follow(wanted.inode, own=wanted.own)
            return
        record = Inode.decode(wanted.inode, row)
        if wanted.contents or wanted.location:
            self._add_rows(record, row, wanted.own, wanted, along=True)
        elif not stat.S_ISDIR(record.mode) or record.flags & JUNCTION:
            self._follow(wanted.inode, own=wanted.own)
        elif self._add_rows(record, row, wanted.own, wanted, along=True):
            self._list(record, True, wanted, wanted.after_cookie, wanted.listing)

    def _row(self, inode: int) -> bytes | None:
        """The inode's row. To clients, what only the trash has does not exist."""
        row = self._tables.get(INODES, key(inode)) if 0 < inode < NUMBER_END else None
        if row is not None and not Inode.links_of(row) and trash.is_kept(self._tables, inode):
            return None
        return row

    def _add_rows(
        self,
        record: Inode,
        row: bytes,
        own: bool,
        wanted: Wanted | None = None,
        *,
        along: bool = False,
    ) -> bool:
        """Add an inode's own rows. Returns whether they come with a lease.

        There is no lease on an inode without a name. So clients ask for it each time, and the
        leader knows who has it open. The exceptions are a client that `waits` for the lease of a
        file that it has open, and one that wants to change the inode:
        `dfs.client.rows.local_changes` knows when it may.
        """
        inode = record.number
        self._added.add(inode)
        leased, owned = False, False
        if along:
            leased, owned = self._granter.grant_along(inode, own=own)
        elif wanted is not None and wanted.waits:  # like a directory, it is not limited
            leased, owned = self._granter.grant(inode, own=own, directory=True)
        elif record.nlink or own or self._granter.owned_by_others(inode):
            directory = stat.S_ISDIR(record.mode)
            leased, owned = self._granter.grant(inode, own=own, directory=directory)
        target = b""
        if stat.S_ISLNK(record.mode):
            target = self._tables.get(SYMLINKS, key(inode)) or b""
            self._free_up_space(len(target))
        xattrs = self._xattrs(record, wanted) if record.xattr_names_bytes else ()
        contents: bytes | None = None
        if record.contents and wanted is not None and wanted.contents:
            contents = self._tables.get(CONTENTS, key(inode))
        is_located = leased and wanted is not None and wanted.location
        self.rows.append(
            InodeRows(
                inode,
                leased,
                row,
                target=target,
                xattrs=xattrs,
                owned=owned,
                contents=contents,
                location=self._location(record) if is_located else None,
            )
        )
        return leased

    def _location(self, record: Inode) -> ChunkLocation | None:
        """Return the chunk of a small file. Errors are left to `GetChunks`."""
        if not record.extents or record.size_bytes > LOCATED_MAX_BYTES or self._is_recovering:
            return None
        try:
            chunks = chunkmap.describe(self._tables, record, 0, 1).chunks
        except Failure:
            return None
        return chunks[0] if chunks else None

    @cached_property
    def _is_recovering(self) -> bool:
        """Whether the chunk map is being rebuilt from the chunkservers' reports."""
        return recovering(self._tables) is not None

    def _free_up_space(self, length_bytes: int) -> None:
        """Count bytes towards the limit. Raises Failure(TOO_LARGE).

        A client that lists a directory then asks for a shorter page.
        """
        self._bytes += length_bytes
        if self._bytes > ANSWER_BYTES:
            raise Failure(Code.TOO_LARGE, "the rows asked for do not fit into one answer")

    def _xattrs(self, record: Inode, wanted: Wanted | None) -> tuple[bytes, ...] | None:
        """Return names and values. None if they are too large to come unasked."""
        xattrs_bytes = record.xattr_names_bytes + record.xattr_values_bytes
        asked = self._with_xattrs or (wanted is not None and wanted.xattrs)
        if not asked and xattrs_bytes > min(XATTRS_ALONG_BYTES, ALONG_BYTES - self._bytes):
            return None
        self._free_up_space(xattrs_bytes)
        pairs = self._tables.scan(XATTRS, *range_of(record.number))
        return tuple(part for k, value in pairs for part in (k[8:], value))

    def _follow(
        self, inode: int, *, own: bool, wanted: bool = True, location: bool = False
    ) -> None:
        """Add the inode that a name leads to.

        If it is not `wanted`, it is left out when another client owns it.
        """
        if inode in self._added:
            return
        owned_by_others = self._granter.owned_by_others(inode)
        if not wanted and owned_by_others:
            self._granter.pass_over(inode)
            return
        row = self._row(inode)
        if row is not None:
            more = Wanted(inode, location=True) if location else None
            self._add_rows(Inode.decode(inode, row), row, own, more, along=not owned_by_others)

    def _add_names(self, directory: Inode, leased: bool, wanted: Wanted) -> None:
        names, entries = list(wanted.names), []
        for name in wanted.names:
            entry = self._tables.get(DENTRIES, key(directory.number) + name)
            entries.append(entry or b"")
            if entry:
                self._follow(decode_entry(entry)[0], own=wanted.own, location=wanted.location)
        if leased and entries[0] and wanted.following > 0:
            count, first = min(wanted.following, self._limits.neighbours), decode_entry(entries[0])
            for cookie, inode, name in self._index_from(directory, first[1] + 1, count):
                names.append(name)
                entries.append(encode_entry(inode, cookie))
                if not self._granter.owned_by_others(inode):  # its recall may take long
                    self._follow(inode, own=False)
        row = directory.encode()
        self.rows.append(InodeRows(directory.number, leased, row, tuple(names), tuple(entries)))

    def _list_by_name(self, directory: Inode, leased: bool, wanted: Wanted) -> None:
        """Add a page of names, in the order of their bytes.

        Programs that ask for this order show attributes, so these come along.
        """
        self._with_xattrs = True
        limit = min(wanted.listing, self._limits.max_directory_page)
        start = key(directory.number) + wanted.after_name
        start += b"\0" if wanted.after_name else b""  # the first name that can follow
        pairs = self._tables.scan(DENTRIES, start, key(directory.number + 1))
        found = list(islice(pairs, limit + 1))
        for _, entry in found[:limit]:
            self._follow(decode_entry(entry)[0], own=wanted.own)
        self.rows.append(
            InodeRows(
                directory.number,
                leased,
                directory.encode(),
                tuple(name_key[8:] for name_key, _ in found[:limit]),
                tuple(entry for _, entry in found[:limit]),
                by_name=True,
                after_name=wanted.after_name,
                ends=len(found) <= limit,
            )
        )
        self._with_xattrs = False

    def _list(
        self, directory: Inode, leased: bool, wanted: Wanted, after_cookie: int, limit: int
    ) -> None:
        """Add a page of names, in the order of their cookies."""
        after = after_cookie if after_cookie >= FIRST_COOKIE else 0
        limit = min(limit, self._limits.max_directory_page)
        found = self._index_from(directory, after + 1, limit + 1)
        names, entries = [], []
        for cookie, inode, name in found[:limit]:
            names.append(name)
            entries.append(encode_entry(inode, cookie))
            asked = (wanted.listing > 0 and not wanted.along) or name in wanted.names
            self._follow(inode, own=wanted.own, wanted=asked, location=asked and wanted.location)
        self.rows.append(
            InodeRows(
                directory.number,
                leased,
                directory.encode(),
                tuple(names),
                tuple(entries),
                listed=True,
                listed_after=after,
                ends=len(found) <= limit,
            )
        )
