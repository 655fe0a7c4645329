"""What the tray shows: an icon and a flat menu."""

from collections.abc import Sequence
from typing import NamedTuple

from dfs.remote.drive.desktop import icons


class Entry(NamedTuple):
    """A line of the menu. It is a separator without a `label`, and disabled without a `command`."""

    label: str = ""
    command: tuple[str, ...] = ()


class View(NamedTuple):
    """`summary` is the tooltip, which panels take for markup: it must have no names in it."""

    look: icons.Look
    summary: str
    entries: Sequence[Entry]
