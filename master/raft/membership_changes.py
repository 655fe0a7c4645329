"""Adds, removes and moves masters, and transfers leadership, at an operator's request.

Members change one at a time (H8). Each change first waits for what it needs: a link to the new
master that has caught up, or a successor with the whole log. Then the node's loop carries it out
between two flushes. Every request may be repeated, since its answer can be lost with a leader.

During a transfer of leadership, proposals stay in the queue. The successor's election does not wait
for the lease to expire, so the leader gives up the lease for the rest of the term before it
notifies the successor. If the successor does not take over, the leader's term ends anyway. A leader
to which most others cannot connect begins a transfer by itself (`reachability`, "Who may lead" in
docs/internals/raft.md).
"""

from __future__ import annotations

import logging
import math
from functools import partial
from typing import TYPE_CHECKING

from dfs.config import Raft
from dfs.errors import Code, Failure
from dfs.messages.cluster import CATCHING_UP
from dfs.runtime import Env
from master.raft import formats, membership
from master.raft.core import Core
from master.raft.formats import Member
from master.raft.learners import Learners
from master.raft.links import Links
from master.raft.proposals import Waiter
from master.raft.reachability import Reachability
from master.raft.succession import check_majority_without, successor, successors
from master.store import Store

if TYPE_CHECKING:
    from master.raft.node import RaftNode

log = logging.getLogger(__name__)

NEARLY = 100  # a new member that lacks at most so many entries delays nobody
_FLUSHES_AWAITED = 2  # of its own, before a leader sees the last acknowledgement of its successor


