"""Checks every message between pysyncobj and the other masters, in both directions.

pysyncobj 0.3.17 trusts its messages too much. This module repairs that. Each repair has a method of
its own, which names the defect of pysyncobj (H1 to H20):

    out   messages that rely on durable data (acknowledgements, votes) are held until `release`,
          which the caller runs after its flush; entries are sent at once, during the flush
          H2   acknowledgements carry the term and the leader's time stamp (lease)
          H6   an entry that pysyncobj would split into pickled parts is never accepted
          H7   without a finished snapshot, only a heartbeat is sent, and the loop ends
    in    H1   entries that are here already are skipped, a longer matching log is kept, and only
               what was verified is acknowledged and committed
          H2   acknowledgements of another term are dropped
          H3   messages without a place in the log cannot advance the commit index
          H9   only votes of members count, and each only once
          H10  no vote while a leader was heard (`election.Stickiness`)
          H12  an old leader is notified that its term is over, and steps down
          H19  a reset never raises the next index
          H20  parts of a split entry are refused explicitly: `formats` knows no such message

It runs synchronously inside a step of `Core` and uses no sockets.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import TYPE_CHECKING

from pysyncobj.transport import Transport

from master.raft.formats import LogEntry, Message
from master.raft.pysyncobj_adapter import NumberedNode

if TYPE_CHECKING:
    from master.raft.core import Core

log = logging.getLogger(__name__)

Handler = Callable[[NumberedNode, Message], Message | None]

_NO_PROGRESS = {"type": "next_node_idx", "next_node_idx": 0, "reset": False, "success": False}


class PeerTransport(Transport):  # type: ignore[misc]  # pysyncobj has no annotations
    """The transport as pysyncobj sees it. The `Host` does the sending."""

    def __init__(self, core: Core, me: NumberedNode, others: list[NumberedNode]) -> None:
        super().__init__(core, me, others)
        self._core = core
        self._held: list[tuple[int, Message]] = []
        self._linked: dict[int, NumberedNode] = {}
        self._paused: dict[int, NumberedNode] = {}
        self._windows: dict[int, Window] = {}
        self._voters: dict[int, None] = {}
        self._stamps: dict[int, float] = {}  # the newest one of each leader, to be returned
        self._verified: int | None = None  # the highest index that may be acknowledged next
        self._conflict: int | None = None  # where this log begins to differ from the leader's
        self._receivers: dict[str, Handler] = {
            "append_entries": self._on_append_entries,
            "snapshot": self._on_snapshot,
            "next_node_idx": self._on_next_node_idx,
            "request_vote": self._on_request_vote,
            "response_vote": self._on_response_vote,
            "prevote": self._on_prevote,
            "prevote_ok": self._on_prevote_ok,
            "stale": self._on_stale,
            "timeout_now": self._on_timeout_now,
        }
        self._senders: dict[str, Handler] = {
            "append_entries": self._outgoing_entries,
            "next_node_idx": self._outgoing_acknowledgement,
            "request_vote": self._outgoing_vote_request,
            "response_vote": self._outgoing_vote,
        }

    # -- links

    def link_up(self, peer: int) -> None:
        """There is a link to that master, so messages can be sent."""
        node = self._linked[peer] = NumberedNode(peer)
        self._windows[peer] = Window(self._core.limits.window_bytes)
        self._core.reset_learner(node)
        self._onNodeConnected(node)

    def link_down(self, peer: int) -> None:
        node = self._linked.pop(peer, None)
        self._paused.pop(peer, None)
        if node is not None:
            self._onNodeDisconnected(node)

    def pause(self, node: NumberedNode) -> None:
        """Send no more to that master in this step. This ends pysyncobj's loop over entries."""
        self._paused[node.id] = node
        self._onNodeDisconnected(node)

    def resume(self) -> None:
        """The step is over: allow sending to the paused masters again."""
        for node in self._paused.values():
            self._onNodeConnected(node)
        self._paused.clear()

    # -- outgoing

    def send(self, node: NumberedNode, message: Message) -> bool:
        """Called by pysyncobj to send a message. It is completed and checked first."""
        sender = self._senders.get(message["type"])
        if sender is None:
            return False  # a proposal forwarded to the leader, which is not used here
        ready = sender(node, message)
        if ready is not None:
            self._held.append((node.id, ready))
        return True

    def post(self, peer: int, message: Message) -> bool:
        """Send at once. Only for messages that stay true after a crash."""
        return self._core.host.send(peer, message)

    def release(self) -> None:
        """Send the held messages: everything that they assert is on disk now."""
        held, self._held = self._held, []
        for peer, message in held:
            self.post(peer, message)

    def _outgoing_entries(self, node: NumberedNode, message: Message) -> None:
        message["stamp"] = self._core.env.clock.boottime()
        if "serialized" in message:
            self._outgoing_snapshot(node, message)
        elif "transmission" in message:
            raise RuntimeError("an entry is larger than a batch: proposals are not bounded")  # H6
        elif not self._takes(node, message) or not self.post(node.id, message):
            self._withdraw(node, message)

    def _outgoing_snapshot(self, node: NumberedNode, message: Message) -> None:
        if message["serialized"] is None:  # H7
            self.post(node.id, self._bare_heartbeat(message))
            self.pause(node)
            return
        first = self._core.journal.first_index
        offer = {k: message[k] for k in ("term", "commit_index", "stamp")}
        self.post(node.id, {"type": "snapshot", "first": first, **offer})

    @staticmethod
    def _bare_heartbeat(message: Message) -> Message:
        """Return a heartbeat that only shows that the leader is alive."""
        nothing = {"commit_index": 0, "prevLogIdx": 0, "prevLogTerm": 0, "entries": []}
        return {"type": "append_entries", "term": message["term"], "stamp": message["stamp"]} | (
            nothing
        )

    def _takes(self, node: NumberedNode, message: Message) -> bool:
        window, entries = self._windows.get(node.id), message["entries"]
        return not entries or (window is not None and window.take(entries))

    def has_space(self, peer: int) -> bool:
        """Whether entries may be sent to that follower now."""
        window = self._windows.get(peer)
        return window is not None and not window.full

    def _withdraw(self, node: NumberedNode, message: Message) -> None:
        """The entries were not sent: send them later, and now only a heartbeat."""
        if message["entries"]:
            self._core.set_next_index(node, message["prevLogIdx"] + 1)
            self.post(node.id, {**message, "entries": []})
        self.pause(node)

    def _outgoing_acknowledgement(self, node: NumberedNode, message: Message) -> Message:
        message["term"] = self._core.raftCurrentTerm  # H2
        message["stamp"] = self._stamps.get(node.id, 0.0)
        if message["success"] and self._verified is not None:  # H1
            message["next_node_idx"] = self._verified + 1
        if message["reset"] and self._conflict is not None:
            message["next_node_idx"] = min(message["next_node_idx"], self._conflict)
        return message

    def _outgoing_vote_request(self, node: NumberedNode, message: Message) -> Message:
        self._voters = {}
        message["force"] = self._core.prevote.forced()
        return message

    def _outgoing_vote(self, node: NumberedNode, message: Message) -> Message:
        return message

    # -- during a flush (`long_flushes`)

    def send_bare_heartbeats(self) -> None:
        core = self._core
        now = {"term": core.raftCurrentTerm, "stamp": core.env.clock.boottime()}
        for peer, node in self._linked.items():
            if node in core.otherNodes:
                self.post(peer, self._bare_heartbeat(now))

    def renew_lease(self, peer: int, message: Message) -> None:
        """Use only the time stamp of entries or of an acknowledgement. `receive` gets it later."""
        core = self._core
        if message["term"] != core.raftCurrentTerm:
            return
        if message["type"] == "next_node_idx":
            if core.is_leader():
                core.lease.echoed(peer, message["stamp"])
        elif core.leader_node() == NumberedNode(peer):
            core.stickiness.heard_leader()
            core.prevote.cancel()
            self.post(peer, {**_NO_PROGRESS, "term": message["term"], "stamp": message["stamp"]})

    # -- incoming

    def receive(self, peer: int, message: Message) -> None:
        """Check a well-formed message from another master, and pass on the valid part to `Core`."""
        node = NumberedNode(peer)
        receiver = self._receivers.get(message["type"])
        ready = receiver(node, message) if receiver else None
        if ready is not None:
            self._deliver(node, ready)

    def _deliver(self, node: NumberedNode, message: Message) -> None:
        try:
            self._onMessageReceived(node, message)
        finally:
            self._verified = self._conflict = None

    # -- incoming: entries

    def _on_append_entries(self, node: NumberedNode, message: Message) -> Message | None:
        if not self._heard_leader(node, message):
            return None
        if self._core.installing:
            self._deliver(node, self._without_place(message))
            self._acknowledge_heartbeat(node)
            return None
        return self._new_part(message)

    def _heard_leader(self, node: NumberedNode, message: Message) -> bool:
        """Whether the sender leads in a term that is not over."""
        core = self._core
        if message["term"] < core.raftCurrentTerm:  # H12
            self.post(node.id, {"type": "stale", "term": core.raftCurrentTerm})
            return False
        if core.is_leader() and message["term"] == core.raftCurrentTerm:
            core.env.fatal(f"masters {core.id} and {node.id} both lead in term {message['term']}")
        core.stickiness.heard_leader()
        core.prevote.cancel()
        self._stamps[node.id] = message["stamp"]
        core.leader_commit = max(core.leader_commit, message["commit_index"])
        return True

    def _new_part(self, message: Message) -> Message:
        """H1: remove the entries that this log has already."""
        journal = self._core.journal
        continues_log = (message["prevLogIdx"], message["prevLogTerm"]) == journal[-1][1:]
        if continues_log and message["entries"]:  # the usual case
            return message
        message = self._from_first_kept(message)
        previous, entries = message["prevLogIdx"], message["entries"]
        if not journal.matches(previous, message["prevLogTerm"]):
            self._note_conflict(previous)
            return message
        known = 0
        while known < len(entries) and journal.matches(entries[known][1], entries[known][2]):
            known += 1
        if known == len(entries):
            return self._nothing_new(message, previous + known)
        self._check_truncation(previous + known + 1)
        term = entries[known - 1][2] if known else message["prevLogTerm"]
        place = {"prevLogIdx": previous + known, "prevLogTerm": term}
        return {**message, **place, "entries": entries[known:]}

    def _nothing_new(self, message: Message, verified: int) -> Message:
        """This log has all the entries, perhaps more.

        Keep them, but acknowledge only verified ones.
        """
        journal = self._core.journal
        self._verified = verified
        place = {"prevLogIdx": journal.last_index, "prevLogTerm": journal.last_term}
        commit = min(message["commit_index"], verified)
        return {**message, **place, "entries": [], "commit_index": commit}

    def _from_first_kept(self, message: Message) -> Message:
        """Skip entries that were trimmed here.

        They are applied, so the leader has the same ones.
        """
        first = self._core.journal[0]
        if message["prevLogIdx"] >= first[1]:
            return message
        rest = [entry for entry in message["entries"] if entry[1] > first[1]]
        return {**message, "prevLogIdx": first[1], "prevLogTerm": first[2], "entries": rest}

    def _note_conflict(self, previous: int) -> None:
        """Go back a whole term at once, since the leader lacks some or all of its entries."""
        core = self._core
        if core.journal.entry(previous) is not None:
            oldest = core.journal.first_of_term(previous)
            self._conflict = max(oldest, core.raftCommitIndex + 1)

    def _check_truncation(self, index: int) -> None:
        core = self._core
        if index <= core.raftLastApplied and core.journal.entry(index) is not None:
            core.env.fatal(f"the leader's entry {index} differs from the one applied here")

    def _without_place(self, message: Message) -> Message:
        """H3: return a heartbeat for pysyncobj that cannot commit unverified entries."""
        commit = min(message["commit_index"], self._core.raftCommitIndex)
        return {
            "type": "append_entries",
            "term": message["term"],
            "commit_index": commit,
            "serialized": None,
        }

    def _acknowledge_heartbeat(self, node: NumberedNode) -> None:
        """Report neither success nor failure: this follower is alive but installing a snapshot."""
        self.send(node, dict(_NO_PROGRESS))

    def _on_snapshot(self, node: NumberedNode, message: Message) -> None:
        """The leader lacks old entries that this master needs, unless a late reply misled it."""
        if not self._heard_leader(node, message):
            return
        core = self._core
        self._deliver(node, self._without_place(message))
        if core.installing:
            self._acknowledge_heartbeat(node)
        elif core.raftCommitIndex >= message["first"]:
            place = {"next_node_idx": core.raftCommitIndex + 1, "reset": False, "success": True}
            self.send(node, {"type": "next_node_idx", **place})
        else:
            core.host.fetch_snapshot(node.id)
            self._acknowledge_heartbeat(node)

    # -- incoming: acknowledgements

    def _on_next_node_idx(self, node: NumberedNode, message: Message) -> None:
        core = self._core
        if not core.is_leader() or not self._of_this_term(message):
            return
        if not core.is_followed_by(node):
            return
        if message["next_node_idx"] > core.journal.last_index + 1:
            log.error("%s: master %d claims entries beyond the log", core.env.name, node.id)
            return
        core.lease.echoed(node.id, message["stamp"])
        before = core.next_index(node)
        if message["reset"]:
            message["next_node_idx"] = self._lowered(message["next_node_idx"], before)
        self._deliver(node, message)
        self._after_acknowledgement(node, message, before)

    def _of_this_term(self, message: Message) -> bool:
        """H2: whether the message belongs to the present term."""
        return bool(message["term"] == self._core.raftCurrentTerm)

    def _lowered(self, asked: int, before: int) -> int:
        """H19: a reset never raises the next index."""
        return min(asked, before)

    def _after_acknowledgement(self, node: NumberedNode, message: Message, before: int) -> None:
        """H1: undo pysyncobj's change of the next index, which would send all entries again."""
        window = self._windows.get(node.id)
        if message["success"]:
            self._core.set_next_index(node, max(before, self._core.next_index(node)))
            if window is not None:
                window.acknowledged(message["next_node_idx"])
        elif message["reset"] and window is not None:
            window.clear()

    # -- incoming: elections

    def _sticky(self) -> bool:
        """H10: whether this master must not vote, because there is a leader."""
        core = self._core
        return core.has_lease() if core.is_leader() else core.stickiness.holds()

    def _on_request_vote(self, node: NumberedNode, message: Message) -> Message | None:
        core = self._core
        if not core.may_support(node.id):
            return None
        if message["term"] < core.raftCurrentTerm:
            self.post(node.id, {"type": "stale", "term": core.raftCurrentTerm})
            return None
        return None if not message["force"] and self._sticky() else message

    def _on_response_vote(self, node: NumberedNode, message: Message) -> Message | None:
        return message if self._counts(node) else None

    def _counts(self, node: NumberedNode) -> bool:
        """H9: whether this vote counts. Only members count, and each only once."""
        if node not in self._core.otherNodes or node.id in self._voters:
            return False
        self._voters[node.id] = None
        return True

    def _on_prevote(self, node: NumberedNode, message: Message) -> None:
        core, term = self._core, message["term"]
        if not core.may_support(node.id):
            return
        if term <= core.raftCurrentTerm:
            self.post(node.id, {"type": "stale", "term": core.raftCurrentTerm})
            return
        candidate = (message["last_log_term"], message["last_log_index"])
        mine = (core.journal.last_term, core.journal.last_index)
        if candidate < mine or core.is_leader() or self._sticky():
            return
        if candidate > mine or self._is_fit_to_lead(node):
            self.post(node.id, {"type": "prevote_ok", "term": term})

    def _is_fit_to_lead(self, node: NumberedNode) -> bool:
        """Whether this candidate would serve clients well.

        They cannot find a leader to which the other masters cannot connect, and a suspect one slows
        them down. But after a while without a leader, any leader is better than none.
        """
        core = self._core
        is_unfit = core.host.out_of_reach(node.id) or core.host.is_suspect(node.id)
        return not is_unfit or core.stickiness.leaderless_s() > core.limits.link_timeout_s

    def _on_prevote_ok(self, node: NumberedNode, message: Message) -> None:
        if node in self._core.otherNodes:
            self._core.prevote.supported(node.id, message["term"])

    def _on_stale(self, node: NumberedNode, message: Message) -> Message | None:
        """H12: make pysyncobj step down, with a vote request of a higher term that gets no vote."""
        if message["term"] <= self._core.raftCurrentTerm:
            return None
        return {
            "type": "request_vote",
            "term": message["term"],
            "last_log_term": -1,
            "last_log_index": 0,
        }

    def _on_timeout_now(self, node: NumberedNode, message: Message) -> Message | None:
        core = self._core
        if node != core.leader_node() or message["term"] != core.raftCurrentTerm:
            return None
        core.prevote.force()
        return message


