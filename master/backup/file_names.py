"""The names of the files in a master's directory of dumps. Times are in UTC. Pure.

KIND-20240131T235959.123Z.dump                                  a dump
KIND-20240131T235959.123Z.000001-20240201T005959.456Z.changes   its first file of changes
"""

import datetime
import re
from collections.abc import Iterable
from typing import NamedTuple

DUMP_SUFFIX, CHANGES_SUFFIX = ".dump", ".changes"
_CHANGES = re.compile(r"(.+)\.(\d{6,})-([^-]+)\.changes")


class Changes(NamedTuple):
    """The name of a file of changes. `dump` is that of its dump."""

    dump: str
    number: int
    stamp: str

    def __str__(self) -> str:
        stem = self.dump.removesuffix(DUMP_SUFFIX)
        return f"{stem}.{self.number:06d}-{self.stamp}{CHANGES_SUFFIX}"


def parse_changes(name: str) -> Changes | None:
    found = _CHANGES.fullmatch(name)
    return Changes(found[1] + DUMP_SUFFIX, int(found[2]), found[3]) if found else None


def changes_by_dump(names: Iterable[str]) -> dict[str, list[Changes]]:
    """Return the files of changes among these, in their order."""
    found = dict[str, list[Changes]]()
    for name in sorted(filter(None, map(parse_changes, names))):
        found.setdefault(name.dump, []).append(name)
    return found


def dump_of(name: str) -> str:
    """Return the dump to which a file of changes belongs, also an unfinished one; else ""."""
    found = _CHANGES.match(name)
    return found[1] + DUMP_SUFFIX if found else ""


def stamp(time_ns: int) -> str:
    moment = datetime.datetime.fromtimestamp(time_ns // 1_000_000_000, datetime.UTC)
    return f"{moment:%Y%m%dT%H%M%S}.{time_ns // 1_000_000 % 1000:03d}Z"


def time_of(name: str) -> int:
    """Return the time of a dump or of a file of changes, in ns, or 0 for any other name."""
    changes = parse_changes(name)
    text = changes.stamp if changes else name.partition("-")[2].removesuffix(DUMP_SUFFIX)
    try:
        moment = datetime.datetime.strptime(text, "%Y%m%dT%H%M%S.%fZ")
    except ValueError:
        return 0
    return int(moment.replace(tzinfo=datetime.UTC).timestamp()) * 1_000_000_000


def oldest_first(names: Iterable[str], now_ns: int) -> list[str]:
    """Dumps from the future count as the oldest: the clock was wrong then, or is wrong now."""
    return sorted(names, key=lambda name: (time_of(name) <= now_ns, time_of(name)))
