"""Counts the names that have changed below a folder, by the hour.

The counts come from comparing each snapshot with the next, so a name counts once between two, at
its last change, and a new folder counts as one name. The audit trail adds who has made the changes.
Only directories count that the user can list.
"""

import posixpath
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import aclosing
from datetime import datetime
from typing import Literal

from msgspec import Struct, field

from dfs.daemon import memory_budget
from dfs.files.audit import reading
from dfs.files.audit.records import path_text
from dfs.files.rewind.by_person import audited_since_ns, device_of
from dfs.files.rewind.folder import Folder
from dfs.files.rewind.rewind import must_be_possible
from dfs.files.rewind.sides import differences
from dfs.files.rewind.stories import ACTIONS, path_bytes
from dfs.files.rewind.summary import text_of, time_of
from dfs.messages.alerts import Alert
from dfs.messages.rewind import Change, Difference, ListDifferences
from dfs.messages.snapshots import BEFORE_REWIND, Snapshot
from dfs.rules.namespace.snapshot_inodes import present_of

HOUR_NS = 3600 * 10**9
SNAPSHOTS_MAX = 64
OF_REWINDS_MAX = 16  # among these, so that other people's rewinds do not hide the older ones
NAMES_MAX = 50_000  # between two snapshots
LOOK_S = 10.0  # for the snapshots, and again for the audit trail
EXAMPLES, ACTORS = 5, 5  # of one period

NameOf = Callable[[int, int], Awaitable[tuple[str, str]]]  # a uid's name and full name, at a time
Kind = Literal["added", "removed", "changed", "renamed"]
_KINDS: dict[Change, Kind] = {
    Change.ADDED: "added",
    Change.REMOVED: "removed",
    Change.CHANGED: "changed",
}


class ChangedPath(Struct):
    path: str
    change: Kind


class Actor(Struct):
    """`by` names this person and device to a rewind."""

    person: str
    device: str
    by: str
    operations: int
    full_name: str = ""


class Period(Struct):
    """An hour, or its part after a snapshot. A rewind to `snapshot` undoes it and the rest.

    A mass change began in one that `has_alert`. The snapshot of one that `continues_alert` already
    has a part of it.
    """

    start: datetime
    snapshot: str
    snapshot_time: datetime
    counts: dict[Kind, int] = field(default_factory=dict)
    examples: list[ChangedPath] = field(default_factory=list)
    actors: list[Actor] = field(default_factory=list)
    has_alert: bool = False
    undoes_rewind: bool = False  # `snapshot` has the state from before an earlier rewind
    continues_alert: bool = False


class Activity(Struct):
    """The periods with changes, the newest first. `since` is null without a usable snapshot.

    Unless it is `complete`, there were too many changes to count them all.
    """

    periods: list[Period]
    since: datetime | None
    now: datetime
    is_audited: bool
    complete: bool


