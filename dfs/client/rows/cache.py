"""Caches rows of the namespace, as `Tables` that the rules and queries run on.

Owns what is known of each inode: its row, a link's target, extended attributes, a small file's
bytes or chunk location, and some or all names of a directory. A row that is not here raises
`Missing`, which says what to ask the leader for. A name that is known not to exist is an answer
like any other. `Leases` knows for how long the rows are true.

Names are also kept in the order of their cookies, in which directories are listed. Cookies only
rise, so new names come last. A listing is known for one range of cookies. Names in that range that
were invalidated since are `unsure`: they are asked for one by one, and a listing begins anew.
"""

import stat
from bisect import bisect_left
from collections import OrderedDict, deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from heapq import nlargest
from itertools import compress
from types import MappingProxyType

from msgspec.structs import replace

from dfs.client.lanes.revocation import GrantedInodes
from dfs.messages.common import Attributes
from dfs.messages.metadata import ChunkLocation, DirectoryEntry, DirectoryPage
from dfs.messages.rows import InodeRows, Wanted
from dfs.rules.namespace.records import (
    FIRST_COOKIE,
    Inode,
    cookies_of,
    decode_blob,
    decode_entry,
    encode_entry,
    encode_index,
    inodes_of,
    key,
    key2,
    key_number,
)
from dfs.rules.namespace.rows import Changes
from dfs.rules.namespace.tables import (
    CONTENTS,
    DENTRIES,
    DIRINDEX,
    EXTENTS,
    INODES,
    SYMLINKS,
    XATTRS,
)

SPARE = 64  # removed names that may always stay in a directory's order
SORTED_MAX = 4096  # names of a directory that are sorted to list them by name
FEW = 256  # names that are sorted faster than a request is answered
SHOWN_MAX = 16_384  # inodes that keep their decoded attributes, which take more than their rows
NEAR = 16  # names among which the next directory is looked for
NAME_BYTES = 200  # of memory for a name or an extended attribute, besides its text
LOCATION_BYTES = 600  # of memory for the location of a chunk
NO_NAME = b""  # in place of a dentry: there is no such name
NO_XATTRS: Mapping[bytes, bytes] = MappingProxyType({})  # most inodes share it


class Missing(Exception):
    """A row that is not here; `wanted` is what to ask for."""

    def __init__(self, wanted: Wanted) -> None:
        super().__init__(wanted)
        self.wanted = wanted


