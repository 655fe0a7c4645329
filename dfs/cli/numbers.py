"""Types for numbers in options and arguments, with limits that messages and files can hold."""

import math
from contextlib import suppress
from typing import Any

import click

from dfs.config import units

END = 2**63  # the end of the numbers that messages and rows can hold


class Count(click.IntRange):
    """A whole number, also as `1e6`."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        with suppress(ValueError):  # click names the mistake
            value = units.count(str(value))
        return int(super().convert(value, param, ctx))


COUNT = Count(0, END - 1)
ID = click.IntRange(1, END - 1)


class Seconds(click.FloatRange):
    """A time span: seconds, or text like `2m`. `inf` means no limit; `nan` is refused."""

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> float:
        try:
            seconds = float(_in_seconds(value))
        except ValueError:
            seconds = math.nan
        if math.isnan(seconds):
            self.fail(f"{value!r} is no number of seconds, or time such as 10m.", param, ctx)
        return float(super().convert(seconds, param, ctx))


def _in_seconds(value: Any) -> Any:
    """Convert text with a unit to seconds. Other values stay unchanged."""
    try:
        return units.seconds(value) if isinstance(value, str) else value
    except ValueError:
        return value
