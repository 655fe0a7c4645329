"""Knows which chunkservers share a machine, and enters servers into the registry.

Servers with the same `machine` in their configuration count as one place for a copy or a piece.
Unlike a zone, a machine is not used twice for lack of others. A server without that key counts as a
machine of its own, wherever it runs.

The names are in the replicated state, so that a new leader knows them for dead servers, too.
`placement`, `repair_plan`,
`resync_plan` and `master.packs` apply the rule.
"""

from collections.abc import Iterable

from master.shared import Shared
from master.state import queries
from master.state.chunks import registry
from master.state.commands import SetServer


class Machines:
    """The machines as one leadership knows them."""

    def __init__(self, shared: Shared) -> None:
        self._raft, self._tables = shared.raft, shared.tables
        self._entered: dict[int, SetServer] = {}

    def name_of(self, server: int) -> str:
        """The server's `machine`; "" if it has none."""
        entry = self._entered.get(server)
        return entry.machine if entry else registry.machine_of(self._tables, server)

    def count(self, servers: Iterable[int]) -> int:
        return len({self.name_of(server) or server for server in servers})

    def registered(self) -> int:
        """The number of all machines, dead or alive."""
        return self.count(server for server, _, _ in queries.servers(self._tables))

    async def enter(self, entry: SetServer) -> None:
        """Bring the registry up to date for a server that registers. Raises Failure."""
        server, tables = entry.server, self._tables
        self._entered[server] = entry
        stored = queries.server_entry(tables, server), registry.machine_of(tables, server)
        if stored != ((entry.address, entry.zone), entry.machine):
            await self._raft.propose(entry)

    def forget(self, server: int) -> None:
        self._entered.pop(server, None)