@dataclass(slots=True)
class Names:
    """The known names of one directory.

    Most directories are never listed here. So names are put in order only for the first listing.
    """

    entries: dict[bytes, bytes] = field(default_factory=dict)  # name -> dentry, or NO_NAME
    # All names with cookies after `listed_from`, up to `listed_to`, are in `entries`.
    listed_from: int = 0
    listed_to: int = 0
    ends: bool = False  # so are all names with cookies after `listed_to`
    unsure: set[bytes] = field(default_factory=set)  # except for these names
    # All names that sort after the first one are in `entries`, up to the second; None: to the end.
    spelled: tuple[bytes, bytes | None] | None = None
    # Cookies and names in order, and some that are gone; None: to be made from `entries`.
    _order: list[tuple[int, bytes]] | None = None

    @property
    def whole(self) -> bool:
        """Whether a name that is not here does not exist, unless it is `unsure`."""
        return self.ends and not self.listed_from

    def find(self, name: bytes) -> bytes | None:
        """The dentry; NO_NAME if the name does not exist; None if that is not known."""
        entry = self.entries.get(name)
        if entry is None and self.ends and not self.listed_from and name not in self.unsure:
            return NO_NAME
        return entry

    def put(self, name: bytes, entry: bytes) -> None:
        """Record the name's dentry, or its absence."""
        self.unsure.discard(name)
        if not entry and self.whole:
            self.entries.pop(name, None)  # as all names that are not here
            return
        self.entries[name] = entry
        if self._order is not None and entry:
            cookie = decode_entry(entry)[1]
            if not self._order or self._order[-1][0] < cookie:
                self._order.append((cookie, name))
            else:
                self._order = None

    def invalidate(self, name: bytes) -> None:
        """Drop what is cached of the name."""
        self.entries.pop(name, None)
        self.spelled = None
        if self.ends or self.listed_to:
            self.unsure.add(name)

    def continues(self, rows: InodeRows) -> bool:
        """Whether a page of the listing goes on where this ends, or all of it is known anyway."""
        follows = self.whole or self.listed_from <= rows.listed_after <= self.listed_to
        return follows and not self.unsure

    def add_page(self, rows: InodeRows) -> None:
        """More of the listing."""
        cookies = cookies_of(rows.entries)
        self.unsure.difference_update(rows.names)
        self.entries.update(zip(rows.names, rows.entries, strict=True))
        if cookies:
            if self._order and self._order[-1][0] >= cookies[0]:
                self._order = None
            elif self._order is not None:
                self._order.extend(zip(cookies, rows.names, strict=True))
            self.listed_to = cookies[-1]
        self.ends = self.ends or rows.ends

    def spell(self, rows: InodeRows) -> None:
        """Record that these cached names are consecutive in the order of their bytes."""
        first, last = self.spelled or (rows.after_name, b"")
        if last is None or not first <= rows.after_name <= last:
            first = rows.after_name
        last_sent = rows.names[-1] if rows.names else rows.after_name
        self.spelled = first, None if rows.ends else last_sent

    def in_order_after(self, name: bytes) -> tuple[list[tuple[bytes, bytes]], bool] | None:
        """The known names that sort after that one, with their entries, and whether more follow.

        None if no name is known to be the next one.
        """
        first, last = self.spelled or (b"", b"")
        if self.whole and not self.unsure and len(self.entries) <= SORTED_MAX:
            first, last = b"", None
        if name < first or (last is not None and name >= last):
            return None
        known = sorted(n for n in self.entries if n > name and (last is None or n <= last))
        return [(n, self.entries[n]) for n in known if self.entries[n]], last is not None

    def after(self, cookie: int) -> Iterator[tuple[int, bytes, int]] | None:
        """Cookies, names and inodes after that cookie; None if the next one is not known."""
        if self.unsure or cookie < self.listed_from:
            return None
        if not self.ends and cookie >= self.listed_to:
            return None
        return self._behind(cookie)

    def around(self, name: bytes) -> tuple[list[int], list[int]] | None:
        """Inodes of some names before that one, nearest first, and of some after it.

        None if the name is not known, or too many names would have to be put in order.
        """
        entry = self.entries.get(name)
        if not entry or (self._order is None and len(self.entries) > FEW):
            return None
        order = self._in_order()
        at = bisect_left(order, (decode_entry(entry)[1],))
        before = reversed(order[max(0, at - NEAR) : at])
        return self._inodes_of(before), self._inodes_of(order[at + 1 : at + 1 + NEAR])

    def _inodes_of(self, places: Iterable[tuple[int, bytes]]) -> list[int]:
        entries = (self.entries.get(name) for _, name in places)
        return [decode_entry(entry)[0] for entry in entries if entry]

    def count_behind(self, cookie: int) -> int:
        """How many names are known after that cookie, or were."""
        return len(self._in_order()) - bisect_left(self._in_order(), (cookie + 1,))

    def _in_order(self) -> list[tuple[int, bytes]]:
        if self._order is None or len(self._order) > 2 * len(self.entries) + SPARE:
            named = ((decode_entry(e)[1], name) for name, e in self.entries.items() if e)
            self._order = sorted(named)
        return self._order

    def _behind(self, cookie: int) -> Iterator[tuple[int, bytes, int]]:
        order = self._in_order()
        for at in range(bisect_left(order, (cookie + 1,)), len(order)):
            found, name = order[at]
            entry = self.entries.get(name)
            if entry:
                inode, current = decode_entry(entry)
                if current == found:
                    yield found, name, inode


