"""The snapshots that remain when space is short, so that overwritten files can be rewound. Pure.

Overwriting fills the disks, since the snapshots keep the old data. A young snapshot may already
have some of the damage. So a schedule's *fallback* is its newest snapshot that is at least an hour
old, or else its oldest. It is never evicted.
"""

from collections.abc import Iterable

from master.state.snapshots import Record

AGE_NS = 3600 * 10**9


def fallbacks(records: Iterable[Record], now_ns: int) -> list[Record]:
    """Return that of each schedule. The records of a schedule must come newest first."""
    found = dict[int, Record]()
    for record in (one for one in records if one.shown and one.every_s):
        newer = found.get(record.every_s)
        if newer is None or now_ns - newer.taken_ns < AGE_NS:
            found[record.every_s] = record
    return list(found.values())
