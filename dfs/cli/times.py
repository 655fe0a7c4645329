"""The options that take a moment. `dfs.config.times` reads it, in the zone of this machine."""

import re
import time
from contextlib import suppress

import click

from dfs.cli import output
from dfs.config import times

SKEW_NS = 10**9  # so much of the future still counts as now
_IN_UTC = re.compile(r"\d{4}-\d\d-\d\d \d\d:\d\d(:\d\d)? UTC")


def moment(text: str, *, ahead: bool = False) -> times.Moment:
    """Raises BadParameter."""
    try:
        return times.read(text, now_ns=time.time_ns(), ahead=ahead)
    except ValueError as error:
        raise click.BadParameter(f"{error}.") from None


def must_be_past(text: str, found: times.Moment) -> None:
    if found.start_ns > time.time_ns() + SKEW_NS:
        raise click.BadParameter(f"{text!r} has not come yet: it is {times.shown(found.start_ns)}.")


def tell(text: str, found: times.Moment) -> None:
    """Show how a text was understood."""
    output.remark(f"{text!r} is {times.shown(found.start_ns)}")


def localized(message: str) -> str:
    """Return a message of the cluster with its times in the zone of this machine."""

    def local(found: re.Match[str]) -> str:
        with suppress(ValueError):
            return times.shown(times.read(found[0], now_ns=0).start_ns)
        return found[0]

    return _IN_UTC.sub(local, message)


def time_ns(context: click.Context, parameter: click.Parameter, value: str | None) -> int | None:
    """The callback for a moment of the past."""
    return _told_ns(value, is_past=True)


def any_time_ns(
    context: click.Context, parameter: click.Parameter, value: str | None
) -> int | None:
    """The callback for a limit of a search, which may lie in the future."""
    return _told_ns(value, is_past=False)


def _told_ns(text: str | None, *, is_past: bool) -> int | None:
    if text is None:
        return None
    found = moment(text)
    if is_past:
        must_be_past(text, found)
    tell(text, found)
    return max(1, min(found.start_ns, 2**63 - 1))
