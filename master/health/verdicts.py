"""The rules by which a disk, link or process becomes suspect, and sound again. Pure.

Invariants:
- Only a comparison with peers makes a part slow. Equally slow or equally busy parts are all sound.
- At most a third of the parts that are judged together are suspect.
- Every verdict ends when its evidence does. It lasts twice as long with each relapse, so a part
  that is fast only while it is avoided does not disturb programs again and again.

A verdict never costs a last copy, `min_replicas` or a quorum. It may cost one of three copies until
repair has replaced that (`relief`).
"""

from collections.abc import Hashable, Mapping
from dataclasses import dataclass

from dfs.tasks import backoff

SLOW_FACTOR = 5  # times the median of its peers
SUSPECT_ONE_IN = 3
HOLD_MIN_S = 10.0  # how long a first verdict outlasts its evidence
HOLD_MAX_S = 600.0
FORGIVEN_AFTER_S = 3600.0  # a later verdict is no relapse


def outliers[Part: Hashable](times_s: Mapping[Part, float], *, floor_s: float) -> dict[Part, float]:
    """Return the parts that take far longer than their peers, each with the peers' median.

    A time below `floor_s` is never slow. The slowest part comes first.
    """
    ranked = sorted(times_s, key=times_s.__getitem__)
    if len(ranked) < 2:
        return {}
    usual_s = times_s[ranked[(len(ranked) - 1) // 2]]
    limit_s = max(floor_s, SLOW_FACTOR * usual_s)
    return {part: usual_s for part in reversed(ranked) if times_s[part] > limit_s}


@dataclass(slots=True)
class _Record:
    count: int = 0  # of verdicts since it was last forgiven
    until: float = 0.0


class Verdicts[Part: Hashable]:
    """The verdicts on parts of one kind. `suspects` has the reason for each."""

    def __init__(self) -> None:
        self.suspects: dict[Part, str] = {}
        self._records: dict[Part, _Record] = {}

    def update(self, now: float, accused: Mapping[Part, str], *, parts: int) -> None:
        """Take the present evidence, the worst first. `parts`: how many there are in all."""
        held = {part: why for part, why in self.suspects.items() if now < self._records[part].until}
        # Where the cap leaves no place for all, present evidence counts before past evidence.
        confirmed = [part for part in held if part in accused]
        ranked = list(dict.fromkeys([*confirmed, *accused, *held]))
        reasons = {**held, **accused}
        suspects = {part: reasons[part] for part in ranked[: parts // SUSPECT_ONE_IN]}
        for part in suspects:
            if part in accused:
                self._hold(part, now, is_new=part not in self.suspects)
        self.suspects = suspects
        since = now - FORGIVEN_AFTER_S
        self._records = {part: r for part, r in self._records.items() if r.until > since}

    def _hold(self, part: Part, now: float, *, is_new: bool) -> None:
        record = self._records.setdefault(part, _Record())
        record.count += is_new
        record.until = now + backoff.delay_s(record.count, first_s=HOLD_MIN_S, most_s=HOLD_MAX_S)
