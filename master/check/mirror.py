"""Checks the records of mirroring, and lets the other checks see a mirror between two rounds."""

from collections.abc import Generator, Iterator
from contextlib import suppress
from functools import partial

from dfs.messages.mirror import Site
from dfs.rules.namespace.records import key
from dfs.rules.namespace.tables import Tables
from master.check.contents import Extents
from master.check.past import starting_with
from master.leases.dry_run import Scratch
from master.scanning import findings
from master.scanning.findings import Event, Found, Kind, Unreadable, decoded
from master.state.mirror import landing, records
from master.state.mirror.commands import LandRows, Marked
from master.state.packs.storage_classes import decode_row
from master.state.records import decode_number
from master.state.transaction import Transaction
from master.tables import CHUNKS, SETTINGS

ROWS_AT_ONCE = 500


def landed(tables: Tables) -> Generator[Event, None, Tables]:
    """Return the state as it is once the present landing has ended. The rest lands in memory."""
    with suppress(Unreadable):  # the checks report it
        if records.is_landing(tables):
            tables = Scratch(tables)
        steps = landing.steps(tables, ROWS_AT_ONCE)
        while decoded(lambda _: _land_some(tables, steps), b""):
            yield ROWS_AT_ONCE
    return tables


def _land_some(tables: Tables, steps: Iterator[LandRows]) -> bool:
    """Returns False if the landing was over."""
    if (step := next(steps, None)) is None:
        return False
    transaction = Transaction(tables, 0)
    landing.land_rows(transaction, step)
    transaction.commit()
    return True


def check_records(tables: Tables, extents: Extents) -> Iterator[Event]:
    """Check that all are readable, and count the references of staged extents."""
    for prefix, decode in (
        (records.SITE, partial(decode_row, Site)),
        (records.MARKS, partial(decode_row, Marked)),
        (records.RECEIVED, decode_number),
        (records.BY_SOURCE, decode_number),
    ):
        for at, value in starting_with(tables, prefix):
            yield 1
            try:
                decoded(decode, value)
            except Unreadable as why:
                yield findings.unreadable(SETTINGS, prefix + at, why)
    for at, stored in records.staged_before(tables):
        yield 1
        try:
            handle = decoded(partial(records.handle_in, at), stored)
        except Unreadable as why:
            extents.unreadable += 1
            yield findings.unreadable(SETTINGS, at, why)
            continue
        if handle:
            extents.note_elsewhere(handle)
        if handle and tables.get(CHUNKS, key(handle)) is None:
            text = f"chunk {handle:x}, which the mirror has staged, is not in the chunk map"
            yield Found(Kind.DANGLING_EXTENT, text, handle=handle)