class Counting:
    """`volumes` are those of other shards below the folder that the user reaches."""

    def __init__(self, folder: Folder, volumes: Sequence[Folder], name_of: NameOf) -> None:
        self._folder, self._volumes, self._name_of = folder, volumes, name_of
        self._now_ns = folder.files.client.now_ns()
        self._snapshots: list[Snapshot] = []  # the newest first
        self._periods: dict[int, Period] = {}  # by their start
        self._directories = set[bytes]()  # the paths of those with changes
        self._is_complete = True

    async def run(self, alerts: Sequence[Alert]) -> Activity:
        """`alerts` are about mass changes in the folder."""
        await must_be_possible(self._folder)
        clock = self._folder.files.env.clock
        self._snapshots = await _usable(self._folder)
        is_audited = await audited_since_ns(self._folder) is not None
        with clock.move_on_after(LOOK_S) as comparing:
            for folder in (self._folder, *self._volumes) if self._snapshots else ():
                await self._count_changes(folder)
        with clock.move_on_after(LOOK_S) as auditing:
            if is_audited and self._periods:
                await self._count_actors()
        for alert in alerts:
            self._mark(alert)
        is_late = comparing.cancelled_caught or auditing.cancelled_caught
        return Activity(
            periods=[self._periods[start] for start in sorted(self._periods, reverse=True)],
            since=time_of(self._snapshots[-1].taken_ns) if self._snapshots else None,
            now=time_of(self._now_ns),
            is_audited=is_audited,
            complete=self._is_complete and not is_late,
        )

    def _mark(self, alert: Alert) -> None:
        first_ns = self._start_of(alert.began_ns)
        during = [start for start in sorted(self._periods) if first_ns <= start <= alert.last_ns]
        for period in (self._periods[start] for start in during):
            is_late = period.snapshot_time > time_of(alert.began_ns)
            period.continues_alert |= is_late
            period.has_alert |= not is_late

    def _before(self, time_ns: int) -> Snapshot | None:
        return next((one for one in self._snapshots if one.taken_ns < time_ns), None)

    def _start_of(self, time_ns: int) -> int:
        before = self._before(time_ns)
        return 0 if before is None else max(before.taken_ns, time_ns - time_ns % HOUR_NS)

    async def _count_changes(self, folder: Folder) -> None:
        newer, end_ns = 0, self._now_ns
        for older in self._snapshots if folder is self._folder else await _usable(folder):
            found, folders = await self._between(folder, older.number, newer)
            latest_ns = max((one.time_ns for one in found), default=0)
            for one, kind in _kinds_of(found):
                time_ns = max(older.taken_ns + 1, min(one.time_ns or latest_ns, end_ns))
                self._add(_path_of(folder, one.directory, folders), one.name, kind, time_ns)
            newer, end_ns = older.number, older.taken_ns

    async def _between(
        self, folder: Folder, older: int, newer: int
    ) -> tuple[list[Difference], dict[int, tuple[int, bytes]]]:
        found, folders = dict[tuple[int, bytes], Difference](), dict[int, tuple[int, bytes]]()
        first = ListDifferences(folder.inode, folder.files.caller, older, newer)
        async for page in differences(await folder.shard(), first):
            folders |= page.removed | page.folders
            for one in (one for one in page.differences if one.change != Change.OTHER):
                found[one.directory, one.name] = one
            memory_budget.keep("activity", len(found) * memory_budget.ENTRY_BYTES)
            if len(found) > NAMES_MAX:
                self._is_complete = False
                break
        return list(found.values()), folders

    def _add(self, directory: bytes, name: bytes, kind: Kind, time_ns: int) -> None:
        before, start_ns = self._before(time_ns), self._start_of(time_ns)
        if before is None:
            return
        if start_ns not in self._periods:
            snapshot = text_of(before.name), time_of(before.taken_ns)
            undoes = before.occasion == BEFORE_REWIND
            self._periods[start_ns] = Period(time_of(start_ns), *snapshot, undoes_rewind=undoes)
        period = self._periods[start_ns]
        period.counts[kind] = period.counts.get(kind, 0) + 1
        self._directories.add(directory)
        if len(period.examples) < EXAMPLES:
            path = posixpath.join(directory, name).removeprefix(self._folder.path)
            period.examples.append(ChangedPath(text_of(path.lstrip(b"/")), kind))

    async def _count_actors(self) -> None:
        counts = {start: Counter[tuple[int, str]]() for start in self._periods}
        question = reading.Question(
            path=path_text(self._folder.path), actions=ACTIONS, since_ns=min(self._periods)
        )
        async with aclosing(reading.newest_first(self._folder.files.client, question)) as pages:
            async for page in pages:
                touched = dict[int, None]()
                for record in page:
                    start_ns = self._start_of(record.time_ns)
                    is_shown = posixpath.dirname(path_bytes(record.path)) in self._directories
                    if is_shown and start_ns in counts:
                        counts[start_ns][record.uid, device_of(record)] += 1
                        touched[start_ns] = None
                for start_ns in touched:  # the time may run out before the next page
                    self._periods[start_ns].actors = await self._actors(counts[start_ns], start_ns)

    async def _actors(self, counts: Counter[tuple[int, str]], time_ns: int) -> list[Actor]:
        found = list[Actor]()
        for (uid, device), count in counts.most_common(ACTORS):
            person, full_name = await self._name_of(uid, time_ns)
            found.append(Actor(person, device, f"{uid}/{device}".rstrip("/"), count, full_name))
        return found


def _kinds_of(found: list[Difference]) -> Iterator[tuple[Difference, Kind]]:
    """A file that has lost one name and got another counts once, under the new one."""
    lost = {one.inode for one in found if one.change == Change.REMOVED}
    renamed = {one.inode for one in found if one.change != Change.REMOVED and one.inode in lost}
    for one in found:
        if not one.inode or one.inode not in renamed:
            yield one, _KINDS[one.change]
        elif one.change != Change.REMOVED:
            yield one, "renamed"


async def _usable(folder: Folder) -> list[Snapshot]:
    """An alert's own snapshot lies in the middle of the damage, so it is not offered."""
    every, found = await folder.snapshots(), list[Snapshot]()
    of_rewinds = [one for one in every if one.occasion == BEFORE_REWIND][:OF_REWINDS_MAX]
    for snapshot in [one for one in every if not one.occasion or one in of_rewinds][:SNAPSHOTS_MAX]:
        frozen = await folder.in_snapshot(snapshot)
        if frozen is not None and present_of(frozen.inode) == folder.inode:
            found.append(snapshot)
    return found


def _path_of(folder: Folder, directory: int, folders: dict[int, tuple[int, bytes]]) -> bytes:
    """A directory that has left the trash has no path any more."""
    names = list[bytes]()
    while directory != folder.inode:
        if directory not in folders or len(names) > len(folders):
            return posixpath.join(folder.path, "…".encode())
        directory, name = folders[directory]
        names.append(name)
    return posixpath.join(folder.path, *reversed(names))
