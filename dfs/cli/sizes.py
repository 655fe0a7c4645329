"""Parses sizes on the command line: 500M, 1.5T, 4096. `dfs.config.units` has the units."""

import click

from dfs.config import units


def size(text: str) -> int:
    """Return a size in bytes. Raises click.BadParameter."""
    try:
        return units.size(text)
    except ValueError as error:
        raise click.BadParameter(f"{error}.") from None
