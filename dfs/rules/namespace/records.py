"""The rows of the namespace: the format of their keys and values.

Every value begins with a byte for the format of its record (C8): 1. Integers are big-endian, so
keys sort like numbers, and all rows of one inode are one range. `#` is an unsigned integer of 64
bits.

    table         key                  value after the format byte
    inodes        # inode              the fields of `Inode`, fixed layout, then its two ACLs,
                                       then its storage class in 32 bits, unless that is 0;
                                       a file with a home class has both classes
    dentries      # directory, name    # inode, # cookie
    dirindex      # directory, # cookie   # inode, name     (the same entries in readdir order)
    xattrs        # inode, name        the value
    symlinks      # inode              the target
                  # inode, "i"         the identity of a file or directory, which
                                       only masters use (`master.state.identities`)
    extents       # inode, # index     the fields of `Extent`, fixed layout
    contents      # inode              # checksum, the bytes of a small file

A name in a directory keeps its cookie as long as it exists, whatever inode it leads to. Cookies
come from a counter of the directory that only rises. `.` is 1 and `..` is 2.
"""

import stat
import struct
from collections.abc import Sequence
from typing import Any

import msgspec

from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES, CONTENTS_MAX_BYTES, ROOT_INODE
from dfs.messages.common import Attributes

FORMAT = 1
NUMBER_END = 2**63  # inode numbers, handles and cookies are lower
ID_END = 2**32 - 1  # uid and gid; the last one means "no change" to chown(2)
TIME_MIN_NS, TIME_MAX_NS = -(2**63), 2**63 - 1
FIRST_COOKIE = 3
ODD_NAME = 0x1000_0000  # a flag that attributes never show: `dfs.rules.namespace.ciphertext`
IDENTITY_SUFFIX = b"i"
BLOCK_BYTES_OF_STAT = 512
DIRECTORY_SIZE_BYTES = 4096  # what stat shows; has no meaning, as on other file systems

key = struct.Struct(">Q").pack
key2 = struct.Struct(">QQ").pack
_u64 = struct.Struct(">Q")
_tag = bytes([FORMAT])

_INODE = struct.Struct(">B4I2Q4q5Q2IBQIQI2H")  # followed by the two ACLs
_INODE_FIELDS = struct.Struct(">x4I2Q4q5Q2IBQIQI4x")  # without the format and the ACLs' lengths
_U32, _MODE_AT, _LINKS_AT = struct.Struct(">I"), 1, 5
_SIZE_AT = struct.calcsize(">B4IQ")
_TIME = struct.Struct(">q")
_MTIME_AT = struct.calcsize(">B4I2Qq")
_FLAGS_AT = struct.calcsize(">B4I2Q4q5Q2IBQ")
_QUOTA_AT = struct.calcsize(">B4I2Q4q5Q2IBQI")
_USE = struct.Struct(
    ">5xI16xQ80xBQ4xQ"
)  # nlink, size_bytes, contents, blocks and quota of `_INODE`
# `nlink` and `quota` of an encoded inode. Much faster than decoding it.
links_and_quota = struct.Struct(f">{_LINKS_AT}xI{_QUOTA_AT - _LINKS_AT - _U32.size}xQ").unpack_from
_ENTRY, _ENTRY_FIELDS = struct.Struct(">BQQ"), struct.Struct(">xQQ")
_INDEXED = struct.Struct(">BQ")
_CONTENTS = struct.Struct(">BQ")
_EXTENT = struct.Struct(">B2QiH")


def check_format(value: bytes, table: str) -> None:
    """Raise Failure(DISK) for a record that this version of the program cannot read."""
    if value[0] != FORMAT:
        text = f"table {table}: record of format {value[0]}, this program knows {FORMAT}"
        raise Failure(Code.DISK, text)


