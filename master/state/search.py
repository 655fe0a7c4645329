"""Whether a search process is expected: then `settings` has "search", the byte of its format, 1."""

from dfs.messages.common import Done
from dfs.messages.search import ExpectSearch
from dfs.rules.namespace.records import FORMAT
from dfs.rules.namespace.tables import Tables
from master.state.old_levels import OFFICE
from master.state.transaction import Transaction
from master.tables import SETTINGS

EXPECTED = b"search"


def is_expected(tables: Tables) -> bool:
    return tables.get(SETTINGS, EXPECTED) is not None


def expect_search(transaction: Transaction, command: ExpectSearch) -> Done:
    """See `ExpectSearch`."""
    if command.is_expected and transaction.level >= OFFICE:
        transaction.tables.put(SETTINGS, EXPECTED, bytes([FORMAT]))
    else:
        transaction.tables.delete(SETTINGS, EXPECTED)
    return Done()
