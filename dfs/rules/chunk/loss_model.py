"""The chance that failures of disks lose data (`docs/operate/hardware.md`). Pure.

Disks fail independently, at a constant rate. A *fatal set* is a smallest set of disks whose loss
loses something. It is lost if one disk fails, and all others before that one is repaired. Rates are
losses a year. They add up, which overstates the risk of sets that overlap.
"""

import math
from collections.abc import Iterable

YEAR_S = 365 * 86400


def loss_rate(disks: int, repair_s: float, failure_rate: float) -> float:
    """Of one fatal set of so many disks."""
    if not disks:
        return math.inf
    during_repair = min(1.0, failure_rate * repair_s / YEAR_S)
    return disks * failure_rate * during_repair ** (disks - 1)


def chance(rate: float) -> float:
    """Of at least one loss in a year."""
    return -math.expm1(-rate) if rate else 0.0


def chance_of_any(chances: Iterable[float]) -> float:
    return chance(sum(-math.log1p(-one) if one < 1 else math.inf for one in chances))


def nines(loss: float) -> float:
    """Rounded down to a tenth. The chance must not be 0."""
    return math.floor(-10 * math.log10(loss)) / 10
