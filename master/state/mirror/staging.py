"""Keeps the site's record and its marks, and stages the rows and chunks of a round.

Staging changes no row of the file system, and no chunk that exists (M3). A row that the mirror has
already is not kept, so all staged rows are changes. The leader has checked that each row is
possible by itself, and `master.mirror.validation` checks that they fit together.
"""

import errno
from itertools import islice

from dfs.errors import Code, Failure
from dfs.messages.common import Done
from dfs.messages.mirror import Site, StageExtent, StageRows
from dfs.rules.namespace import shard_inodes, site_rows
from dfs.rules.namespace.records import (
    NUMBER_END,
    Extent,
    Inode,
    decode_blob,
    decode_entry,
    encode_blob,
    key,
    key_number,
)
from dfs.rules.namespace.refusals import refusal
from dfs.rules.namespace.site_rows import LIMITS, TRASH_DAYS
from dfs.rules.namespace.snapshot_inodes import INODE_END
from dfs.rules.namespace.tables import DENTRIES, EXTENTS, INODES, Tables
from master.state import snapshots
from master.state.chunks import file_chunks, references
from master.state.chunks.chunkmap import find_chunk
from master.state.commands import DropSnapshot
from master.state.mirror import records
from master.state.mirror.commands import PutMark, PutReceived, PutSite, SweepStaged
from master.state.packs import storage_classes
from master.state.quotas import quota_use
from master.state.records import encode_number
from master.state.snapshots import past
from master.state.transaction import Transaction
from master.state.trash.records import KEEPS
from master.state.volumes import shards
from master.tables import SETTINGS

ROWS_MAX = 65536  # per command, whatever the command asks for


def put_site(transaction: Transaction, command: PutSite) -> Done:
    """See `PutSite`. Raises UNAVAILABLE if the record has changed, or a round is landing."""
    site, counters = records.site_of(transaction.tables), transaction.counters
    if site != command.before or site.is_landing or command.after.is_landing:
        raise Failure(Code.UNAVAILABLE, "the site's role or round has changed meanwhile")
    shard = shards.own(transaction.tables)
    end = shard_inodes.numbers(shard).stop if shard else INODE_END
    if not 0 <= command.jump < end - counters.next_inode:
        raise refusal(errno.EOVERFLOW, "inode numbers have become too high for a promotion")
    counters.next_inode += command.jump
    records.put_site(transaction.tables, command.after)
    return Done()


def put_mark(transaction: Transaction, command: PutMark) -> Done:
    """See `PutMark`. Raises ENOENT for a new mark whose snapshot is gone."""
    tables = transaction.tables
    snapshot = snapshots.by_number(tables, command.number)
    if snapshot is None:
        raise refusal(errno.ENOENT, f"snapshot {command.number}")
    if command.marked is not None:
        value = records.stored_form(command.marked)
        tables.put(SETTINGS, records.MARKS + key(snapshot.number), value)
        return Done()
    tables.delete(SETTINGS, records.MARKS + key(snapshot.number))
    if not snapshot.name:
        snapshots.drop_snapshot(transaction, DropSnapshot(snapshot.number))
    return Done()


def put_received(transaction: Transaction, command: PutReceived) -> Done:
    """See `PutReceived`."""
    if snapshots.by_number(transaction.tables, command.number) is not None:
        value = encode_number(max(0, min(command.removed_ns, NUMBER_END)))
        transaction.tables.put(SETTINGS, records.RECEIVED + key(command.number), value)
    return Done()


def staging(tables: Tables, round: int) -> Site:
    """Return the site. Raises ESTALE unless that round is the present one, and is incomplete."""
    site = records.site_of(tables)
    if site.round is None or site.round.number != round or site.round.cursor is None:
        raise refusal(errno.ESTALE, f"round {round} of the mirror is over")
    return site


