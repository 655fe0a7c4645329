"""Why dfs has taken a snapshot without a schedule, and which snapshots are protected.

A snapshot with an *occasion* expires (`master.history.snapshots.retention`). A *protected* one
neither expires nor is evicted: the target of a recent rewind, or the last one before an open alert.
Both are limited for each volume whose credentials ask for them. Volume 0 is the cluster key. The
snapshots before rewinds are counted for each person, so nobody displaces those of another.

Records are in `settings`, from level 15 on. They begin with the byte of their format, 1. `#` is a
number of 64 bits. A damaged record counts as absent.

    "snap o", # number              # volume, then the occasion in ASCII. From level 19 on, a space
                                      and a uid in decimal follow, unless that is 0
    "snap k", # volume, # number    # when a rewind to that snapshot last began (ns)
"""

import errno
import struct
from collections.abc import Iterator
from typing import NamedTuple

from dfs.errors import Code, Failure
from dfs.messages.snapshots import BEFORE_REWIND, ON_ALERT
from dfs.rules.namespace.records import FORMAT, NUMBER_END, key, key2, key_number
from dfs.rules.namespace.tables import Readable, Tables
from master.state.activity import alerts
from master.state.level import level_at_least
from master.state.old_levels import REWIND
from master.tables import SETTINGS

OCCASIONS, TARGETS = b"snap o", b"snap k"
TARGET_NS = 86_400 * 10**9  # for how long the target of a rewind is protected
KEPT_MAX, OF_VOLUME_MAX = 32, 8
_NUMBER = struct.Struct(">BQ")


class Occasion(NamedTuple):
    kind: str  # BEFORE_REWIND or ON_ALERT
    volume: int
    person: int = 0  # the uid of who has rewound


def must_have_level(tables: Tables) -> None:
    if not level_at_least(tables, REWIND):
        text = "this needs dfs 0.19.0 on all masters and chunkservers"
        raise Failure(Code.ERRNO, f"{text}; see `dfs status`", errno=errno.EBUSY)


def limit_of(volume: int) -> int:
    """Return how many snapshots of one occasion and person stay, and how many are protected."""
    return OF_VOLUME_MAX if volume else KEPT_MAX


def find(tables: Readable, number: int) -> Occasion | None:
    value = tables.get(SETTINGS, OCCASIONS + key(number)) or b""
    kind, _, uid = value[_NUMBER.size :].decode("ascii", errors="replace").partition(" ")
    if kind not in (BEFORE_REWIND, ON_ALERT) or value[0] != FORMAT:
        return None
    return Occasion(kind, key_number(value, 1), int(uid) if uid.isdecimal() else 0)


def kind_of(tables: Readable, number: int) -> str:
    occasion = find(tables, number)
    return occasion.kind if occasion else ""


def put(tables: Tables, number: int, occasion: Occasion) -> None:
    value = _NUMBER.pack(FORMAT, occasion.volume % NUMBER_END) + occasion.kind.encode()
    if occasion.person:
        value += b" %d" % (occasion.person % NUMBER_END)
    tables.put(SETTINGS, OCCASIONS + key(number), value)


def forget(tables: Tables, number: int) -> None:
    """That snapshot is removed."""
    tables.delete(SETTINGS, OCCASIONS + key(number))
    for _, volume, target in list(_targets(tables)):
        if target == number:
            tables.delete(SETTINGS, TARGETS + key2(volume, number))


def protect(tables: Tables, number: int, volume: int, now_ns: int) -> None:
    """Note the target of a rewind. Beyond the volume's limit, its oldest protection ends."""
    volume %= NUMBER_END
    tables.put(SETTINGS, TARGETS + key2(volume, number), _NUMBER.pack(FORMAT, now_ns))
    own = sorted((at_ns, target) for at_ns, whose, target in _targets(tables) if whose == volume)
    for _, target in own[: -limit_of(volume)]:
        tables.delete(SETTINGS, TARGETS + key2(volume, target))


def targets(tables: Readable, now_ns: int) -> list[int]:
    """Return the snapshots to which folders were rewound lately, the latest rewind first."""
    found = sorted(_targets(tables), reverse=True)
    return list(dict.fromkeys(number for at_ns, _, number in found if now_ns < at_ns + TARGET_NS))


def rewound_ns(tables: Readable, number: int) -> int:
    """Return when a rewind to that snapshot last began, or 0."""
    return max((at_ns for at_ns, _, target in _targets(tables) if target == number), default=0)


def protected(tables: Readable, now_ns: int) -> frozenset[int]:
    """Return the numbers of the snapshots that only an operator may remove for now."""
    return frozenset((*targets(tables, now_ns), *(one.protected for one in alerts.listed(tables))))


def _targets(tables: Readable) -> Iterator[tuple[int, int, int]]:
    """Yield the time, the volume and the snapshot of each record."""
    start = len(TARGETS)
    for at, value in tables.scan(SETTINGS, TARGETS, TARGETS + b"\xff"):
        if len(at) == start + 16 and len(value) == _NUMBER.size and value[0] == FORMAT:
            yield key_number(value, 1), key_number(at, start), key_number(at, start + 8)
