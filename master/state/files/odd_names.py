"""Notes that encrypted folders may have directories from before level 22, without `ODD_NAME`.

The record is "odd names" in `settings`, with the number 1. It exists from the rise to that level
until `master.clients.odd_names` has flagged them.
"""

from dfs.messages.common import Done
from dfs.rules.namespace.tables import XATTRS, Readable, Tables
from master.state.commands import OddNamesFlagged
from master.state.records import encode_number
from master.state.transaction import Transaction
from master.tables import SETTINGS

PENDING = b"odd names"


def begin(tables: Tables) -> None:
    """An encrypted folder has an attribute."""
    if any(tables.scan(XATTRS)):
        tables.put(SETTINGS, PENDING, encode_number(1))


def are_pending(tables: Readable) -> bool:
    return tables.get(SETTINGS, PENDING) is not None


def end(transaction: Transaction, _command: OddNamesFlagged) -> Done:
    """See `OddNamesFlagged`."""
    transaction.tables.delete(SETTINGS, PENDING)
    return Done()
