"""Chooses which of a name's lost files a restore brings back. Pure.

A restore has a `Scope`: the names that a removed directory had at that moment, or all that was lost
since a time, or both. The choice is the same if the restore is repeated, and what it has brought
back is not chosen again: its record is gone, and a note covers the name's other records.
"""

from collections.abc import Callable
from typing import NamedTuple

from dfs.messages.trash import How
from dfs.rules.namespace.program_names import JOURNAL, LOCK, TRANSIENT
from master.state.trash import Found, Lost, Note
from master.state.trash.records import Origin
from master.state.trash.trees import RUN_GAP_NS, Restored

LOCK_LIFETIME_NS = 60 * 10**9  # Cargo.lock and its like stay for longer


class Scope(NamedTuple):
    """What a restore brings back in one directory."""

    tree: Restored | None  # what the directory had when it was removed
    since_ns: int = 0  # what it has lost since then; 0: nothing else
    removed_only: bool = False  # `since_ns` leaves the files that exist as they are

    def in_tree(self, id: int, lost: Lost) -> bool:
        return self.tree is not None and self.tree.has(id, lost)

    def is_since(self, lost: Lost) -> bool:
        return 0 < self.since_ns <= lost.lost_ns

    def moment_of(self, id: int, lost: Lost) -> int:
        """Return when the removal began of which this record is a part; 0 if it stands alone."""
        if self.tree is None or not self.tree.has(id, lost):
            return 0
        is_earlier = id < self.tree.earlier_until_id and lost.lost_ns < self.tree.since_ns
        return self.tree.earlier_since_ns if is_earlier else self.tree.since_ns


class Choice(NamedTuple):
    """One record. It may be the note of an evicted name."""

    id: int
    lost: Lost
    covers_ns: int  # the name's records from then on are dealt with
    is_exact: bool = (
        True  # otherwise the version of that time was thinned out, and this is the next
    )


def choose(
    scope: Scope, versions: list[Found], is_taken: bool, born_ns: Callable[[int], int]
) -> Choice | None:
    """Return what comes back under a name, if anything. `born_ns` returns an inode's birth time."""
    found = _candidates(scope, versions)
    if not found:
        return None
    covers_ns = min(lost.lost_ns for _, lost in found)
    last = found[-1] if found[-1][1].how == How.REMOVED else None
    if last is None and not is_taken:  # the name's last file was moved away
        return None
    if not scope.since_ns or scope.removed_only:
        return None if last is None else Choice(*last, covers_ns)
    id, first = min(found, key=lambda one: (one[1].origin != Origin.HERE, one[0]))
    if not is_taken and last is not None and born_ns(first.inode) > scope.since_ns:
        return Choice(*last, covers_ns)  # there was no such file then, so its newest state is best
    return Choice(id, first, covers_ns, first.thinned_ns < scope.since_ns)


def _candidates(scope: Scope, versions: list[Found]) -> list[Found]:
    done = [(id, note) for id, note in versions if note.note == Note.RESTORED]
    return [
        (id, lost)
        for id, lost in versions
        if lost.note != Note.RESTORED
        and (scope.in_tree(id, lost) or scope.is_since(lost))
        and not any(_covers(scope, *note, id, lost) for note in done)
    ]


def _covers(scope: Scope, note_id: int, note: Lost, id: int, lost: Lost) -> bool:
    """A restore to a time after the version that a note refers to chooses again."""
    applies = scope.is_since(note) or not scope.is_since(lost)
    return applies and id < note_id and lost.lost_ns >= note.since_ns


def is_transient(name: bytes, lost: Lost) -> bool:
    """Whether a program may have removed the file because its work was done.

    One that came back would block the program, or make it roll back its database. So it returns
    only with a directory that had it when that was removed, or with its database.
    """
    is_lock = name.endswith(LOCK) and lost.lost_ns - lost.since_ns < LOCK_LIFETIME_NS
    return is_lock or name.endswith(TRANSIENT)


def is_needed(name: bytes, companion: Lost, database: Lost, written_ns: int) -> bool:
    """Whether a database that was last written at `written_ns` comes back with its log or journal.

    A log may be applied twice, but not over later changes. A commit writes the database and removes
    the journal at once, and that journal would roll it back.
    """
    is_together = abs(companion.lost_ns - database.lost_ns) <= RUN_GAP_NS
    is_idle = companion.lost_ns - written_ns > RUN_GAP_NS or companion.lost_ns >= database.lost_ns
    is_safe = is_idle if name.endswith(JOURNAL) else written_ns <= companion.lost_ns
    return is_together and is_safe and companion.how == How.REMOVED
