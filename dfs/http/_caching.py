"""Values of `Cache-Control` that tell shared caches what they may keep (RFC 9111). Pure."""

from __future__ import annotations

CACHE_MIN_S = 2
CACHE_MAX_S = 365 * 86_400

_FOR_SHARED_CACHES = ("public", "private", "s-maxage")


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
