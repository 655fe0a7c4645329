"""The inode numbers and chunk handles that limited sessions have reserved. From level 11 on.

Each belongs to one session, and serves once. Otherwise a client could take the number of another's
uncommitted file, or a freed handle whose replicas still hold another's data.

A session uses its inode numbers in rising order. If it has too many reservations, its oldest go:
clients abandon theirs at each failover, and chunks also after a few seconds.

Records in `settings`, each the byte of its format, 1, and an encoded message:

    "reserved ", # session, "i"                   `InodeRanges`
    "reserved ", # session, "h", # last handle    `ReserveChunks`; a used handle has no servers
"""

from typing import NamedTuple

from msgspec.structs import replace

from dfs.errors import Code, Failure
from dfs.net.rpc.codec import Message, decode_as, encode
from dfs.rules.namespace.records import decode_blob, encode_blob, key, key_number
from dfs.rules.namespace.tables import Readable, Tables
from master.state.commands import NumbersTaken, TakeNumbers
from master.state.files.numbers import must_be_left, take_numbers
from master.state.transaction import Transaction
from master.tables import SETTINGS

PREFIX = b"reserved "
# Of a shard's inode numbers. Beyond it the leader numbers each new inode of a credential, so that
# a modified client cannot use up the rest.
RESERVED_PART = 0.75
RESERVATIONS_MAX = 512  # of each kind, for one session

Ranges = tuple[tuple[int, int], ...]  # the first number and the end of each, rising


class ReserveInodes(Message, tag=1260):
    """A command of the log: `TakeNumbers` for a limited session."""

    session: int
    count: int


class ReserveChunks(Message, tag=1261):
    """A command of the log: reserve a handle for each chain of servers. Answers `NumbersTaken`."""

    session: int
    wanted: int
    chains: tuple[tuple[int, ...], ...]


class InodeRanges(Message, tag=1262):
    ranges: Ranges


def end_session(tables: Tables, session: int) -> None:
    for at, _ in list(tables.scan(SETTINGS, PREFIX + key(session), PREFIX + key(session + 1))):
        tables.delete(SETTINGS, at)


def _must_live(transaction: Transaction, session: int) -> None:
    if transaction.find_session(session) is None:
        raise Failure(Code.NO_SESSION, f"session {session:#x} is not known or has expired")


# -- inode numbers


def reserve_inodes(transaction: Transaction, command: ReserveInodes) -> NumbersTaken:
    _must_live(transaction, command.session)
    must_be_left(transaction, command.count, RESERVED_PART)
    taken = take_numbers(transaction, TakeNumbers(command.count))
    earlier = inode_ranges(transaction.tables, command.session)
    ranges = (*earlier, (taken.first, taken.first + command.count))
    put_inode_ranges(transaction.tables, command.session, ranges[-RESERVATIONS_MAX:])
    return taken


def inode_ranges(tables: Readable, session: int) -> Ranges:
    stored = tables.get(SETTINGS, PREFIX + key(session) + b"i")
    return () if stored is None else decode_as(InodeRanges, decode_blob(stored)).ranges


def put_inode_ranges(tables: Tables, session: int, ranges: Ranges) -> None:
    tables.put(SETTINGS, PREFIX + key(session) + b"i", encode_blob(encode(InodeRanges(ranges))))


def after_use(ranges: Ranges, number: int) -> Ranges | None:
    """Return the reserved numbers above this one; None if it is not reserved."""
    for place, (first, end) in enumerate(ranges):
        if first <= number < end:
            return ((number + 1, end), *ranges[place + 1 :])
    return None


# -- chunks


class ReservedChunk(NamedTuple):
    """One handle: the key and the value of its record, and its place in the chains."""

    at: bytes
    record: ReserveChunks
    place: int

    @property
    def servers(self) -> tuple[int, ...]:
        return self.record.chains[self.place]


def reserve_chunks(transaction: Transaction, command: ReserveChunks) -> NumbersTaken:
    _must_live(transaction, command.session)
    tables = transaction.tables
    taken = take_numbers(transaction, TakeNumbers(len(command.chains), handles=True))
    prefix = PREFIX + key(command.session) + b"h"
    last_handle = taken.first + len(command.chains) - 1
    tables.put(SETTINGS, prefix + key(last_handle), encode_blob(encode(command)))
    for at, _ in list(tables.scan(SETTINGS, prefix, prefix + b"\xff"))[:-RESERVATIONS_MAX]:
        tables.delete(SETTINGS, at)
    return taken


def find_chunk(tables: Readable, session: int, handle: int) -> ReservedChunk | None:
    """Return the session's reservation of the handle, unless it is used."""
    prefix = PREFIX + key(session) + b"h"
    for at, stored in tables.scan(SETTINGS, prefix + key(handle), prefix + b"\xff"):
        record = decode_as(ReserveChunks, decode_blob(stored))
        place = handle - (key_number(at, len(prefix)) + 1 - len(record.chains))
        return ReservedChunk(at, record, place) if place >= 0 and record.chains[place] else None
    return None


def use_chunk(tables: Tables, reserved: ReservedChunk) -> None:
    chains = list(reserved.record.chains)
    chains[reserved.place] = ()
    if any(chains):
        rest = replace(reserved.record, chains=tuple(chains))
        tables.put(SETTINGS, reserved.at, encode_blob(encode(rest)))
    else:
        tables.delete(SETTINGS, reserved.at)
