"""Reads the moments that people give to commands."""

from __future__ import annotations

import datetime
import time
from contextlib import suppress

import click

from dfs.config import units


def time_ns(context: click.Context, parameter: click.Parameter, value: str | None) -> int | None:
    """Parse `10m` (ago), `14:30` (the last one), or a date and time. Local, if it has no zone."""
    if value is None:
        return None
    value = value.strip()
    now, found = time.time(), None
    with suppress(ValueError):
        found = now - units.seconds(value.removesuffix("ago")) if value[-1:].isalpha() else None
    with suppress(ValueError):
        if ":" in value:
            clock = datetime.time.fromisoformat(f"0{value}" if value[1:2] == ":" else value)
            found = datetime.datetime.combine(datetime.date.today(), clock).timestamp()
            found -= 86_400 * (found > now + 3600)
    with suppress(ValueError, OverflowError, OSError):
        found = units.moment(value).timestamp()
    if found is None:
        raise click.BadParameter(f"{value!r} is no time such as 10m, 14:30 or '2026-03-01 14:30'.")
    if found > now + 1:
        raise click.BadParameter(f"{value!r} has not come yet.")
    return max(1, int(found * 1e9))
