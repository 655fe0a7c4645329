"""The moments in the query of a search. `zone` is that of the person, and UTC by default."""

from datetime import UTC, datetime

from msgspec import UNSET, UnsetType

from dfs.config import times
from dfs.gateway.web.call import Call
from dfs.gateway.web.errors import invalid


def time_ns(call: Call, parameter: str) -> int | None:
    found = _moment(call, parameter)
    return None if found is None else max(-(2**63), min(found.start_ns, 2**63 - 1))


def understood(call: Call, parameter: str) -> datetime | UnsetType:
    """Return the moment for the answer."""
    found = _moment(call, parameter)
    return UNSET if found is None else found.start


def _moment(call: Call, parameter: str) -> times.Moment | None:
    query = call.request.query
    if parameter not in query:
        return None
    try:
        zone = times.zone_named(query["zone"]) if query.get("zone") else UTC
        return times.read(query[parameter], now_ns=call.began_ns, zone=zone)
    except ValueError as error:
        help = "Write 2026-03-01 or 2026-03-01T12:00:00Z, and %2B for a plus sign."
        raise invalid(f"`{parameter}` is no time: {error}.", help) from None
