"""Raises, lists and dismisses alerts. The snapshot service takes their snapshots and ends them.

It has no timer of its own: that service calls `look` every few seconds. While a mass change goes
on, its alert grows, also under a new leader. The log gets no file names: no erasure reaches it.

Judging has a budget for each `ROUND_S`, and people take turns. What is not judged waits.
"""

import logging
import math
from collections.abc import Awaitable, Callable, Sequence
from functools import partial, reduce
from typing import NamedTuple

import trio
from msgspec.structs import replace

from dfs.caches.lru import LruCache
from dfs.errors import Failure
from dfs.messages.alerts import Alert, Alerts, DismissAlert, ListAlerts
from dfs.messages.common import Done
from dfs.messages.rewind import FILES_MAX, Writers
from dfs.net.rpc import Handlers, Request
from dfs.rules.damage.mass_changes import SUSPICIOUS_FILES, Fate
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import Inode
from master.history.mass_changes import evidence, scopes
from master.history.mass_changes.suspects import (
    REMEMBERED_MAX,
    UNREADABLE,
    WINDOW_NS,
    Actor,
    Suspect,
    Suspects,
    inode_at,
)
from master.history.places import common_folder
from master.leases.committing import commit
from master.leases.leases import Leases
from master.own_client import open_own_client
from master.shared import Shared
from master.state import clock_jumps, snapshots
from master.state.activity import alerts
from master.state.snapshots import occasions

log = logging.getLogger(__name__)

ROUND_S = 4.0
READS_MAX, JUDGED_MAX = 64, 2048  # files in a round: those with chunks, and all
SAMPLES = 16  # if so many of more than `READS_MAX` files are sound, the others count as sound
SETTLED_S = 2.0  # after its last change, a file is no longer half written
PATIENCE_S = 5.0
REWINDING_NS = 600 * 10**9  # for so long, changes to old contents are taken for a rewind's
OWNERS_MAX = 64  # of one alert
AT_ONCE = 16  # files that are judged without a pause for other tasks


class _Unread(NamedTuple):
    file: Inode
    fate: Fate


