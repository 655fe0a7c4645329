"""Empties single disks that operators drain, if their servers cannot.

A server moves the replicas of a drained disk to its other disks by itself. Only if these have no
space (`Emptying.ELSEWHERE`), other servers take them.

The master does not know on which disk of a server a replica is. So it asks the server, page by
page, and has repair move these chunks to other servers (`Repair.move_away`). If the repair queue is
full, the walk continues later where it stopped. It begins again as long as replicas are left on the
disk.

A replica on a failed disk does not count as a copy. Its server reports this (`reports`), and repair
makes a new copy.
"""

import logging

from dfs.errors import Failure
from dfs.messages.chunks import ListReplicas, ReplicaPage
from dfs.messages.cluster import DiskState, ServerMode
from dfs.net.rpc import Pool
from master.chunks.repair import Repair
from master.chunks.servers import Chunkservers
from master.shared import Shared

log = logging.getLogger(__name__)

LIST_TIMEOUT_S = 5.0


class DiskDrain:
    """A task of the leader that empties disks."""

    def __init__(self, shared: Shared, chunkservers: Chunkservers, repair: Repair) -> None:
        self._env, self._limits = shared.env, shared.limits
        self._chunkservers, self._repair = chunkservers, repair
        self._after: dict[int, int] = {}  # server -> the last handle seen
        self._emptying: list[int] = []  # servers with such disks, when last looked at

    async def run(self, pool: Pool) -> None:
        """Look for such disks, and do the next step for each, until cancelled."""
        while True:
            await self._env.clock.sleep(self._limits.repair_retry_s)
            to_empty = self._to_empty()
            for server in self._emptying:
                if server not in to_empty:  # the drain was cancelled, or the disk is gone
                    self._repair.cancel_moves(server)
            self._emptying = list(to_empty)
            for server, disks in to_empty.items():
                try:
                    await self._step(pool, server, disks)
                except Failure as error:
                    text = "%s: the replicas of chunkserver %d are not known: %s"
                    log.info(text, self._env.name, server, error.message)

    def _to_empty(self) -> dict[int, list[str]]:
        """Server -> the disks that should be empty but are not."""
        modes, found = self._chunkservers.modes(), dict[int, list[str]]()
        for live in self._chunkservers.alive():
            for disk in live.disks:
                mode = modes.get((live.id, disk.path))
                drained = mode is not None and mode.mode == ServerMode.DRAINING
                leaves = drained and live.must_be_relieved(disk)
                if disk.replicas and (leaves or not disk.healthy):
                    found.setdefault(live.id, []).append(disk.path)
        return found

    async def _step(self, pool: Pool, server: int, disks: list[str]) -> None:
        live = self._chunkservers.connected(server)
        if live is None:
            return
        message = ListReplicas(self._after.get(server, 0), self._limits.drain_page)
        page: ReplicaPage = (
            await pool.call(live.address, message, timeout_s=LIST_TIMEOUT_S)
        ).message
        for replica in page.replicas:
            on_it = replica.disk in disks and replica.disk_state == DiskState.WORKS
            if on_it and not self._repair.move_away(replica.handle, (server,)):
                return
            self._after[server] = replica.handle
        if page.complete:
            self._after.pop(server, None)
