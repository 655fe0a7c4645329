"""What a check can find: the kinds of findings, their severity, and their repair.

A check is a generator of `Event`s. An event is a `Found`, or the number of records that were read
since the last event, so that the caller can pause between any two. A `Found` has the command that
repairs it, if that is possible without loss. `saved` is what the repair deletes.
"""

import enum
import struct
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from types import MappingProxyType

import msgpack

from dfs.errors import Failure
from dfs.layout import CHUNK_BYTES
from dfs.messages.checking import Severity
from dfs.messages.packs import Body
from dfs.rules.chunk.handles import is_of_pack, is_piece
from master.state.commands import AdjustCounts, AdjustInode, AttachInode, MendRecords, RecordChange
from master.state.records import Chunk
from master.state.snapshots.past import Old

RECORDS_PER_TICK = 128  # between two events of a check, so that slices stay short


class Kind(enum.StrEnum):
    """The kinds of findings. Programs use these words, so they never change."""

    # Differences between tables.
    UNREADABLE_RECORD = "unreadable-record"
    DANGLING_NAME = "dangling-name"
    UNINDEXED_NAME = "unindexed-name"
    STRAY_INDEX = "stray-index"
    BAD_NAME = "bad-name"
    BAD_COOKIE = "bad-cookie"
    NO_DIRECTORY = "no-directory"
    ENTRY_COUNT = "entry-count"
    LINK_COUNT = "link-count"
    UNREACHABLE = "unreachable"
    NAMED_ORPHAN = "named-orphan"
    DIRECTORY_LOOP = "directory-loop"
    WRONG_PARENT = "wrong-parent"
    SECOND_NAME = "second-name"
    NO_ROOT = "no-root"
    FALSE_ORPHAN = "false-orphan"
    UNNOTED_ORPHAN = "unnoted-orphan"
    XATTR_SIZES = "xattr-sizes"
    STRAY_XATTR = "stray-xattr"
    NO_TARGET = "no-target"
    TARGET_SIZE = "target-size"
    STRAY_TARGET = "stray-target"
    BAD_CONTENTS = "bad-contents"
    STRAY_CONTENTS = "stray-contents"
    EXTENT_COUNT = "extent-count"
    BLOCK_COUNT = "block-count"
    QUOTA_USE = "quota-use"
    NO_QUOTA = "no-quota"
    STRAY_EXTENT = "stray-extent"
    BAD_EXTENT = "bad-extent"
    DANGLING_EXTENT = "dangling-extent"
    STRAY_CHUNK = "stray-chunk"
    BAD_CHUNK = "bad-chunk"
    REFERENCE_COUNT = "reference-count"
    DOOMED_REPLICA = "doomed-replica"
    REPLICA_SET_COUNT = "replica-set-count"
    COUNTER = "counter"
    STRAY_ANSWER = "stray-answer"
    EARLY_NOTE = "early-note"
    STRAY_MODE = "stray-mode"
    SNAPSHOT_CATALOG = "snapshot-catalog"
    SNAPSHOT_INDEX = "snapshot-index"
    DAMAGED_SNAPSHOT = "damaged-snapshot"
    TRASH_RECORD = "trash-record"
    TRASH_INDEX = "trash-index"
    PACK_RECORD = "pack-record"
    PACK_INDEX = "pack-index"
    NO_CLASS = "no-class"
    VOLUME_BORDER = "volume-border"
    CREDENTIAL_RECORD = "credential-record"

    # Differences between the chunk map and the servers.
    LOST_CHUNK = "lost-chunk"
    DAMAGED_RANGE = "damaged-range"
    NEWER_REPLICA = "newer-replica"
    FOREIGN_REPLICA = "foreign-replica"
    MISSING_REPLICA = "missing-replica"
    STALE_REPLICA = "stale-replica"
    UNSETTLED_REPLICA = "unsettled-replica"
    DAMAGED_REPLICA = "damaged-replica"
    DIFFERING_REPLICA = "differing-replica"
    FAILED_DISK = "failed-disk"
    UNREACHABLE_REPLICA = "unreachable-replica"
    TOO_FEW_COPIES = "too-few-copies"
    SAME_ZONE = "same-zone"
    SURPLUS_REPLICA = "surplus-replica"
    UNKNOWN_REPLICA = "unknown-replica"
    SILENT_SERVER = "silent-server"
    IN_FLUX = "in-flux"
    QUARANTINED = "quarantined"
    UNCOUNTED_BLOCKS = "uncounted-blocks"

    # Problems of the check and of repairs.
    NOT_REPAIRED = NOT_MENDED = "not-mended"


_NOT_METADATA: Mapping[Kind, Severity] = MappingProxyType(
    {
        Kind.DANGLING_EXTENT: Severity.DATA,
        Kind.BAD_CONTENTS: Severity.DATA,
        Kind.DAMAGED_SNAPSHOT: Severity.DATA,
        Kind.LOST_CHUNK: Severity.DATA,
        Kind.DAMAGED_RANGE: Severity.DATA,
        Kind.MISSING_REPLICA: Severity.REDUNDANCY,
        Kind.STALE_REPLICA: Severity.REDUNDANCY,
        Kind.UNSETTLED_REPLICA: Severity.REDUNDANCY,
        Kind.DAMAGED_REPLICA: Severity.REDUNDANCY,
        Kind.DIFFERING_REPLICA: Severity.REDUNDANCY,
        Kind.FAILED_DISK: Severity.REDUNDANCY,
        Kind.UNREACHABLE_REPLICA: Severity.REDUNDANCY,
        Kind.TOO_FEW_COPIES: Severity.REDUNDANCY,
        Kind.SAME_ZONE: Severity.REDUNDANCY,
        Kind.SURPLUS_REPLICA: Severity.REDUNDANCY,
        Kind.UNKNOWN_REPLICA: Severity.REDUNDANCY,
        Kind.SILENT_SERVER: Severity.UNCHECKED,
        Kind.IN_FLUX: Severity.UNCHECKED,
        Kind.NOT_REPAIRED: Severity.UNCHECKED,
        Kind.QUARANTINED: Severity.NOTE,
        Kind.UNCOUNTED_BLOCKS: Severity.NOTE,
        Kind.EARLY_NOTE: Severity.NOTE,  # after the clocks were set back
    }
)


