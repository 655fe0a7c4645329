"""Refuses a second process that runs on a copy of a member's disk.

A copy has the member's id and nonce. If both took part, one member would vote twice, and entries
that one of them has acknowledged would be missing on the other. Processes are distinguished by the
time of their start. There are two checks:

- A master that is configured for another address than its registered one first looks there. If a
  master with its id answers, it does not start (`must_be_alone`).
- A master that has a link to a member does not take another process of that member (`Clones`).
  After a restart the old link ends within `link_timeout_s`. If it goes on bringing messages, both
  processes run. Then the later one is refused, unless it alone is at the registered address.
"""

from dataclasses import dataclass

from dfs.config import Raft
from dfs.errors import Code, Failure
from dfs.messages.cluster import Refusal
from dfs.net.rpc import Connection, Endpoint, meet
from dfs.runtime import Clock
from master.raft.formats import Message
from master.raft.links import Link, Links


def reason(id: int, refused: str, running: str) -> str:
    """Return why the process at the address `refused` may not take part."""
    return (
        f"master {id} runs already at {running}, so the one at {refused} is a clone: stop it. To "
        "add a master, give it a new id and an empty data_dir (docs/operate/operations.md)"
    )


async def must_be_alone(endpoint: Endpoint, registered: str, limits: Raft) -> None:
    """Raise Failure CONFIG if another process with this master's id is at that address."""
    me = endpoint.identity
    with endpoint.env.clock.move_on_after(limits.link_timeout_s):
        try:
            found = await meet(endpoint, registered)
        except Failure:
            return  # this master has moved
        if (found.role, found.id) == (me.role, me.id) and found.address != me.address:
            raise Failure(Code.CONFIG, reason(me.id, me.address, registered))


@dataclass(frozen=True, slots=True)
class _Rival:
    link: Link  # that it would replace
    started_ns: int
    since: float  # monotonic time of its first hello


class Clones:
    """The processes that wait for a member's present link to end."""

    def __init__(self, clock: Clock, limits: Raft) -> None:
        self._clock, self._limits = clock, limits
        self._rivals: dict[int, _Rival] = {}

    @staticmethod
    def is_rival(link: Link, hello: Message) -> bool:
        """Whether the hello is from another process than that link."""
        return not link.connection.closed.is_set() and link.started_ns != hello["started_ns"]

    def refuse_one(
        self, links: Links, link: Link, connection: Connection, hello: Message
    ) -> Refusal | None:
        """Handle the hello of a rival. If both processes run, refuse one, and return why."""
        if not self.both_run(link, hello):
            links.postpone(connection)
            return None
        stays, goes = (link.connection, link.address), (connection, hello["address"])
        if stays[1] != goes[1] == links.address(link.peer):
            stays, goes = goes, stays
        here, there = (f"{said} (seen as {seen.address})" for seen, said in (goes, stays))
        why = reason(link.peer, here, there)
        links.send_over(goes[0], {"type": "refused", "reason": why})
        return Refusal("master", link.peer, goes[1], why)

    def both_run(self, link: Link, hello: Message) -> bool:
        """Note a rival's hello. Returns whether the link has brought messages long after its first.

        Messages that were sent before a restart may arrive for a while.
        """
        rival = self._rivals.get(link.peer)
        if rival is None or rival.link is not link or rival.started_ns != hello["started_ns"]:
            rival = _Rival(link, hello["started_ns"], self._clock.monotonic())
            self._rivals[link.peer] = rival
        return link.heard_at > rival.since + self._limits.link_timeout_s
