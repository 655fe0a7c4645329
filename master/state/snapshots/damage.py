"""Finds the snapshots that refer to given chunks, such as those lost in a recovery."""

from collections.abc import Callable, Iterator
from itertools import chain

from dfs.rules.namespace.records import Extent, key_number
from dfs.rules.namespace.tables import EXTENTS, Readable
from master.state import snapshots
from master.state.snapshots import past
from master.state.snapshots.past import AsOf, Old


def having(tables: Readable, is_meant: Callable[[int], bool]) -> Iterator[bytes | None]:
    """Yield the name of each snapshot that has one of these chunks, and None for each row read."""
    sound = [record for record in snapshots.up_to(tables) if record.shown]
    old = (
        (Old.decode(at).row_key, past.value_of(row)) for at, row in past.of_table(tables, EXTENTS)
    )
    for row_key, value in chain(tables.scan(EXTENTS), old):
        if not sound:
            return
        yield None
        handle = 0 if value is None else Extent.decode(value).handle
        for record in [one for one in sound if handle < one.frontier] if is_meant(handle) else ():
            then = AsOf(tables, record.number)
            row = then.get(EXTENTS, row_key)
            has_it = row is not None and Extent.decode(row).handle == handle
            if has_it and past.is_named(then, key_number(row_key)):
                sound.remove(record)
                yield record.name
            yield None
