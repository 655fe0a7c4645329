"""Chooses the cold files that return to one class. Pure.

**The guard.** A backup adds the same to the count of every file. So a file returns only if its
count is above the *baseline*: the count that a quarter of its volume's cold files reach. It has to
be above by more than one use, since a running backup has read some files once more than others.
Who reads does not matter, because a gateway's one session serves backups and people alike.

**The budget.** A file returns once its size is paid. Volumes that wait get equal shares of what is
left of the day's budget. A file that is larger than the share is paid over several days. There is
never a debt, so no volume can use up the days to come.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from dfs.messages.classes import Returns, StorageClass
from master.packs.tiering.heat import HALF_LIFE_S, count_at, decay
from master.state.packs.idleness import grain_s
from master.state.packs.tiering_records import Demand

GAP_MAX_S = 3600.0
MARGIN = 1.25  # two uses within two half-lives
BACKUP_SHARE = 0.25
BACKUP_FILES_MIN = 8  # reading fewer files is no backup
STEPS_PER_USE = 64  # the resolution of the baseline
FADED_COUNT = 1 / STEPS_PER_USE
AUTO_BUDGET_SHARE = 0.1  # of the cold bytes
AUTO_BUDGET_MIN_BYTES = 1 << 30
CANDIDATES_MAX = 50_000  # of one round, shared among the volumes
CANDIDATES_MIN = 16  # of one volume


class Candidate(NamedTuple):
    """A cold file that has been used."""

    inode: int
    size_bytes: int
    demand: Demand

    @property
    def unpaid_bytes(self) -> int:
        return max(0, self.size_bytes - self.demand.paid_bytes)


class Payment(NamedTuple):
    file: Candidate
    amount_bytes: int

    @property
    def is_last(self) -> bool:
        return self.amount_bytes == self.file.unpaid_bytes


def gap_s(home: StorageClass) -> float:
    """Return how far apart two uses of a cold file have to be to count as two."""
    return min(GAP_MAX_S, grain_s(home))


def budget_bytes(returns: Returns, cold_bytes: int) -> int:
    """Return how much may return in a day."""
    return returns.budget_bytes or max(AUTO_BUDGET_MIN_BYTES, int(cold_bytes * AUTO_BUDGET_SHARE))


def has_faded(demand: Demand, now_s: float) -> bool:
    """Whether the uses are too old to matter."""
    return count_at(demand.heat, now_s) < FADED_COUNT


class Round:
    """One decision: `add` all cold files that have been used, then take the `payments`.

    `cold_files` has the number of all cold files, by volume.
    """

    def __init__(self, returns: Returns, cold_files: Mapping[int, int], now_s: float) -> None:
        self._returns = returns
        self._cold_files = cold_files
        self._now_s = now_s
        self._histograms = defaultdict[int, Counter[int]](Counter)
        self._candidates = defaultdict[int, list[Candidate]](list)
        self._kept = max(CANDIDATES_MIN, CANDIDATES_MAX // max(1, len(cold_files)))

    def add(self, volume: int, file: Candidate) -> None:
        self._histograms[volume][round(self._count(file) * STEPS_PER_USE)] += 1
        if not self._is_wanted(file, baseline=0.0):
            return
        candidates = self._candidates[volume]
        candidates.append(file)
        if len(candidates) >= 2 * self._kept:
            candidates.sort(key=self._count, reverse=True)
            del candidates[self._kept :]

    def payments(self, cold_bytes: int, spent_bytes: int) -> Iterator[Payment]:
        """Spend the rest of today's budget. What a volume does not need goes to the others."""
        left_bytes = budget_bytes(self._returns, cold_bytes) - spent_bytes
        queues = [self._queue(volume) for volume in self._candidates]
        queues.sort(key=lambda queue: sum(file.unpaid_bytes for file in queue))
        for served, queue in enumerate(queues):
            share_bytes = max(0, left_bytes) // (len(queues) - served)
            for file in queue:
                payment = Payment(file, min(share_bytes, file.unpaid_bytes))
                share_bytes -= payment.amount_bytes
                left_bytes -= payment.amount_bytes
                if payment.amount_bytes or payment.is_last:
                    yield payment

    def _queue(self, volume: int) -> list[Candidate]:
        """Return the files that should return, those with the most uses per byte first."""
        baseline = self._baseline(volume)
        wanted = (file for file in self._candidates[volume] if self._is_wanted(file, baseline))
        return sorted(wanted, key=lambda file: file.unpaid_bytes / self._count(file))

    def _baseline(self, volume: int) -> float:
        rank = max(BACKUP_FILES_MIN, math.ceil(self._cold_files.get(volume, 0) * BACKUP_SHARE))
        for steps, files in sorted(self._histograms[volume].items(), reverse=True):
            rank -= files
            if rank <= 0:
                return steps / STEPS_PER_USE
        return 0.0

    def _is_wanted(self, file: Candidate, baseline: float) -> bool:
        if file.demand.paid_bytes and not file.unpaid_bytes:  # its return was interrupted
            return True
        waited_s = self._now_s - file.demand.heat.used_s
        if waited_s > HALF_LIFE_S:
            return False
        stands_out = self._count(file) - baseline >= MARGIN * decay(waited_s)
        return stands_out or not self._returns.has_guard

    def _count(self, file: Candidate) -> float:
        return max(FADED_COUNT, count_at(file.demand.heat, self._now_s))
