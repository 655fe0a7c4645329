"""Tests which masters can be reached at their registered addresses.

`docs/internals/raft.md`, "Who may lead", describes why.

While there is a link to another master, this module regularly makes a new connection to that
master's address, as a client would. It combines the results with those that the other masters
report. `master.raft.node` and `transport` act on them.

A failed test counts only if that master sends a message afterwards; otherwise it may be down or
stopping. Then the address that the master itself reports is tested: it may have a new address,
which the leader registers. A master that reports no results counts as being
able to connect to all others.
"""

import logging
import math
from collections.abc import Callable, Collection, Mapping

import trio

from dfs.config import WILDCARD_HOSTS, Master
from dfs.errors import Failure
from dfs.net.rpc import Endpoint, meet
from dfs.runtime import Env
from master.raft.formats import Message
from master.raft.links import Link, Links

log = logging.getLogger(__name__)

# A master that could be reached is tested again after so many times `reach_s`. A test costs both
# masters a connection with its handshake, which is much of what an idle master does.
RARER = 3


def own_address(config: Master) -> str:
    """The address of this master according to its configuration; "" for a wildcard."""
    registered = config.masters.get(str(config.id), config.listen)
    host = registered.rpartition(":")[0]
    if config.advertise or host in WILDCARD_HOSTS:
        return config.advertise
    return config.listen if config.listen.rpartition(":")[0] == host else registered


