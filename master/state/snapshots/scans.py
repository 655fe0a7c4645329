"""Scans of snapshots that can be interrupted, so that the leader serves others in between.

A scan of a snapshot passes over the rows that only other times have, and these can be millions. A
snapshot never changes. So a request that has passed over many is begun again, and its scans go on
where they were.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field

from master.state.snapshots.past import AsOf, Pair

PASSED_MAX = 1000  # rows that a request passes over at a time


class Unfinished(Exception):
    """Let others run, and then repeat the request with the same `Scans`."""


@dataclass(slots=True)
class _Scan:
    start: bytes  # of what is not read yet
    found: list[Pair] = field(default_factory=list)  # no more than the request has taken


class Scans:
    """What the scans of one request have read so far."""

    def __init__(self) -> None:
        self._scans: dict[tuple[int, str, bytes, bytes], _Scan] = {}
        self._passed = 0

    def scan(self, rows: AsOf, table: str, start: bytes, end: bytes) -> Iterator[Pair]:
        """Like `rows.scan`. Raises Unfinished."""
        scan = self._scans.setdefault((rows.number, table, start, end), _Scan(start))
        yield from scan.found
        for row_key, value in rows.steps(table, scan.start, end):
            scan.start = row_key + b"\0"
            if value is None:
                self._pass_over()
            else:
                scan.found.append((row_key, value))
                yield row_key, value

    def _pass_over(self) -> None:
        self._passed += 1
        if not self._passed % PASSED_MAX:
            raise Unfinished
