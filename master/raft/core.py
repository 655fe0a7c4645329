"""One master's Raft logic: pysyncobj, with its unsuitable private methods replaced.

It is synchronous and uses no sockets, files or tasks. Messages come in through `receive`, `tick`
lets time pass, `append` adds entries, and all output goes to the `Host`. The caller
(`master.raft.node`) must:

    1. run one step at a time, with `dfs.runtime.current` set to this master's Env;
    2. after a step, when `journal.dirty`: flush the store, then `flushed()`, and only then
       `transport.release()`;
    3. deliver no message and no tick while the flush runs (so a leader never counts its own
       entries before they are on disk);
    4. if it has set `defers`: call `apply_deferred()` after that;
    5. call again by `next_deadline()`.

This class replaces the methods that apply entries, compact the log, change the membership and
accept proposals. pysyncobj's own methods use pickle (H6), trust their input (H4, H5, H8, H13-H17)
or repeat a failed command for ever (H11). The log never contains a pickle. Names that begin with
`_SyncObj__` are pysyncobj's private ones; they are used in this file only.
"""

import logging
from collections.abc import Callable
from typing import Any, Protocol

from pysyncobj import SyncObj, SyncObjConf

from dfs.config import Raft, Rpc
from dfs.runtime import Env
from master.raft import formats
from master.raft.election import Lease, PreVote, Stickiness
from master.raft.follower_batching import FollowerBatching
from master.raft.formats import LogEntry, Member, Message
from master.raft.journal import StoreJournal
from master.raft.membership import Membership, applied_index
from master.raft.meter import RaftMeter
from master.raft.pysyncobj_adapter import NumberedNode, SnapshotStub
from master.raft.transport import PeerTransport
from master.store import META, Store

log = logging.getLogger(__name__)

_CANDIDATE, _LEADER = 1, 2  # pysyncobj's _RAFT_STATE
_NEVER_S = 1e9


class Host(Protocol):
    """What Raft needs from the node around it. All methods are synchronous."""

    def send(self, peer: int, message: Message) -> bool:
        """Send to another master. Returns whether there was a link."""
        ...

    def apply(self, command: bytes, index: int, term: int) -> None:
        """Apply a committed entry of any kind, if it has commands. Never raises."""
        ...

    def offers_snapshot(self) -> bool:
        """Whether a follower can fetch a snapshot. If not, this starts to make one."""
        ...

    def snapshot_continued_from(self) -> int | None:
        """The index from which on followers that fetch a snapshot need the log, or None."""
        ...

    def fetch_snapshot(self, peer: int) -> None:
        """Start to fetch a snapshot from that master."""
        ...

    def out_of_reach(self, id: int) -> bool:
        """Whether that master is up, but most others cannot connect to it."""
        ...

    def is_suspect(self, id: int) -> bool:
        """Whether that master's disk, link or process is far slower than those of the others."""
        ...

    def leadership_changed(self, leads: bool) -> None:
        """This master has started to serve as leader, or has stopped leading."""
        ...


class Machine(Protocol):
    """The state machine to which the log is applied."""

    def apply(self, command: bytes) -> Any:
        """Apply an encoded CommandBatch. Deterministic; must not raise for any input (H11)."""
        ...