class Reachability:
    """What one master knows.

    `on_change` is called when a test has another result than the last one.
    """

    def __init__(
        self,
        env: Env,
        endpoint: Endpoint,
        config: Master,
        links: Links,
        on_change: Callable[[], None],
    ) -> None:
        self._env, self._endpoint, self._limits = env, endpoint, config.raft
        self.own_address = own_address(config)
        self._links, self._on_change = links, on_change
        self._tested: dict[int, Link] = {}  # the link during which a master is tested
        self._problems: dict[int, str] = {}  # errors of the last test; "" if it succeeded
        self._last_met: dict[int, float] = {}  # monotonic time of the last successful test
        self._moved: dict[int, str] = {}  # by master: a new address at which it was reached
        self._reported: dict[
            int, Collection[int]
        ] = {}  # by other master: those that it cannot reach
        self._reported_moved: dict[int, dict[int, str]] = {}  # the same for `_moved`

    # -- results

    def problem(self, id: int) -> str | None:
        """Why this master cannot connect to that one; "" if it can, None before the first test."""
        return self._problems.get(id)

    def just_met(self, id: int) -> bool:
        """Whether a test has succeeded recently. A test that takes longer may be about to fail."""
        age_s = self._env.clock.monotonic() - self._last_met.get(id, -math.inf)
        return age_s < 1.5 * RARER * self._limits.reach_s

    def unreached(self) -> list[int]:
        """The masters to which this one cannot connect, though they are up."""
        return sorted(id for id, problem in self._problems.items() if problem)

    def alive_message(self) -> Message:
        """Return the message for the other masters: see "alive" in `formats`."""
        moved = [[id, address] for id, address in sorted(self._moved.items())]
        alive_message = {"unreached": self.unreached(), "moved": moved}
        return {"type": "alive", "wall_ns": self._env.clock.wall_ns(), **alive_message}

    def new_addresses(self, members: Mapping[int, str]) -> dict[int, str]:
        """Return the new addresses of members that most others can reach only there.

        `members`: the registered addresses.
        """
        if list(members) == [self._links.me]:  # no other master can test it
            found = {self._links.me: self.own_address}
        else:
            found = {id: self._met_at(id) for id in members if self._is_hidden(id, members)}
        return {id: address for id, address in found.items() if address not in ("", members[id])}

    def out_of_reach(self, id: int, members: Collection[int]) -> bool:
        """Whether that master is up, but no majority, including itself, can connect to it.

        A master that can be reached at a new address does not count: any leader registers that.
        """
        return self._is_hidden(id, members) and not self._met_at(id)

    def _is_hidden(self, id: int, members: Collection[int]) -> bool:
        """The same for its registered address only."""
        others = [peer for peer in members if peer != id and self._is_up(peer)]
        in_vain = sum(id in self._unreached_by(peer) for peer in others)
        return in_vain > 0 and 2 * (1 + len(others) - in_vain) <= len(members)

    def _met_at(self, id: int) -> str:
        """The address at which a master has reached that one, if it is not the registered one."""
        reported = (places.get(id, "") for places in (self._moved, *self._reported_moved.values()))
        return next(filter(None, reported), "")

    def _is_up(self, id: int) -> bool:
        return id == self._links.me or self._links.get(id) is not None

    def _unreached_by(self, id: int) -> Collection[int]:
        return self.unreached() if id == self._links.me else self._reported.get(id, ())

    # -- events

    def reported(self, peer: int, alive: Message) -> None:
        """Store the results that another master has sent."""
        self._reported[peer], self._reported_moved[peer] = alive["unreached"], dict(alive["moved"])

    def lost(self, peer: int) -> None:
        """The link to that master has ended."""
        self._problems.pop(peer, None)
        self._last_met.pop(peer, None)
        self._moved.pop(peer, None)
        self._reported.pop(peer, None)
        self._reported_moved.pop(peer, None)

    def begin(self, peer: int, nursery: trio.Nursery) -> None:
        """Start to test a master to which there is a new link.

        Old results are dropped, since the master may have restarted with another configuration.
        """
        link = self._links.get(peer)
        if link is not None and self._tested.get(peer) is not link:
            self._tested[peer] = link
            self.lost(peer)
            nursery.start_soon(self._test, link)

    async def _test(self, link: Link) -> None:
        clock, random = self._env.clock, self._env.random
        while self._links.get(link.peer) is link:
            address = self._links.address(link.peer)
            if address:
                problem = await self.problem_at(link.peer, address)
                if not problem or await self._lives(link):
                    moved = bool(problem) and await self._has_moved(link, address)
                    self._judge(link, address, problem, moved=moved)
            times = 1 if self._problems.get(link.peer) else RARER
            pause_s = times * self._limits.reach_s * random.uniform(0.75, 1)
            await clock.wait(link.connection.closed, pause_s)
        if self._tested.get(link.peer) is link:
            del self._tested[link.peer]

    async def problem_at(self, peer: int, address: str) -> str:
        """Connect to that address once. Returns why that master was not reached there, or ""."""
        with self._env.clock.move_on_after(self._limits.link_timeout_s):
            try:
                found = await meet(self._endpoint, address)
            except Failure as failure:
                return failure.message
            if (found.role, found.id) != ("master", peer):
                return f"{found} answers at {address}"
            return ""
        return f"{address} does not answer"

    async def _has_moved(self, link: Link, registered: str) -> bool:
        """Whether that master can be reached at the unregistered address that it reports."""
        said = link.address
        return said not in ("", registered) and not await self.problem_at(link.peer, said)

    async def _lives(self, link: Link) -> bool:
        """Whether the link brings a new message within the time in which one is expected."""
        clock = self._env.clock
        asked = clock.monotonic()
        while clock.monotonic() - asked < self._limits.link_timeout_s / 2:
            if await clock.wait(link.connection.closed, self._limits.heartbeat_s):
                return False
            if link.heard_at > asked:
                return True
        return False

    def _judge(self, link: Link, address: str, problem: str, *, moved: bool) -> None:
        if self._links.get(link.peer) is not link:
            return
        before, had_moved = self._problems.get(link.peer), self._moved.pop(link.peer, "")
        self._problems[link.peer] = problem
        if moved:
            self._moved[link.peer] = link.address
        if not problem:
            self._last_met[link.peer] = self._env.clock.monotonic()
        if problem and not before:
            text = "%s: master %d is up, but cannot be reached where it is registered: %s"
            log.warning(text, self._env.name, link.peer, problem)
        elif before and not problem:
            log.info("%s: master %d can be reached at %s", self._env.name, link.peer, address)
        if bool(problem) != bool(before) or moved != bool(had_moved):
            self._on_change()
