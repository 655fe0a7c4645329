"""What a master still sends and hears while its Raft loop waits for a long flush.

A busy disk must not start an election. So for a limited time a leader goes on sending heartbeats,
and a follower returns their time stamps, which renews the lease. These messages say nothing about
the log. A follower's promise not to vote is not stored, so it needs no disk (`election`).

A hung disk must not keep anybody. After `patience_s` the master falls silent, and the others elect
a leader. If this one led, its leadership ends with the first message of the new leader, although
`Core` learns of the new term only after the flush.

Invariant: nothing here changes the log, the term or the vote.
"""

from collections.abc import Callable
from typing import NoReturn

from dfs.config import Raft
from dfs.runtime import Env
from dfs.runtime.broadcast import Broadcast
from master.raft.core import Core
from master.raft.formats import Message
from master.store import Store

CHECKS_PER_HEARTBEAT = 2


class LongFlushes:
    """Of one Raft node. `patience_s`: a flush that takes longer counts as hung."""

    def __init__(self, env: Env, limits: Raft, store: Store) -> None:
        self._env = env
        self._store = store
        self._check_s = limits.heartbeat_s / CHECKS_PER_HEARTBEAT
        self._begun = Broadcast()
        self._later_term = 0
        self._later_leader = 0
        self.patience_s = limits.election_timeout_max_s
        store.on_threaded_flush = self._begun.notify_all

    def is_busy(self) -> bool:
        """Whether a flush delays the loop's messages, and does not count as hung yet."""
        return self._check_s < self._store.stalled_s(self._env) < self.patience_s

    def successor(self, core: Core) -> int:
        """The leader of a term that `core` does not know yet; 0 if there is none."""
        return self._later_leader if self._later_term > core.raftCurrentTerm else 0

    async def run(self, present_core: Callable[[], Core | None]) -> NoReturn:
        """Send the leader's heartbeats during flushes."""
        while True:
            if not self._store.stalled_s(self._env):
                await self._begun.wait()
            await self._env.clock.sleep(self._check_s)
            core = present_core()
            if core is not None and core.is_leader() and self.is_busy():
                core.transport.send_bare_heartbeats()

    def preview(self, core: Core, peer: int, message: Message) -> None:
        """Look at a message that was queued for the loop."""
        kind = message["type"]
        if kind == "append_entries" and message["term"] > core.raftCurrentTerm:
            self._note_successor(core, peer, message["term"])
        elif kind in ("append_entries", "next_node_idx") and self.is_busy():
            core.transport.renew_lease(peer, message)

    def _note_successor(self, core: Core, peer: int, term: int) -> None:
        if term <= self._later_term or not self._store.stalled_s(self._env):
            return
        has_led = core.is_leader() and not self.successor(core)
        self._later_term = term
        self._later_leader = peer
        if has_led:
            core.host.leadership_changed(False)