def own_row(tables: Tables, at: bytes) -> bytes | None:
    """Return the row that the site has now, in the common form. Inodes without a name have none."""
    number, table = key_number(at), site_rows.table_of(at)
    if not past.is_named(tables, number):
        return None
    if table == TRASH_DAYS:
        return tables.get(SETTINGS, KEEPS + key(number))
    if table == LIMITS:
        if (quota := quota_use.find(tables, number)) is None:
            return None
        return site_rows.encode_limits(quota.state, quota.files_max, quota.bytes_max)
    value = tables.get(table, site_rows.key_of(at))
    return site_rows.common(number, value) if value and table == INODES else value


def staged_row(tables: Tables, round: int, at: bytes) -> bytes | None:
    """Return a staged value, b"" for a row that goes, or None if nothing is staged there."""
    stored = tables.get(SETTINGS, records.staged_key(round, at))
    return None if stored is None else decode_blob(stored)


def row_after(tables: Tables, round: int, at: bytes) -> bytes | None:
    """Return the row as it is once the round has landed."""
    staged = staged_row(tables, round, at)
    return own_row(tables, at) if staged is None else staged or None


def stage_rows(transaction: Transaction, command: StageRows) -> Done:
    """See `StageRows`."""
    tables = transaction.tables
    staging(tables, command.round)
    for at, value in command.rows:
        if value and site_rows.table_of(at) == INODES:
            storage_classes.must_exist(tables, Inode.decode(0, value).storage_class)
        elif value and site_rows.table_of(at) == EXTENTS:
            raise Failure(Code.BAD_MESSAGE, "an extent is staged without its chunk")
    for at, value in command.rows:
        own = own_row(tables, at)
        compared = value
        if value and site_rows.table_of(at) == INODES:
            compared = site_rows.common(key_number(at), value)
        if own == compared or staged_row(tables, command.round, at) is not None:
            continue
        tables.put(SETTINGS, records.staged_key(command.round, at), encode_blob(value or b""))
        if own and value and site_rows.table_of(at) == DENTRIES:
            note = key(decode_entry(value)[0]) + records.FORMER
            former = encode_number(decode_entry(own)[0])
            tables.put(SETTINGS, records.staged_key(command.round, note), former)
    return Done()


def stage_extent(transaction: Transaction, command: StageExtent) -> Done:
    """See `StageExtent`. The first one at a position counts, so it can be repeated."""
    tables, at = transaction.tables, command.at
    site = staging(tables, command.round)
    row = row_after(tables, command.round, site_rows.position(INODES, at[:8]))
    if site_rows.table_of(at) != EXTENTS or row is None:
        raise Failure(Code.BAD_MESSAGE, f"the row at {at.hex()} is no extent of a file")
    if staged_row(tables, command.round, at) is not None:
        return Done()
    if command.new is not None:
        inode = Inode.decode(key_number(at), row)
        file_chunks.add_copy(
            transaction, command.handle, inode, site_rows.index_of(at), command.new
        )
    elif (chunk := find_chunk(tables, command.handle)) is None or not chunk.references:
        raise refusal(errno.ENOENT, f"chunk {command.handle:x}")
    elif not chunk.reaches(Extent.decode(command.value).cut_bytes):
        raise refusal(errno.ENOENT, f"the end of chunk {command.handle:x}")
    if not command.is_lost:
        records.note_copy(tables, site.epoch, Extent.decode(command.value), command.handle)
    value = site_rows.with_handle(command.value, command.handle)
    if value != own_row(tables, at):
        tables.put(SETTINGS, records.staged_key(command.round, at), encode_blob(value))
        references.refer(transaction, command.handle, 1)
    return Done()


def sweep_staged(transaction: Transaction, command: SweepStaged) -> Done:
    """See `SweepStaged`. The present round stays."""
    tables = transaction.tables
    present = records.site_of(tables).round
    below = max(0, min(command.below, present.number if present else NUMBER_END))
    limit = max(1, min(command.limit, ROWS_MAX))
    for record_key, stored in list(islice(records.staged_before(tables, below), limit)):
        unstage(transaction, record_key, stored)
    return Done()


def unstage(transaction: Transaction, record_key: bytes, stored: bytes) -> None:
    """Remove a staged record, and its reference to a chunk."""
    transaction.tables.delete(SETTINGS, record_key)
    if handle := records.handle_in(record_key, stored):
        references.refer(transaction, handle, -1)
