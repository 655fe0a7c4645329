"""Reads of the namespace: pure functions over the rows.

Errors are a `Failure` with the errno of the corresponding system call. Permissions are checked only
by queries with a caller. For the others the client's kernel has checked them.
"""

import errno
import stat
from itertools import islice
from typing import NamedTuple

from dfs.errors import Code, Failure
from dfs.layout import NAME_MAX_BYTES
from dfs.messages.common import Attributes, Credentials
from dfs.messages.metadata import DirectoryEntry, DirectoryPage
from dfs.rules.chunk.checksums import checksum
from dfs.rules.namespace import acls, flags, records, xattrs
from dfs.rules.namespace import tables as names
from dfs.rules.namespace.records import Inode, key, key2, key_number
from dfs.rules.namespace.refusals import refusal
from dfs.rules.namespace.tables import Readable

DOT_COOKIE, DOTDOT_COOKIE = 1, 2


def find_inode(tables: Readable, number: int) -> Inode | None:
    """The inode's record, or None."""
    if not 0 < number < records.NUMBER_END:
        return None
    stored = tables.get(names.INODES, key(number))
    return None if stored is None else Inode.decode(number, stored)


def inode_record(tables: Readable, number: int) -> Inode:
    """The inode's record. Raises ENOENT."""
    inode = find_inode(tables, number)
    if inode is None:
        raise refusal(errno.ENOENT, f"inode {number}")
    return inode


def attributes(tables: Readable, inode: int) -> Attributes:
    """stat(2). Raises ENOENT."""
    return inode_record(tables, inode).attributes()


def _directory(tables: Readable, number: int) -> Inode:
    inode = inode_record(tables, number)
    if not stat.S_ISDIR(inode.mode):
        raise refusal(errno.ENOTDIR, f"inode {number}")
    if inode.flags:
        flags.check_not_junction(inode, number)
    return inode


def lookup(tables: Readable, parent: int, name: bytes) -> Attributes:
    """The attributes of the inode that a name leads to, `.` and `..` included.

    Raises ENOENT, ENOTDIR, ENAMETOOLONG.
    """
    if name in (b".", b".."):
        directory = inode_record(tables, parent)  # which may be a junction
        if not stat.S_ISDIR(directory.mode):
            raise refusal(errno.ENOTDIR, f"inode {parent}")
        return attributes(tables, parent if name == b"." else directory.parent)
    row = tables.get(names.INODES, key(parent)) if 0 < parent < records.NUMBER_END else None
    if row is None:
        raise refusal(errno.ENOENT, f"inode {parent}")
    if not stat.S_ISDIR(Inode.mode_of(row)):
        raise refusal(errno.ENOTDIR, f"inode {parent}")
    if Inode.flags_of(row) & flags.JUNCTION:
        raise refusal(errno.EREMOTE, f"directory {parent}")
    if len(name) > NAME_MAX_BYTES:
        raise refusal(errno.ENAMETOOLONG, f"name of {len(name)} bytes")
    stored = tables.get(names.DENTRIES, key(parent) + name)
    if stored is None:
        raise refusal(errno.ENOENT, f"name {name!r} in directory {parent}")
    return attributes(tables, records.decode_entry(stored)[0])


def read_directory(tables: Readable, inode: int, after_cookie: int, limit: int) -> DirectoryPage:
    """Up to `limit` entries after the cookie, and at least one if there is any.

    A removed directory has no entries. Raises ENOENT, ENOTDIR.
    """
    directory = _directory(tables, inode)
    if directory.nlink == 0:
        return DirectoryPage((), True)
    dots = _dots(tables, directory) if after_cookie < DOTDOT_COOKIE else ()
    entries = [dot for dot in dots if dot.cookie > after_cookie][:limit]
    after = min(max(after_cookie, DOTDOT_COOKIE), records.NUMBER_END)
    start, end = key2(inode, after + 1), key(inode + 1)
    capacity = max(limit, 1) - len(entries)
    found = list(islice(tables.scan(names.DIRINDEX, start, end), capacity + 1))
    for index_key, value in found[:capacity]:
        number, name = records.decode_index(value)
        entries.append(DirectoryEntry(name, key_number(index_key, 8), attributes(tables, number)))
    return DirectoryPage(tuple(entries), len(found) <= capacity, directory.next_cookie)


