"""Keeps the records of quotas: limits, use, and the reservations of sessions.

    table         key              value after the format byte
    quotas        # directory      the fields of `Quota` but its directory, fixed layout
    rooms         # session, # quota   # files, # bytes

A change counts against the directory's quota and all quotas above it, in the same step in which the
rows change. Operations that a client has already answered by itself use up its session's
reservation.

While a command applies a run of answered operations that only add, their growth is summed up in the
transaction. `settle` writes it before anything else reads a quota. The records come out the same.

A quota is removed with the last inode that counts against it, which is the directory itself.
"""

import struct
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass

from msgspec.structs import replace

from dfs.messages.metadata import FsInfo
from dfs.messages.operations import (
    CREATING,
    AllocateChunks,
    CommitWrite,
    QuotaState,
    SetAttributes,
    SetContents,
)
from dfs.rules.namespace import quotas
from dfs.rules.namespace.quotas import Use
from dfs.rules.namespace.records import FORMAT, Inode, check_format, key, key2, key_number, range_of
from dfs.rules.namespace.rows import Rows
from dfs.rules.namespace.tables import Tables
from master import tables as names
from master.state.old_levels import TENANTS
from master.state.transaction import Transaction

_QUOTA = struct.Struct(">BBQ2Q2q2Q")
_RESERVATION = struct.Struct(">B2Q")
_DEFERRING = frozenset((*CREATING, AllocateChunks, CommitWrite, SetAttributes, SetContents))


@dataclass(slots=True)
class Quota:
    """The quota of one directory. A limit of 0 means no limit."""

    directory: int
    state: int = QuotaState.IN_FORCE
    above: int = 0  # the nearest directory above that has a quota, 0 for none
    files_max: int = 0
    bytes_max: int = 0
    files_used: int = 0
    bytes_used: int = 0
    promised_files: int = 0
    promised_bytes: int = 0

    def encode(self) -> bytes:
        return _QUOTA.pack(
            FORMAT,
            self.state,
            self.above,
            self.files_max,
            self.bytes_max,
            self.files_used,
            self.bytes_used,
            self.promised_files,
            self.promised_bytes,
        )

    @staticmethod
    def decode(directory: int, value: bytes) -> Quota:
        check_format(value, names.QUOTAS)
        return Quota(directory, *_QUOTA.unpack(value)[1:])


def find(tables: Tables, directory: int) -> Quota | None:
    """Return the directory's quota, or None."""
    stored = tables.get(names.QUOTAS, key(directory)) if directory else None
    return None if stored is None else Quota.decode(directory, stored)


def chain(tables: Tables, directory: int) -> Iterator[Quota]:
    """Yield the directory's quota and those above it."""
    quota = find(tables, directory)
    while quota is not None:
        yield quota
        quota = find(tables, quota.above)


def within(tables: Tables, directory: int, whole: FsInfo) -> FsInfo:
    """Return the size and use of the file system, limited by the directory's tightest quota."""
    limited = [q for q in chain(tables, directory) if q.bytes_max]
    tightest = min(limited, key=lambda q: q.bytes_max - q.bytes_used, default=None)
    numbered = [q for q in chain(tables, directory) if q.files_max]
    fewest = min(numbered, key=lambda q: q.files_max - q.files_used, default=None)
    if tightest is not None:
        free = max(0, tightest.bytes_max - tightest.bytes_used)
        available = min(free, whole.available_bytes)
        whole = replace(whole, total_bytes=tightest.bytes_max, free_bytes=free)
        in_trash = min(whole.trash_bytes, free - available)
        whole = replace(whole, available_bytes=available, trash_bytes=in_trash)
    if fewest is not None:
        free = max(0, fewest.files_max - fewest.files_used)
        whole = replace(whole, inodes_used=fewest.files_used, inodes_free=free)
    return whole


# -- what is in use


def follow(
    transaction: Transaction, number: int, before: bytes | None, after: bytes | None
) -> None:
    """Update the quotas for an inode whose row is about to change."""
    old_quota, old_bytes = (0, 0) if before is None else Inode.use_of(before)
    quota, size_bytes = (0, 0) if after is None else Inode.use_of(after)
    if (old_quota, old_bytes) == (quota, size_bytes):
        return
    grows = old_quota in (0, quota) and size_bytes >= old_bytes
    if grows and is_deferring(transaction):
        growth = transaction.quota_growth.setdefault(quota, [0, 0])
        growth[0] += not old_quota
        growth[1] += size_bytes - old_bytes
        return
    settle(transaction)
    old = None if before is None else Inode.decode(number, before)
    new = None if after is None else Inode.decode(number, after)
    for use in quotas.uses(old, new):
        files, size = _spend(transaction, use) if transaction.is_answered else (0, 0)
        add(transaction, use, -files, -size)


def follow_together(transaction: Transaction, changed: Mapping[bytes, bytes | None]) -> None:
    """Like `follow` for all inodes of a rename between quotas, with one update of each quota."""
    uses = []
    for inode_key, after in changed.items():
        for row, sign in ((transaction.tables.get(names.INODES, inode_key), -1), (after, 1)):
            quota, size_bytes = (0, 0) if row is None else Inode.use_of(row)
            uses.append(Use(quota, sign, sign * size_bytes))
    for use in summed(uses):
        add(transaction, use, 0, 0)


