"""Values of `Cache-Control` that tell shared caches what they may keep (RFC 9111). Pure."""

import re
from contextlib import suppress
from email.utils import parsedate_to_datetime

CACHE_MIN_S = 2
CACHE_MAX_S = 365 * 86_400

_FOR_SHARED_CACHES = ("public", "private", "s-maxage")
_DECIDING = ("private", "no-store", "no-cache", "s-maxage", "max-age")
_STALE = ("stale-while-revalidate", "stale-if-error")
_OF_SOME_HEADERS = re.compile(r'(?:private|no-cache)=(?:"[^"]*"?|[^,]*)')
_LIFETIME_MAX_S = 2**31  # as in RFC 9111
_DIGITS_MAX = 20


def shared_for(seconds: int) -> str:
    """Let shared caches serve an answer for that long, and no longer.

    nginx keeps it until the end of the last second, so one is deducted. Browsers have to ask the
    cache each time, or their time would add to the cache's.
    """
    if seconds < CACHE_MIN_S:
        return "private, no-cache"
    return f"public, max-age=0, s-maxage={seconds - 1}, must-revalidate"


def made_private(value: str) -> str:
    """Keep an answer out of shared caches. What it says to browsers stays."""
    directives = filter(None, (one.strip() for one in value.split(",")))
    kept = (one for one in directives if one.partition("=")[0].lower() not in _FOR_SHARED_CACHES)
    return ", ".join(("private", *kept))


def shared_lifetime_s(cache_control: str, expires: str, now_s: float) -> int:
    """For how long these headers let a shared cache serve an answer, also when it is stale."""
    directives = _directives(cache_control)
    if directives.keys() & {"private", "no-store", "no-cache"}:
        return 0
    stale_s = max(directives.get(name, 0) for name in _STALE)
    for name in ("s-maxage", "max-age"):
        if name in directives:
            return directives[name] + stale_s
    with suppress(ValueError, OverflowError):
        return max(0, int(parsedate_to_datetime(expires).timestamp() - now_s)) + stale_s
    return stale_s


def says_how_long(cache_control: str) -> bool:
    """Otherwise a cache may choose a time by itself."""
    return not _directives(cache_control).keys().isdisjoint(_DECIDING)


def _directives(cache_control: str) -> dict[str, int]:
    """Each with its longest time. Those that concern only some headers are left out."""
    found: dict[str, int] = {}
    for directive in _OF_SOME_HEADERS.sub("", cache_control.lower()).split(","):
        name, _, value = directive.strip().partition("=")
        found[name] = max(found.get(name, 0), _seconds(value.strip('"')))
    return found


def _seconds(text: str) -> int:
    return min(int(text[:_DIGITS_MAX]), _LIFETIME_MAX_S) if text.isascii() and text.isdigit() else 0