def fields_of(layout: struct.Struct, value: bytes, table: str) -> tuple[Any, ...]:
    """Return the fields after the format of a record with a fixed layout. Raises Failure(DISK)."""
    if len(value) == layout.size and value[0] == FORMAT:
        return layout.unpack(value)[1:]
    if value:
        check_format(value, table)
    raise Failure(Code.DISK, f"table {table}: record of {len(value)} bytes, not {layout.size}")


def key_number(key_bytes: bytes, at: int = 0) -> int:
    """The number at byte `at` of a key."""
    number: int = _u64.unpack_from(key_bytes, at)[0]
    return number


def range_of(number: int) -> tuple[bytes, bytes]:
    """Start and end of the keys that begin with the number."""
    return key(number), key(number + 1)


def identity_key(number: int) -> bytes:
    """The key of an inode's identity in `symlinks`."""
    return key(number) + IDENTITY_SUFFIX


def is_identity_key(row_key: bytes) -> bool:
    """Whether a key of `symlinks` is that of an identity."""
    return row_key[8:] == IDENTITY_SUFFIX


class Inode(msgspec.Struct, gc=False):
    """One inode. Times are in ns since 1970 UTC.

    The rules change it in place, and call `Rows.changed`.
    """

    number: int
    mode: int  # type and permission bits
    nlink: int  # 0: an orphan, which exists as long as it is open
    uid: int
    gid: int
    rdev: int
    size_bytes: int
    atime_ns: int
    mtime_ns: int
    ctime_ns: int
    btime_ns: int
    data_version: int
    parent: int  # only for a directory, otherwise 0
    entries: int  # only for a directory; without `.` and `..`
    next_cookie: int  # only for a directory
    extents: int  # number of rows in `extents`
    xattr_names_bytes: int  # as listxattr(2) counts them: with a NUL for each
    xattr_values_bytes: int
    contents: int = 0  # 1: the file's bytes are the row `contents`
    blocks: int = 0  # number of 64 KiB blocks allocated on disks: the sum of `Extent.blocks`
    flags: int = 0  # as in chattr(1): `dfs.rules.namespace.flags`
    quota: int = 0  # the directory whose quota it counts against: `dfs.rules.namespace.quotas`
    clones: int = 0  # how often other files have begun to share its chunks
    acl: bytes = b""  # permissions that the mode cannot express: `dfs.rules.namespace.acls`
    default_acl: bytes = b""  # only for a directory: the ACL that new inodes in it inherit
    storage_class: int = 0  # `dfs.rules.namespace.storage_classes`
    home_class: int | None = None  # the one out of which idleness has moved it

    def encode(self) -> bytes:
        fixed = _INODE.pack(
            FORMAT,
            self.mode,
            self.nlink,
            self.uid,
            self.gid,
            self.rdev,
            self.size_bytes,
            self.atime_ns,
            self.mtime_ns,
            self.ctime_ns,
            self.btime_ns,
            self.data_version,
            self.parent,
            self.entries,
            self.next_cookie,
            self.extents,
            self.xattr_names_bytes,
            self.xattr_values_bytes,
            self.contents,
            self.blocks,
            self.flags,
            self.quota,
            self.clones,
            len(self.acl),
            len(self.default_acl),
        )
        if self.home_class is not None:
            classes = _U32.pack(self.storage_class) + _U32.pack(self.home_class)
            return fixed + self.acl + self.default_acl + classes
        if self.storage_class:
            return fixed + self.acl + self.default_acl + _U32.pack(self.storage_class)
        return fixed + self.acl + self.default_acl if self.acl or self.default_acl else fixed

    @staticmethod
    def decode(number: int, value: bytes) -> Inode:
        check_format(value, "inodes")
        inode = Inode(number, *_INODE_FIELDS.unpack_from(value))
        if len(value) != _INODE.size:
            acl_bytes, default_acl_bytes = _INODE.unpack_from(value)[-2:]
            own_end = _INODE.size + acl_bytes
            end = own_end + default_acl_bytes
            inode.acl, inode.default_acl = value[_INODE.size : own_end], value[own_end:end]
            if len(value) > end:
                (inode.storage_class,) = _U32.unpack_from(value, end)
            if len(value) > end + _U32.size:
                (inode.home_class,) = _U32.unpack_from(value, end + _U32.size)
        return inode

    @staticmethod
    def links_of(value: bytes) -> int:
        """The `nlink` of an encoded inode. Much faster than decoding it."""
        links: int = _U32.unpack_from(value, _LINKS_AT)[0]
        return links

    @staticmethod
    def mode_of(value: bytes) -> int:
        """The `mode` of an encoded inode. Much faster than decoding it."""
        mode: int = _U32.unpack_from(value, _MODE_AT)[0]
        return mode

    @staticmethod
    def size_of(value: bytes) -> int:
        """The `size_bytes` of an encoded inode. Much faster than decoding it."""
        size_bytes: int = _u64.unpack_from(value, _SIZE_AT)[0]
        return size_bytes

    @staticmethod
    def mtime_of(value: bytes) -> int:
        """The `mtime_ns` of an encoded inode. Much faster than decoding it."""
        mtime_ns: int = _TIME.unpack_from(value, _MTIME_AT)[0]
        return mtime_ns

    @staticmethod
    def flags_of(value: bytes) -> int:
        """The `flags` of an encoded inode. Much faster than decoding it."""
        flags: int = _U32.unpack_from(value, _FLAGS_AT)[0]
        return flags

    @staticmethod
    def quota_of(value: bytes) -> int:
        """The `quota` of an encoded inode. Much faster than decoding it."""
        quota: int = _u64.unpack_from(value, _QUOTA_AT)[0]
        return quota

    @staticmethod
    def use_of(value: bytes) -> tuple[int, int]:
        """The quota against which an encoded inode counts, and with how many bytes; or zeros."""
        links, size_bytes, contents, blocks, quota = _USE.unpack_from(value)
        if not links or not quota:
            return 0, 0
        return quota, _allocated_bytes(size_bytes, blocks, contents) if blocks or contents else 0

    @staticmethod
    def attributes_of(number: int, value: bytes) -> Attributes:
        """`decode` and `attributes` in one faster step, for callers with many inodes."""
        if len(value) != _INODE.size:
            return Inode.decode(number, value).attributes()
        check_format(value, "inodes")
        fields: tuple[Any, ...] = _INODE.unpack_from(value)
        _, *as_stored, _parent, _entries, _cookie, _extents, _names, _values = fields[:18]
        contents, blocks, flags, quota, clones = fields[18:23]
        size_bytes = as_stored[5]
        allocated = _allocated_bytes(size_bytes, blocks, contents) if size_bytes or blocks else 0
        shown: tuple[Any, ...] = (*as_stored, allocated, flags, b"", quota, clones)
        return Attributes(number, *shown)

    @property
    def allocated_bytes(self) -> int:
        """The space that its data takes in one replica. `du` and quotas count this."""
        return _allocated_bytes(self.size_bytes, self.blocks, self.contents)

    def attributes(self) -> Attributes:
        """The attributes that clients see."""
        return Attributes(
            self.number,
            self.mode,
            self.nlink,
            self.uid,
            self.gid,
            self.rdev,
            self.size_bytes,
            self.atime_ns,
            self.mtime_ns,
            self.ctime_ns,
            self.btime_ns,
            self.data_version,
            self.allocated_bytes,
            self.flags & ~ODD_NAME,
            self.acl,
            self.quota,
            self.clones,
            self.storage_class,
        )