def summed(uses: Iterable[Use]) -> list[Use]:
    """Return one sum for each quota."""
    sums: dict[int, tuple[int, int]] = {}
    for use in uses:
        files, size = sums.get(use.quota, (0, 0))
        sums[use.quota] = files + use.files, size + use.bytes
    return [Use(quota, files, size) for quota, (files, size) in sums.items()]


def is_deferring(transaction: Transaction) -> bool:
    """Whether the present operation can do without exact records of quotas."""
    return transaction.is_answered and type(transaction.operation) in _DEFERRING


def settle(transaction: Transaction) -> None:
    """Write the growth that answered operations have summed up."""
    for quota, growth in transaction.quota_growth.items():
        use = Use(quota, *growth)
        files, size = _spend(transaction, use)
        add(transaction, use, -files, -size)
    transaction.quota_growth.clear()


def concerns(row: bytes | None) -> bool:
    """Whether the inode counts against any quota."""
    return row is not None and Inode.quota_of(row) != 0


def add(transaction: Transaction, use: Use, promised_files: int, promised_bytes: int) -> None:
    """Add to the use and to the reservations of the quota and of all quotas above it."""
    for quota in list(chain(transaction.tables, use.quota)):
        quota.files_used = max(0, quota.files_used + use.files)
        quota.bytes_used = max(0, quota.bytes_used + use.bytes)
        quota.promised_files = max(0, quota.promised_files + promised_files)
        quota.promised_bytes = max(0, quota.promised_bytes + promised_bytes)
        if quota.files_used > 0 or not use.files:
            transaction.tables.put(names.QUOTAS, key(quota.directory), quota.encode())
        else:
            remove(transaction, quota.directory)
            promised_files -= quota.promised_files  # the quotas above had counted these, too
            promised_bytes -= quota.promised_bytes


def follow_move(transaction: Transaction, rows: Rows, directory: Inode) -> None:
    """Count the use of a directory with a quota against the quota above it, after it has moved."""
    if transaction.level >= TENANTS and is_deferring(transaction):
        return  # such an operation moves nothing
    settle(transaction)
    quota = find(transaction.tables, directory.number)
    parent = rows.find_inode(directory.parent)
    if quota is None or parent is None or quota.above == parent.quota:
        return
    promised = quota.promised_files, quota.promised_bytes
    old = Use(quota.above, -quota.files_used, -quota.bytes_used)
    add(transaction, old, *(-count for count in promised))
    add(transaction, Use(parent.quota, quota.files_used, quota.bytes_used), *promised)
    quota.above = parent.quota
    transaction.tables.put(names.QUOTAS, key(quota.directory), quota.encode())


def remove(transaction: Transaction, directory: int) -> None:
    """Remove a quota against which nothing counts any more, with its reservations."""
    transaction.tables.delete(names.QUOTAS, key(directory))
    reservations = [reservation_key for reservation_key, _ in transaction.tables.scan(names.ROOMS)]
    for reservation_key in reservations:
        if key_number(reservation_key, 8) == directory:
            transaction.tables.delete(names.ROOMS, reservation_key)


# -- reservations of sessions


def end_session(transaction: Transaction, session: int) -> None:
    """Release all reservations of the session."""
    reservations = transaction.tables.scan(names.ROOMS, *range_of(session))
    for quota in [key_number(reservation_key, 8) for reservation_key, _ in reservations]:
        give_back(transaction, session, quota)


def give_back(
    transaction: Transaction, session: int, quota: int, some: tuple[int, int] | None = None
) -> None:
    """Release some or all of the files and bytes that the session has reserved."""
    had = reservation_of(transaction, session, quota)
    files, size = had if some is None else (min(had[0], some[0]), min(had[1], some[1]))
    put_reservation(transaction, session, quota, had[0] - files, had[1] - size)
    add(transaction, Use(quota, 0, 0), -files, -size)


def _spend(transaction: Transaction, use: Use) -> tuple[int, int]:
    """Take the use from the reservation of the client that has answered the operation by itself.

    Returns the files and bytes taken.
    """
    if use.files <= 0 and use.bytes <= 0:
        return 0, 0
    files, size = reservation_of(transaction, transaction.sender, use.quota)
    spent = min(files, max(0, use.files)), min(size, max(0, use.bytes))
    if any(spent):
        put_reservation(
            transaction, transaction.sender, use.quota, files - spent[0], size - spent[1]
        )
    return spent


def reservation_of(transaction: Transaction, session: int, quota: int) -> tuple[int, int]:
    """Return the (files, bytes) of the quota that the session has reserved."""
    stored = transaction.tables.get(names.ROOMS, key2(session, quota))
    return (0, 0) if stored is None else decode_reservation(stored)


def decode_reservation(value: bytes) -> tuple[int, int]:
    """Decode a record of `ROOMS` as (files, bytes)."""
    check_format(value, names.ROOMS)
    _, files, size = _RESERVATION.unpack(value)
    return files, size


def without_promises(directory: int, value: bytes) -> bytes:
    """Return the record of a quota without reservations, for a state without sessions."""
    quota = Quota.decode(directory, value)
    quota.promised_files = quota.promised_bytes = 0
    return quota.encode()


def put_reservation(
    transaction: Transaction, session: int, quota: int, files: int, size: int
) -> None:
    """Store the session's reservation."""
    reservation_key = key2(session, quota)
    if files or size:
        transaction.tables.put(names.ROOMS, reservation_key, _RESERVATION.pack(FORMAT, files, size))
    else:
        transaction.tables.delete(names.ROOMS, reservation_key)