@dataclass(slots=True)
class Known:
    """All that is known of one inode."""

    # As the leader has sent it, or as changed here. None: not known; b"": there is no such inode.
    row: bytes | Inode | None = None
    shown: Attributes | None = None  # what programs see of the row, once one has asked
    target: bytes = b""
    xattrs: Mapping[bytes, bytes] | None = None
    names: Names | None = None
    contents: bytes | None = None  # a small file's, as a record; None: not known
    names_bytes: int = 0  # about what all names take that were ever learned here
    xattrs_bytes: int = 0
    location: ChunkLocation | None = None  # of a small file's chunk (`dfs.client.prefetch`)
    directory: int = 0  # in which it was last seen; only a hint
    name: bytes = b""  # likewise
    is_recalled: bool = False  # a recall has invalidated it, and no lease has come since

    def learn(self, row: bytes | Inode | None) -> None:
        """Replace the row."""
        self.row, self.shown = row, None

    def inode(self, number: int) -> Inode | None:
        """The inode, if it is known and exists. Not to be changed."""
        if isinstance(self.row, bytes):
            return Inode.decode(number, self.row) if self.row else None
        return self.row

    def decoded(self, number: int) -> Inode | None:
        """Like `inode`, before a change, which looks at the row several times. It stays decoded."""
        row = self.row
        if not isinstance(row, bytes):
            return row
        if not row:
            return None
        self.row = row = Inode.decode(number, row)
        return row


UNKNOWN = Known()  # of an inode that is not here; only to be read


