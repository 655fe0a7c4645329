"""The level of the state. It says which release's commands and records the state may hold.

`dfs.rules.levels` describes levels. The level is stored in the number of the state's format,
which is 1 at level 0 and rises with the level. That number is the first byte of the record "format"
in `settings`. So releases that know no levels refuse a state that they could not read.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from dfs.errors import Code, Failure
from dfs.messages.common import Done
from dfs.rules.levels import HIGHEST
from dfs.rules.namespace.records import FORMAT
from dfs.rules.namespace.tables import Readable
from master import tables as names
from master.state.commands import RaiseLevel
from master.state.records import FORMAT_KEY

if TYPE_CHECKING:
    from master.state.transaction import Transaction


def level_of(tables: Readable) -> int:
    """The level of that state; 0 for an empty one.

    A master opens no state of a higher level than it knows. So one that reads as higher is damaged.
    """
    stored = tables.get(names.SETTINGS, FORMAT_KEY)
    return 0 if stored is None else min(stored[0] - FORMAT, HIGHEST)


def level_at_least(tables: Readable, level: int) -> bool:
    """Whether the state may use the features of that level."""
    return level_of(tables) >= level


def raise_level(transaction: Transaction, command: RaiseLevel) -> Done:
    """Raise the level, which never falls.

    Raises DISK, which ends this master, for a level that this release does not know.
    """
    if command.level > HIGHEST:
        text = f"the state rises to level {command.level}, and this release knows {HIGHEST}"
        raise Failure(Code.DISK, f"{text}: start the newer release here")
    if command.level > transaction.level:
        transaction.level = command.level
        value = bytes([FORMAT + command.level])
        transaction.tables.put(names.SETTINGS, FORMAT_KEY, value)
    return Done()
