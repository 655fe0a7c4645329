"""Records what was evicted from the trash and from snapshots, for `dfs status`.

It is part of the state, so every master knows it and a restart does not hide it. Entries of the
last `KEPT_DAYS` days are kept.

Records are in `settings`, from level 3 on. They begin with the byte of their format, 1. `#` is a
number of 64 bits:

    "evicted", # day since 1970, an `Eviction`    # when last (ns), # names, # snapshots, and the
                                                  name of the last of these snapshots
"""

import struct

from dfs.errors import quoted
from dfs.messages.trash import Evicted
from dfs.rules.namespace.records import FORMAT, fields_of, key
from dfs.rules.namespace.tables import Readable
from master.state import old_levels
from master.state.transaction import Transaction
from master.tables import SETTINGS

LEVEL = old_levels.RETENTION
KEPT_DAYS = 7
PREFIX = b"evicted"
_ENTRY = struct.Struct(">Bq2Q")
_DAY_NS = 86_400 * 10**9


def add(transaction: Transaction, reason: int, *, names: int = 0, snapshot: bytes = b"") -> None:
    """Count names of the trash, or one snapshot, as removed now."""
    if not (names or snapshot):
        return
    tables, now_ns = transaction.tables, transaction.now_ns
    for old, _ in list(tables.scan(SETTINGS, PREFIX, _first_kept(now_ns))):
        tables.delete(SETTINGS, old)
    at = PREFIX + key(now_ns // _DAY_NS) + bytes([reason % 256])
    stored = tables.get(SETTINGS, at) or _ENTRY.pack(FORMAT, 0, 0, 0)
    before, last = decode(at, stored), snapshot or stored[_ENTRY.size :]
    counts = before.names + names, before.snapshots + bool(snapshot)
    tables.put(SETTINGS, at, _ENTRY.pack(FORMAT, now_ns, *counts) + last)


def recent(tables: Readable, now_ns: int) -> tuple[Evicted, ...]:
    """Return the sums of each day and reason, the oldest day first."""
    found = tables.scan(SETTINGS, _first_kept(now_ns), PREFIX + b"\xff")
    return tuple(decode(at, value) for at, value in found)


def decode(at: bytes, value: bytes) -> Evicted:
    last_ns, names, snapshots = fields_of(_ENTRY, value[: _ENTRY.size], "settings")
    return Evicted(at[-1], last_ns, names, snapshots, quoted(value[_ENTRY.size :]))


def _first_kept(now_ns: int) -> bytes:
    return PREFIX + key(max(0, now_ns // _DAY_NS - KEPT_DAYS))
