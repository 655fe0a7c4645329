"""What clients believe agrees, as they see it themselves, whoever leads.

While a row is changed, by its owner or by the leader, or a file is written, no other client
answers from it or takes its lease for valid. And once a session is fenced off, nothing that it sent
reaches a replica any more.
"""

from collections.abc import Awaitable, Callable, Collection
from functools import partial

from chunkserver.writes.fence import Fence
from dfs.client.masters.sessions import Sessions
from dfs.client.rows.leases import Leases
from dfs.net.rpc import Connection
from master.chunks.servers import Chunkservers
from master.leases.gate import Gate, Sender, _Change
from tests.simulation.stage import Stage
from tests.simulation.taps import Taps


class LeaseMonitor:
    """Looks into all clients at every change that one of them makes."""

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self._clients: dict[str, Leases] = {}  # by node, those of its newest life
        self._fenced: dict[int, None] = {}  # sessions

    def attach(self, taps: Taps) -> None:
        taps.around(Leases, "__init__", self._begin)
        taps.around(Leases, "changed", self._changed)
        taps.around(Sessions, "end", self._end)
        taps.around(Gate, "_submit", self._into_the_log)
        taps.around(Gate, "_over", self._applied)
        taps.around(Chunkservers, "fence", self._fence)
        taps.around(Fence, "enter", self._enter)

    async def finish(self) -> None:
        """All has been seen while it happened."""

    def _begin(
        self, original: Callable[..., None], leases: Leases, *arguments: object, **named: object
    ) -> None:
        original(leases, *arguments, **named)
        self._clients[leases._env.name] = leases
        leases.writes.begin = partial(self._begin_write, leases.writes.begin, leases)

    async def _end(
        self, original: Callable[..., Awaitable[None]], sessions: Sessions, **options
    ) -> None:
        """Nobody asks this client anything any more."""
        self._clients.pop(sessions._env.name, None)
        await original(sessions, **options)

    def _changed(
        self, original: Callable[..., None], leases: Leases, inodes: Collection[int]
    ) -> None:
        self._stage.reach["saw.own_change"] += 1
        self._nobody_believes(inodes, leases.session.number)
        original(leases, inodes)

    def _begin_write(self, original, leases, inode):
        has_begun = original(inode)
        if has_begun:
            self._nobody_believes((inode,), leases.session.number)
        return has_begun

    def _into_the_log(
        self, original: Callable[..., object], gate: Gate, sender: Sender, free: list[_Change]
    ) -> object:
        self._stage.reach["saw.leaders_change"] += 1
        if gate._raft.may_read():  # else it may not lead any more: then this is never committed
            for change in free:
                self._nobody_believes(change.touched, sender.session)
        return original(gate, sender, free)

    def _applied(
        self,
        original: Callable[..., None],
        gate: Gate,
        session: int,
        changes: list[_Change],
        expected: list[int],
    ) -> None:
        if gate._raft.may_read():  # else another leader may have told of it already
            for change in changes:
                self._nobody_believes(change.touched, session)
        original(gate, session, changes, expected)

    def _nobody_believes(self, inodes: Collection[int], but: int) -> None:
        """But for the session that changes them."""
        for name, leases in self._clients.items():
            if (
                leases.session.number == but
                or not self._stage.world.is_alive(name)
                or not leases.valid()
            ):
                continue
            for inode in inodes:
                if leases.held.knows_row(inode) or leases.held.has_lease(inode):
                    text = f"inode {inode} is changed by session {but:x}, and {name} believes in it"
                    self._stage.broken("leases.exclusive", text)

    async def _fence(
        self, original: Callable[..., Awaitable[None]], servers: Chunkservers, session: int
    ) -> None:
        await original(servers, session)
        self._fenced[session] = None

    def _enter(
        self, original: Callable[..., None], fence: Fence, session: int, connection: Connection
    ) -> None:
        original(fence, session, connection)
        if session in self._fenced:
            text = f"{fence._env.name} takes a packet of session {session:x}, which is over"
            self._stage.broken("leases.fence", text)
