"""Conversion of times in documents and headers."""

from datetime import UTC, datetime
from email.utils import formatdate, parsedate_to_datetime
from functools import lru_cache

# Calendars have the years 1 to 9999. Other times, as of a lock, are shown as the nearest in them.
_FIRST_S, _LAST_S = -62_135_596_800, 253_402_300_799


def _shown_s(time_ns: int) -> int:
    return min(max(time_ns // 10**9, _FIRST_S), _LAST_S)


def iso_time(time_ns: int) -> str:
    """A time in the form for documents."""
    return datetime.fromtimestamp(_shown_s(time_ns), UTC).strftime("%Y-%m-%dT%H:%M:%S.000Z")


def http_time(time_ns: int) -> str:
    """A time in the form for headers."""
    return _formatted(time_ns // 10**9)


@lru_cache(maxsize=1024)
def _formatted(seconds: int) -> str:
    return formatdate(_shown_s(seconds * 10**9), usegmt=True)


def seconds_of(text: str) -> int | None:
    """A time from a header or document, in seconds since 1970; None if it is not valid.

    A time without a zone is in UTC, wherever the gateway runs.
    """
    if not text:
        return None
    for read in (parsedate_to_datetime, datetime.fromisoformat):
        try:
            found = read(text)
            return int((found if found.tzinfo else found.replace(tzinfo=UTC)).timestamp())
        except ValueError, TypeError, OverflowError:
            pass
    return None