class MembershipChanges:
    """The changes of one node's group. `RaftNode` has the methods that carry them out."""

    def __init__(
        self,
        env: Env,
        node: RaftNode,
        store: Store,
        links: Links,
        reach: Reachability,
        learners: Learners,
    ) -> None:
        self._env, self._node, self._store = env, node, store
        self._links, self._reach, self._learners = links, reach, learners
        self._limits: Raft = node.limits
        self._hidden_since = math.inf  # monotonic: since when clients cannot find this master

    # -- members

    async def add_master(self, id: int, address: str) -> None:
        """Make a running master with an empty disk a member, or give a member a new address.

        A new member must have caught up first, because later commits may need it. Raises Failure:
        NOT_LEADER, CONFIG when the id was ever used, UNAVAILABLE when it does not answer, another
        change is in progress, or (`detail` is CATCHING_UP) it needs more time. It goes on catching
        up if the request is repeated within LEARNER_S.
        """
        node, core = self._node, self._node.serving_core()
        if node.members().get(id) == address:  # a repeated request: the first answer was lost
            await self._end_of_change(core)
            if node.members().get(id) == address:
                return
            raise node.not_leader()  # the change was undone
        if id in node.members():
            await self._move(id, address)
            return
        core.membership.check_change(formats.ADD, Member(id, address, b""))
        self._learners.add(id, address)
        patience_s = self._limits.link_timeout_s / 2  # callers wait at most 2 s
        if not await self._node.until(lambda: self._reach.problem(id) == "", patience_s):
            why = self._reach.problem(id) or self._node.refused.get(id) or "it does not answer"
            raise Failure(Code.UNAVAILABLE, f"master {id} at {address}: {why}")
        await self._node.request(partial(core.add_learner, id))
        if not await self._node.until(partial(core.has_caught_up, id, NEARLY), patience_s):
            text = f"master {id} is still fetching the state; it is added once it has caught up"
            raise Failure(Code.UNAVAILABLE, text, detail=CATCHING_UP)
        link = self._links.get(id)
        if link is None:
            raise Failure(Code.UNAVAILABLE, f"master {id} at {address} has gone silent")
        await self._change(formats.ADD, Member(id, address, link.nonce))
        self._learners.remove(id)  # another request may have added it at the same time

    async def _move(self, id: int, address: str) -> None:
        is_up = self._node.is_up(id)
        problem = await self._reach.problem_at(id, address) if is_up else "it is not up"
        if problem:
            raise Failure(Code.UNAVAILABLE, f"master {id} at {address}: {problem}")
        await self._change(formats.MOVE, Member(id, address, b""))

    async def _end_of_change(self, core: Core) -> None:
        """Wait until no change of the members is in progress. Raises Failure UNAVAILABLE."""
        patience_s = self._limits.link_timeout_s / 2
        if not await self._node.until(lambda: not core.change_pending(), patience_s):
            raise Failure(Code.UNAVAILABLE, "the change is not committed yet")

    async def remove_master(self, id: int) -> None:
        """Remove a member. A leader that has to remove itself first transfers leadership.

        Raises Failure: NOT_LEADER (also after the transfer: repeat the request there), CONFIG when
        there is no such member, it is the last or too few of the others are up, UNAVAILABLE when
        another change is in progress.
        """
        node, core = self._node, self._node.serving_core()
        member = Member(id, "", b"", False)
        if id in core.membership.known and id not in node.members():  # a repeated request, as above
            await self._end_of_change(core)
            if id not in node.members():
                return
            raise node.not_leader()
        core.membership.check_change(formats.REMOVE, member)
        check_majority_without(id, node.members(), node.is_up)
        if id == node.id:
            await self.transfer(0)
            await node.until(lambda: node.leader_id() != 0, self._limits.election_timeout_max_s)
            raise node.not_leader()
        await self._change(formats.REMOVE, member)
        self._links.send(id, {"type": "removed"})

    async def _change(self, verb: str, member: Member) -> None:
        waiter = Waiter()
        await self._node.request(partial(self._begin_change, verb, member, waiter))
        await waiter.wait()

    def _begin_change(self, verb: str, member: Member, waiter: Waiter) -> None:
        core = self._node.serving_core()
        core.membership.check_change(verb, member)
        index = core.begin_change(verb, member)
        if index is None:
            raise Failure(Code.UNAVAILABLE, "another change of membership is in progress")
        self._node.proposals.expect(index, core.raftCurrentTerm, [waiter])
        core.replicate()

    def drop_overdue_learners(self, core: Core) -> None:
        for id in self._learners.overdue():
            self._learners.remove(id)
            core.remove_learner(id)

    def close_wrong_disk_links(self, core: Core) -> None:
        """Close older links to masters whose disk is not the one in the log.

        The next hello is refused. Until then no vote of an emptied disk counts.
        """
        for peer in self._links.up():
            link = self._links.get(peer)
            if link and membership.refusal(core.membership.known, peer, link.nonce) is not None:
                link.connection.close()

    # -- leadership

    async def transfer(self, id: int) -> None:
        """Transfer leadership to that master (0: the one with the most entries).

        Raises Failure: NOT_LEADER, UNAVAILABLE when it is impossible now, CONFIG when the master is
        no member or others cannot connect to it.
        """
        core, patience_s = self._node.serving_core(), self._limits.election_timeout_max_s
        if id and not core.membership.is_member(id):
            raise Failure(Code.CONFIG, f"no master has the id {id}")
        if id == self._node.id:
            return  # perhaps a repeated request, whose answer was lost with the old leader
        if id and self._node.is_up(id):
            await self._check_reach(id, patience_s)
        target = successor(core, self._links, self._reach, id)
        self._node.handing_over = True
        try:
            catch_up_s = patience_s + _FLUSHES_AWAITED * self._store.recent_flush_s
            if not await self._node.until(partial(self._has_all, core, target), catch_up_s):
                raise Failure(Code.UNAVAILABLE, f"master {target} lags behind")
            await self._node.request(partial(self._hand_over, core, target))
            if not await self._node.until(lambda: not self._node.is_leader(), patience_s):
                await self._node.request(core.step_down)
                raise Failure(Code.UNAVAILABLE, f"master {target} did not take over")
        finally:
            self._node.handing_over = False

    async def _check_reach(self, id: int, patience_s: float) -> None:
        """Raise Failure unless clients can connect to that master, which is up."""
        if not await self._node.until(lambda: self._reach.problem(id) is not None, patience_s):
            text = f"master {id} has been up for a moment only, or does not take connections"
            raise Failure(Code.UNAVAILABLE, text)
        problem = self._reach.problem(id)  # the others may not have finished their tests yet
        if problem or self._node.out_of_reach(id):
            why = problem or "the other masters cannot connect to it"
            text = f"master {id} cannot lead, since clients would not find it: {why}"
            raise Failure(Code.CONFIG, text)

    def transfer_if_unreachable(self) -> None:
        """Transfer leadership if clients can find another master with the log, but not this one.

        Without such a master this one goes on leading, which is no worse for anybody.
        """
        if not self._node.out_of_reach(self._node.id):
            self._hidden_since = math.inf
            return
        now = self._env.clock.monotonic()
        self._hidden_since = min(self._hidden_since, now)
        if not self._node.serves() or self._node.nursery is None:
            return
        core = self._node.serving_core()
        # If all masters lose their connections together, their tests still end at different times.
        all_tested = now - self._hidden_since > self._limits.link_timeout_s
        if any(
            core.has_caught_up(peer, NEARLY) and (all_tested or self._reach.just_met(peer))
            for peer in successors(core, self._links, self._reach)
        ):
            text = "%s: other masters cannot connect to this one at %s: it hands over"
            log.warning(text, self._env.name, self._node.leader_address())
            self._node.nursery.start_soon(self._try_transfer)

    async def _try_transfer(self) -> None:
        try:
            await self.transfer(0)
        except Failure as failure:
            log.info("%s: remains leader for now: %s", self._env.name, failure.message)

    def _has_all(self, core: Core, target: int) -> bool:
        return not core.is_leader() or core.match_index(target) == core.journal.last_index

    def _hand_over(self, core: Core, target: int) -> None:
        if core.is_leader():
            core.lease.give_up()
            self._links.send(target, {"type": "timeout_now", "term": core.raftCurrentTerm})
            assert self._node.nursery is not None
            self._node.nursery.start_soon(self._end_term, core, core.raftCurrentTerm)

    async def _end_term(self, core: Core, term: int) -> None:
        """End a term whose lease was given up, even if the transfer was cancelled or has failed."""
        await self._env.clock.sleep(2 * self._limits.election_timeout_max_s)

        def end() -> None:
            if core.is_leader() and core.raftCurrentTerm == term:
                core.step_down()

        await self._node.request(end)
