"""100 servers whose chunks the real rules place, repair and rebalance, without a cluster."""

import random
from dataclasses import replace

from dfs.layout import CHUNK_BYTES
from dfs.rules.chunk.redundancy import Redundancy
from master.chunks import copysets
from master.chunks.fleet import ServerView
from master.chunks.repair_plan import Copy, Needs, find_shifts, plan, shift_for

SERVERS, MACHINES, COPIES, BAND = 100, 10, 3, 0.05


def view(id: int, size_bytes: int = 1 << 40, **fields) -> ServerView:
    """A sound, empty server."""
    machine = f"m{id % MACHINES}"
    states = {"alive": True, "ready": True, "lost": False, "draining": False, "excused": False}
    sound = ServerView(id, machine, takes=True, machine=machine, **states)
    return replace(sound, **{"total_bytes": size_bytes, "free_bytes": size_bytes, **fields})


def needs(*servers: int) -> Needs:
    return Needs(Redundancy(COPIES), servers, CHUNK_BYTES)


class AgingCluster:
    """Its disks are half full."""

    def __init__(self, chunks: int) -> None:
        self._random = random.Random(1)
        self._size_bytes = 2 * chunks * COPIES * CHUNK_BYTES // SERVERS
        self.fleet = {id: view(id, self._size_bytes) for id in range(1, SERVERS + 1)}
        self.chunks: list[list[int]] = [[] for _ in range(chunks)]
        for chunk in self.chunks:
            for server in copysets.draw(list(self.fleet.values()), COPIES, SERVERS, self._random):
                self._add(chunk, server.id)

    def sets(self) -> set[frozenset[int]]:
        return set(map(frozenset, self.chunks))

    def replace_a_server(self) -> int:
        """Repair its chunks, and fill a new one on its machine. Returns the new id."""
        dead = self._random.choice(list(self.fleet))
        self.fleet[dead] = view(dead, alive=False, ready=False, lost=True, takes=False)
        for chunk in self.chunks:
            if dead in chunk:
                self._repair(chunk)
        del self.fleet[dead]
        self.fleet[dead + SERVERS] = view(dead + SERVERS, self._size_bytes)
        self._rebalance()
        return dead + SERVERS

    def _rebalance(self) -> None:
        """One walk through the chunks."""
        shifts = find_shifts(self.fleet, CHUNK_BYTES, BAND)
        for chunk in self.chunks:
            if shifts and (move := shift_for(shifts[0], needs(*chunk), self.fleet, BAND)):
                self._add(chunk, move.target)
                self._repair(chunk)
                shifts = find_shifts(self.fleet, CHUNK_BYTES, BAND)

    def _repair(self, chunk: list[int]) -> None:
        while step := plan(needs(*chunk), self.fleet, copies_per_server=2):
            if isinstance(step, Copy):
                self._add(chunk, step.target)
                continue
            for server in step.servers:
                chunk.remove(server)
                self._use(server, -CHUNK_BYTES)

    def _add(self, chunk: list[int], server: int) -> None:
        chunk.append(server)
        self._use(server, CHUNK_BYTES)

    def _use(self, server: int, size_bytes: int) -> None:
        before = self.fleet[server]
        self.fleet[server] = replace(before, free_bytes=before.free_bytes - size_bytes)
