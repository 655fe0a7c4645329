"""Finds the masters whose disk, link or process is far slower than those of the others. Pure.

Every master judges by the same reports, so they agree without a leader.

Invariants:
- A master is accused only of what it has shown in several rounds. That is compared with the mean
  of its peers, so disks that all pause now and then are sound.
- Its answers count as slow only if all other masters say so, and at least two. One bad link between
  two masters accuses neither.
- A master that is busy with its own work is not accused of slow answers.
"""

from collections import deque
from collections.abc import Mapping
from statistics import fmean, median_low

from dfs.messages.master_health import MasterReport, ServiceTime
from master.health.verdicts import outliers

ROUNDS = 8  # that are remembered
SLOW_ROUNDS = 3  # so many of them are evidence
WITNESSES_MIN = 2
# A checkpoint of the store takes as long as hundreds of ordinary flushes.
PATIENCE_FLUSHES = 250
PATIENCE_MAX_S = 10.0


class Rounds:
    """The mean times of one disk or peer in the latest rounds."""

    def __init__(self) -> None:
        self._rounds: deque[tuple[float, bool]] = deque(maxlen=ROUNDS)

    def add(self, mean_s: float, *, is_slow: bool) -> None:
        self._rounds.append((mean_s, is_slow))

    @property
    def has_doubts(self) -> bool:
        return any(is_slow for _, is_slow in self._rounds)

    def summary(self) -> ServiceTime | None:
        if not self._rounds:
            return None
        slow_s = sorted(mean_s for mean_s, is_slow in self._rounds if is_slow)
        return ServiceTime(
            mean_s=fmean(mean_s for mean_s, _ in self._rounds),
            repeated_s=slow_s[-SLOW_ROUNDS] if len(slow_s) >= SLOW_ROUNDS else 0.0,
        )


def accusations(reports: Mapping[int, MasterReport], members: list[int]) -> dict[int, str]:
    """Return what is wrong with each member that has evidence against it."""
    reasons = {id: _slow_disk(id, reports) or _slow_answers(id, reports) for id in members}
    return {id: reason for id, reason in reasons.items() if reason}


def flush_patience_s(id: int, reports: Mapping[int, MasterReport], *, least_s: float) -> float:
    """Return how long a flush of that master may take, given the other masters' disks."""
    usual_s = median_low(list(_other_flushes_s(id, reports).values()) or [0.0])
    return max(least_s, min(PATIENCE_FLUSHES * usual_s, PATIENCE_MAX_S))


def _other_flushes_s(id: int, reports: Mapping[int, MasterReport]) -> dict[int, float]:
    return {peer: one.flush.mean_s for peer, one in reports.items() if peer != id and one.flush}


def _slow_disk(id: int, reports: Mapping[int, MasterReport]) -> str:
    flush = reports[id].flush if id in reports else None
    if flush is None:
        return ""
    return _compare("its disk syncs", id, flush.repeated_s, _other_flushes_s(id, reports))


def _slow_answers(id: int, reports: Mapping[int, MasterReport]) -> str:
    if id in reports and reports[id].is_busy:
        return ""
    probes = [probe for peer, one in reports.items() if peer != id for probe in one.probes]
    witnessed_s = [time.repeated_s for peer, time in probes if peer == id]
    if len(witnessed_s) < WITNESSES_MIN:
        return ""
    others_s = {peer: time.mean_s for peer, time in probes if peer != id}
    return _compare("its network link or process answers", id, min(witnessed_s), others_s)


def _compare(what: str, id: int, own_s: float, others_s: Mapping[int, float]) -> str:
    usual_s = outliers({**others_s, id: own_s}, floor_s=0.0).get(id)  # `Rounds` has the floor
    if usual_s is None:
        return ""
    return f"{what} in {1000 * own_s:.0f} ms, and those of other masters in {1000 * usual_s:.0f} ms"