class AlertService:
    """The alerts of one leadership. `on_change` is called when one is raised or dismissed.

    `rewinding` has, by session and uid, the time of the last rewind and that of its target.
    """

    def __init__(
        self,
        shared: Shared,
        leases: Leases,
        on_change: Callable[[], None],
        rewinding: LruCache[tuple[int, int], tuple[int, int]],
        find_writers: Callable[[tuple[int, ...]], Awaitable[Writers]],
    ) -> None:
        self._shared, self._tables, self._clock = shared, shared.tables, shared.env.clock
        self._leases, self._on_change, self._rewinding = leases, on_change, rewinding
        self._find_writers = find_writers
        self.suspects = Suspects(shared.tables, self._clock.monotonic)
        self._counted = LruCache[int, int](most_entries=REMEMBERED_MAX)  # inode -> `began_ns`
        self._is_examining = False
        self._round_at = -math.inf  # monotonic
        self._reads_left = self._judged_left = 0
        self._turns = 0

    def handlers(self) -> Handlers:
        return {ListAlerts: self._list, DismissAlert: self._dismiss}

    def _list(self, _: Request) -> Alerts:
        return Alerts(scopes.open_alerts(self._tables))

    async def _dismiss(self, request: Request) -> Done:
        await commit(self._leases, request.message)
        self._on_change()
        return Done()

    def look(self, nursery: trio.Nursery) -> None:
        """Begin a round, unless the last one is recent."""
        if self._is_examining or self._clock.monotonic() < self._round_at + ROUND_S:
            return
        every = (one for _, one in self.suspects.actors.newest_first())
        if active := [one for one in every if one.has_news or (one.removed and one.added)]:
            self._is_examining, self._round_at = True, self._clock.monotonic()
            self._reads_left, self._judged_left = READS_MAX, JUDGED_MAX
            self._turns += 1
            active.sort(key=lambda one: (one.volume, one.uid))
            first = self._turns % len(active)
            nursery.start_soon(self._examine_all, active[first:] + active[:first])

    def _ongoing(self, actor: Actor) -> Alert | None:
        """After a rewind to its snapshot, further damage gets a new alert and a newer snapshot."""
        for one in alerts.listed(self._tables):
            is_own = (one.volume, one.uid) == (actor.volume, actor.uid)
            is_recent = clock_jumps.time_of(self._tables) - one.last_ns < WINDOW_NS
            if (
                is_own
                and is_recent
                and occasions.rewound_ns(self._tables, one.protected) < one.last_ns
            ):
                return one
        return None

    async def _examine_all(self, actors: list[Actor]) -> None:
        for actor in actors:
            try:
                if self._judged_left > 0:
                    await self._examine(actor)
            except* UNREADABLE as errors:
                text = "%s: a mass change may go unnoticed: %s"
                log.info(text, self._shared.env.name, errors.exceptions[0])
            await trio.lowlevel.checkpoint()
        self._is_examining = False

    async def _examine(self, actor: Actor) -> None:
        """Raise or extend an alert. Nothing is read while the suspects are too few for that."""
        if actor.removed and actor.added:
            self._judged_left -= len(actor.added) // 8
            evidence.pair_removals(self._tables, actor, self._clock.monotonic())
        since_ns = clock_jumps.time_of(self._tables) - WINDOW_NS
        actor.suspects = {at: one for at, one in actor.suspects.items() if one.at_ns > since_ns}
        actor.damaged = {at: one for at, one in actor.damaged.items() if one.at_ns > since_ns}
        needed = 1 if self._ongoing(actor) else SUSPICIOUS_FILES
        actor.has_news = False
        if len(actor.suspects) + len(actor.damaged) < needed:
            return
        actor.has_news = True  # until all are judged, also after a failure
        await self._judge(actor)
        if len(actor.damaged) >= needed:
            await self._confirm(actor)
        if len(actor.damaged) >= needed:
            found, actor.damaged = actor.damaged, {}
            await self._report(actor, found)
        actor.has_news = bool(actor.suspects)

    async def _confirm(self, actor: Actor) -> None:
        """What is gone does not count. What is still being written is judged again later."""
        inodes, writers = tuple(actor.damaged), set[int]()
        for at in range(0, len(inodes), FILES_MAX):
            writers.update((await self._find_writers(inodes[at : at + FILES_MAX])).files)
        for inode, suspect in list(actor.damaged.items()):
            file = find_inode(self._tables, inode)
            if file is None or not file.nlink:
                del actor.damaged[inode]
            elif inode in writers or file.data_version != suspect.version:
                actor.add(inode, suspect._replace(changed_s=self._clock.monotonic()))

    # -- judging

    async def _judge(self, actor: Actor) -> None:
        """Take settled suspects off the list, and note those that are damaged."""
        settled_s = self._clock.monotonic() - SETTLED_S
        due = [(at, one) for at, one in actor.suspects.items() if one.changed_s <= settled_s]
        batch, unread = dict(due[: self._judged_left]), dict[int, _Unread]()
        self._judged_left -= len(batch)
        named = await self._named(actor, batch)

        def conclude(inode: int, *, is_damage: bool) -> None:
            if actor.suspects.get(inode, batch[inode]) is batch[inode]:  # else it has changed again
                actor.suspects.pop(inode, None)
                if is_damage:
                    actor.damaged[inode] = named[inode]

        for count, inode in enumerate(batch, 1):
            found = inode in named and self._by_rows(actor, inode, named[inode])
            if isinstance(found, _Unread):
                unread[inode] = found
            else:
                conclude(inode, is_damage=found)
            if not count % AT_ONCE:
                await trio.lowlevel.checkpoint()
        if unread and self._reads_left > 0:
            await self._by_samples(list(unread.values()), conclude)

    async def _named(self, actor: Actor, batch: dict[int, Suspect]) -> dict[int, Suspect]:
        """Return the suspects that still have a name, with that name."""
        found = dict[int, Suspect]()
        for inode, one in batch.items():
            original, name = self.suspects.renamed.get(inode) or (b"", one.name)
            is_there = name is not None and inode_at(self._tables, *name) == inode
            original = one.original or original
            found[inode] = one._replace(name=name if is_there else None, original=original)
        unnamed = [
            inode for inode, one in found.items() if one.name is None and self._is_linked(inode)
        ]
        sessions = dict.fromkeys(batch[inode].source.session for inode in unnamed)
        near = [inode for one in sessions for inode in self._leases.table.held_by(one)]
        for inode, name in (await evidence.find_names(self._shared, unnamed, near)).items():
            found[inode] = found[inode]._replace(name=name)
        for inode in (one for one in unnamed if found[one].name is None):
            self.suspects.ignored.put(inode, found[inode].at_ns)
        files = ((find_inode(self._tables, inode), one) for inode, one in found.items() if one.name)
        return {file.number: one._replace(version=file.data_version) for file, one in files if file}

    def _is_linked(self, inode: int) -> bool:
        file = find_inode(self._tables, inode)
        return file is not None and file.nlink > 0

    def _by_rows(self, actor: Actor, inode: int, suspect: Suspect) -> bool | _Unread:
        """Return whether it is damaged, unless that takes a read of its chunks."""
        assert suspect.name is not None
        file = evidence.judged_file(self._tables, inode, suspect.name)
        if file is None or self._is_rewound(actor, file, suspect):
            return False
        if self.suspects.is_changed_by_another(actor, inode):
            return False
        fate = evidence.fate_of(self._tables, file, suspect)
        if (verdict := fate.by_names()) is not None:
            if not verdict:
                self.suspects.ignored.put(inode, suspect.at_ns)
            return verdict
        sample = evidence.stored_sample(self._tables, file)
        return _Unread(file, fate) if sample is None else fate.is_damage(sample)

    def _is_rewound(self, actor: Actor, file: Inode, suspect: Suspect) -> bool:
        """Undoing a rewind brings the damage back, with its earlier mtime."""
        began_ns, target_ns = self._rewinding.get((suspect.source.session, actor.uid)) or (0, 0)
        return file.mtime_ns <= target_ns and suspect.at_ns - began_ns < REWINDING_NS

    async def _by_samples(self, unread: Sequence[_Unread], conclude: Callable[..., None]) -> None:
        """The first ones are spread over all, so that they span the folders."""
        step = -(-len(unread) // SAMPLES)
        spread = [one for first in range(step) for one in unread[first::step]]
        has_damage = False
        async with open_own_client(self._shared, "mass changes", PATIENCE_S) as client:
            for place, (file, fate) in enumerate(spread):
                is_damage = False
                if place < SAMPLES or has_damage or len(spread) <= READS_MAX:
                    if self._reads_left <= 0:
                        return
                    self._reads_left -= 1
                    try:
                        sample = await evidence.read_sample(client, file)
                    except Failure:
                        conclude(file.number, is_damage=False)  # so it does not hold up the others
                        raise
                    judging = partial(fate.is_damage, sample)
                    is_damage = await self._shared.env.run_blocking(judging, "mass changes")
                has_damage |= is_damage
                conclude(file.number, is_damage=is_damage)

    # -- reporting

    async def _report(self, actor: Actor, found: dict[int, Suspect]) -> None:
        tables = self._tables
        first = min(found.values(), key=lambda one: one.at_ns)
        alert = self._ongoing(actor) or self._new_alert(actor, first)
        folders = dict.fromkeys(one.name[0] for one in found.values() if one.name)
        alert = replace(
            alert,
            folder=reduce(partial(common_folder, tables), folders, alert.folder),
            files=alert.files + sum(self._counted.get(one) != alert.began_ns for one in found),
            last_ns=max(alert.last_ns, *(one.at_ns for one in found.values())),
        )
        files = filter(None, (find_inode(tables, inode) for inode in found))
        owners = dict.fromkeys((*alert.owners, *(file.uid for file in files)))
        covering = scopes.covering(tables, (*alert.folders, *folders))
        alert = replace(alert, folders=covering, owners=tuple(owners)[:OWNERS_MAX])
        for inode in found:
            self._counted.put(inode, alert.began_ns)
        if not alert.number:
            text = "%s: mass change of %d files below inode %d by user %d of session %#x: %s"
            may_add = alerts.may_add(tables, actor.volume)
            then = "see `dfs status`" if may_add else "there are too many alerts for another"
            about = alert.files, alert.folder, alert.uid, alert.session
            log.warning(text, self._shared.env.name, *about, then)
            if not may_add:
                return
        await commit(self._leases, alert)
        if not alert.number:
            self._on_change()

    def _new_alert(self, actor: Actor, first: Suspect) -> Alert:
        """A snapshot with an occasion has earlier damage, so it is not the one to go back to."""
        tables = self._tables
        ordinary = (
            one for one in snapshots.up_to(tables) if not occasions.find(tables, one.number)
        )
        shown = (one for one in ordinary if one.shown)
        return Alert(
            number=0,
            session=first.source.session,
            client=first.source.client,
            volume=actor.volume,
            uid=actor.uid,
            folder=0,
            files=0,
            began_ns=first.at_ns,
            last_ns=first.at_ns,
            protected=next((one.number for one in shown if one.taken_ns < first.at_ns), 0),
        )
