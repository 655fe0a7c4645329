"""Puts the leader's parts of mirroring together, runs their work, and answers for the status."""

import logging

import trio

from dfs.errors import Failure
from dfs.messages.mirror import GetMirror, LinkReport, MirrorStatus
from dfs.net.rpc import Handlers, Request
from master.history.snapshots.service import SnapshotService
from master.history.trash_limits import TrashLimits
from master.leases.leases import Leases
from master.mirror.classes import ClassCopies
from master.mirror.follower import Follower
from master.mirror.roles import Roles
from master.mirror.site import SiteKeeper, status_of
from master.mirror.source import Source
from master.packs.service import PackService
from master.shared import Shared

log = logging.getLogger(__name__)

LOOK_S, WAIT_S = 2.0, 1.0


class MirrorService:
    """The mirroring of one leadership, in any role."""

    def __init__(
        self, shared: Shared, leases: Leases, snapshots: SnapshotService, trash: TrashLimits
    ) -> None:
        self._env, self._shared = shared.env, shared
        self._keeper = keeper = SiteKeeper(shared, leases)
        self.source = Source(shared, keeper, snapshots, trash)
        self._follower = Follower(shared, keeper, leases, snapshots)
        self._roles = Roles(shared, keeper, leases, snapshots, self.source, self._follower)
        shared.meter.link, shared.meter.link_at = None, self._env.clock.monotonic()

    def handlers(self) -> Handlers:
        return {
            **self.source.handlers(),
            **self._follower.handlers(),
            **self._roles.handlers(),
            GetMirror: self._get,
            LinkReport: self._report,
        }

    def class_handlers(self, packs: PackService) -> Handlers:
        """Connect mirroring with the storage classes."""
        self._roles.on_classes_changed = packs.on_defined
        return ClassCopies(self._shared, self._keeper, packs).handlers()

    async def _get(self, request: Request) -> MirrorStatus:
        site = self._keeper.site
        if request.message.waits and (site.due or (site.round and site.round.cursor is None)):
            await self._env.clock.wait(self._keeper.changed.next(), WAIT_S)
        return status_of(self._shared)

    def _report(self, request: Request) -> MirrorStatus:
        meter = self._shared.meter
        meter.link, meter.link_at = request.message, self._env.clock.monotonic()
        return status_of(self._shared)

    async def run(self) -> None:
        """Work until cancelled."""
        async with trio.open_nursery() as self._keeper.nursery:
            while True:
                changed = self._keeper.changed.next()
                try:
                    while await self._step():
                        pass
                except Failure as failure:
                    log.info("%s: mirroring waits: %s", self._env.name, failure.message)
                await self._env.clock.wait(changed, LOOK_S)

    async def _step(self) -> bool:
        """A landing goes on during a recovery, since nothing can be read before its end."""
        site = self._keeper.site
        if not site.id or not (site.is_landing or self._shared.may_change_chunks()):
            return False
        async with self._keeper.turn:
            await self.source.tidy()
            return await self._follower.work()