class Listed(NamedTuple):
    """An entry of a directory, with the extended attribute that was asked for; b"" if
    it has none."""

    name: bytes
    attributes: Attributes
    xattr: bytes


def entries_after(
    tables: Readable, inode: int, after: bytes, limit: int, xattr: bytes
) -> tuple[list[Listed], bool]:
    """Up to `limit` entries after that name, in the order of bytes, and whether these are all.

    Raises ENOENT, ENOTDIR.
    """
    directory = _directory(tables, inode)
    if directory.nlink == 0:
        return [], True
    start = key(inode) + after + (b"\0" if after else b"")
    found = list(islice(tables.scan(names.DENTRIES, start, key(inode + 1)), limit + 1))
    listed = []
    for name_key, entry in found[:limit]:
        record = inode_record(tables, records.decode_entry(entry)[0])
        value = xattrs.find(tables, record, xattr)
        listed.append(Listed(name_key[8:], record.attributes(), value or b""))
    return listed, len(found) <= limit


def _dots(tables: Readable, directory: Inode) -> tuple[DirectoryEntry, DirectoryEntry]:
    parent = inode_record(tables, directory.parent)
    return (
        DirectoryEntry(b".", DOT_COOKIE, directory.attributes()),
        DirectoryEntry(b"..", DOTDOT_COOKIE, parent.attributes()),
    )


def read_link(tables: Readable, inode: int) -> bytes:
    """readlink(2). Raises ENOENT, EINVAL."""
    stored = tables.get(names.SYMLINKS, key(inode_record(tables, inode).number))
    if stored is None:
        raise refusal(errno.EINVAL, f"inode {inode} is no symlink")
    return records.decode_blob(stored)


def contents(tables: Readable, inode: int) -> bytes | None:
    """The bytes of a small file without zeros at its end; None if the file has chunks.

    Raises ENOENT, and CORRUPT if the bytes do not match their checksum.
    """
    return contents_of(tables, inode_record(tables, inode))


def contents_of(tables: Readable, record: Inode) -> bytes | None:
    """The same, for a file whose record has been read."""
    inode = record.number
    stored = tables.get(names.CONTENTS, key(inode)) if record.contents else None
    if stored is None:
        return None if record.extents else b""
    data, written = records.decode_contents(stored)
    if checksum(data) != written:
        raise Failure(Code.CORRUPT, f"inode {inode}: its contents are not what was written")
    return data


def get_xattr(tables: Readable, inode: int, name: bytes, caller: Credentials) -> bytes:
    """getxattr(2). Raises ENOENT, ENODATA, EACCES, EOPNOTSUPP, ERANGE (the name's length)."""
    xattrs.check_name_length(name)
    record = inode_record(tables, inode)
    xattrs.check_may_read(record, name, caller)
    value = xattrs.find(tables, record, name)
    if value is None:
        raise refusal(errno.ENODATA, f"attribute {name!r} of inode {inode}")
    return value


def list_xattrs(tables: Readable, inode: int, caller: Credentials) -> tuple[bytes, ...]:
    """listxattr(2): the names that the caller may see. Raises ENOENT."""
    record = inode_record(tables, inode)
    lists = tuple(name for name in acls.NAMES if xattrs.find(tables, record, name) is not None)
    if not record.xattr_names_bytes:
        return lists
    found = (k[8:] for k, _ in tables.scan(names.XATTRS, *records.range_of(inode)))
    return lists + tuple(name for name in found if xattrs.is_visible(name, caller))