def _allocated_bytes(size_bytes: int, blocks: int, contents: int) -> int:
    allocated = blocks * BLOCK_BYTES
    if contents:
        allocated = min(size_bytes, CONTENTS_MAX_BYTES)
    elif size_bytes <= allocated < size_bytes + BLOCK_BYTES:
        allocated = size_bytes  # the last block may be shorter
    return -(-allocated // BLOCK_BYTES_OF_STAT) * BLOCK_BYTES_OF_STAT


def new_inode(number: int, mode: int, uid: int, gid: int, now_ns: int, rdev: int = 0) -> Inode:
    """An inode without links, all times now."""
    now = now_ns
    return Inode(number, mode, 0, uid, gid, rdev, 0, now, now, now, now, 1, 0, 0, 0, 0, 0, 0)


def new_directory(number: int, mode: int, uid: int, gid: int, now_ns: int, parent: int) -> Inode:
    """An empty directory below `parent`."""
    directory = new_inode(number, stat.S_IFDIR | mode, uid, gid, now_ns)
    become_directory(directory, parent)
    return directory


def new_root(now_ns: int) -> Inode:
    """The root directory, the only row of an empty file system."""
    return new_directory(ROOT_INODE, 0o755, 0, 0, now_ns, ROOT_INODE)


def become_directory(inode: Inode, parent: int) -> None:
    """Make a new inode an empty directory."""
    inode.nlink = 2
    inode.parent = parent
    inode.next_cookie = FIRST_COOKIE
    inode.size_bytes = DIRECTORY_SIZE_BYTES


class Extent(msgspec.Struct, gc=False):
    """The chunk that holds a file's bytes [index * CHUNK_BYTES, (index + 1) * CHUNK_BYTES).

    `messages.metadata.ChunkLocation` explains `generation` and `cut_bytes`. `blocks` is the number
    of the chunk's blocks that are allocated on disks, as of the last commit. Holes have none.
    """

    handle: int
    generation: int = 0
    cut_bytes: int | None = None
    blocks: int = 0

    def encode(self) -> bytes:
        cut = -1 if self.cut_bytes is None else self.cut_bytes
        return _EXTENT.pack(FORMAT, self.handle, self.generation, cut, self.blocks)

    @staticmethod
    def decode(value: bytes) -> Extent:
        check_format(value, "extents")
        _, handle, generation, cut, blocks = _EXTENT.unpack(value)
        return Extent(handle, generation, None if cut < 0 else cut, blocks)


def encode_entry(inode: int, cookie: int) -> bytes:
    return _ENTRY.pack(FORMAT, inode, cookie)


def decode_entry(value: bytes) -> tuple[int, int]:
    """(inode, cookie)."""
    if value[0] != FORMAT:
        check_format(value, "dentries")
    return _ENTRY_FIELDS.unpack(value)


def cookies_of(values: Sequence[bytes]) -> list[int]:
    """The cookies of many entries. Much faster than decoding each."""
    if any(value[0] != FORMAT for value in values):
        return [decode_entry(value)[1] for value in values]  # this raises the right error
    return [cookie for _, _, cookie in _ENTRY.iter_unpack(b"".join(values))]


def inodes_of(values: Sequence[bytes]) -> list[int]:
    """The inodes of many entries of this format. Empty values are left out."""
    return [inode for _, inode, _ in _ENTRY.iter_unpack(b"".join(values))]


def encode_index(inode: int, name: bytes) -> bytes:
    return _INDEXED.pack(FORMAT, inode) + name


def decode_index(value: bytes) -> tuple[int, bytes]:
    """(inode, name)."""
    check_format(value, "dirindex")
    return _INDEXED.unpack_from(value)[1], value[_INDEXED.size :]


def encode_contents(data: bytes, checksum: int) -> bytes:
    return _CONTENTS.pack(FORMAT, checksum) + data


def decode_contents(value: bytes) -> tuple[bytes, int]:
    """The bytes of a small file, and the checksum of the client that wrote them."""
    check_format(value, "contents")
    return value[_CONTENTS.size :], _CONTENTS.unpack_from(value)[1]


def encode_blob(blob: bytes) -> bytes:
    return _tag + blob


def decode_blob(value: bytes) -> bytes:
    check_format(value, "blobs")
    return value[1:]
