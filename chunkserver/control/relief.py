"""Takes the chunks that clients keep changing away from suspect hardware.

New chunks avoid such hardware, and reads use other replicas. But a write needs every replica. So
these chunks move to another disk of this server. If the whole server is avoided, they are named to
the leader, which finds them another one (`master.health.relief`). All other replicas stay.
"""

from collections.abc import Callable
from functools import partial

import trio

from chunkserver.control.heartbeats import Board
from chunkserver.data_path import DataPath
from chunkserver.disk.moving import ReplicaMover
from chunkserver.disk.store import Store
from chunkserver.disk_requests import DiskRequests


class Relief:
    """Connects one server's data path with its heartbeats."""

    def __init__(
        self,
        store: Store,
        data_path: DataPath,
        requests: DiskRequests,
        mover: ReplicaMover,
        nursery: trio.Nursery,
    ) -> None:
        self._store, self._data_path, self._requests = store, data_path, requests
        self._mover, self._nursery = mover, nursery
        self._is_moving = False
        self.on_looked: Callable[[], None] = lambda: None

    def look(self, board: Board) -> None:
        """Act on the latest look at the disks, and on the leader's verdict."""
        self._requests.look()
        self.on_looked()
        board.slow_peers = self._data_path.slow_peers.all()
        board.rewritten = self._data_path.rewritten.all() if board.verdict.is_avoided else ()
        if board.verdict.suspect_disks and not self._is_moving:
            self._is_moving = True
            self._nursery.start_soon(self._move)

    async def _move(self) -> None:
        handles = self._data_path.rewritten.all()
        await self._store.isolation.run(partial(self._mover.relieve, handles))
        self._is_moving = False