def is_only_heartbeat(core: Core | None, peer: int, message: Message) -> bool:
    """Whether the message only shows that its sender is alive, so that no step has to follow.

    Most messages of an idle cluster are keepalives, and acknowledgements of heartbeats.
    """
    kind = message["type"]
    if kind != "next_node_idx" or core is None or not core.is_leader():
        return bool(kind == "alive")
    last = core.journal.last_index
    is_known = core.raftCommitIndex == core.match_index(peer) == last
    return is_known and bool(message["success"] and message["next_node_idx"] == last + 1)


class Window:
    """Limits the entries that a follower has been sent and has not acknowledged."""

    def __init__(self, limit_bytes: int) -> None:
        self._limit_bytes = limit_bytes
        self._sent: list[tuple[int, int]] = []  # last index and size of each message
        self._bytes = 0

    @property
    def full(self) -> bool:
        return self._bytes >= self._limit_bytes

    def take(self, entries: list[LogEntry]) -> bool:
        """Whether these entries may be sent now. If so, they are counted."""
        if self.full:
            return False
        size = sum(len(entry[0]) for entry in entries)
        self._sent.append((entries[-1][1], size))
        self._bytes += size
        return True

    def acknowledged(self, next_index: int) -> None:
        while self._sent and self._sent[0][0] < next_index:
            self._bytes -= self._sent.pop(0)[1]

    def clear(self) -> None:
        self._sent, self._bytes = [], 0
