"""Records the age of names whose files were moved away, for the trash (`master.state.trash`).

Editors like vim save a file by renaming it, writing a new one, and removing the old one. A note
carries the age of the name over to the new file. A note goes if its name is still free after a
minute, and otherwise with the new file's name.

Records are in `settings`, and begin with the byte of their format, 1. `#` is a number of 64 bits:

    "lost m", # directory, name                    the fields of `Age`, fixed layout
    "lost w", # when it was left, # directory, name    nothing; only in the first minute
"""

import struct
from itertools import islice
from typing import NamedTuple

from dfs.rules.namespace.records import FORMAT, fields_of, key
from dfs.rules.namespace.tables import DENTRIES, Tables
from master.tables import SETTINGS

GAP_NS = 60 * 10**9  # a name that is free for longer starts at age 0
SWEPT_AT_ONCE = 1024

MOVED, WAITING = b"lost m", b"lost w"
_AGE = struct.Struct(">BQqqB")


class Age(NamedTuple):
    """A name at the time when a file left it. Times are in ns since 1970 UTC."""

    inode: int
    left_ns: int
    since_ns: int  # the directory has had this name since then
    brief: int  # so many files in a row have had it only for a moment

    @staticmethod
    def decode(value: bytes) -> Age:
        return Age(*fields_of(_AGE, value, "settings"))


def find(tables: Tables, at: bytes) -> Age | None:
    """Return the note on a name, which is a key of `dentries`."""
    stored = tables.get(SETTINGS, MOVED + at)
    return None if stored is None else Age.decode(stored)


def note(tables: Tables, at: bytes, age: Age) -> None:
    tables.put(SETTINGS, MOVED + at, _AGE.pack(FORMAT, *age))
    tables.put(SETTINGS, WAITING + key(age.left_ns) + at, bytes([FORMAT]))


def drop(tables: Tables, at: bytes) -> Age | None:
    """Remove the note on a name, and return it."""
    age = find(tables, at)
    if age is not None:
        tables.delete(SETTINGS, MOVED + at)
        tables.delete(SETTINGS, WAITING + key(age.left_ns) + at)
    return age


def due(tables: Tables, now_ns: int, limit: int) -> list[bytes]:
    """Return the keys of notes whose minute is over."""
    found = tables.scan(SETTINGS, WAITING, WAITING + key(max(0, now_ns - GAP_NS)))
    return [at for at, _ in islice(found, limit)]


def sweep(tables: Tables, now_ns: int) -> None:
    """Drop some of the notes whose names no file has got in time."""
    for waiting in due(tables, now_ns, SWEPT_AT_ONCE):
        tables.delete(SETTINGS, waiting)
        at = waiting[len(WAITING) + 8 :]
        if tables.get(DENTRIES, at) is None:
            drop(tables, at)
