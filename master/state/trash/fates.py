"""Stores what has become of inodes that have a past, for as long as some past depends on it.

`heirs` decides what is recorded. A fate stays while the trash or a snapshot has its inode, or that
is somebody's heir. When an heir is freed, its fate is merged into its predecessor's. So a line
grows with the versions that are kept, and not with the saves. A fate stays longer where lines meet,
and for a directory in which inodes wait.

Invariant: a fate and its entries in both indexes change together, by `put`.

Records are in `settings`, from level 22 on. They begin with the byte of their format, 1. `#` is a
number of 64 bits:

    "heir f", # inode                                     the fields of `Fate` in MessagePack
    "heir p", # heir, # inode                             nothing more
    "heir w", # directory, name, NUL, is_directory, # inode   nothing more: it waits at that name
"""

import enum
from collections.abc import Iterator
from itertools import islice
from typing import NamedTuple

import msgspec

from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import Inode, encode_blob, key, key_number
from dfs.rules.namespace.tables import Readable, Tables
from master.state.snapshots import past
from master.state.trash import openings, records
from master.state.trash.openings import Barrier
from master.tables import SETTINGS

FATES, PREDECESSORS, WAITING = b"heir f", b"heir p", b"heir w"
BRANCHES_MAX = 16  # heirs and names of one inode. With more, its past is only for its owner
_NOBODY = Barrier(0, False, 0, 0, 0, b"")


class Left(enum.IntEnum):
    """How an inode has last left a name."""

    MOVED = 0
    REMOVED = 1
    REPLACED = 2  # by its next version
    DELETED = 3  # the next file of that name is certainly another file
    UNTRACED = 4  # it may go on anywhere. While it has no name, its past is only for its owner


class Vacancy(NamedTuple):
    """A name whose next holder is an heir. Without a name, `at` is only the last directory."""

    at: bytes
    is_directory: bool
    is_spare: bool = (
        False  # the inode has kept another name, so this one counts only if it is taken
    )

    def prefix(self) -> bytes:
        return WAITING + self.at + b"\0" + bytes([self.is_directory])


class Fate(NamedTuple):
    left: Left
    moved_to: int = 0  # the directory of its last move
    heirs: tuple[int, ...] = ()
    vacancies: tuple[Vacancy, ...] = ()
    own: Barrier | None = None  # its last permissions, once it is freed
    later: tuple[Barrier, ...] = ()  # those of the heirs that were merged into it


_DECODER = msgspec.msgpack.Decoder(Fate)


def find(tables: Readable, inode: int) -> Fate | None:
    """A damaged fate admits nobody."""
    stored = tables.get(SETTINGS, FATES + key(inode))
    try:
        return None if stored is None else _DECODER.decode(stored[1:])
    except msgspec.DecodeError:
        return Fate(Left.REMOVED, later=(_NOBODY,))


def waiting_at(tables: Readable, vacancy: Vacancy) -> list[int]:
    return list(_inodes(tables, vacancy.prefix()))


def has_vacancies(tables: Readable, directory: int) -> bool:
    start, end = WAITING + key(directory), WAITING + key(directory + 1)
    return any(tables.scan(SETTINGS, start, end))


def name_in(entry: bytes) -> bytes:
    """Return the key of `dentries` in a key of the index `WAITING`."""
    return entry[len(WAITING) : -10]


def _inodes(tables: Readable, prefix: bytes) -> Iterator[int]:
    return (
        key_number(at, len(prefix)) for at, _ in tables.scan(SETTINGS, prefix, prefix + b"\xff")
    )


def put(tables: Tables, inode: int, fate: Fate | None) -> None:
    """Store a fate, or remove it with None."""
    before = _entries(inode, find(tables, inode))
    if fate is None:
        tables.delete(SETTINGS, FATES + key(inode))
    else:
        fate = _bounded(inode, fate)
        tables.put(SETTINGS, FATES + key(inode), encode_blob(msgspec.msgpack.encode(fate)))
    after = _entries(inode, fate)
    for entry in sorted(before - after):
        tables.delete(SETTINGS, entry)
    for entry in sorted(after - before):
        tables.put(SETTINGS, entry, encode_blob(b""))


def _bounded(inode: int, fate: Fate) -> Fate:
    heirs = tuple(one for one in dict.fromkeys(fate.heirs) if one != inode)
    vacancies, later = tuple(dict.fromkeys(fate.vacancies)), tuple(dict.fromkeys(fate.later))
    if max(len(heirs), len(vacancies), len(later)) > BRANCHES_MAX:
        later = (_NOBODY,)
    return fate._replace(
        heirs=heirs[:BRANCHES_MAX], vacancies=vacancies[:BRANCHES_MAX], later=later
    )


def _entries(inode: int, fate: Fate | None) -> set[bytes]:
    if fate is None:
        return set()
    prefixes = [PREDECESSORS + key(heir) for heir in fate.heirs]
    prefixes += (vacancy.prefix() for vacancy in fate.vacancies)
    return {prefix + key(inode) for prefix in prefixes}


def forget_name(tables: Tables, at: bytes) -> None:
    """Leave no trace of an erased name. Those who wait there keep only its directory."""
    for vacancy in (Vacancy(at, False), Vacancy(at, True)):
        for inode in waiting_at(tables, vacancy):
            if fate := find(tables, inode):
                left = (one._replace(at=at[:8]) if one.at == at else one for one in fate.vacancies)
                put(tables, inode, fate._replace(vacancies=tuple(left)))
            tables.delete(SETTINGS, vacancy.prefix() + key(inode))
            tidy(tables, inode)


def note_freed(tables: Tables, inode: Inode) -> None:
    """Keep the last permissions of an inode whose row is gone."""
    if fate := find(tables, inode.number):
        own = openings.barrier(inode, 0)._replace(mode=inode.mode)  # with its type
        put(tables, inode.number, fate._replace(own=own))
        tidy(tables, inode.number)


def tidy(tables: Tables, *inodes: int) -> None:
    """Drop or merge the fates of these inodes unless they are needed, and those that they held."""
    due = list(inodes)
    while due:
        number = due.pop()
        fate = find(tables, number)
        if fate is None or has_vacancies(tables, number) or past.has_changed(tables, number):
            continue
        before = list(islice(_inodes(tables, PREDECESSORS + key(number)), 2))
        if inode := find_inode(tables, number):
            if before or not inode.nlink or records.leads_to(tables, number):
                continue
        elif len(before) > 1:
            continue
        put(tables, number, None)
        if before:
            _merge(tables, before[0], number, fate)
        due += (*fate.heirs, *(key_number(one.at) for one in fate.vacancies))


def _merge(tables: Tables, predecessor: int, number: int, fate: Fate) -> None:
    if (earlier := find(tables, predecessor)) is None:
        return
    own = [fate.own] if fate.own and fate.left != Left.REPLACED else []
    own += [_NOBODY] if fate.left == Left.UNTRACED else []
    closed = (one for one in own if not openings.admits_all(one))
    merged = earlier._replace(
        heirs=(*(one for one in earlier.heirs if one != number), *fate.heirs),
        vacancies=earlier.vacancies + fate.vacancies,
        later=(*earlier.later, *closed, *fate.later),
    )
    put(tables, predecessor, merged)