class HeldRows:
    """Rows by inode. The least recently used ones are the first."""

    def __init__(self) -> None:
        self._inodes: OrderedDict[int, Known] = OrderedDict()
        self._shown: deque[int] = deque()  # inodes whose attributes were decoded, in that order
        self.most_shown = SHOWN_MAX
        self.granted = GrantedInodes()
        # What names and extended attributes may take; 0: no limit, and they are not counted.
        self.most_bytes = self._bytes = 0
        # The chunks of one file, in order, while an operation on it runs.
        self.extents: Mapping[bytes, bytes] | None = None

    def __len__(self) -> int:
        return len(self._inodes)

    def __iter__(self) -> Iterator[int]:
        return iter(self._inodes)

    # -- filling and invalidating

    def take(self, rows: InodeRows) -> None:
        """Learn what the leader has sent of an inode."""
        known = self._inodes.get(rows.inode)
        if known is None:
            known = self._inodes[rows.inode] = Known()
        known.learn(rows.row)
        known.is_recalled = False
        if self.most_bytes:
            self._weigh(known, rows.names, rows.xattrs)
        known.target = rows.target or known.target
        if rows.contents is not None:
            known.contents = rows.contents
        if known.location is None:
            known.location = rows.location
        if rows.xattrs is not None:
            pairs = zip(rows.xattrs[::2], rows.xattrs[1::2], strict=True)
            known.xattrs = dict(pairs) if rows.xattrs else NO_XATTRS
        if rows.listed:
            if known.names is None or not known.names.continues(rows):
                known.names = Names(listed_from=rows.listed_after, listed_to=rows.listed_after)
            known.names.add_page(rows)
        elif rows.names or rows.by_name:
            known.names = known.names or Names()
            for name, entry in zip(rows.names, rows.entries, strict=True):
                known.names.put(name, entry)
            if rows.by_name:
                known.names.spell(rows)
        if rows.entries:
            names = compress(rows.names, rows.entries)
            for inode, name in zip(inodes_of(rows.entries), names, strict=True):
                if child := self._inodes.get(inode):
                    child.directory, child.name = rows.inode, name

    def note_lease(self, inode: int) -> None:
        """Record a lease that has come with rows that cannot be used."""
        self._inodes.setdefault(inode, Known()).is_recalled = False

    def note_recall(self, inode: int) -> None:
        self._inodes[inode].is_recalled = True

    def has_lease(self, inode: int) -> bool:
        """Whether others have to recall the inode before they change it. The row may be missing."""
        known = self._inodes.get(inode)
        return known is not None and not known.is_recalled

    def learn_names(self, rows: InodeRows) -> None:
        """Learn names of a directory that this client owns, if nothing is known of them yet.

        Every name that was changed here is known, so the masters know the truth of the others.
        """
        if not rows.names or rows.listed or rows.by_name:
            return
        known = self._inodes[rows.inode]
        names = known.names = known.names or Names()
        if self.most_bytes:
            self._weigh(known, rows.names)
        for name, entry in zip(rows.names, rows.entries, strict=True):
            if names.find(name) is None:
                names.put(name, entry)

    def learn_possible_names(self, directory: int, possible: set[bytes]) -> None:
        """The directory has no other names than these. The set is not copied."""
        known = self._inodes[directory]
        names = known.names or Names()
        if names.whole:
            return
        possible.difference_update(names.entries)
        known.names = Names(names.entries, ends=True, unsure=possible)
        if self.most_bytes:
            known.names_bytes += NAME_BYTES * len(possible)
            self._bytes += NAME_BYTES * len(possible)

    def attributes(self, inode: int) -> Attributes | None:
        """The inode's attributes, if its row is here and it exists."""
        known = self._inodes.get(inode, UNKNOWN)
        if not known.row:
            return None
        self._inodes.move_to_end(inode)
        if known.shown is None:
            self._shown.append(inode)
            is_full = len(self._shown) > self.most_shown
            if is_full and (old := self._inodes.get(self._shown.popleft())):
                old.shown = None
            if isinstance(known.row, Inode):
                known.shown = known.row.attributes()
            else:
                known.shown = Inode.attributes_of(inode, known.row)
        return known.shown

    def xattr(self, inode: int, name: bytes) -> bytes | None:
        """An extended attribute's value; b"" if there is none; None if that is not known."""
        known = self._inodes.get(inode, UNKNOWN)
        if not known.row or known.xattrs is None:
            return None
        stored = known.xattrs.get(name)
        return b"" if stored is None else decode_blob(stored)

    def knows_row(self, inode: int) -> bool:
        """Whether the inode's own row is here."""
        return self._inodes.get(inode, UNKNOWN).row is not None

    def listing_goes_on(self, directory: int, cookie: int, count: int) -> int | None:
        """After which cookie to ask for more, so that `count` names after `cookie` are known.

        None if they are known, or there are no more.
        """
        names = self._inodes.get(directory, UNKNOWN).names
        if names is None:
            return 0
        return None if names.ends or names.count_behind(cookie) >= count else names.listed_to

    def page(self, directory: int, after_cookie: int, limit: int) -> DirectoryPage | None:
        """The answer of `queries.read_directory` for what follows the dots, found faster.

        None if not all of it is known.
        """
        names, row = self._inodes.get(directory, UNKNOWN).names, self.inode(directory)
        found = None if names is None else names.after(after_cookie)
        if names is None or found is None or row is None:
            return None
        entries: list[DirectoryEntry] = []
        for cookie, name, inode in found:
            if not (names.ends or cookie <= names.listed_to):
                return None
            if len(entries) == limit:
                return DirectoryPage(tuple(entries), False, row.next_cookie)
            attributes = self.attributes(inode)
            if attributes is None:
                return None
            entries.append(DirectoryEntry(name, cookie, attributes))
        return DirectoryPage(tuple(entries), True, row.next_cookie) if names.ends else None

    def inode(self, number: int) -> Inode | None:
        """The inode; None if it is not known, or does not exist. Not to be changed."""
        return self._inodes.get(number, UNKNOWN).inode(number)

    def has_names(self, directory: int) -> bool:
        """Whether any name of the directory is known."""
        return self._inodes.get(directory, UNKNOWN).names is not None

    def names_in(self, directory: int) -> Names | None:
        return self._inodes.get(directory, UNKNOWN).names

    def copy_of(self, number: int) -> Inode | None:
        """A copy of the inode, to be changed; None if it does not exist. Raises Missing."""
        known = self._inodes.get(number, UNKNOWN)
        if known.row is None:
            raise Missing(Wanted(number))
        self._inodes.move_to_end(number)
        found = known.decoded(number)
        return None if found is None else replace(found)

    def next_directory(self, parent: int, name: bytes) -> int:
        """The directory after that one if it is likely to be read next, and not known yet; else 0.

        Most programs read a tree in the order of its listings. Such a program has read the
        directory before this one.
        """
        names = self._inodes.get(parent, UNKNOWN).names
        found = None if names is None else names.around(name)
        if found is None:
            return 0
        before = next(filter(self._is_directory, found[0]), 0)
        if not before or not self.has_names(before):
            return 0
        behind = next(filter(self._is_directory, found[1]), 0)
        return 0 if self.has_names(behind) else behind

    def _is_directory(self, inode: int) -> bool:
        attributes = self.attributes(inode)
        return attributes is not None and stat.S_ISDIR(attributes.mode)

    def unread_after(self, inode: int, count: int) -> Iterator[int]:
        """Small files that are likely to be read after this one, and whose bytes are not here.

        Files are mostly read in the order of their creation. Such a program has read the file
        before this one.
        """
        if self._inodes.get(inode - 1, UNKNOWN).contents is None:
            return
        for other in range(inode + 1, inode + 1 + count):
            known = self._inodes.get(other)
            if known is None or known.contents is not None:
                continue
            if (found := known.inode(other)) and found.contents:
                yield other

    def directory_of(self, inode: int) -> int:
        """A directory in which the inode has or had a name; 0 if none is known."""
        return self._inodes.get(inode, UNKNOWN).directory

    def place_of(self, inode: int) -> tuple[int, bytes]:
        """Like `directory_of`, with the name in that directory."""
        known = self._inodes.get(inode, UNKNOWN)
        return known.directory, known.name

    def count_names(self, directory: int) -> int:
        """How many names the directory's listing has, as far as it is known."""
        names = self._inodes.get(directory, UNKNOWN).names
        is_listed = names is not None and (names.ends or names.listed_to or names.spelled)
        return len(names.entries) if names and is_listed else 0

    def listed(self, directory: int) -> list[tuple[bytes, int]]:
        """The known names of a directory with their inodes, in the order of their arrival."""
        entries = (self._inodes.get(directory, UNKNOWN).names or Names()).entries
        names = [name for name, entry in entries.items() if entry]
        return list(zip(names, inodes_of(list(entries.values())), strict=True))

    def files_after(self, inode: int, count: int, *, any_type: bool = False) -> Iterator[int]:
        """Files with the next numbers: files are mostly used in the order of their creation."""
        for other in range(inode + 1, inode + 1 + count):
            found = self.inode(other)
            if found is not None and (any_type or stat.S_ISREG(found.mode)):
                yield other

    def lead(self, directory: int, name: bytes) -> int | None:
        """The inode that the name leads to; 0 if there is none; None if that is not known."""
        names = self._inodes.get(directory, UNKNOWN).names
        if names is None or (entry := names.entries.get(name) or names.find(name)) is None:
            return None
        self._inodes.move_to_end(directory)
        return decode_entry(entry)[0] if entry else 0

    def is_plain(self, directory: int, name: bytes) -> bool:
        """Whether the name is known to be free, or the only name of a plain inode.

        A plain inode has no storage class, flags or extended attributes.
        """
        if not (number := self.lead(directory, name)):
            return number == 0
        row = self._inodes.get(number, UNKNOWN).decoded(number)
        if row is None or row.storage_class or row.flags or row.xattr_names_bytes:
            return False
        return row.nlink == 1 or stat.S_ISDIR(row.mode)

    def name_of(self, directory: int, inode: int) -> bytes | None:
        """A known name in the directory that leads to the inode."""
        names, start = self._inodes.get(directory, UNKNOWN).names, encode_entry(inode, 0)[:-8]
        entries = () if names is None else names.entries.items()
        return next((name for name, entry in entries if entry.startswith(start)), None)

    def find_name(self, directory: int, name: bytes) -> bytes | None:
        """The name's dentry; NO_NAME if it does not exist; None if that is not known."""
        names = self._inodes.get(directory, UNKNOWN).names
        return None if names is None else names.find(name)

    def change(self, inodes: Iterable[Inode], changes: Changes) -> None:
        """Take inodes and their other rows as they were changed here. Unknown inodes are new."""
        for inode in inodes:
            known = self._inodes.get(inode.number)
            if known is None:
                known = self._inodes[inode.number] = Known(xattrs=NO_XATTRS)
                if stat.S_ISDIR(inode.mode):
                    known.names = Names(ends=True)
            known.learn(inode)
            known.location = None
        for row_key, value in changes.get(DENTRIES, {}).items():
            directory, name = key_number(row_key), row_key[8:]
            names = self._inodes[directory].names
            assert names is not None
            names.put(name, value or NO_NAME)
            if value and (child := self._inodes.get(decode_entry(value)[0])):
                child.directory, child.name = directory, name
            if self.most_bytes:
                self._weigh(self._inodes[directory], (row_key,))
        if SYMLINKS in changes or CONTENTS in changes or XATTRS in changes:
            self._change_values(changes)

    def _change_values(self, changes: Changes) -> None:
        for row_key, value in changes.get(SYMLINKS, {}).items():
            self._inodes[key_number(row_key)].target = value or b""
        for row_key, value in changes.get(CONTENTS, {}).items():
            self._inodes[key_number(row_key)].contents = value
        for row_key, value in changes.get(XATTRS, {}).items():
            known = self._inodes[key_number(row_key)]
            assert known.xattrs is not None
            xattrs = dict(known.xattrs)
            if value is None:
                del xattrs[row_key[8:]]
            else:
                xattrs[row_key[8:]] = value
            known.xattrs = xattrs
            if self.most_bytes:
                self._weigh(known, (), [*xattrs, *xattrs.values()])

    def _weigh(
        self, known: Known, names: Sequence[bytes], xattrs: Sequence[bytes] | None = None
    ) -> None:
        """Count more names of an inode, and all of its extended attributes anew."""
        before = known.names_bytes + known.xattrs_bytes
        known.names_bytes += NAME_BYTES * len(names) + sum(map(len, names))
        if xattrs is not None:
            known.xattrs_bytes = NAME_BYTES * len(xattrs) + sum(map(len, xattrs))
        self._bytes += known.names_bytes + known.xattrs_bytes - before

    def heaviest(self, count: int) -> list[int]:
        """Up to `count` inodes to drop while names and extended attributes take too much."""
        found, excess = list[int](), self._bytes - self.most_bytes * 3 // 4
        if self._bytes > self.most_bytes:
            weights = ((one.names_bytes + one.xattrs_bytes, n) for n, one in self._inodes.items())
            for weight, inode in nlargest(count, weights):
                found += [inode] if excess > 0 else []
                excess -= weight
        return found

    def invalidate(self, inode: int, names: Iterable[bytes] = ()) -> None:
        """Invalidate the inode's row, and these names in it."""
        self.granted.revoke(inode)
        known = self._inodes.get(inode)
        if known is None:
            return
        known.learn(None)
        known.xattrs = known.contents = known.location = None
        if known.names is not None:
            for name in names:
                known.names.invalidate(name)

    def has_contents(self, inode: int) -> bool:
        return self._inodes.get(inode, UNKNOWN).contents is not None

    def location(self, inode: int) -> ChunkLocation | None:
        """A small file's chunk. It is the same object for as long as the file is unchanged."""
        return self._inodes.get(inode, UNKNOWN).location

    def contents_bytes(self, inode: int) -> int:
        """The memory that a small file's bytes take, or their location; 0 if neither is here."""
        known = self._inodes.get(inode, UNKNOWN)
        return len(known.contents or b"") + (LOCATION_BYTES if known.location else 0)

    def evict_contents(self, inode: int) -> None:
        """Evict a small file's bytes or their location, and nothing else of it."""
        if known := self._inodes.get(inode):
            known.contents = known.location = None

    def evict_location(self, inode: int) -> None:
        if known := self._inodes.get(inode):
            known.location = None

    def drop(self, inode: int) -> None:
        """Evict all of the inode."""
        self.granted.revoke(inode)
        known = self._inodes.pop(inode, UNKNOWN)
        self._bytes -= known.names_bytes + known.xattrs_bytes

    def oldest(self, count: int) -> list[int]:
        """The inodes that have not been used for longest."""
        return [inode for inode, _ in zip(self._inodes, range(count), strict=False)]

    # -- Tables

    def get(self, table: str, key: bytes) -> bytes | None:
        """The value, or None where there is no such row. Raises Missing."""
        inode = key_number(key)
        known = self._inodes.get(inode, UNKNOWN)
        if known.row is None:
            raise Missing(Wanted(inode, (key[8:],) if table == DENTRIES else ()))
        if table == INODES:
            self._inodes.move_to_end(inode)
            return (known.row.encode() if isinstance(known.row, Inode) else known.row) or None
        if table == SYMLINKS:
            return known.target or None
        if table == DENTRIES:
            entry = None if known.names is None else known.names.find(key[8:])
            if entry is None:
                raise Missing(Wanted(inode, (key[8:],)))
            return entry or None
        if table == XATTRS:
            return self._xattrs(inode, known).get(key[8:])
        if table == CONTENTS:
            if known.contents is None:
                raise Missing(Wanted(inode, contents=True))
            return known.contents
        assert table == EXTENTS, table
        if self.extents is not None:
            return self.extents.get(key)
        found = known.inode(inode)
        if found is not None and found.extents:
            raise Missing(Wanted(inode))  # where a file's data is only the masters know
        return None

    def scan(
        self, table: str, start: bytes = b"", end: bytes | None = None
    ) -> Iterator[tuple[bytes, bytes]]:
        """Rows of one inode from `start` on, in key order. Raises Missing."""
        inode = key_number(start)
        known = self._inodes.get(inode, UNKNOWN)
        if table == XATTRS:
            yield from sorted((start[:8] + n, v) for n, v in self._xattrs(inode, known).items())
        elif table == EXTENTS:
            if self.extents is None:
                raise Missing(Wanted(inode))  # only the masters know where a file's data is
            found = ((k, v) for k, v in self.extents.items() if start <= k)
            yield from (pair for pair in found if end is None or pair[0] < end)
        elif table == DENTRIES:
            yield from _in_order(inode, known.names or Names(), start[8:])
        else:
            assert table == DIRINDEX, table
            yield from _listed(inode, known.names or Names(), key_number(start, 8) - 1)

    def _xattrs(self, inode: int, known: Known) -> Mapping[bytes, bytes]:
        if known.xattrs is None:
            raise Missing(Wanted(inode, xattrs=True))
        return known.xattrs


def _in_order(inode: int, names: Names, start: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Names from after `start`, which ends with a NUL, or all."""
    after = start[:-1]
    found, more = names.in_order_after(after) or ([], True)
    for name, entry in found:
        yield key(inode) + name, entry
        after = name
    if more:
        raise Missing(Wanted(inode, listing=1, by_name=True, after_name=after))


def _listed(inode: int, names: Names, after: int) -> Iterator[tuple[bytes, bytes]]:
    """Names from after the cookie `after`."""
    after = 0 if after < FIRST_COOKIE else after
    found = names.after(after)
    for cookie, name, number in found or ():
        if not names.ends and cookie > names.listed_to:
            break
        yield key2(inode, cookie), encode_index(number, name)
        after = cookie
    if found is None or not names.ends:
        raise Missing(Wanted(inode, listing=1, after_cookie=after))