def severity_of(kind: Kind) -> Severity:
    """Return the severity of findings of that kind."""
    return _NOT_METADATA.get(kind, Severity.METADATA)


@dataclass(frozen=True, slots=True)
class ResyncChunk:
    """Repair: make the chunk's replicas equal. The one at `server` must not be trusted."""

    handle: int
    version: int
    server: int


@dataclass(frozen=True, slots=True)
class Discard:
    """Repair: have the server delete this replica after its grace period."""

    handle: int
    server: int


@dataclass(frozen=True, slots=True)
class Rebuild:
    """Repair: replace this piece of a pack, which does not have its digest."""

    handle: int
    server: int


@dataclass(frozen=True, slots=True)
class Rewrite:
    """Repair: replace this body. A resync could not tell its right copies from the wrong ones."""

    body: Body


_Command = MendRecords | AdjustInode | AttachInode | AdjustCounts
Remedy = _Command | ResyncChunk | Discard | Rebuild | Rewrite


@dataclass(frozen=True, slots=True)
class Found:
    """One problem. `name` (parent, name) is the directory entry that it concerns, if any."""

    kind: Kind
    text: str
    inode: int = 0
    name: tuple[int, bytes] | None = None
    offset: int = 0
    length_bytes: int = 0
    handle: int = 0
    server: int = 0
    remedy: Remedy | None = None
    saved: bytes = b""
    old: Old | None = None  # the row that it concerns, if only snapshots have that
    pack: int = 0  # the pack that it concerns, instead of one file


Event = Found | int


def about_chunk(
    kind: Kind, text: str, chunk: Chunk, remedy: Remedy | None = None, server: int = 0
) -> Found:
    """Return a finding about the file's range, or the pack, for which a chunk was made."""
    found = Found(kind, text, handle=chunk.handle, server=server, remedy=remedy)
    if is_of_pack(chunk.handle):
        return replace(found, pack=chunk.inode)
    offset = chunk.index * CHUNK_BYTES
    return replace(found, inode=chunk.inode, offset=offset, length_bytes=CHUNK_BYTES)


class Unreadable(Exception):
    """A record that cannot be decoded. The message says why."""


def decoded[T](decode: Callable[[bytes], T], value: bytes) -> T:
    """Decode a record. Raises Unreadable for any bytes that cannot be decoded."""
    try:
        return decode(value)
    except (Failure, struct.error, ValueError, IndexError) as error:
        raise Unreadable(str(error)) from None


def unreadable(
    table: str, key: bytes, why: Unreadable, inode: int = 0, change: RecordChange | None = None
) -> Found:
    """Return the finding for an unreadable record. `change` restores it, if that is possible."""
    text = f"table {table}: the record of key {key.hex()} cannot be read: {why}"
    if change is None:
        return Found(Kind.UNREADABLE_RECORD, text, inode=inode)
    return corrected(Kind.UNREADABLE_RECORD, text, change, inode)


# -- repairs of single records


def put(table: str, key: bytes, before: bytes | None, after: bytes) -> RecordChange:
    """Return the change that writes a record in place of `before` (None: there is none)."""
    return RecordChange(table, key, before or b"", after)


def drop(table: str, key: bytes, before: bytes) -> RecordChange:
    """Return the change that deletes a record."""
    return RecordChange(table, key, before, b"")


def corrected(kind: Kind, text: str, change: RecordChange, inode: int = 0) -> Found:
    """Return a finding whose repair changes one record. The report keeps what that replaces."""
    return Found(kind, text, inode=inode, remedy=MendRecords((change,)), saved=saved(change))


def saved(*changes: RecordChange) -> bytes:
    """Return what the changes delete or replace, as msgpack of [[table, key, value], ...]."""
    kept = [[c.table, c.key, c.before] for c in changes if c.before]
    packed: bytes = msgpack.packb(kept)
    return packed


def describe(remedy: Remedy | None) -> str:
    """Describe a repair in words; "" for none."""
    match remedy:
        case None:
            return ""
        case MendRecords():
            return _describe_records(remedy)
        case AdjustInode():
            return "correct the inode's record"
        case AttachInode():
            return f"name it /lost+found/#{remedy.inode}"
        case AdjustCounts():
            return "correct the counters"
        case Rewrite():
            return "rewrite the pack, if all its items can be read"
        case Rebuild():
            return "rebuild the piece"
        case ResyncChunk() if is_piece(remedy.handle):
            return "rebuild the piece"
        case ResyncChunk():
            return "resync the chunk's replicas"
        case Discard():
            return f"have chunkserver {remedy.server} delete it after its grace period"


def _describe_records(remedy: MendRecords) -> str:
    parts = [
        f"{'drop' if not c.after else 'correct' if c.before else 'restore'} the record in {c.table}"
        for c in remedy.changes
        if c.before != c.after
    ]
    return ", ".join(dict.fromkeys(parts))
