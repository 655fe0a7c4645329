"""Walks through a range of a table in a bounded share of the leader's time.

The state changes meanwhile, so a result is of no single moment. A row that cannot be read is passed
over; `dfs fsck` reports it.
"""

import logging
import struct
from collections.abc import Callable
from itertools import islice

from dfs.errors import Failure
from master.shared import Shared

log = logging.getLogger(__name__)

PAGE = 256


async def walk(
    shared: Shared,
    table: str,
    visit: Callable[[bytes, bytes], None],
    start: bytes = b"",
    end: bytes | None = None,
) -> None:
    """Visit each key and value. After each page it pauses for as long as that has taken."""
    clock = shared.env.clock
    while page := list(islice(shared.tables.scan(table, start, end), PAGE)):
        began = clock.monotonic()
        for at, value in page:
            try:
                visit(at, value)
            except (Failure, struct.error) as error:
                log.debug("%s: a row of %s is passed over: %s", shared.env.name, table, error)
        start = page[-1][0] + b"\0"
        await clock.sleep(clock.monotonic() - began)
