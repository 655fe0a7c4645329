"""Keeps one connection to each of the other masters.

A master is dialled at its registered address, and then at its address in this master's
configuration. So if all masters have new addresses, they find each other without a leader. A master
is identified by its id and its disk, not by its address.

The master with the higher id dials the one with the lower id. The lower one dials, too, but waits
three times as long, because the higher one may not know it (if it was away while members changed).
If there are two connections, the one with the later hello is kept and the other is closed,
unless they lead to different processes (`duplicate_members`).

A connection becomes a link when the node has accepted its hello. A link that receives nothing for
`link_timeout_s` is closed, so that messages do not wait for a silent peer for ever.
`master.raft.node` decides what is sent, and handles what is received.
"""

import logging
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field

import trio

from dfs.config import Master, Raft
from dfs.errors import Code, Failure
from dfs.messages.cluster import RaftMessage
from dfs.net.rpc import Connection, Endpoint, Handlers, connect
from dfs.rules.levels import Release
from dfs.runtime import Env
from master.raft import formats
from master.raft.formats import Message

log = logging.getLogger(__name__)

_ALIVE_PER_TIMEOUT = 3  # messages per timeout that keep a link alive
_IN_PLACE_S = 0.002  # the calling task does not read its own connection meanwhile
_MISSED_S = 10.0  # time without a majority until the missing masters are logged
_MISSED_AGAIN_S = 60.0
_MISSING = (
    "%s: no leader can be elected, since this master has no connection to most others: %s. Start "
    "them. If masters have new addresses, change `masters` in the configuration of this one, then "
    "restart it or send it SIGHUP (docs/operate/operations.md, New addresses)"
)


@dataclass(eq=False)
class Link:
    """A connection whose hello was accepted."""

    peer: int
    connection: Connection
    nonce: bytes
    address: str  # the address that the master reports; "" from older ones
    heard_at: float  # monotonic
    release: Release
    started_ns: int = 0  # when that process began; 0 from older ones


