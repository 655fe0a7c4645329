"""Recounts the use of quotas and their reservations, and compares both with the records."""

import dataclasses
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial

from dfs.rules.namespace.quotas import uses
from dfs.rules.namespace.records import Inode, key, key_number
from dfs.rules.namespace.tables import Tables
from master import tables as names
from master.scanning import findings
from master.scanning.findings import Event, Found, Kind, Unreadable, decoded
from master.state.commands import MendRecords
from master.state.quotas.quota_use import Quota, decode_reservation

_COUNTS = ("files_used", "bytes_used", "promised_files", "promised_bytes")


@dataclass(slots=True)
class QuotaUse:
    """Adds up all inodes, and then checks the records."""

    tables: Tables
    counts: dict[str, Counter[int]] = field(default_factory=lambda: {n: Counter() for n in _COUNTS})

    def add(self, inode: Inode) -> None:
        """Count the inode against its quota."""
        for use in uses(None, inode):
            self.counts["files_used"][use.quota] += use.files
            self.counts["bytes_used"][use.quota] += use.bytes

    def check(self) -> Iterator[Event]:
        """Check that each record has the use of its directory and of all quotas below it."""
        for reservation_key, value in self.tables.scan(names.ROOMS):
            yield 1
            try:
                files, size = decoded(decode_reservation, value)
            except Unreadable as why:
                yield findings.unreadable(names.ROOMS, reservation_key, why)
                continue
            self.counts["promised_files"][key_number(reservation_key, 8)] += files
            self.counts["promised_bytes"][key_number(reservation_key, 8)] += size
        known: dict[int, tuple[Quota, bytes]] = {}
        for quota_key, value in self.tables.scan(names.QUOTAS):
            yield 1
            number = key_number(quota_key)
            try:
                known[number] = decoded(partial(Quota.decode, number), value), value
            except Unreadable as why:
                yield findings.unreadable(names.QUOTAS, quota_key, why, number)
        sums = {name: _with_those_below(found, known) for name, found in self.counts.items()}
        for number, (quota, value) in known.items():
            expected = dataclasses.replace(quota, **{name: sums[name][number] for name in _COUNTS})
            if expected != quota:
                text = f"{expected.files_used} files and {expected.bytes_used} bytes count against"
                text += f" the quota of directory {number},"
                text += f" its record {quota.files_used} and {quota.bytes_used}"
                change = findings.put(names.QUOTAS, key(number), value, expected.encode())
                remedy = MendRecords((change,))
                yield Found(Kind.QUOTA_USE, text, inode=number, remedy=remedy)
        for number in sorted(self.counts["files_used"].keys() - known.keys()):
            text = (
                f"{self.counts['files_used'][number]} files count against a quota that is not there"
            )
            text += f": `dfs quota set` on inode {number}, and then `remove`, repairs that"
            yield Found(Kind.NO_QUOTA, text, inode=number)


def _with_those_below(found: Counter[int], known: dict[int, tuple[Quota, bytes]]) -> Counter[int]:
    total: Counter[int] = Counter()
    for number, count in found.items():
        passed: set[int] = set()
        at = number
        while at in known and at not in passed:  # a damaged record may lead to a loop
            passed.add(at)
            total[at] += count
            at = known[at][0].above
    return total