class Core(SyncObj):  # type: ignore[misc]  # pysyncobj has no annotations
    """Raft. The caller must have checked the `limits` (`check_limits`)."""

    transport_class: type[PeerTransport] = PeerTransport  # tests disable single repairs

    def __init__(
        self,
        env: Env,
        id: int,
        limits: Raft,
        store: Store,
        host: Host,
        meter: RaftMeter | None = None,
    ) -> None:
        self.env, self.id, self.limits, self.host = env, id, limits, host
        self._store = store
        self.meter = meter or RaftMeter()
        self.journal = StoreJournal(store)
        self.stickiness, self.lease = Stickiness(env, limits), Lease(env, limits)
        self.prevote, self.batching = PreVote(env, limits), FollowerBatching(limits)
        self.defers = False  # as a follower, apply entries in `apply_deferred` and not in `tick`
        self._apply_at = 0.0  # monotonic: when a follower that defers applies entries again
        self.installing = False  # a snapshot is being installed: acknowledge no entries
        self.removed = False  # another master said that this one was removed
        self.leader_commit = 0  # the highest commit index that a leader has sent
        self._trimming = False
        self.trims_through = 0  # entries up to this index are not kept for lagging followers
        self._serving_term = -1  # the term in which this leader has applied an entry of its own
        applied = applied_index(store)
        self._check_disk(applied)
        self._durable = self.journal.last_index  # except a new first entry, which does not count
        self.membership = Membership(store, self.journal)
        self._changes_end = self.journal.last_index  # no later entry changes the membership
        others = [NumberedNode(peer) for peer in self.membership.present if peer != id]
        super().__init__(
            NumberedNode(id), others, self._conf(), nodeClass=NumberedNode, transport=_Later()
        )
        self.transport = self._made_transport(others)
        self._restart_at(applied)
        self.journal.on_membership = self._membership_changed
        self.meter.core = self

    def _check_disk(self, applied: int) -> None:
        problem = self.journal.problem(applied)
        if problem is not None:
            self.env.fatal(f"the Raft log of this master is damaged: {problem}")
        if len(self.journal) == 0:
            self.journal.add(bytes([formats.NO_OP]), 1, 0)  # every log begins with this entry

    def _conf(self) -> SyncObjConf:
        limits = self.limits
        return SyncObjConf(
            autoTick=False,
            journalFile=self.journal,
            appendEntriesUseBatch=True,
            appendEntriesPeriod=limits.heartbeat_s,
            appendEntriesBatchSizeBytes=limits.batch_bytes,
            raftMinTimeout=limits.election_timeout_min_s,
            raftMaxTimeout=limits.election_timeout_max_s,
            leaderFallbackTimeout=limits.election_timeout_max_s,
            connectionTimeout=_NEVER_S,
            dynamicMembershipChange=False,  # changes are made by `membership`
            onStateChanged=self._state_changed,
        )

    def _made_transport(self, others: list[NumberedNode]) -> PeerTransport:
        transport = self.transport_class(self, self.selfNode, others)
        transport.setOnNodeConnectedCallback(self._SyncObj__onNodeConnected)
        transport.setOnNodeDisconnectedCallback(self._SyncObj__onNodeDisconnected)
        transport.setOnMessageReceivedCallback(self._SyncObj__onMessageReceived)
        self._SyncObj__transport = transport
        return transport

    def _restart_at(self, applied: int) -> None:
        """Continue from the state on disk: no dump is loaded, no journal is wiped (H4)."""
        self._SyncObj__needLoadDumpFile = False
        self._SyncObj__serializer = SnapshotStub(self.host.offers_snapshot)
        self._SyncObj__raftLastApplied = applied
        hint = min(self.raftCommitIndex, self.journal.last_index)
        self._SyncObj__raftCommitIndex = max(hint, applied)

    # -- steps

    def receive(self, peer: int, message: Message) -> None:
        """Process a well-formed message from another master."""
        self.transport.receive(peer, message)

    def tick(self) -> None:
        """Let time pass: elections, commits, applying, heartbeats, trimming."""
        self._seek_support()
        self.doTick(0)
        self._check_commit()
        self.transport.resume()

    def replicate(self) -> None:
        """Send followers the entries that they lack now, without waiting for the next heartbeat."""
        if self.is_leader():
            self._SyncObj__sendAppendEntries()
            self.transport.resume()

    def replicate_in_turn(self) -> None:
        """Like `replicate`, but skip the spare followers that wait (`follower_batching`)."""
        if not self.is_leader():
            return
        members, linked = self._SyncObj__otherNodes, self._SyncObj__connectedNodes
        matched = self._SyncObj__raftMatchIndex
        self.batching.rank({n.id: matched[n] for n in members & linked}, (len(members) + 1) // 2)
        now = self.env.clock.monotonic()
        waiting = self.batching.waiting(now)
        waits = [node.id in waiting for node in self._lacking()]
        self.batching.is_owed = any(waits)
        if not all(waits):
            for peer in waiting:
                self.transport.pause(NumberedNode(peer))
            self.replicate()
            self.batching.sent(now)

    def replicate_newest(self) -> None:
        """Like `replicate_in_turn`, right after one `append`. This is its usual case, made short.

        The spare followers wait, and the others have been sent all earlier entries.
        """
        batching, now = self.batching, self.env.clock.monotonic()
        previous, newest = self.journal[-2:]
        needed = list(map(NumberedNode, batching.needed))
        next_indexes = set(map(self._SyncObj__raftNextIndex.get, needed))
        if now >= batching.spare_at or next_indexes != {newest[1]} or self._SyncObj__readonlyNodes:
            self.replicate_in_turn()
            return
        for node in needed:
            self.set_next_index(node, newest[1] + 1)
            message = {
                "type": "append_entries",
                "term": self.raftCurrentTerm,
                "commit_index": self.raftCommitIndex,
                "entries": [newest],
                "prevLogIdx": previous[1],
                "prevLogTerm": previous[2],
            }
            self.transport.send(node, message)
        self.transport.resume()
        batching.is_owed = bool(batching.spare)

    def apply_deferred(self) -> None:
        """Apply what `tick` has left, unless that was done less than `together_s` ago."""
        if self.apply_is_due():
            self._apply_committed()
            if not self.backlog():
                self._apply_at = self.env.clock.monotonic() + self.limits.together_s

    def apply_is_due(self) -> bool:
        """Whether `apply_deferred` has work. It needs no timer: a heartbeat comes soon enough."""
        if not self.backlog() or self.env.clock.monotonic() < self._apply_at:
            return False
        return self._is_deferring()

    def flushed(self, last_index: int) -> None:
        """Everything in the journal up to that index is on disk."""
        self._durable = last_index

    def _check_commit(self) -> None:
        if self.is_leader() and self.otherNodes and self.raftCommitIndex > self._durable:
            self.env.fatal(f"entry {self.raftCommitIndex} counted before it was on disk")

    def commit_known(self, index: int) -> None:
        """Record that the entry at that index is committed, as a snapshot has shown."""
        self._SyncObj__raftCommitIndex = max(index, self.raftCommitIndex)

    def append(self, command: bytes) -> int:
        """Add an entry, as leader, and return its index."""
        index = self.journal.last_index + 1
        self.journal.add(command, index, self.raftCurrentTerm)
        return index

    def begin_change(self, verb: str, member: Member) -> int | None:
        """Add a change of membership. Returns None while another one is in progress (H8)."""
        if not self.serving() or self.change_pending():
            return None
        return self.append(formats.pack_change(verb, member))

    def change_pending(self) -> bool:
        """Whether a change of membership is in progress (H8)."""
        applied = self.raftLastApplied
        return applied < self._changes_end and self.membership.pending(applied)

    def step_down(self) -> None:
        """Stop leading: this ends the term, and an election follows."""
        self.receive(self.id, {"type": "stale", "term": self.raftCurrentTerm + 1})

    def next_deadline(self) -> float:
        """The `monotonic` time at which `tick` must be called at the latest."""
        if not self.is_leader():
            return self._election_at()
        heartbeat_at = float(self._SyncObj__newAppendEntriesTime)
        if self.batching.is_owed and self.raftCommitIndex < self.journal.last_index:
            return min(heartbeat_at, self.batching.spare_at)  # a needed follower may have stalled
        return heartbeat_at

    def _election_at(self) -> float:
        if not self.may_stand():
            return self.env.clock.monotonic() + self.limits.election_timeout_max_s
        return max(float(self._SyncObj__raftElectionDeadline), self.prevote.retry_at)

    # -- queries

    def is_leader(self) -> bool:
        return bool(self._SyncObj__raftState == _LEADER)

    def is_candidate(self) -> bool:
        return bool(self._SyncObj__raftState == _CANDIDATE)

    def serving(self) -> bool:
        """Whether this master leads and has applied everything committed before its term."""
        return self.is_leader() and self._serving_term == self.raftCurrentTerm

    def has_lease(self) -> bool:
        """Whether reads of the state are guaranteed to see every acknowledged write."""
        return self.serving() and self.lease.valid(self._SyncObj__otherNodes)

    def may_stand(self) -> bool:
        """Whether this master may start an election: its own log must have it as a member."""
        return not self.removed and self.membership.is_member(self.id)

    def may_support(self, candidate: int) -> bool:
        """Whether this master may vote for that one.

        This master's log may not have the candidate as a member yet. Only a leader could send the
        rest of the log, and without this vote there may never be a leader. So unknown masters get
        votes, too. The candidate counts the vote only if this master is a member.
        """
        known = self.membership.known.get(candidate)
        return not self.removed and (known is None or known.present)

    def leader_node(self) -> NumberedNode | None:
        node: NumberedNode | None = self._getLeader()
        return node

    def next_index(self, node: NumberedNode) -> int:
        return int(self._SyncObj__raftNextIndex[node])

    def set_next_index(self, node: NumberedNode, index: int) -> None:
        self._SyncObj__raftNextIndex[node] = index

    def match_index(self, peer: int) -> int:
        """The index up to which that master's log is known to equal this leader's."""
        return int(self._SyncObj__raftMatchIndex.get(NumberedNode(peer), 0))

    def _lacking(self) -> list[NumberedNode]:
        """The followers that have not been sent all entries, and can take more. In any order."""
        if not self.is_leader():
            return []
        followers = self._SyncObj__otherNodes | self._SyncObj__readonlyNodes
        linked = self._SyncObj__connectedNodes & followers
        return [node for node in linked if self._could_take_more(node)]

    def _could_take_more(self, node: NumberedNode) -> bool:
        following = self.next_index(node)
        kept = self.journal.first_index < following <= self.journal.last_index
        return kept and self.transport.has_space(node.id)

    def backlog(self) -> bool:
        """Whether there are committed entries to apply."""
        return bool(self._SyncObj__raftLastApplied < self._SyncObj__raftCommitIndex)

    def has_work(self) -> bool:
        """Whether the next step has to follow at once."""
        return (self.backlog() and not self._is_deferring()) or self.self_sufficient()

    def _is_deferring(self) -> bool:
        return self.defers and not self.is_leader()

    def self_sufficient(self) -> bool:
        """Whether this master leads alone, with own entries that can be committed at once."""
        alone = not self._SyncObj__otherNodes
        return alone and self.is_leader() and self.raftCommitIndex < self.journal.last_index

    # -- elections

    def _seek_support(self) -> None:
        """If no leader was heard for a while, ask the others for their votes in advance."""
        if self.is_leader() or not self.may_stand() or self.prevote.forced():
            return
        if self._SyncObj__raftElectionDeadline >= self.env.clock.monotonic():
            return
        if self._SyncObj__connectedToAnyone() or not self.prevote.due():
            return
        if self.stickiness.holds() or self.installing:
            self.prevote.postpone()
            return
        self._ask_for_support()

    def _ask_for_support(self) -> None:
        term, last = self.raftCurrentTerm + 1, self.journal[-1]
        self.prevote.begin(term)
        place = {"last_log_index": last[1], "last_log_term": last[2]}
        for node in sorted(self._SyncObj__otherNodes, key=int_id):
            self.transport.post(node.id, {"type": "prevote", "term": term, **place})

    def _SyncObj__connectedToAnyone(self) -> bool:
        """pysyncobj calls this before it raises its term and starts an election."""
        if not self.may_stand() or self.installing:
            return False
        others = len(self._SyncObj__otherNodes)
        return self.prevote.forced() or self.prevote.won(self.raftCurrentTerm + 1, others)

    def _state_changed(self, old: int, new: int) -> None:
        term = self.raftCurrentTerm
        self.meter.elections += new == _CANDIDATE
        if new == _LEADER:
            self.meter.leaderships += 1
            self.lease.begin()
            log.info("%s: elected leader in term %d", self.env.name, term, extra={"term": term})
        elif old == _LEADER:
            self.stickiness.led()
            log.info("%s: no longer leader, term %d", self.env.name, term, extra={"term": term})
            self.host.leadership_changed(False)

    # -- applying entries (replaces pysyncobj's methods)

    def _SyncObj__applyLogEntries(self) -> bool:
        if not self._is_deferring():
            self._apply_committed()
        return False

    def _apply_committed(self) -> None:
        while self.backlog() and not self._store.full:
            entry = self.journal.entry(self.raftLastApplied + 1)
            if entry is None:
                self.env.fatal(f"entry {self.raftLastApplied + 1} is committed but not in the log")
            self._apply(entry)

    def _apply(self, entry: LogEntry) -> None:
        command, index, term = entry
        change = formats.unpack_change(command)
        if change is not None:
            self.membership.apply(*change)
            log.info("%s: masters are now %s", self.env.name, sorted(self.membership.present))
        self.host.apply(command, index, term)
        self._SyncObj__raftLastApplied = index
        self._store.put(META, b"applied", formats.pack_u64(index))
        self._maybe_serving(term)

    def _maybe_serving(self, term: int) -> None:
        if self.is_leader() and term == self.raftCurrentTerm and not self.serving():
            self._serving_term = term
            self.host.leadership_changed(True)

    def _checkCommandsToApply(self) -> None:
        """Does nothing: proposals come through `append`."""

    def _SyncObj__parseChangeClusterRequest(self, command: bytes) -> None:
        """Does nothing: `membership` makes the changes, and the original method would unpickle."""

    def _SyncObj__tryLogCompaction(self) -> None:
        """Drop the oldest log entries. The state on disk is the snapshot (H16).

        The deletion is flushed together with the applied index, so deleted entries are always
        applied on disk. Entries that a spare follower is about to be sent are kept.
        """
        limits, journal = self.limits, self.journal
        if len(journal) > limits.compact_entries or journal.size_bytes > limits.compact_bytes:
            self._trimming = True
        if self._trimming or journal.first_index <= self.trims_through:
            unsent = (self.next_index(node) - 1 for node in self._lacking())
            oldest_kept = min([self._oldest_kept(), *unsent])
            journal.trim(oldest_kept)
            self._trimming = journal.first_index < oldest_kept

    def _oldest_kept(self) -> int:
        """The oldest index to keep.

        A follower that fetches a snapshot needs the log from there on, or it would have to start
        again and again. The log may grow for this, but only up to a limit.
        """
        applied, journal = int(self.raftLastApplied), self.journal
        continued_from = self.host.snapshot_continued_from()
        if continued_from is not None and journal.size_bytes < 4 * self.limits.compact_bytes:
            applied = min(applied, continued_from)
        if journal.size_bytes > self.limits.keep_bytes:
            return applied - 1
        spared_from = max(journal.last_index - self.limits.keep_entries, self.trims_through + 1)
        return min(applied - 1, spared_from)

    def trim_now(self) -> None:
        """Start to shorten the log to the part that is kept for lagging followers."""
        self._trimming = True

    # -- membership

    def add_learner(self, peer: int) -> None:
        """Send the log to a master that is about to become a member and does not count yet."""
        node = NumberedNode(peer)
        if not self.is_followed_by(node):
            self._SyncObj__readonlyNodes.add(node)
            self._begin_following(node)

    def reset_learner(self, node: NumberedNode) -> None:
        """There is a new link to that master.

        If it is no member yet, it may have a new disk: start again.
        """
        if node in self._SyncObj__readonlyNodes:
            self._begin_following(node)

    def remove_learner(self, peer: int) -> None:
        """Stop sending the log to a master that will not become a member."""
        node = NumberedNode(peer)
        if node in self._SyncObj__readonlyNodes:
            self._SyncObj__readonlyNodes.discard(node)
            self._SyncObj__raftNextIndex.pop(node, None)
            self._SyncObj__raftMatchIndex.pop(node, None)

    def is_followed_by(self, node: NumberedNode) -> bool:
        """Whether that master gets the log, as a present or future member."""
        return node in self._SyncObj__otherNodes or node in self._SyncObj__readonlyNodes

    def has_caught_up(self, peer: int, lag: int) -> bool:
        """Whether that master lacks at most `lag` entries.

        The last few entries may belong to a large state. So a master that has not reached the
        beginning of this log has still to fetch the state.
        """
        known = self.match_index(peer)
        return known >= max(self.journal.first_index, self.journal.last_index - lag)

    def _begin_following(self, node: NumberedNode) -> None:
        self._SyncObj__raftNextIndex[node] = self.journal.last_index + 1
        self._SyncObj__raftMatchIndex[node] = 0
        self._SyncObj__lastResponseTime[node] = self.env.clock.monotonic()

    def _membership_changed(self) -> None:
        """Pass the members to pysyncobj after the log has changed them."""
        self._changes_end = self.journal.last_index
        self.membership.refresh(self.raftLastApplied)
        wanted = {NumberedNode(peer) for peer in self.membership.present if peer != self.id}
        for node in sorted(self._SyncObj__otherNodes - wanted, key=int_id):
            self._SyncObj__otherNodes.discard(node)
            self._SyncObj__raftNextIndex.pop(node, None)
            self._SyncObj__raftMatchIndex.pop(node, None)
        for node in sorted(wanted - self._SyncObj__otherNodes, key=int_id):
            if node not in self._SyncObj__readonlyNodes:
                self._begin_following(node)
            self._SyncObj__readonlyNodes.discard(node)
            self._SyncObj__otherNodes.add(node)


class _Later:
    """Stands in for the transport while pysyncobj's constructor runs.

    The real one needs the Core.
    """

    ready = True

    def __getattr__(self, name: str) -> Callable[..., None]:
        return lambda *args: None


def int_id(node: NumberedNode) -> int:
    return int(node.id)


def check_limits(limits: Raft, rpc: Rpc) -> str | None:
    """Return what is wrong with the configured sizes, or None."""
    if 2 * limits.max_command_bytes > limits.batch_bytes:  # H6, H20
        return "raft.max_command_bytes must be at most half of raft.batch_bytes"
    if 2 * limits.batch_bytes > rpc.max_payload_bytes:
        return "raft.batch_bytes must be at most half of rpc.max_payload_bytes"
    if not 3 * limits.heartbeat_s < limits.election_timeout_min_s < limits.election_timeout_max_s:
        return "raft: 3 * heartbeat_s < election_timeout_min_s < election_timeout_max_s must hold"
    return None
