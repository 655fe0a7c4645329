"""The table of `--idle auto`, and the choice of the files that leave a full class. Pure.

A file is in a *cell* by its idle time, and by its count of uses when it was last used. For each
cell the table has the time that files have spent in it, and how many of them were used there. Cold
files count too, so what is learned does not depend on what was moved. Time is measured in the
class's grains, which are days.

A file that stays idle passes through the later cells of its column. So a cell is worth the best
rate of uses over any stretch that begins with it: a file that is read weekly stays on its third
day. Without history the rate falls with the idle time, so the least recently used files leave.

Reads come in bursts, and a strict limit would push files out in the middle of one. So the size is
an average: the table also has each cell's usual share of the bytes, which gives the least worth
that fits. Cells below that leave, and those above stay, while the class is within `LEEWAY`.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from msgspec.structs import replace

from master.packs.tiering.heat import decay
from master.state.packs.tiering_records import Heat, UseTable

# The upper ends of the rows and columns. The last of each has none.
IDLE_GRAINS = (1, 2, 3, 5, 8, 11, 16, 23, 32, 45, 64, 91, 128, 182, 256, 384, 768)
COUNTS = (0.0, 1.1, 1.6, 2.5, 5.0, 10.0)
ROWS = len(IDLE_GRAINS) + 1
CELLS = ROWS * (len(COUNTS) + 1)
MEMORY_GRAINS = 180  # the half-life of what is learned
LEEWAY = 0.25  # of a class's size, in both directions
PRIOR_USES = 1.0  # the weight of the assumption in each cell


def cell_of(heat: Heat, now_s: float, grain_s: float) -> int:
    row = bisect_left(IDLE_GRAINS, (now_s - heat.used_s) / grain_s)
    return bisect_left(COUNTS, heat.count) * ROWS + row


@dataclass(slots=True)
class Occupancy:
    """The files of a class by cell, hot and cold. `movable_bytes` are hot, and may leave."""

    files: Counter[int] = field(default_factory=Counter)
    all_bytes: Counter[int] = field(default_factory=Counter)
    movable_bytes: Counter[int] = field(default_factory=Counter)

    def add(self, cell: int, size_bytes: int) -> None:
        self.files[cell] += 1
        self.all_bytes[cell] += size_bytes


def usable(table: UseTable | None, now_s: float) -> UseTable:
    """Return the table, or an empty one if it is missing or has another shape."""
    if table and len(table.uses) == len(table.file_grains) == len(table.byte_shares) == CELLS:
        return table
    zeros = (0.0,) * CELLS
    return UseTable(counted_s=now_s, uses=zeros, file_grains=zeros, byte_shares=zeros)


def with_uses(table: UseTable, uses: Mapping[int, int]) -> UseTable:
    """Add the uses, by the cell in which each has found its file."""
    return replace(table, uses=_added(table.uses, uses, weight=1.0, kept=1.0))


def with_census(table: UseTable, found: Occupancy, now_s: float, grain_s: float) -> UseTable:
    """Add the time since the last census, for the files that each cell has now."""
    grains = max(0.0, now_s - table.counted_s) / grain_s
    kept = decay(grains, MEMORY_GRAINS)
    per_byte = grains / max(1, found.all_bytes.total())
    return UseTable(
        counted_s=now_s,
        uses=tuple(kept * uses for uses in table.uses),
        file_grains=_added(table.file_grains, found.files, weight=grains, kept=kept),
        byte_shares=_added(table.byte_shares, found.all_bytes, weight=per_byte, kept=kept),
    )


def _added(
    known: Sequence[float], new: Mapping[int, int], *, weight: float, kept: float
) -> tuple[float, ...]:
    return tuple(kept * (old + weight * new.get(cell, 0)) for cell, old in enumerate(known))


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


def _threshold(table: UseTable, worths: Sequence[float], hot_share: float) -> float:
    """Return the worth down to which the cells have held that share of all bytes, on average."""
    left = hot_share * sum(table.byte_shares)
    for value, share in sorted(zip(worths, table.byte_shares, strict=True), reverse=True):
        left -= share
        if left < 0:
            return value
    return 0.0


class Surplus:
    """The bytes that have to leave a class which holds `hot_bytes`, and has `size_bytes`."""

    def __init__(self, table: UseTable, found: Occupancy, hot_bytes: int, size_bytes: int) -> None:
        worths = [worth(table, cell) for cell in range(CELLS)]
        threshold = _threshold(table, worths, size_bytes / max(1, found.all_bytes.total()))
        self._left_bytes: dict[int, int] = {}
        for cell in sorted(found.movable_bytes, key=lambda cell: (worths[cell], cell)):
            side = (worths[cell] > threshold) - (worths[cell] < threshold)
            excess_bytes = hot_bytes - int(size_bytes * (1 + side * LEEWAY))
            if excess_bytes > 0:
                self._left_bytes[cell] = min(excess_bytes, found.movable_bytes[cell])
                hot_bytes -= self._left_bytes[cell]

    @property
    def is_empty(self) -> bool:
        return not self._left_bytes

    def take(self, cell: int, size_bytes: int) -> bool:
        """Whether this file leaves. If so, it is subtracted."""
        if self._left_bytes.get(cell, 0) <= 0:
            return False
        self._left_bytes[cell] -= size_bytes
        return True
