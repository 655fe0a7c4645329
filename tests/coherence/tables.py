"""Programs that share a table: a file of records at fixed places, some of which are counters.

A record repeats one word of eight bytes: its version, and the version plus a number of the record's
own. So a word shows if it was read while it changed, belongs elsewhere, or was never written.
"""

import fcntl
import os
import random
import struct
from collections.abc import Sequence
from itertools import accumulate
from time import monotonic

from tests.coherence import access
from tests.coherence.access import PAGE
from tests.coherence.history import Act
from tests.coherence.programs import Program, shared_numbers

WORD = struct.Struct("=II")
SYNCED_SHARE = 0.05  # of the changes
LATEST_SHARE = 0.7  # of the reads go to the record that was last written
LAST_READS = 64  # records that a reader checks after all writers have ended


class Table:
    """Records of these sizes, in order. The first `counters` of them are raised under locks."""

    def __init__(self, sizes: Sequence[int], counters: int = 0) -> None:
        self.sizes, self.counters = sizes, counters
        self.offsets = [0, *accumulate(sizes)]
        self.length = self.offsets[-1]
        self.records = range(counters, len(sizes))
        self.latest = shared_numbers(1)
        self.latest[0] = counters

    def share(self, number: int, of: int) -> range:
        """The records of one of several writers."""
        return self.records[number::of]


def _salt(record: int) -> int:
    return 0x10101010 + record * 0x10001


def _word(record: int, version: int) -> bytes:
    return WORD.pack(version, version + _salt(record))


def _versions(record: int, data: bytes) -> list[int | None]:
    """Those of its different words, the first word's first; None for a word of no version."""
    is_uniform = data == data[: WORD.size] * (len(data) // WORD.size)
    words = dict.fromkeys(WORD.iter_unpack(data[: WORD.size] if is_uniform else data))
    return [low if high == low + _salt(record) else None for low, high in words]


def sync_sometimes(me: Program, descriptor: int) -> None:
    if random.random() < SYNCED_SHARE:
        with me.calling(Act.SYNC):
            os.fsync(descriptor)


def lays_out(me: Program, table: Table) -> None:
    with me.file.open("wb") as file:
        for record, size in enumerate(table.sizes):
            file.write(_word(record, 0) * (size // WORD.size))
        file.flush()
        os.fsync(file.fileno())


def writes(
    me: Program, table: Table, how: str, records: range, pause_s: float = 0.004, weight: float = 1
) -> None:
    descriptor, write = access.writer(me.file, how, table.length)
    versions = dict.fromkeys(records, 0)
    for _ in me.turns(pause_s, weight=weight):
        record = table.latest[0] = random.choice(records)
        versions[record] += 1
        data = _word(record, versions[record]) * (table.sizes[record] // WORD.size)
        with me.calling(Act.WRITE, key=record, value=versions[record], way=access.way_of(how)):
            write(table.offsets[record], data)
        sync_sometimes(me, descriptor)


def reads(
    me: Program, table: Table, how: str, pause_s: float = 0.002, latest_share: float = LATEST_SHARE
) -> None:
    read = access.reader(me.file, how)
    for _ in me.turns(pause_s):
        is_latest = random.random() < latest_share
        record = int(table.latest[0]) if is_latest else random.choice(table.records)
        _read(me, table, read, how, record)
    for record in random.sample(table.records, min(LAST_READS, len(table.records))):
        _read(me, table, read, how, record)


def reads_all(me: Program, table: Table) -> None:
    read = access.reader(me.file, "pread")
    for record in table.records:
        _read(me, table, read, "pread", record)


def _read(me: Program, table: Table, read: access.Reader, how: str, record: int) -> None:
    began = monotonic()
    data = read(table.offsets[record], table.sizes[record])
    ended = monotonic()
    if len(data) < table.sizes[record]:
        me.record(Act.SHORT, began, ended, key=record, value=len(data))
        return
    versions = _versions(record, data)
    whole = [version for version in versions if version is not None]
    fields = {"key": record, "way": access.way_of(how), "is_garbled": None in versions}
    # On a local disk too, a direct read can see a direct write before cached reads do.
    first = None if how == "direct" else versions[0]
    bounds = {"least": min(whole), "most": max(whole)} if whole else {"least": 2**32, "most": 0}
    me.record(Act.READ, began, ended, value=first, **fields, **bounds)


def counts(me: Program, table: Table, how: str, pause_s: float = 0.01) -> None:
    """Raise counters under fcntl locks, by `store`, `store-unsynced` or `pwrite-rw`."""
    raise_counter = _counting(me, table, how)
    for _ in me.turns(pause_s):
        raise_counter(random.randrange(table.counters))


def counts_all(me: Program, table: Table) -> None:
    raise_counter = _counting(me, table, "pwrite-rw")
    for counter in range(table.counters):
        raise_counter(counter)


def _counting(me: Program, table: Table, how: str):
    descriptor, write = access.writer(me.file, how, table.length)
    read = access.reader(me.file, "mmap" if how.startswith("store") else "pread")

    def raise_counter(counter: int) -> None:
        at = table.offsets[counter]
        with me.calling(Act.OTHER):
            fcntl.lockf(descriptor, fcntl.LOCK_EX, WORD.size, at)
        [found] = _versions(counter, read(at, WORD.size))
        with me.calling(Act.COUNT, key=counter, value=found + 1):
            write(at, _word(counter, found + 1))
        fcntl.lockf(descriptor, fcntl.LOCK_UN, WORD.size, at)
        sync_sometimes(me, descriptor)

    return raise_counter


def displays(me: Program, table: Table) -> None:
    """Read the counters without locks, which brings their pages into the cache at any moment."""
    read = access.reader(me.file, "pread")
    for _ in me.turns(0.002):
        with me.calling(Act.OTHER):
            read(0, table.offsets[table.counters])


def moves_the_end(me: Program, table: Table) -> None:
    descriptor = os.open(me.file, os.O_WRONLY)
    for _ in me.turns(0.02, weight=2):
        with me.calling(Act.OTHER):
            os.ftruncate(descriptor, table.length + random.randrange(8 * PAGE))


def advises(me: Program, table: Table) -> None:
    """Have the kernel read hundreds of separate pages ahead."""
    descriptor, pages = os.open(me.file, os.O_RDONLY), range(0, table.length, 2 * PAGE)
    for _ in me.turns(0.2):
        for at in random.sample(pages, len(pages)):
            os.posix_fadvise(descriptor, at, PAGE, os.POSIX_FADV_WILLNEED)
            me.advance()


def unlinks(me: Program) -> None:
    """Remove the name in the first turn, when all programs have opened the file."""
    next(me.turns(0))
    me.file.unlink()
