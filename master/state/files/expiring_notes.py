"""Notes that connect one step of a program's work to a later one, and then expire.

Every new note removes some expired ones, so no task has to. A damaged note counts as missing.

Records are in `settings`, from level 9 on. They begin with the byte of their format, 1. `#` is a
number of 64 bits:

    "note n", kind, subject            # when it expires, then its fields in MessagePack
    "note t", # when, kind, subject    nothing more
"""

from itertools import islice

import msgspec

from dfs.rules.namespace.records import encode_blob, key
from dfs.rules.namespace.tables import Tables
from master.state.transaction import Transaction
from master.tables import SETTINGS

NOTES, BY_TIME = b"note n", b"note t"
SWEPT_AT_ONCE = 16
_EXPIRY, _FIELDS = slice(1, 9), slice(9, None)


class ExpiringNotes[T]:
    """The notes of one kind, which is one byte."""

    def __init__(self, kind: bytes, fields: type[T], *, lasts_ns: int) -> None:
        self._kind = kind
        self._decoder = msgspec.msgpack.Decoder(fields)
        self._lasts_ns = lasts_ns

    def find(self, transaction: Transaction, subject: bytes) -> T | None:
        stored = transaction.tables.get(SETTINGS, NOTES + self._kind + subject)
        if stored is None or has_expired(stored, transaction.now_ns):
            return None
        try:
            return self._decoder.decode(stored[_FIELDS])
        except msgspec.DecodeError:
            return None

    def take(self, transaction: Transaction, subject: bytes) -> T | None:
        """Remove a note, and return it unless it has expired."""
        found = self.find(transaction, subject)
        drop(transaction.tables, self._kind + subject)
        return found

    def put(self, transaction: Transaction, subject: bytes, note: T) -> None:
        self.take(transaction, subject)
        _sweep(transaction)
        tables, at = transaction.tables, self._kind + subject
        expiry = key(transaction.now_ns + self._lasts_ns)
        tables.put(SETTINGS, NOTES + at, encode_blob(expiry + msgspec.msgpack.encode(note)))
        tables.put(SETTINGS, BY_TIME + expiry + at, encode_blob(b""))


def drop(tables: Tables, at: bytes) -> None:
    """Remove the note with that kind and subject, if there is one."""
    if (stored := tables.get(SETTINGS, NOTES + at)) is not None:
        tables.delete(SETTINGS, NOTES + at)
        tables.delete(SETTINGS, BY_TIME + stored[_EXPIRY] + at)


def has_expired(stored: bytes, now_ns: int) -> bool:
    return stored[_EXPIRY] < key(now_ns)


def bytes_in(stored: bytes) -> list[bytes]:
    """Return the fields of a note that are bytes, which are keys of `dentries`."""
    try:
        fields = msgspec.msgpack.decode(stored[_FIELDS])
    except msgspec.DecodeError:
        return []
    return [one for one in fields if isinstance(one, bytes)] if isinstance(fields, list) else []


def _sweep(transaction: Transaction) -> None:
    tables = transaction.tables
    now = BY_TIME + key(transaction.now_ns)
    for at, _ in list(islice(tables.scan(SETTINGS, BY_TIME, now), SWEPT_AT_ONCE)):
        tables.delete(SETTINGS, at)
        tables.delete(SETTINGS, NOTES + at[len(now) :])
