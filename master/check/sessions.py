"""Checks the orphans, and the answers that are stored for sessions.

Both the table `orphans` and its part about ended sessions are usually small. So the part that this
check needs is kept in memory.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial

from dfs.rules.namespace.records import NUMBER_END, Inode, key, key2, key_number
from dfs.rules.namespace.tables import Tables
from master import tables as names
from master.scanning import findings
from master.scanning.findings import Event, Found, Kind, Unreadable, decoded
from master.scanning.table_reader import Rows
from master.state import trash
from master.state.commands import RecordChange
from master.state.mirror.pins import is_pin
from master.state.records import Orphan, OrphanKind, SessionRecord


@dataclass(slots=True)
class Leftovers:
    """What the table `orphans` has besides inodes."""

    answers: dict[int, list[tuple[int, int]]] = field(default_factory=dict)  # session -> ranges
    top: int = 0  # the highest number in use


def check_orphans(tables: Tables, left: Leftovers) -> Iterator[Event]:
    """Check that every orphan exists. Fills `left`."""
    for orphan_key, value in tables.scan(names.ORPHANS):
        yield 1
        number = key_number(orphan_key)
        kept = number - NUMBER_END
        left.top = max(left.top, number if kept < 0 and not is_pin(number) else 0)
        try:
            orphan = decoded(Orphan.decode, value)
        except Unreadable as why:
            note = _note_again(tables, number, value)
            yield findings.unreadable(names.ORPHANS, orphan_key, why, change=note)
            continue
        change = findings.drop(names.ORPHANS, orphan_key, value)
        if orphan.kind == OrphanKind.ANSWERS:
            left.answers.setdefault(orphan.first, []).append((orphan.second, orphan.third))
        elif kept > 0 and orphan.kind == OrphanKind.KEPT and trash.leads_to(tables, kept):
            continue
        elif orphan.kind != OrphanKind.INODE or tables.get(names.INODES, key(number)) is None:
            text = f"orphan {number} of kind {orphan.kind} is nothing that could be freed"
            yield findings.corrected(Kind.FALSE_ORPHAN, text, change, number)


def _note_again(tables: Tables, number: int, damaged: bytes) -> RecordChange | None:
    """Return the change that restores an unreadable orphan record, if its inode has no name."""
    row = tables.get(names.INODES, key(number))
    try:
        inode = None if row is None else decoded(partial(Inode.decode, number), row)
    except Unreadable:
        return None
    if inode is None or inode.nlink:
        return None
    return findings.put(names.ORPHANS, key(number), damaged, Orphan(OrphanKind.INODE).encode())


def check_answers(tables: Tables, left: Leftovers) -> Iterator[Event]:
    """Check that every answer belongs to a session that may still need it, or is to be deleted."""
    rows = Rows(tables, names.ANSWERS)
    while (number := rows.number) is not None:
        session = _session(tables, number)
        ranges = left.answers.get(number, [])
        if session is not None:
            ranges = [(session.purged_below, session.top)]
        for rest, value in rows.take(number):
            yield 1
            sequence = key_number(rest)
            if not any(first <= sequence < end for first, end in ranges):
                yield _stray(number, sequence, value)


def _stray(session: int, sequence: int, value: bytes) -> Found:
    text = f"answer {sequence} of session {session:#x} is one that nobody can ask for"
    change = findings.drop(names.ANSWERS, key2(session, sequence), value)
    return findings.corrected(Kind.STRAY_ANSWER, text, change)


def _session(tables: Tables, number: int) -> SessionRecord | None:
    stored = tables.get(names.SESSIONS, key(number))
    if stored is None:
        return None
    try:
        return decoded(lambda value: SessionRecord.decode(number, value), stored)
    except Unreadable:
        return None  # reported by `check_sessions`


def check_sessions(tables: Tables) -> Iterator[Event]:
    """Check that every session is readable. Yields 1 for each, which also counts them."""
    for session_key, value in tables.scan(names.SESSIONS):
        yield 1
        try:
            decoded(lambda raw: SessionRecord.decode(0, raw), value)
        except Unreadable as why:
            yield findings.unreadable(names.SESSIONS, session_key, why)
