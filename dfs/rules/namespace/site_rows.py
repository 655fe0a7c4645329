"""Rows as they travel between two sites: their order, their common form, and which are possible.

A row's *position* is its inode (64 bits), the number of its table in `ROW_TABLES` (one byte), and
the rest of its key. So all rows of an inode are together, and its own comes first. The limits of a
directory's quota travel as a row of the table `LIMITS`, 254: the byte of the format, 1, then the
state (8 bits), and the most files and bytes (64 bits each). The days for which a directory keeps
its trash travel in the table `TRASH_DAYS`, 253: the same byte, then 64 bits.

Each site has its own access times, `clones`, handles and birth time of the root. The *common* form
of an inode has zeros there. An inode that travels has its access time, but no comparison looks at
that. All functions are pure.
"""

import stat
import struct

from dfs.errors import Code, Failure
from dfs.layout import (
    BLOCKS_PER_CHUNK,
    CHUNK_BYTES,
    CONTENTS_MAX_BYTES,
    FILE_MAX_BYTES,
    NAME_MAX_BYTES,
    ROOT_INODE,
    SYMLINK_MAX_BYTES,
    XATTR_NAME_MAX_BYTES,
    XATTR_VALUE_MAX_BYTES,
)
from dfs.messages.operations import QuotaState
from dfs.rules.namespace import acls, records
from dfs.rules.namespace.extents import INDEX_END
from dfs.rules.namespace.records import (
    FIRST_COOKIE,
    FORMAT,
    NUMBER_END,
    Extent,
    Inode,
    key,
    key_number,
)
from dfs.rules.namespace.snapshot_inodes import INODE_END
from dfs.rules.namespace.tables import (
    CONTENTS,
    DENTRIES,
    DIRINDEX,
    EXTENTS,
    INODES,
    ROW_TABLES,
    SYMLINKS,
    XATTRS,
)

LIMITS, TRASH_DAYS = "limits", "trash days"
TRASH_DAYS_MAX = 36_500
END = b"\xff"  # follows all positions
COUNT_END = 2**62  # a counter must be able to rise
_TABLES = {**dict(enumerate(ROW_TABLES)), 253: TRASH_DAYS, 254: LIMITS}
_CODES = {table: bytes([code]) for code, table in _TABLES.items()}
_LIMITS = struct.Struct(">BBQQ")
_DAYS = struct.Struct(">BQ")
_TYPES = (
    *(stat.S_IFREG, stat.S_IFDIR, stat.S_IFLNK),
    *(stat.S_IFIFO, stat.S_IFSOCK, stat.S_IFCHR, stat.S_IFBLK),
)


def position(table: str, row_key: bytes) -> bytes:
    return row_key[:8] + _CODES[table] + row_key[8:]


def table_of(at: bytes) -> str:
    return _TABLES[at[8]]


def key_of(at: bytes) -> bytes:
    return at[:8] + at[9:]


def inode_of(at: bytes) -> int:
    """Return the inode at a position, or the first one after a border such as b"" and `END`."""
    return min(key_number(at.ljust(8, b"\0")), INODE_END)


def index_of(at: bytes) -> int:
    """Return which chunk of its file the extent at that position is."""
    return key_number(at, 9)


def common(number: int, value: bytes, *, with_access_time: bool = False) -> bytes:
    """Return an inode's row without what each site has for itself."""
    inode = Inode.decode(number, value)
    inode.atime_ns = inode.atime_ns if with_access_time else 0
    inode.clones = 0
    inode.btime_ns = 0 if number == ROOT_INODE else inode.btime_ns
    return inode.encode()


def with_handle(value: bytes, handle: int) -> bytes:
    """Return an extent's row with another chunk."""
    extent = Extent.decode(value)
    extent.handle = handle
    return extent.encode()


def encode_limits(state: int, files_max: int, bytes_max: int) -> bytes:
    return _LIMITS.pack(FORMAT, state, files_max, bytes_max)


