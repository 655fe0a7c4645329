"""How a kind of record is declared. Pure.

Records are handled as plain JSON here, so fields that a newer gateway has written are kept.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

import msgspec

from dfs.messages.identities import FileIdentity

Json = Any
# In place of a field: the value as a whole, and the name of its document.
WHOLE, DOCUMENT_NAME = "(whole)", "(document name)"


class FileReference(NamedTuple):
    """What a record says of a file. If there is an identity, the rest may be out of date."""

    inode: int
    identity: int
    folder: int
    name: bytes


class Copies(NamedTuple):
    """The copies of directories by their old inodes, and of any files by their old identities."""

    directories: Mapping[int, int]
    identities: Mapping[int, FileIdentity]


def raw(text: str) -> bytes:
    return text.encode(errors="surrogateescape")


@dataclass(frozen=True, kw_only=True)
class FileFields:
    """The fields that make up a `FileReference`; "" for one that is not stored."""

    inode: str = ""
    identity: str = ""
    folder: str = ""
    name: str = ""
    decode_name: Callable[[str], bytes] = raw

    def read(self, document_name: str, entry: Json) -> FileReference:
        """Raises ValueError or msgspec.ValidationError for a damaged entry."""
        if self.identity == WHOLE:
            return FileReference(0, msgspec.convert(entry, int), 0, b"")
        if self.inode == DOCUMENT_NAME:
            return FileReference(int(document_name), 0, 0, b"")
        fields = msgspec.convert(entry, dict[str, Any])
        inode_or_stamp = msgspec.convert(fields.get(self.inode, 0), int | tuple[int, int])
        return FileReference(
            inode=inode_or_stamp if isinstance(inode_or_stamp, int) else inode_or_stamp[0],
            identity=msgspec.convert(fields.get(self.identity, 0), int),
            folder=msgspec.convert(fields.get(self.folder, 0), int),
            name=self.decode_name(msgspec.convert(fields.get(self.name, ""), str)),
        )

    def pointing_to(self, entry: Json, copy: FileIdentity) -> Json:
        """Fields that are 0 stay so: the share of a directory has no `folder`, for example."""
        if self.identity == WHOLE:
            return copy.number
        new = {self.inode: copy.holder, self.identity: copy.number, self.folder: copy.directory}
        return entry | {field: number for field, number in new.items() if entry.get(field)}


class Index(NamedTuple):
    """A folder whose documents list the names of records. `keys` says which list a record."""

    folder: str
    keys: Callable[[Json], list[str]]
    key_of_identity: Callable[[int], str] | None = None


@dataclass(frozen=True)
class Kind:
    """The records in one folder below `/.dfs-s3`."""

    folder: str
    # They lie in the shard of their files (S8), and not all in shard 0.
    is_sharded: bool = False
    index: Index | None = None
    # Folders whose document of the same name is removed with a record.
    dependents: tuple[str, ...] = ()

    # They may have names or contents of files, so an erasure takes old ones out of snapshots.
    quotes_files: bool = False
    file: FileFields | None = None
    # The list whose entries each name a file. Without one, the record is its only entry.
    entries: str = ""
    is_erased_with_file: bool = False
    follows_copy: bool = False
    # Returns a record after a copy, if `file` cannot say how it names files.
    follow: Callable[[Copies, Json], Json] | None = None
    # A field that stands for the time of writing while it is 0. Following keeps that time.
    written_field: str = ""

    # A person's records are named UID or UID-…, or have the uid in one of these fields.
    is_named_by_uid: bool = False
    uid_fields: tuple[str, ...] = ()
    # All of a person's records go with an erasure, and these already with the account.
    ends_with_account: bool = False

    def entries_of(self, record: Json) -> list[Json]:
        if not self.entries:
            return [record]
        if self.entries != WHOLE:
            record = msgspec.convert(record, dict[str, Any]).get(self.entries, [])
        return msgspec.convert(record, list[Any])

    def with_entries(self, record: Json, entries: Sequence[Json]) -> Json:
        if not self.entries:
            return entries[0]
        return entries if self.entries == WHOLE else record | {self.entries: entries}

    def files_of(self, name: str, record: Json) -> list[FileReference]:
        """Return the file of each entry."""
        if self.file is None:
            return []
        return [self.file.read(name, entry) for entry in self.entries_of(record)]

    def uids_of(self, record: Json) -> list[object]:
        return [msgspec.convert(record, dict[str, Any]).get(field) for field in self.uid_fields]

    def index_keys(self, record: Json) -> list[str]:
        return self.index.keys(record) if self.index else []
