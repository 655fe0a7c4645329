"""The record of an object: JSON in the extended attribute `trusted.s3`.

On a mount only root can see it. So no user can forge how a file is encrypted, or who owns an
object.

The ETag and the checksums belong to one inode with one `data_version`. If a mount has written to
the file since, or copied it with its attributes, they do not count. The ETag is then made from
inode and version, and changes with them. A version id ends with the first change of its file's
bytes, which is then the version `null`. The mount ends that of a copy (`dfs.files.s3_rules`). It
cannot tell an empty one from a file that tar has yet to fill, so that ends here, by its size.

The description of the encryption also holds for copies of the file. A copy with the same time of
its last change has the same bytes. For other files the bytes have to be examined (`restored`).
"""

import hashlib
from dataclasses import dataclass

import msgspec

from dfs.client import Client
from dfs.daemon import memory_budget
from dfs.files.encrypted import is_as_recorded
from dfs.files.user_files import Stamp, stamp_of
from dfs.gateway.common.mirror import version_of
from dfs.gateway.common.steady_time import SteadyTime
from dfs.gateway.s3.store.cipher import Sealed
from dfs.messages.common import Attributes

_ETAG_OF_NOTHING = hashlib.md5(usedforsecurity=False).hexdigest()


class Grant(msgspec.Struct, frozen=True):
    """One grant of an access control list: READ, WRITE, READ_ACP, WRITE_ACP or FULL_CONTROL.

    `who` is `uid:NUMBER`, `all` for everybody, or `users` for everybody with an access key.
    """

    who: str
    permission: str


class Lock(msgspec.Struct, frozen=True, omit_defaults=True):
    """An object lock: it forbids to remove a version."""

    mode: str = ""  # GOVERNANCE or COMPLIANCE
    until_ns: int = 0
    hold: bool = False

    async def now_ns(self, client: Client) -> int:
        """Return the time by which its retention ends. No wrong clock may end it early."""
        wall_ns = client.env.clock.wall_ns()
        return await SteadyTime(client).now_ns() if 0 < self.until_ns <= wall_ns else wall_ns

    async def holds(self, client: Client) -> bool:
        """Whether the version may not be removed now, except by users who may bypass governance."""
        return self.hold or self.until_ns > await self.now_ns(client)


class Record(msgspec.Struct, omit_defaults=True):
    """The record of an object or a directory."""

    inode: int = 0  # inode and `version` identify the file that the ETag and checksums belong to
    version: int = 0
    mtime_ns: int = 0  # the file's mtime when `sealed` was last known to be right
    is_empty: bool = False  # that file has no bytes. In older records only the ETag tells
    etag: str = ""
    sums: dict[str, str] = {}
    composite: bool = False  # the checksums are computed from those of the parts
    # For a multipart upload: the size of its parts, and how many in a row have that size.
    parts: tuple[tuple[int, int], ...] = ()
    part_sums: tuple[str, ...] = ()  # the checksums of the parts, unless there are too many
    upload: str = ""  # the id of the multipart upload
    headers: dict[str, str] = {}
    meta: dict[str, str] = {}
    tags: dict[str, str] = {}
    acl: tuple[Grant, ...] | None = None
    id: str = ""  # the version's id, if the bucket keeps versions
    lock: Lock = Lock()
    sealed: Sealed | None = None  # how the object is encrypted
    # For a directory: whether there is an object whose key ends with /, and its bytes.
    is_object: bool = False
    body: bytes = b""
    # The directory was made for an object in it, and is removed with the last one.
    implicit: bool = False
    storage_class: int | None = None  # that the request has named; the file may have another now
    class_name: str = ""  # of `storage_class`, which has another number at a second site
    bucket: str = ""  # in which `acl` and the ownership count (`object_grants`)

    def encode(self) -> bytes:
        return msgspec.json.encode(self)

    def belongs_to(self, file: Attributes | None) -> None:
        """Note that the record describes this file as it is now.

        None: perhaps it describes no file.
        """
        self.inode, self.version = (0, 0) if file is None else stamp_of(file)
        self.mtime_ns = 0 if file is None or self.sealed is None else file.mtime_ns
        self.is_empty = file is not None and not (file.size_bytes or self.is_object)

    @property
    def part_count(self) -> int:
        """The number of parts; 0 if the object was put in one piece."""
        return sum(count for _, count in self.parts)

    def part(self, number: int) -> tuple[int, int]:
        """The range of bytes of a part. Parts are numbered from 1."""
        start, left = 0, number - 1
        for size_bytes, count in self.parts:
            if left < count:
                return start + left * size_bytes, start + (left + 1) * size_bytes
            start, left = start + count * size_bytes, left - count
        raise IndexError(number)