def decode_limits(value: bytes) -> tuple[int, int, int]:
    """(state, most files, most bytes)."""
    state, files_max, bytes_max = records.fields_of(_LIMITS, value, LIMITS)
    return state, files_max, bytes_max


def check(at: bytes, value: bytes | None) -> None:
    """Raise BAD_MESSAGE unless a file system can have that row, whatever its other rows are."""
    try:
        inode, table, rest = key_number(at), table_of(at), at[9:]
        is_possible = 0 < inode < INODE_END and _is_key(table, rest)
        is_possible = is_possible and (value is None or _is_value(table, inode, value))
    except Failure, LookupError, struct.error:
        is_possible = False
    if not is_possible or (at == position(INODES, key(ROOT_INODE)) and value is None):
        raise Failure(Code.BAD_MESSAGE, f"the row at {at[:40].hex()} is impossible")


def _is_key(table: str, rest: bytes) -> bool:
    if table == DENTRIES:
        return is_name(rest)
    if table == XATTRS:
        return 0 < len(rest) <= XATTR_NAME_MAX_BYTES and b"\0" not in rest
    if table == DIRINDEX:
        return len(rest) == 8 and FIRST_COOKIE <= key_number(rest) < COUNT_END
    if table == EXTENTS:
        return len(rest) == 8 and key_number(rest) < INDEX_END
    return not rest or (table, rest) == (SYMLINKS, records.IDENTITY_SUFFIX)


def is_name(name: bytes) -> bool:
    is_plain = b"/" not in name and b"\0" not in name and name not in (b".", b"..")
    return is_plain and 0 < len(name) <= NAME_MAX_BYTES


def _is_value(table: str, number: int, value: bytes) -> bool:
    if table == INODES:
        is_common = value == common(number, value, with_access_time=True)
        return is_common and _is_inode(Inode.decode(number, value))
    if table == DENTRIES:
        inode, cookie = records.decode_entry(value)
        return ROOT_INODE < inode < INODE_END and FIRST_COOKIE <= cookie < COUNT_END
    if table == DIRINDEX:
        inode, name = records.decode_index(value)
        return ROOT_INODE < inode < INODE_END and is_name(name)
    if table == EXTENTS:
        return _is_extent(Extent.decode(value))
    if table == CONTENTS:
        return len(records.decode_contents(value)[0]) <= CONTENTS_MAX_BYTES
    if table == TRASH_DAYS:
        days: int = records.fields_of(_DAYS, value, TRASH_DAYS)[0]
        return days <= TRASH_DAYS_MAX
    if table == LIMITS:
        state, *limits = decode_limits(value)
        return state in list(QuotaState) and max(limits) < NUMBER_END
    most = SYMLINK_MAX_BYTES if table == SYMLINKS else XATTR_VALUE_MAX_BYTES
    return len(records.decode_blob(value)) <= most


def _is_extent(extent: Extent) -> bool:
    is_within = (extent.cut_bytes or 0) <= CHUNK_BYTES and extent.blocks <= BLOCKS_PER_CHUNK
    return is_within and extent.handle < NUMBER_END and extent.generation < COUNT_END


def _is_inode(inode: Inode) -> bool:
    counts = inode.data_version, inode.entries, inode.next_cookie, inode.extents, inode.blocks
    is_directory = stat.S_ISDIR(inode.mode)
    if is_directory and (inode.next_cookie < FIRST_COOKIE or not inode.parent):
        return False
    if inode.number == ROOT_INODE and not (is_directory and inode.parent == ROOT_INODE):
        return False
    return (
        inode.mode & ~0o7777 in _TYPES
        and inode.nlink > 0
        and inode.size_bytes <= FILE_MAX_BYTES
        and inode.contents in (0, 1)
        and max(counts) < COUNT_END
        and max(inode.parent, inode.quota) < INODE_END
        and all(acls.is_valid(acls.parse(acl)) for acl in (inode.acl, inode.default_acl) if acl)
    )
