"""Tracks how much of the trash each user has, and the order in which it is evicted.

A record of the trash belongs to the user who has lost the name. Its `Load` says where its file
takes space. Records are in `settings`, and begin with the byte of their format, 1. `#` is a number
of 64 bits:

    "lost o", load, # uid                        # number of records, # their bytes
    "lost u", load, # uid, # when it ends, # id  the key of the record, without "lost n"

From level 11 on, what a credential loses belongs to its volume, since it could claim any uid.
`VOLUME_OWNERS` plus the volume then stands for the uid, and the newest records come first. So a
flood of removals displaces itself. Such a record has a second entry, under `LIMITED_USERS` plus its
uid, which only serves to list a user's losses.
"""

import enum
import heapq
import struct
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from dfs.layout import BLOCK_BYTES
from dfs.rules.namespace.records import FORMAT, Inode, encode_blob, fields_of, key, key_number
from dfs.rules.namespace.tables import CONTENTS, Tables
from master.tables import SETTINGS

SHARES, BY_USER = b"lost o", b"lost u"
LIMITED_USERS = 1 << 32
VOLUME_OWNERS = 2 << 32
_SHARE = struct.Struct(">BQQ")
_owner = struct.Struct(">BQ").pack  # load and uid, as keys have them


class Load(enum.IntEnum):
    """Where a file takes space, apart from its name and attributes."""

    NONE = 0
    CONTENTS = 1  # on the masters
    CHUNKS = 2


class Share(NamedTuple):
    """What one user has of one load. A file with several lost names counts for each."""

    names: int = 0
    load_bytes: int = 0

    def encode(self) -> bytes:
        return _SHARE.pack(FORMAT, *self)

    @staticmethod
    def decode(value: bytes) -> Share:
        return Share(*fields_of(_SHARE, value, "settings"))


def weigh(tables: Tables, inode: Inode) -> tuple[Load, int]:
    """Return where the file takes space, and how many bytes."""
    if inode.extents:
        return Load.CHUNKS, max(inode.blocks, 1) * BLOCK_BYTES
    contents = tables.get(CONTENTS, key(inode.number)) if inode.contents else None
    return (Load.CONTENTS, len(contents)) if contents else (Load.NONE, 0)


def shares(tables: Tables, load: Load) -> Iterator[tuple[int, Share]]:
    """Yield each user who has records of this load, and how much."""
    for at, value in tables.scan(SETTINGS, SHARES + bytes([load]), SHARES + bytes([load + 1])):
        yield key_number(at, len(SHARES) + 1), Share.decode(value)


def total(tables: Tables) -> int:
    """Return the number of all records, notes included."""
    return sum(share.names for load in Load for _, share in shares(tables, load))


def of_user(
    tables: Tables, loads: Iterable[Load], uid: int, after: bytes
) -> Iterator[tuple[bytes, bytes]]:
    """Yield place and key of a user's records behind the place `after`, the next to end first."""
    return heapq.merge(*(_placed(tables, _owner(load, uid), after) for load in loads))


def lost_by(tables: Tables, uid: int, after: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Like `of_user`, for all that the user has lost, also with credentials."""
    with_credentials = of_user(tables, Load, LIMITED_USERS + uid, after)
    return heapq.merge(of_user(tables, Load, uid, after), with_credentials)


def owner_name(owner: int) -> str:
    if owner < VOLUME_OWNERS:
        return f"uid {owner}"
    return f"the volume at inode {owner - VOLUME_OWNERS}"


def _placed(tables: Tables, owner: bytes, after: bytes) -> Iterator[tuple[bytes, bytes]]:
    prefix = BY_USER + owner
    for at, value in tables.scan(SETTINGS, prefix + after + b"\0", prefix + b"\xff"):
        yield at[len(prefix) :], value[1:]


def index_key(load: int, uid: int, place: bytes) -> bytes:
    """Return the key of a record's entry. Its `place` is when it ends, and its id."""
    return BY_USER + _owner(load, uid) + place


def enter(tables: Tables, load: int, uid: int, place: bytes, load_bytes: int, at: bytes) -> None:
    """Index and count a record."""
    tables.put(SETTINGS, index_key(load, uid, place), encode_blob(at))
    _add(tables, share_key(load, uid), 1, load_bytes)


def strike(tables: Tables, load: int, uid: int, place: bytes, load_bytes: int) -> None:
    """Undo `enter`."""
    tables.delete(SETTINGS, index_key(load, uid, place))
    _add(tables, share_key(load, uid), -1, -load_bytes)


def share_key(load: int, uid: int) -> bytes:
    return SHARES + _owner(load, uid)


def share_of(tables: Tables, at: bytes) -> Share:
    stored = tables.get(SETTINGS, at)
    return Share() if stored is None else Share.decode(stored)


def _add(tables: Tables, at: bytes, names: int, load_bytes: int) -> None:
    stored = tables.get(SETTINGS, at)
    had_names, had_bytes = (0, 0) if stored is None else fields_of(_SHARE, stored, "settings")
    names, load_bytes = had_names + names, max(0, had_bytes + load_bytes)
    if names > 0:
        tables.put(SETTINGS, at, _SHARE.pack(FORMAT, names, load_bytes))
    else:
        tables.delete(SETTINGS, at)
