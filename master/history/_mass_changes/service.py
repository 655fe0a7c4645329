"""Raises, lists and dismisses alerts. The snapshot service takes their snapshots and ends them.

It has no timer of its own: that service calls `look` every few seconds. While a mass change goes
on, its alert grows, also under a new leader. The log gets no file names: no erasure reaches it.
"""

from __future__ import annotations

import logging
import struct
from collections.abc import Callable
from functools import partial, reduce

import trio
from msgspec.structs import replace

from dfs.errors import Failure
from dfs.lru import LruCache
from dfs.messages._alerts import Alert, Alerts, DismissAlert, ListAlerts
from dfs.messages.common import Done
from dfs.namespace._mass_changes import SUSPICIOUS_FILES, is_document
from dfs.namespace.tables import Readable
from dfs.rpc import Handlers, Request
from master.history._mass_changes import evidence
from master.history._mass_changes.suspects import (
    REMEMBERED_MAX,
    WINDOW_NS,
    Actor,
    Suspect,
    Suspects,
    inode_at,
    small_head,
)
from master.history._places import common_folder, path_of
from master.history.snapshots.taking import commit
from master.leases.leases import Leases
from master.shared import Shared
from master.state import _alerts, _occasions, clock_jumps, shards, snapshots

log = logging.getLogger(__name__)

TARGETS_MAX = 4  # of the latest rewinds, whose changes are recognized


def open_alerts(tables: Readable, *, with_paths: bool = False) -> tuple[Alert, ...]:
    """Return the alerts as clients get them. Only shard 0 knows whole paths."""
    found = []
    for alert in _alerts.listed(tables):
        record = snapshots.by_number(tables, alert.protected)
        path = path_of(tables, alert.folder) if with_paths and not shards.own(tables) else b""
        found.append(replace(alert, protected_name=record.name if record else b"", path=path))
    return tuple(found)


