"""The feed: which names and inodes have changed, in the order of their last changes.

Search engines, indexes and copies elsewhere read it (`dfs changes`). It costs masters a few records
for each change, so it runs only once somebody has asked for it (`SetFeed`).

Each name and each inode stands in the feed once, under the number of its last change. So a reader
that comes back after a month gets as many entries as things have changed, not as changes. A reader
gets what there is now: the inode that a name leads to, or that it is gone. Names and inodes that
are gone stay until the leader prunes them. A reader that has missed one gets an error: `floor` is
the lowest number from which a reader can go on. Nobody reads the entries up to it, so they go, too.

A feed that is turned off keeps its state, with the floor at its last number. The next feed goes on
from that number, so it never shows an entry of the last one.

Records are in `settings`, and begin with the byte of their format, 1. `#` is a number of 64 bits. A
*thing* is b"i", # inode, or b"n", # directory, name.

    "feed on", or "feed off"           # when it was begun (ns), # last number, # floor, # how many
                                       entries are of what is gone
    "feed n", # number, thing          # inode that the name led to when it was lost, else nothing
    "feed k", thing                    # number; if it is gone, # when it went
    "feed g", # when it went, # number, thing      nothing
    "feed r"                           # how many repairs have changed files; from level 5 on
"""

import struct
from collections.abc import Iterable
from itertools import islice
from typing import NamedTuple

from dfs.errors import Code, ignoring
from dfs.messages.common import Done
from dfs.messages.metadata import Numbered
from dfs.messages.operations import CreateSmallFile
from dfs.rules.namespace.records import FORMAT, decode_entry, fields_of, key, key_number
from dfs.rules.namespace.rows import Changes
from dfs.rules.namespace.tables import DENTRIES, INODES, Tables
from master.state.commands import PruneFeed, SetFeed
from master.state.level import level_at_least
from master.state.old_levels import SYNC
from master.state.transaction import Transaction
from master.tables import SETTINGS

ON, OFF, IN_ORDER, BY_THING, GONE = b"feed on", b"feed off", b"feed n", b"feed k", b"feed g"
REPAIRS = b"feed r"
INODE, NAME = b"i", b"n"
_STATE, _NUMBER, _EMPTY = struct.Struct(">B4Q"), struct.Struct(">BQ"), bytes([FORMAT])


class Feed(NamedTuple):
    """The state of the feed."""

    begun_ns: int
    last: int = 0
    floor: int = 0
    gone: int = 0

    def name(self, lineage: int) -> int:
        """The feed's identity. A recovery changes it, since the state may lack changes."""
        return self.begun_ns + lineage


class Change(NamedTuple):
    """One entry. `inode` is that which the name led to when it was lost; 0 if it is not lost."""

    number: int
    thing: bytes
    inode: int


def find(tables: Tables) -> Feed | None:
    """Return the feed, if it is on."""
    return _read(tables, ON)


def latest(tables: Tables) -> Feed:
    """Return the feed that is on, or else the last one."""
    return find(tables) or _read(tables, OFF) or Feed(0)


def _read(tables: Tables, at: bytes) -> Feed | None:
    stored = tables.get(SETTINGS, at)
    if stored is None:
        return None
    return Feed(*fields_of(_STATE, stored, "settings"))


def since(tables: Tables, number: int, limit: int) -> list[Change]:
    """Return up to `limit` entries after that number, in order."""
    found = tables.scan(SETTINGS, IN_ORDER + key(number + 1), IN_ORDER + b"\xff" * 9)
    at = len(IN_ORDER)
    return [
        Change(key_number(k, at), k[at + 8 :], _NUMBER.unpack(value)[1] if len(value) > 1 else 0)
        for k, value in islice(found, limit)
    ]


def gone_ns(tables: Tables, thing: bytes) -> int:
    """Return when the thing went; 0 if it has not."""
    stored = tables.get(SETTINGS, BY_THING + thing) or b""
    return int.from_bytes(stored[9:], "big")


def oldest_gone(tables: Tables, limit: int, before_ns: int = 2**64 - 1) -> tuple[bytes, ...]:
    """Return the keys of up to `limit` entries of what went before that time, for `PruneFeed`."""
    found = tables.scan(SETTINGS, GONE, GONE + key(max(0, before_ns)))
    return tuple(k[len(GONE) :] for k, _ in islice(found, limit))


def leftovers(tables: Tables, floor: int, limit: int) -> list[bytes]:
    """Return the things of up to `limit` entries that no reader can ask for."""
    found = tables.scan(SETTINGS, IN_ORDER, IN_ORDER + key(floor + 1))
    return [k[len(IN_ORDER) + 8 :] for k, _ in islice(found, limit)]


