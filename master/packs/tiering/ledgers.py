"""A class's counts of the last days: uses, cold uses and the spent budget. Pure. Days are UTC."""

from msgspec.structs import replace

from dfs.messages.usage import TIER_DAYS
from master.state.packs.idleness import DAY_S
from master.state.packs.tiering_records import DayCounts, Ledger


def recent(ledger: Ledger, now_s: float) -> list[DayCounts]:
    """Return the last days. Tomorrow is kept, since the last leader's clock may have been ahead."""
    number = int(now_s // DAY_S)
    return [one for one in ledger.days if number - TIER_DAYS < one.day <= number + 1]


def today(ledger: Ledger, now_s: float) -> DayCounts:
    number = int(now_s // DAY_S)
    return next((one for one in ledger.days if one.day == number), DayCounts(number))


def added(
    ledger: Ledger, now_s: float, *, uses: int = 0, cold_uses: int = 0, spent_bytes: int = 0
) -> Ledger:
    old = today(ledger, now_s)
    new = DayCounts(
        day=old.day,
        uses=old.uses + uses,
        cold_uses=old.cold_uses + cold_uses,
        spent_bytes=old.spent_bytes + spent_bytes,
    )
    others = (one for one in recent(ledger, now_s) if one.day != new.day)
    return replace(ledger, days=(*others, new))