class AlertService:
    """The alerts of one leadership. `on_change` is called when one is raised or dismissed."""

    def __init__(self, shared: Shared, leases: Leases, on_change: Callable[[], None]) -> None:
        self._shared, self._tables = shared, shared.tables
        self._leases, self._on_change = leases, on_change
        self.suspects = Suspects(shared.tables)
        self._counted = LruCache[int, int](most_entries=REMEMBERED_MAX)  # inode -> `began_ns`
        self._is_examining = False

    def handlers(self) -> Handlers:
        return {ListAlerts: self._list, DismissAlert: self._dismiss}

    def _list(self, _: Request) -> Alerts:
        return Alerts(open_alerts(self._tables))

    async def _dismiss(self, request: Request) -> Done:
        _occasions.must_have_level(self._tables)
        await commit(self._leases, request.message)
        self._on_change()
        return Done()

    def look(self, nursery: trio.Nursery) -> None:
        """Begin to examine those who have enough suspects."""
        if self._is_examining:
            return
        active = [one for _, one in self.suspects.actors.newest_first() if one.has_news]
        for actor in active:
            actor.has_news = False
        if due := [one for one in active if len(one.suspects) >= self._needed(one)]:
            self._is_examining = True
            nursery.start_soon(self._examine_all, due)

    def _ongoing(self, actor: Actor) -> Alert | None:
        for one in _alerts.listed(self._tables):
            is_own = (one.session, one.uid) == (actor.session, actor.uid)
            if is_own and clock_jumps.time_of(self._tables) - one.last_ns < WINDOW_NS:
                return one
        return None

    def _needed(self, actor: Actor) -> int:
        return 1 if self._ongoing(actor) else SUSPICIOUS_FILES

    async def _examine_all(self, actors: list[Actor]) -> None:
        for actor in actors:
            try:
                await self._examine(actor)
            except (Failure, struct.error) as error:
                log.info("%s: a mass change may go unnoticed: %s", self._shared.env.name, error)
            await trio.lowlevel.checkpoint()
        self._is_examining = False

    async def _examine(self, actor: Actor) -> None:
        """Raise or extend an alert. Suspects that are too few for that wait for more."""
        since_ns = clock_jumps.time_of(self._tables) - WINDOW_NS
        found = {inode: one for inode, one in actor.suspects.items() if one.at_ns > since_ns}
        actor.suspects = {}
        try:
            found = await self._by_rows(actor, found)
            if len(found) >= self._needed(actor):
                found = await self._by_heads(found)
            if len(found) >= self._needed(actor):
                await self._report(actor, found)
                found = {}
        finally:
            newer, actor.suspects = actor.suspects, found
            for inode, suspect in newer.items():
                actor.add(inode, suspect)

    async def _by_rows(self, actor: Actor, found: dict[int, Suspect]) -> dict[int, Suspect]:
        for inode, one in list(found.items()):
            if one.original and one.name is not None:  # it may have been replaced after its rename
                found.pop(inode, None)
                found[inode_at(self._tables, *one.name)] = one
        unnamed = [inode for inode, one in found.items() if one.name is None]
        near = self._leases.table.held_by(actor.session)
        names = await evidence.find_names(self._shared, unnamed, near)
        for inode in unnamed:
            if inode in names and is_document(names[inode][1]):
                found[inode] = found[inode]._replace(name=names[inode])
            else:
                self.suspects.ignored.put(inode, found.pop(inode).at_ns)
        targets = _occasions.targets(self._tables, self._shared.retention_ns())[:TARGETS_MAX]
        counts = partial(evidence.still_counts, self._tables, targets=targets)
        return {inode: one for inode, one in found.items() if counts(inode, one)}

    async def _by_heads(self, found: dict[int, Suspect]) -> dict[int, Suspect]:
        """Leave out the files in chunks that are no noise. They would widen the folder."""
        unread = {
            inode: None
            for inode, one in found.items()
            if not one.original and small_head(self._tables, inode) is None
        }
        noisy = await evidence.noisy_among(self._shared, list(unread)) if unread else ()
        return {inode: one for inode, one in found.items() if inode in noisy or inode not in unread}

    async def _report(self, actor: Actor, found: dict[int, Suspect]) -> None:
        times = [one.at_ns for one in found.values()]
        alert = self._ongoing(actor) or self._new_alert(actor, min(times))
        folders = dict.fromkeys(one.name[0] for one in found.values() if one.name)
        alert = replace(
            alert,
            folder=reduce(partial(common_folder, self._tables), folders, alert.folder),
            files=alert.files + sum(self._counted.get(one) != alert.began_ns for one in found),
            last_ns=max(alert.last_ns, *times),
        )
        for inode in found:
            self._counted.put(inode, alert.began_ns)
        if not alert.number:
            text = "%s: mass change of %d files below inode %d by user %d of session %#x: %s"
            may_add = _alerts.may_add(self._tables, actor.volume)
            then = "see `dfs status`" if may_add else "there are too many alerts for another"
            about = alert.files, alert.folder, alert.uid, alert.session
            log.warning(text, self._shared.env.name, *about, then)
            if not may_add:
                return
        await commit(self._leases, alert)
        if not alert.number:
            self._on_change()

    def _new_alert(self, actor: Actor, began_ns: int) -> Alert:
        """A snapshot with an occasion has earlier damage, so it is not the one to go back to."""
        tables = self._tables
        ordinary = (
            one for one in snapshots.up_to(tables) if not _occasions.find(tables, one.number)
        )
        shown = (one for one in ordinary if one.shown)
        return Alert(
            number=0,
            session=actor.session,
            client=actor.client,
            volume=actor.volume,
            uid=actor.uid,
            folder=0,
            files=0,
            began_ns=began_ns,
            last_ns=began_ns,
            protected=next((one.number for one in shown if one.taken_ns < began_ns), 0),
        )