def repairs(tables: Tables) -> int:
    """Return how many repairs have changed files. To readers that looks like a user's change.

    Readers only compare it, so a damaged record counts as a number that none of them has seen.
    """
    stored = tables.get(SETTINGS, REPAIRS)
    with ignoring(Code.DISK):
        return 0 if stored is None else int(fields_of(_NUMBER, stored, "settings")[0]) % 2**62
    return 2**32


def are_new_files(tables: Tables, operations: Iterable[Numbered]) -> bool:
    """Whether all make small files, and `follow` cannot fail for them, whatever is damaged.

    It fails only if a counter leaves its range. That of gone entries stays as it is here.
    """
    things = dict[bytes, None]()
    for numbered in operations:
        create = numbered.operation
        if type(create) is not CreateSmallFile or not numbered.number:
            return False
        parent = key(create.parent)
        things |= dict.fromkeys(
            (INODE + parent, INODE + key(numbered.number), NAME + parent + create.name)
        )
    entries = (tables.get(SETTINGS, BY_THING + thing) or b"" for thing in things)
    return latest(tables).last < 2**63 and all(len(one) <= _NUMBER.size for one in entries)


# -- changes


def count_repair(tables: Tables) -> None:
    """Note that a repair has changed files."""
    if level_at_least(tables, SYNC):
        tables.put(SETTINGS, REPAIRS, _NUMBER.pack(FORMAT, repairs(tables) + 1))


def follow(transaction: Transaction, changes: Changes) -> None:
    """Note what an operation changes. Its changes are not written yet."""
    tables = transaction.tables
    feed = find(tables)
    if feed is None:
        return
    things = [(INODE + at, _EMPTY, after is None) for at, after in changes.get(INODES, {}).items()]
    for at, after in changes.get(DENTRIES, {}).items():
        before = tables.get(DENTRIES, at)
        if before != after:
            inode = 0 if before is None or after is not None else decode_entry(before)[0]
            value = _NUMBER.pack(FORMAT, inode) if inode else _EMPTY
            things.append((NAME + at, value, after is None))
    begun_ns, last, floor, gone = feed
    for thing, value, is_gone in things:
        gone += is_gone - _drop(tables, thing)
        number, went = key(last := last + 1), key(max(0, transaction.now_ns)) if is_gone else b""
        tables.put(SETTINGS, IN_ORDER + number + thing, value)
        tables.put(SETTINGS, BY_THING + thing, _EMPTY + number + went)
        if is_gone:
            tables.put(SETTINGS, GONE + went + number + thing, _EMPTY)
    tables.put(SETTINGS, ON, _STATE.pack(FORMAT, begun_ns, last, floor, gone))


def _drop(tables: Tables, thing: bytes) -> bool:
    """Remove the entry of a thing, if it has one. Returns whether it was of what is gone."""
    stored = tables.get(SETTINGS, BY_THING + thing)
    if stored is None:
        return False
    number, went = stored[1:9], stored[9:]
    tables.delete(SETTINGS, IN_ORDER + number + thing)
    tables.delete(SETTINGS, BY_THING + thing)
    if went:
        tables.delete(SETTINGS, GONE + went + number + thing)
    return bool(went)


def _put(tables: Tables, at: bytes, feed: Feed) -> None:
    tables.put(SETTINGS, at, _STATE.pack(FORMAT, *feed))


# -- commands


def set_feed(transaction: Transaction, command: SetFeed) -> Done:
    """See `SetFeed`."""
    tables = transaction.tables
    is_on, feed = find(tables) is not None, latest(tables)
    if command.on and not is_on:
        tables.delete(SETTINGS, OFF)
        _put(tables, ON, feed._replace(begun_ns=max(feed.begun_ns + 1, transaction.now_ns)))
    if is_on and not command.on:
        tables.delete(SETTINGS, ON)
        _put(tables, OFF, feed._replace(floor=feed.last))  # `prune_feed` removes the entries
    return Done()


def prune_feed(transaction: Transaction, command: PruneFeed) -> Done:
    """See `PruneFeed`."""
    tables, feed = transaction.tables, latest(transaction.tables)
    floor, gone = feed.floor, feed.gone
    for at in command.gone:
        if tables.get(SETTINGS, GONE + at) is not None:  # else it has come back since
            floor = max(floor, key_number(at, 8))
            gone -= _drop(tables, at[16:])
    gone -= sum(_drop(tables, thing) for thing in leftovers(tables, floor, command.limit))
    if (floor, gone) != (feed.floor, feed.gone):
        _put(tables, OFF if find(tables) is None else ON, feed._replace(floor=floor, gone=gone))
    return Done()