@dataclass
class Links:
    """All links of one master. `on_down(peer)` is called when a link has ended."""

    env: Env
    endpoint: Endpoint
    config: Master
    handlers: Handlers
    hello: Callable[[], Message]
    alive: Callable[[], Message]
    on_down: Callable[[int], None]
    _links: dict[int, Link] = field(default_factory=dict)
    _wanted: dict[int, str] = field(default_factory=dict)
    _problems: dict[int, str] = field(default_factory=dict)  # errors of the last attempt to connect
    # set by the hello, or the end
    _greeted: dict[Connection, trio.Event] = field(default_factory=dict)
    _nursery: trio.Nursery | None = None

    @property
    def limits(self) -> Raft:
        return self.config.raft

    @property
    def me(self) -> int:
        return self.endpoint.identity.id

    def start(self, nursery: trio.Nursery) -> None:
        """Start the tasks that keep the links."""
        self._nursery = nursery
        nursery.start_soon(self._log_missing)
        for peer in self._wanted:
            nursery.start_soon(self._keep, peer)

    def want(self, addresses: Mapping[int, str]) -> None:
        """Keep links to these masters only."""
        wanted = {peer: a for peer, a in sorted(addresses.items()) if peer != self.me}
        fresh = [peer for peer in wanted if peer not in self._wanted]
        self._wanted = wanted
        for peer in fresh:
            if self._nursery is not None:
                self._nursery.start_soon(self._keep, peer)

    # -- messages

    def send(self, peer: int, message: Message) -> bool:
        """Send if there is a link that is not congested. Returns whether it took the message."""
        link = self._links.get(peer)
        return link is not None and self.send_over(link.connection, message)

    def send_over(self, connection: Connection, message: Message) -> bool:
        payload = formats.encode_message(message)
        return connection.notify(RaftMessage(self.me), [payload])

    def broadcast(self, message: Message) -> None:
        for peer in sorted(self._links):
            self.send(peer, message)

    def receive_in_place(self, peers: Iterable[int]) -> None:
        """Handle the next message of each in the calling task, as long as that is possible."""
        for peer in peers:
            link = self._links.get(peer)
            if link is None or not link.connection.receive_notice_in_place(_IN_PLACE_S):
                return

    def is_link(self, connection: Connection) -> bool:
        link = self._links.get(connection.peer.id)
        return link is not None and link.connection is connection

    def heard(self, connection: Connection) -> bool:
        """Record that something was received. Returns whether the connection is a link."""
        link = self._links.get(connection.peer.id)
        if link is None or link.connection is not connection:
            return False
        link.heard_at = self.env.clock.monotonic()
        return True

    # -- links

    def up(self) -> list[int]:
        return sorted(self._links)

    def get(self, peer: int) -> Link | None:
        return self._links.get(peer)

    def address(self, peer: int) -> str:
        """The registered address of that master; "" if unknown."""
        return self._wanted.get(peer, "")

    def greet(self, connection: Connection) -> None:
        """Send this master's hello, once per connection."""
        if connection not in self._greeted:
            self._greeted[connection] = trio.Event()
            self.send_over(connection, self.hello())

    def greet_again(self, connection: Connection) -> None:
        """Send the current hello if the connection has carried an earlier one."""
        if connection in self._greeted:
            self.send_over(connection, self.hello())

    def accept(
        self,
        connection: Connection,
        nonce: bytes,
        release: Release,
        address: str,
        started_ns: int = 0,
    ) -> None:
        """The peer's hello was accepted: from now on this connection is the link to it."""
        assert self._nursery is not None
        self.greet(connection)
        self._greeted[connection].set()
        peer = connection.peer.id
        known = self._links.get(peer)
        if known is not None and known.connection is connection:
            return
        now = self.env.clock.monotonic()
        link = self._links[peer] = Link(peer, connection, nonce, address, now, release, started_ns)
        if known is not None:
            known.connection.close()
        self._nursery.start_soon(self._watch, link)

    def postpone(self, connection: Connection) -> None:
        """The peer's hello was neither accepted nor refused. It will dial again."""
        self._end_handshake(connection)
        connection.close()

    async def _watch(self, link: Link) -> None:
        """Send keepalives until the link ends, and close it if the peer is silent."""
        clock, pause_s = self.env.clock, self.limits.link_timeout_s / _ALIVE_PER_TIMEOUT
        while not await clock.wait(link.connection.closed, clock.about(pause_s)):
            self.send_over(link.connection, self.alive())
            if clock.monotonic() - link.heard_at > self.limits.link_timeout_s:
                log.warning("%s: master %d has gone silent", self.env.name, link.peer)
                link.connection.close()
        self._end_handshake(link.connection)
        if self._links.get(link.peer) is link:
            del self._links[link.peer]
            self.on_down(link.peer)

    def _end_handshake(self, connection: Connection) -> None:
        event = self._greeted.pop(connection, None)
        if event is not None:
            event.set()

    async def _log_missing(self) -> None:
        """Log why no leader can be elected, and what to do."""
        clock, whole_s = self.env.clock, 0.0
        while True:
            await clock.sleep(_MISSED_S / 2)
            missing = [peer for peer in self._wanted if peer not in self._links]
            if 2 * len(missing) <= len(self._wanted):
                whole_s = clock.monotonic()
            elif clock.monotonic() - whole_s >= _MISSED_S:
                whole_s = clock.monotonic() + _MISSED_AGAIN_S - _MISSED_S
                log.info(_MISSING, self.env.name, self._about(missing))

    def _about(self, missing: list[int]) -> str:
        return "; ".join(f"master {p}: {self._problems.get(p, 'not tried yet')}" for p in missing)

    async def _keep(self, peer: int) -> None:
        """Connect to that master whenever there is no link to it."""
        pause_s = self.limits.redial_s * (1 if peer < self.me else 3)
        while peer in self._wanted:
            link = self._links.get(peer)
            if link is not None:
                await link.connection.closed.wait()
            elif peer < self.me:
                await self._dial(peer)
            await self.env.clock.sleep(pause_s * self.env.random.uniform(0.75, 1.25))
            if peer > self.me and peer in self._wanted and peer not in self._links:
                await self._dial(peer)

    async def _dial(self, peer: int) -> None:
        """Try that master's possible addresses until there is a link."""
        problems: list[Failure] = []
        for address in dict.fromkeys((self._wanted[peer], self.config.masters.get(str(peer), ""))):
            if not address or peer in self._links:
                continue
            try:
                await self._dial_at(peer, address)
            except Failure as failure:
                problems.append(failure)
        self._problems[peer] = "; ".join(failure.message for failure in problems)
        if peer not in self._links:
            await self._after_failed_dial(peer, [failure.code for failure in problems])

    async def _after_failed_dial(self, peer: int, codes: list[Code]) -> None:
        """Log the errors. After some of them an operator has to act first, so wait longer."""
        for_operators = Code.UNAUTHENTICATED in codes or Code.CONFIG in codes
        level = logging.ERROR if for_operators else logging.DEBUG
        log.log(level, "%s: no link to master %d: %s", self.env.name, peer, self._problems[peer])
        if Code.UNAUTHENTICATED in codes:
            await self.env.clock.sleep(self.limits.redial_refused_s)

    async def _dial_at(self, peer: int, address: str) -> None:
        """Connect to that address. Raises Failure, CONFIG if another node answers there."""
        assert self._nursery is not None
        connection = await connect(self.endpoint, address, self._nursery, self.handlers)
        if connection.peer.role != "master" or connection.peer.id != peer:
            connection.close()
            raise Failure(Code.CONFIG, f"{connection.peer} is at {address}")
        self.greet(connection)
        handshake_over = self._greeted[connection]
        if not await self.env.clock.wait(handshake_over, self.endpoint.limits.handshake_timeout_s):
            connection.close()
        link = self._links.get(peer)
        if link is None or link.connection is not connection:
            self._greeted.pop(connection, None)
            connection.close()
