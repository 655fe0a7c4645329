"""Tries a command on a copy of the state before it enters the log.

A master exits if it cannot read a row that a command needs. If such a command were in the log, it
would end every master with the same damaged row, one after the other, and again at each start. So
the leader finds out first, and keeps the command out of the log.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from dfs.errors import Code, Failure
from dfs.messages.operations import (
    CREATING,
    AllocateChunks,
    CloneChunks,
    CommitWrite,
    Create,
    DropReplicas,
    MakeDirectory,
    MakeJunction,
    Operation,
    RemoveDirectory,
    RemoveJunction,
    Rename,
    ReplaceChunk,
    SetAttributes,
    SetClass,
    SetContents,
    SetXattr,
    Unlink,
    named,
)
from dfs.net.rpc.codec import encode
from dfs.rules.namespace import removal
from dfs.rules.namespace.records import decode_entry, key
from dfs.rules.namespace.tables import Tables
from dfs.runtime.write_ahead_log import Overlay, changes_in_range, merged
from master.state import snapshots, trash
from master.state.activity import feed
from master.state.commands import ApplyOperations, CommandBatch
from master.state.files import effects
from master.state.machine import StateMachine
from master.state.quotas import quota_use
from master.state.transaction import Transaction
from master.state.volumes import credentials, reservations, volume_rows
from master.tables import DENTRIES, QUOTAS

CRASHED = "crashed"  # a Failure's `detail`: no record is damaged, so the command may be at fault
OF_CHUNKS = (AllocateChunks, CloneChunks, CommitWrite, DropReplicas, ReplaceChunk, SetClass)
COPYING = (Create, MakeDirectory, SetContents, SetAttributes, AllocateChunks, CommitWrite)
LOSING_NAMES = (RemoveDirectory, Rename)
OF_JUNCTIONS = (MakeJunction, RemoveJunction)


class Scratch:
    """A copy of the state. Changes of it are seen by nobody else."""

    def __init__(self, tables: Tables) -> None:
        self._tables = tables
        self._changed: Overlay = defaultdict(dict)

    def get(self, table: str, key: bytes) -> bytes | None:
        changed = self._changed.get(table)
        if changed is not None and key in changed:
            return changed[key]
        return self._tables.get(table, key)

    def scan(
        self, table: str, start: bytes = b"", end: bytes | None = None
    ) -> Iterator[tuple[bytes, bytes]]:
        over = changes_in_range(self._changed, table, start, end)
        below = self._tables.scan(table, start, end)
        return merged(below, over) if over else below

    def put(self, table: str, key: bytes, value: bytes) -> None:
        self._changed[table][key] = value

    def delete(self, table: str, key: bytes) -> None:
        self._changed[table][key] = None


def dry_run(tables: Tables, command: object, now_ns: int) -> None:
    """Raise Failure(DISK) if a master with these tables could not apply the command.

    Operations that change only rows of the namespace have been tried already, by
    `SpeculativeState.run` or by their client. For these only the other tables of the masters are
    read.
    """
    scratch = Scratch(tables)
    try:
        if isinstance(command, ApplyOperations):
            if _is_plain(tables, command):
                return
            command = _without_new_small_files(tables, command)
            command = _after_early_unlinks(scratch, command, now_ns)
        batch = encode(CommandBatch(now_ns, (encode(command),)))
        StateMachine(scratch).apply(batch)
    except Failure:
        raise
    except Exception as error:
        text = f"{type(command).__name__} cannot be carried out: {error!r}"
        raise Failure(Code.DISK, text, detail=CRASHED) from error


def _without_new_small_files(tables: Tables, command: ApplyOperations) -> ApplyOperations:
    """Leave out the files that get no chunks, if a command only copies files in, as `tar` does.

    No other operation depends on them, and in a command of their own they would not be tried.
    """
    if not all(isinstance(one.operation, COPYING) for one in command.operations):
        return command
    small = {one.number for one in command.operations if isinstance(one.operation, Create)}
    for one in command.operations:
        if _concerns_chunks_or_trash(one.operation):
            small.difference_update(named(one.operation))
    skipped, tried = [], []
    for one in command.operations:
        if getattr(one.operation, "inode", one.number) in small:
            skipped.append(one)
        else:
            tried.append(one)
    if not skipped or not _is_plain(tables, replace(command, operations=tuple(skipped))):
        return command
    return replace(command, operations=tuple(tried))


def _after_early_unlinks(
    scratch: Scratch, command: ApplyOperations, now_ns: int
) -> ApplyOperations:
    """Remove files from the copy in one step, if a command only removes names, as `rm -r` does.

    That step leaves out the trash, whose records are read instead. Returns what is still to try:
    the removals of directories, and the last unlink in each directory.
    """
    operations = [one.operation for one in command.operations]
    removals = [one for one in operations if isinstance(one, (Unlink, RemoveDirectory))]
    if len(removals) < len(operations):
        return command
    unlinks = {place: one for place, one in enumerate(removals) if isinstance(one, Unlink)}
    last = {unlink.parent: place for place, unlink in unlinks.items()}
    early = {place: unlink for place, unlink in unlinks.items() if place != last[unlink.parent]}
    if not early or credentials.of_session(scratch, command.session) is not None:
        return command
    if not trash.are_first_losses(scratch, removals):
        return command
    _unlink_together(Transaction(scratch, now_ns), early.values())
    rest = (one for place, one in enumerate(command.operations) if place not in early)
    return replace(command, operations=tuple(rest))


def _unlink_together(transaction: Transaction, unlinks: Iterable[Unlink]) -> None:
    rows = transaction.rows()
    for unlink in unlinks:
        try:
            removal.unlink(rows, unlink)
        except Failure as failure:
            if failure.code is Code.DISK:
                raise
    effects.carry_out(transaction, rows, has_trash=False)


def _is_plain(tables: Tables, command: ApplyOperations) -> bool:
    """Whether the operations concern neither chunks, the limits of quotas, versions nor snapshots.

    If the feed is on, they also have to be new small files. Raises if the tables needed for that
    cannot be read.
    """
    operations = [numbered.operation for numbered in command.operations]
    if any(map(_concerns_chunks_or_trash, operations)):
        return False
    if feed.find(tables) is not None and not feed.are_new_files(tables, command.operations):
        return False
    Transaction(Scratch(tables), 0).find_session(command.session)
    catalog = snapshots.catalog(tables)
    least_inode = catalog.next_inode if catalog.newest else 0  # lower ones are in a snapshot
    if least_inode and any(inode < least_inode for one in operations for inode in named(one)):
        return False
    if next(tables.scan(QUOTAS), None) is not None and not _are_quotas_plain(tables, command):
        return False
    unlinks = [one for one in operations if isinstance(one, Unlink)]
    return not unlinks or trash.are_first_losses(tables, unlinks, least_inode)


def _are_quotas_plain(tables: Tables, command: ApplyOperations) -> bool:
    """Whether the operations only count against quotas. Reads all records that this needs."""
    inodes: dict[int, None] = {}
    created = {numbered.number for numbered in command.operations}
    for numbered in command.operations:
        operation = numbered.operation
        if isinstance(operation, CREATING):
            inodes[operation.parent] = None
        elif isinstance(operation, (SetContents, SetAttributes, SetXattr)):
            inodes[operation.inode] = None
        elif isinstance(operation, Unlink):
            entry = tables.get(DENTRIES, key(operation.parent) + operation.name)
            inodes[operation.parent] = None
            inodes[0 if entry is None else decode_entry(entry)[0]] = None
        else:
            return False
    transaction = Transaction(Scratch(tables), 0)
    reservations.inode_ranges(tables, command.session)
    for tag in dict.fromkeys(
        volume_rows.tag_of(tables, one) for one in inodes if one not in created
    ):
        quota_use.reservation_of(transaction, command.session, tag)
        list(quota_use.chain(tables, tag))
        list(volume_rows.tags_from(tables, tag))
    return True


def _concerns_chunks_or_trash(operation: Operation) -> bool:
    if isinstance(operation, SetAttributes):
        return operation.size_bytes is not None
    if isinstance(operation, SetContents):
        return not operation.size_bytes
    return isinstance(operation, OF_CHUNKS + LOSING_NAMES + OF_JUNCTIONS)
