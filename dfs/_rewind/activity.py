"""Counts the names that have changed below a folder, by the hour.

The counts come from comparing each snapshot with the next, so a name counts once between two, at
its last change, and a new folder counts as one name. The audit trail adds who has made the changes.
Only directories count that the user can list.
"""

from __future__ import annotations

import posixpath
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from contextlib import aclosing
from datetime import datetime

from msgspec import Struct, field

from dfs._rewind.by_person import audited_since_ns, device_of
from dfs._rewind.folder import Folder
from dfs._rewind.rewind import must_be_possible
from dfs._rewind.sides import differences
from dfs._rewind.stories import ACTIONS, path_bytes
from dfs._rewind.summary import text_of, time_of
from dfs.audit import reading
from dfs.audit.records import path_text
from dfs.daemon import memory_budget
from dfs.messages._rewind import Change, Difference, ListDifferences
from dfs.messages.snapshots import BEFORE_REWIND, ON_ALERT, Snapshot
from dfs.namespace.snapshot_inodes import present_of

HOUR_NS = 3600 * 10**9
SNAPSHOTS_MAX = 64
NAMES_MAX = 50_000  # between two snapshots
LOOK_S = 10.0  # for the snapshots, and again for the audit trail
EXAMPLES, ACTORS = 5, 5  # of one period

NameOf = Callable[[int, int], Awaitable[str]]  # gets a uid and a time


class ChangedPath(Struct):
    path: str
    change: Change


class Actor(Struct):
    """`by` names this person and device to a rewind."""

    person: str
    device: str
    by: str
    operations: int


class Period(Struct):
    """An hour, or its part after a snapshot. A rewind to `snapshot` undoes it the rest."""

    start: datetime
    snapshot: str
    snapshot_time: datetime
    counts: dict[Change, int] = field(default_factory=dict)
    examples: list[ChangedPath] = field(default_factory=list)
    actors: list[Actor] = field(default_factory=list)
    has_alert: bool = False
    undoes_rewind: bool = False  # `snapshot` has the state from before an earlier rewind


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

    async def run(self, alerts_ns: Sequence[int]) -> Activity:
        """`alerts_ns` are the times of mass changes in the folder."""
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
        for period in filter(None, (self._periods.get(self._start_of(at)) for at in alerts_ns)):
            period.has_alert = True
        is_late = comparing.cancelled_caught or auditing.cancelled_caught
        return Activity(
            periods=[self._periods[start] for start in sorted(self._periods, reverse=True)],
            since=time_of(self._snapshots[-1].taken_ns) if self._snapshots else None,
            now=time_of(self._now_ns),
            is_audited=is_audited,
            complete=self._is_complete and not is_late,
        )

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
            for one in found:
                time_ns = max(older.taken_ns + 1, min(one.time_ns or latest_ns, end_ns))
                self._add(_path_of(folder, one.directory, folders), one, time_ns)
            newer, end_ns = older.number, older.taken_ns

    async def _between(
        self, folder: Folder, older: int, newer: int
    ) -> tuple[list[Difference], dict[int, tuple[int, bytes]]]:
        found, folders = dict[tuple[int, bytes], Difference](), dict[int, tuple[int, bytes]]()
        first = ListDifferences(folder.inode, folder.files.caller, older, newer)
        async for page in differences(await folder.shard(), first):
            folders |= page.folders
            for one in (one for one in page.differences if one.change != Change.OTHER):
                found[one.directory, one.name] = one
            memory_budget.keep("activity", len(found) * memory_budget.ENTRY_BYTES)
            if len(found) > NAMES_MAX:
                self._is_complete = False
                break
        return list(found.values()), folders

    def _add(self, directory: bytes, one: Difference, time_ns: int) -> None:
        before, start_ns = self._before(time_ns), self._start_of(time_ns)
        if before is None:
            return
        if start_ns not in self._periods:
            name, taken = text_of(before.name), time_of(before.taken_ns)
            undoes = before.occasion == BEFORE_REWIND
            self._periods[start_ns] = Period(time_of(start_ns), name, taken, undoes_rewind=undoes)
        period = self._periods[start_ns]
        period.counts[one.change] = period.counts.get(one.change, 0) + 1
        self._directories.add(directory)
        if len(period.examples) < EXAMPLES:
            path = posixpath.join(directory, one.name).removeprefix(self._folder.path)
            period.examples.append(ChangedPath(text_of(path.lstrip(b"/")), one.change))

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
        return [
            Actor(await self._name_of(uid, time_ns), device, f"{uid}/{device}".rstrip("/"), count)
            for (uid, device), count in counts.most_common(ACTORS)
        ]


async def _usable(folder: Folder) -> list[Snapshot]:
    """An alert's own snapshot lies in the middle of the damage, so it is not offered."""
    found = list[Snapshot]()
    for snapshot in (await folder.snapshots())[:SNAPSHOTS_MAX]:
        frozen = None if snapshot.occasion == ON_ALERT else await folder.in_snapshot(snapshot)
        if frozen is not None and present_of(frozen.inode) == folder.inode:
            found.append(snapshot)
    return found


def _path_of(folder: Folder, directory: int, folders: dict[int, tuple[int, bytes]]) -> bytes:
    """A directory that has been removed has no path any more."""
    names = list[bytes]()
    while directory != folder.inode:
        if directory not in folders or len(names) > len(folders):
            return posixpath.join(folder.path, "…".encode())
        directory, name = folders[directory]
        names.append(name)
    return posixpath.join(folder.path, *reversed(names))
