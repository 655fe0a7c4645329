"""The table of `--idle auto`, and the choice of the files that leave a full class. Pure.

A file is in a *cell* by its idle time, and by its count of uses when it was last used. For each
cell the table has the time that files have spent in it, and how many of them were used there. Cold
files count too, so what is learned does not depend on what was moved. Time is measured in the
class's grains, which are days.

A file that stays idle passes through the later cells of its column. So a cell is worth the best
rate of uses over any stretch that begins with it: a file that is read weekly stays on its third
day. Without history the rate falls with the idle time, so the least recently used files leave.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Mapping

from master.packs._tiering.heat import decay
from master.state._tiering_records import Heat, UseTable

# The upper ends of the rows and columns. The last of each has none.
IDLE_GRAINS = (1, 2, 3, 5, 8, 11, 16, 23, 32, 45, 64, 91, 128, 182, 256, 384, 768)
COUNTS = (0.0, 1.1, 1.6, 2.5, 5.0, 10.0)
ROWS = len(IDLE_GRAINS) + 1
CELLS = ROWS * (len(COUNTS) + 1)
MEMORY_GRAINS = 180  # the half-life of what is learned
PRIOR_USES = 1.0  # the weight of the assumption in each cell


def cell_of(heat: Heat, now_s: float, grain_s: float) -> int:
    row = bisect_left(IDLE_GRAINS, (now_s - heat.used_s) / grain_s)
    return bisect_left(COUNTS, heat.count) * ROWS + row


def usable(table: UseTable | None, now_s: float) -> UseTable:
    """Return the table, or an empty one if it is missing or has another shape."""
    if table is not None and len(table.uses) == len(table.file_grains) == CELLS:
        return table
    return UseTable(counted_s=now_s, uses=(0.0,) * CELLS, file_grains=(0.0,) * CELLS)


def with_uses(table: UseTable, uses: Mapping[int, int]) -> UseTable:
    """Add the uses, by the cell in which each has found its file."""
    added = tuple(known + uses.get(cell, 0) for cell, known in enumerate(table.uses))
    return UseTable(table.counted_s, added, table.file_grains)


def with_census(
    table: UseTable, files: Mapping[int, int], now_s: float, grain_s: float
) -> UseTable:
    """Add the time since the last census, for the number of files that each cell has now."""
    grains = max(0.0, now_s - table.counted_s) / grain_s
    kept = decay(grains, MEMORY_GRAINS)
    spent = (known + grains * files.get(cell, 0) for cell, known in enumerate(table.file_grains))
    return UseTable(
        counted_s=now_s,
        uses=tuple(kept * uses for uses in table.uses),
        file_grains=tuple(kept * time for time in spent),
    )


def worth(table: UseTable, cell: int) -> float:
    """Return the uses per grain that can be expected from keeping a file of this cell."""
    row = cell % ROWS
    idle_grains = (*IDLE_GRAINS, 2 * IDLE_GRAINS[-1])[row]
    uses = PRIOR_USES
    file_grains = PRIOR_USES * 2 * idle_grains
    best = 0.0
    for later in range(cell, cell - row + ROWS):
        uses += table.uses[later]
        file_grains += table.file_grains[later]
        best = max(best, uses / file_grains)
    return best


class Surplus:
    """The bytes that have to leave a class. `movable_bytes` are those that may, by cell."""

    def __init__(
        self, table: UseTable, movable_bytes: Mapping[int, int], excess_bytes: int
    ) -> None:
        self._left_bytes: dict[int, int] = {}
        for cell in sorted(movable_bytes, key=lambda cell: (worth(table, cell), cell)):
            self._left_bytes[cell] = min(excess_bytes, movable_bytes[cell])
            excess_bytes -= self._left_bytes[cell]

    def take(self, cell: int, size_bytes: int) -> bool:
        """Whether this file leaves. If so, it is subtracted."""
        if self._left_bytes.get(cell, 0) <= 0:
            return False
        self._left_bytes[cell] -= size_bytes
        return True