DECODED = 10  # how many times its length a record or a key takes at most, with its XML
_DECODER = msgspec.json.Decoder(Record)


def claim(value: bytes, key: str = "") -> None:
    """Claim the memory of an object with that record, which is held beside others."""
    memory_budget.take(2 * memory_budget.ENTRY_BYTES + DECODED * (len(value) + len(key)))


def decode(value: bytes) -> Record:
    """Decode a record. An invalid one counts as empty."""
    try:
        return _DECODER.decode(value) if value else Record()
    except msgspec.MsgspecError:
        return Record()


def with_bytes_of(own: bytes, source: bytes) -> bytes:
    """The record for a file that gets all bytes of another one, if those are encrypted."""
    there, record = decode(source), decode(own)
    if there.sealed is None:
        return own
    source_fields = there.inode, there.version, there.mtime_ns, there.etag, there.sealed
    record.inode, record.version, record.mtime_ns, record.etag, record.sealed = source_fields
    record.is_empty = there.is_empty
    return record.encode()


@dataclass(slots=True)
class Found:
    """An object with its place, attributes and record."""

    key: str
    directory: int
    name: bytes
    attributes: Attributes
    record: Record
    promotions: int = 0  # of the site, for the ETag of a file that a mount has written

    def __post_init__(self) -> None:
        if self.record.id and self.is_rewritten:
            self.record.id = ""

    @property
    def is_rewritten(self) -> bool:
        """Whether the file for which the record was made has got other bytes since.

        Of a copy, this is known only if the original was empty.
        """
        file, record = self.attributes, self.record
        if self.size_bytes and (record.is_empty or record.etag == _ETAG_OF_NOTHING):
            return True
        return file.inode == record.inode and not is_as_recorded(
            file, file.inode, record.version, 0
        )

    @property
    def stamp(self) -> Stamp:
        return stamp_of(self.attributes)

    @property
    def is_as_written(self) -> bool:
        """Whether the bytes are still those that S3 has written."""
        record = self.record
        return record.is_object or stamp_of(self.attributes) == (record.inode, record.version)

    @property
    def etag(self) -> str:
        """The ETag without quotes."""
        if self.record.etag and self.is_as_written:
            return self.record.etag
        stamp = self.attributes.inode, version_of(self.attributes, self.promotions)
        made = hashlib.md5(b"%d %d" % stamp, usedforsecurity=False)
        return f"{made.hexdigest()}-1"  # the dash shows that it is not the MD5 of the bytes

    @property
    def sums(self) -> dict[str, str]:
        return self.record.sums if self.is_as_written else {}

    @property
    def sealed(self) -> Sealed | None:
        """How the object is encrypted; None if it is not. Only valid unless `is_doubtful`."""
        return None if self.record.sealed is None or self.is_doubtful else self.record.sealed

    @property
    def is_doubtful(self) -> bool:
        """Whether only the bytes show whether the file is encrypted as the record says."""
        record = self.record
        if record.sealed is None or record.is_object:
            return False
        return not is_as_recorded(self.attributes, record.inode, record.version, record.mtime_ns)

    def handed_on(self) -> Record:
        """The record for another file that gets the same bytes."""
        record = decode(self.record.encode())
        if not self.is_doubtful:
            record.etag, record.sums = self.etag, self.sums
        return record

    @property
    def size_bytes(self) -> int:
        return len(self.record.body) if self.record.is_object else self.attributes.size_bytes


def of_restored(
    own: bytes, then: Attributes, present: bytes, file: Attributes, promotions: int = 0
) -> bytes:
    """The record for a file that gets the bytes which it had `then`, with the record `own`.

    The object is as it was. If there is a `present` one, its grants and lock stay. A version
    id never passes to other bytes.
    """
    found, now = Found("", 0, b"", then, decode(own), promotions), decode(present)
    record = found.handed_on()
    if not found.is_doubtful:
        record.belongs_to(file)
    if present:
        record.acl, record.bucket = now.acl, now.bucket
    is_unchanged = (now.inode, now.version) == stamp_of(file)
    record.id, record.lock = now.id if is_unchanged else "", now.lock
    return record.encode()
