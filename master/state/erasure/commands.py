"""The commands of the log for erasure, and the handlers of those that only store its records.

All answer Done. Wire ids 1462 to 1479. `number` is that of an erasure.
"""

from dfs.errors import Code, Failure
from dfs.messages.audit import RecordEvents
from dfs.messages.common import Done
from dfs.net.rpc.codec import Message, encode
from dfs.rules.levels import ERASED_INODES
from dfs.rules.namespace.records import encode_blob, key, key2
from master.state import snapshots
from master.state.activity import audit
from master.state.erasure import records
from master.state.erasure.records import ACTIVE, CLOSED, KEPT, TAKEN, Cleaning, Erasure, Stage
from master.state.level import level_at_least
from master.state.records import encode_number
from master.state.transaction import Transaction
from master.tables import SETTINGS


class PutErasure(Message, tag=1462):
    """Store the next revision of an erasure, with events for the audit trail."""

    erasure: Erasure
    events: RecordEvents | None = None


class MarkInodes(Message, tag=1463):
    """Note inodes as taken, as kept for a `Reason`, or as neither."""

    number: int
    taken: tuple[int, ...] = ()
    kept: tuple[tuple[int, int], ...] = ()
    forgotten: tuple[int, ...] = ()


class MarkSnapshots(Message, tag=1464):
    """Note that an erasure changes these snapshots now."""

    snapshots: tuple[int, ...]


class PutCleaning(Message, tag=1465):
    cleaning: Cleaning


class RemoveNames(Message, tag=1466):
    """Remove names of a directory that is at or below `top`, without the trash and the audit trail.

    A name stays if it leads to another inode by now, is protected by a flag, or is a directory
    with names, also lost ones. No client may hold a lease on the directory or the inodes.
    """

    top: int
    directory: int
    entries: tuple[tuple[bytes, int], ...]


class DropTraces(Message, tag=1467):
    """Drop records of the trash, ages of names and expiring notes, and the texts of refusals.

    The names in `ages` also go from `master.state.trash.fates`.
    """

    lost: tuple[bytes, ...] = ()
    ages: tuple[bytes, ...] = ()
    notes: tuple[bytes, ...] = ()
    answers: tuple[bytes, ...] = ()


class EraseOldNames(Message, tag=1468):
    """Take the erasure's inodes out of the past of these keys of `dentries` (X6).

    For this and the next two commands, no client may hold a lease on a snapshot.
    """

    number: int
    rows: tuple[bytes, ...]


class EraseOldRows(Message, tag=1469):
    """Drop about `limit` old rows of these inodes. Their old names must have been erased."""

    number: int
    inodes: tuple[int, ...]
    limit: int


class BlankOldLists(Message, tag=1470):
    """Make empty JSON lists of the same length of old attributes, each an encoded `past.Old`."""

    olds: tuple[bytes, ...]


def put_erasure(transaction: Transaction, command: PutErasure) -> Done:
    """See `PutErasure`. Raises OVERLOADED if another change was faster."""
    tables, erasure = transaction.tables, command.erasure
    before, at = records.find(tables, erasure.id), erasure.id.encode()
    if erasure.revision != (before.revision + 1 if before else 0):
        raise Failure(Code.OVERLOADED, f"erasure {erasure.id} has just changed")
    tables.delete(SETTINGS, ACTIVE + at)
    tables.delete(SETTINGS, CLOSED + at)
    prefix = CLOSED if erasure.stage == Stage.CLOSED else ACTIVE
    tables.put(SETTINGS, prefix + at, encode_blob(encode(erasure)))
    if command.events is not None:
        audit.record_events(transaction, command.events)
    return Done()


def mark_inodes(transaction: Transaction, command: MarkInodes) -> Done:
    tables, number = transaction.tables, command.number
    for inode in (*command.taken, *dict(command.kept), *command.forgotten):
        tables.delete(SETTINGS, TAKEN + key2(number, inode))
        tables.delete(SETTINGS, KEPT + key2(number, inode))
    for inode in command.taken:
        tables.put(SETTINGS, TAKEN + key2(number, inode), encode_blob(b""))
    for inode, reason in command.kept:
        tables.put(SETTINGS, KEPT + key2(number, inode), encode_blob(bytes([reason])))
    if level_at_least(tables, ERASED_INODES):
        for inode in command.taken:
            tables.put(SETTINGS, records.GONE + key(inode), encode_blob(b""))
        for inode, _ in command.kept:
            tables.delete(SETTINGS, records.GONE + key(inode))
    return Done()


def mark_snapshots(transaction: Transaction, command: MarkSnapshots) -> Done:
    tables = transaction.tables
    for number in command.snapshots:
        if snapshots.by_number(tables, number) is not None:
            tables.put(SETTINGS, records.CHANGED + key(number), encode_number(transaction.now_ns))
    return Done()


def put_cleaning(transaction: Transaction, command: PutCleaning) -> Done:
    transaction.tables.put(SETTINGS, records.CLEANING, encode_blob(encode(command.cleaning)))
    return Done()
