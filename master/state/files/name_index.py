"""The index of names: from an inode to the names that lead to it.

A web gateway needs it to decide who may use a file that is asked for by its number. It costs
masters a record for each name, so it is kept only once somebody has asked for it. `IndexNames` then
adds the names that exist, a page at a time, while `follow` keeps up with changes.

Records are in `settings`, and are the byte of their format, 1. `#` is a number of 64 bits:

    "names on"                               then 1 if all names are in it; else 0, and the key of
                                             the entry from which on they are missing
    "names i", # inode, # directory, name    nothing more
"""

from itertools import islice

from dfs.messages.common import Done
from dfs.rules.namespace.records import FORMAT, NUMBER_END, decode_entry, key, key_number
from dfs.rules.namespace.rows import Changes
from dfs.rules.namespace.tables import DENTRIES, Readable
from master.state import old_levels
from master.state.commands import IndexNames
from master.state.transaction import Transaction
from master.tables import SETTINGS

LEVEL = old_levels.HISTORY  # from here on there may be an index
ON, NAMES = b"names on", b"names i"
NAMES_MAX = 65536  # per command, whatever the command asks for
_EMPTY = bytes([FORMAT])
_WHOLE, _FROM = _EMPTY + b"\1", _EMPTY + b"\0"


def is_whole(tables: Readable) -> bool:
    """Whether the index has all names."""
    return tables.get(SETTINGS, ON) == _WHOLE


def names_of(tables: Readable, inode: int, limit: int) -> tuple[tuple[int, bytes], ...]:
    """Return directory and name of up to `limit` names of the inode."""
    if not 0 < inode < NUMBER_END:
        return ()
    start = NAMES + key(inode)
    found = islice(tables.scan(SETTINGS, start, NAMES + key(inode + 1)), limit)
    return tuple((key_number(at, len(start)), at[len(start) + 8 :]) for at, _ in found)


def names_in(tables: Readable, inode: int, directory: int, limit: int) -> list[bytes]:
    """Return up to `limit` names that the inode has in one directory."""
    start = NAMES + key(inode) + key(directory)
    found = tables.scan(SETTINGS, start, NAMES + key(inode) + key(directory + 1))
    return [at[len(start) :] for at, _ in islice(found, limit)]


def follow(transaction: Transaction, changes: Changes) -> None:
    """Note the names that an operation changes. Its changes are not written yet."""
    tables = transaction.tables
    if DENTRIES not in changes or tables.get(SETTINGS, ON) is None:
        return
    for at, after in changes[DENTRIES].items():
        before = tables.get(DENTRIES, at)
        if before is not None:
            tables.delete(SETTINGS, _key_of(at, before))
        if after is not None:
            tables.put(SETTINGS, _key_of(at, after), _EMPTY)


def index_names(transaction: Transaction, command: IndexNames) -> Done:
    """See `IndexNames`."""
    tables, limit = transaction.tables, max(1, min(command.limit, NAMES_MAX))
    state = tables.get(SETTINGS, ON) or _FROM
    if state != _WHOLE:
        found = list(islice(tables.scan(DENTRIES, state[len(_FROM) :]), limit + 1))
        for at, entry in found[:limit]:
            tables.put(SETTINGS, _key_of(at, entry), _EMPTY)
        tables.put(SETTINGS, ON, _FROM + found[limit][0] if len(found) > limit else _WHOLE)
    return Done()


def _key_of(at: bytes, entry: bytes) -> bytes:
    return NAMES + key(decode_entry(entry)[0]) + at
