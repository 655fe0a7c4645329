"""One master's Raft node: the task that runs `Core`, and the interface for the rest of the master.

One round of the loop (it does what `core` demands of its caller):
    handle messages and requests  ->  tick  ->  add entries from the queue  ->  send entries to the
    followers  ->  flush, if log, term or vote changed  ->  send acknowledgements and votes  ->
    as a follower, apply entries  ->  wait for the next message, proposal or deadline

During a flush the event loop goes on: messages queue in a bounded inbox, reads under the lease are
answered, and proposals are collected for the next entry. `flushing` decides what is written, and
`long_flushes` keeps the heartbeats going.

While the loop rests and the disk is quick, the usual steps of a commit run in the task that has the
proposal or the message (`_short_step`). They never wait, so steps still follow one another.

What operators request, such as another member or leader, is in `membership_changes`. It runs
between two flushes. A master with an empty disk takes part once it knows the founding members
(`bootstrap`). A master that shows another disk under a known id is refused, and its process ends
(`membership`). So is a second process on a copy of a member's disk (`duplicate_members`).
"""

import errno
import logging
import math
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any

import trio

from dfs.config import Master
from dfs.daemon.setup_report import loopback_address
from dfs.errors import Code, Failure
from dfs.messages.cluster import FetchSnapshot, RaftMessage
from dfs.messages.common import Done
from dfs.net.rpc import Connection, Endpoint, Handlers, Reply, Request
from dfs.rules.levels import OURS, Release
from dfs.runtime import Env
from dfs.runtime.broadcast import Broadcast
from dfs.runtime.current import current_env
from master.raft import duplicate_members, formats, membership
from master.raft import hello as greeting
from master.raft.bootstrap import FirstStart
from master.raft.clock import GroupClock
from master.raft.core import Core, Machine, check_limits
from master.raft.flushing import Flusher
from master.raft.formats import Member, Message
from master.raft.learners import Learners
from master.raft.links import Links
from master.raft.long_flushes import LongFlushes
from master.raft.membership_changes import MembershipChanges
from master.raft.meter import RaftMeter
from master.raft.peer_health import PeerHealth
from master.raft.proposals import Proposals, Waiter
from master.raft.reachability import Reachability
from master.raft.snapshots import FULL_S, SnapshotFetch, SnapshotSource, own_values
from master.raft.transport import is_only_heartbeat
from master.refusals import Refusals
from master.state.commands import ApplyOperations
from master.state.level import level_of
from master.store import META, Store

log = logging.getLogger(__name__)

_EPSILON_S = 1e-6  # pysyncobj acts after a deadline, not at it
_CLONE_NAMED_S = 60.0  # for how long `dfs status` names a clone that was refused
_ROUTINE = ("append_entries", "next_node_idx")


class RaftNode:
    """A member of the Raft group of masters."""

    core_class: type[Core] = Core  # tests disable single repairs

    def __init__(
        self, env: Env, endpoint: Endpoint, config: Master, store: Store, machine: Machine
    ) -> None:
        problem = check_limits(config.raft, config.rpc)
        if problem is not None:
            raise Failure(Code.CONFIG, problem)
        self.id, self.limits = config.id, config.raft
        self._env, self._endpoint, self._config = env, endpoint, config
        self._store, self._machine = store, machine
        self.on_leadership: Callable[[bool], None] = _ignore
        # Raises Failure for a command that would end the process. Not for operations: see `Gate`.
        self.dry_run: Callable[[object], None] = _ignore
        self.proposals, self.meter = Proposals(config.raft), RaftMeter()
        self.clock = GroupClock(env, config.id)
        self._source = SnapshotSource(env, config, store)
        self._fetch = SnapshotFetch(env, config)
        self._links = Links(
            env, endpoint, config, self.handlers(), self._hello, self._alive_message, self._lost
        )
        self._reach = Reachability(env, endpoint, config, self._links, self._reach_changed)
        self._may_have_moved = False  # a master's new address may have to be registered
        self.handing_over = False  # proposals stay in the queue
        self._core: Core | None = None  # none before the cluster is founded
        self._inbox: deque[tuple[Connection, Message]] = deque()
        self._requests: deque[Callable[[], None]] = deque()
        self._founding = FirstStart(
            env, self.id, self.members(), store, self._on_founded, config.shard
        )
        self._learners = Learners(env)
        self._changes = MembershipChanges(
            env, self, store, self._links, self._reach, self._learners
        )
        self.refused: dict[int, str] = {}  # masters that were refused: reasons by id
        self.started_ns, self.loopback = env.clock.wall_ns(), ""
        self._clones = duplicate_members.Clones(env.clock, config.raft)
        self.clones = Refusals(env.clock, _CLONE_NAMED_S)
        self._fetched: tuple[int, int] | None = None  # index and term of a fetched snapshot
        self._flusher = Flusher(env, config, store)
        self.long_flushes = LongFlushes(env, config.raft, store)
        self.health = PeerHealth()
        self._wake, self._stepped = trio.Event(), Broadcast()
        self._rests = False  # the loop waits, and is not within a step
        self._rests_until = 0.0  # monotonic
        self.nursery: trio.Nursery | None = None

    # -- for the rest of the master

    async def propose(self, command: object) -> Any:
        """Commit and apply a command of `master.state.commands`, and return its answer.

        Raises Failure: NOT_LEADER (detail: the leader's address), OUTCOME_UNKNOWN when leadership
        was lost meanwhile, OVERLOADED, BAD_MESSAGE when it is too large.
        """
        return await self.submit(command).wait()

    def submit(self, command: object) -> Waiter:
        """Like `propose`, but without waiting. Commands are applied in the order given."""
        waiter = self._queue(command)
        self._wake.set()
        return waiter

    async def propose_at_once(self, command: object, on_done: Callable[[], None]) -> Any:
        """Like `propose`, by way of `submit_at_once`."""
        return await self.submit_at_once(command, on_done).wait()

    def submit_at_once(
        self, command: object, on_done: Callable[[], None], *, in_place: bool = False
    ) -> Waiter:
        """Like `submit`, with `Waiter.on_done`. An idle leader adds the entry in this task.

        With `in_place` it also receives the acknowledgements, if they come soon and nothing else
        happens. Then the waiter is done, and the commit has needed no other task.
        """
        waiter, core = self._queue(command), self._core
        waiter.on_done = on_done
        if core is None or self.proposals.in_flight or not self._may_cut_short():
            self._wake.set()
            return waiter
        self._short_step(core, partial(self._begin_only_entry, core))
        if in_place:
            self._links.receive_in_place(core.batching.needed)
        if not waiter.is_done:
            self._wake_if_due(core)
        return waiter

    def _queue(self, command: object) -> Waiter:
        if not self.is_leader() or self.handing_over:
            raise self.not_leader()
        if not isinstance(command, ApplyOperations):
            self.dry_run(command)
        return self.proposals.submit(command)

    def is_leader(self) -> bool:
        core = self._core
        return core is not None and core.is_leader() and not self.long_flushes.successor(core)

    def may_read(self) -> bool:
        """Whether the state here has every acknowledged write, so that it may answer reads."""
        return self._core is not None and self._core.has_lease()

    def leader_id(self) -> int:
        """The leader's id; 0 if unknown."""
        if self._core is None:
            return 0
        node = self._core.leader_node()
        return self.long_flushes.successor(self._core) or (node.id if node is not None else 0)

    def leader_address(self) -> str:
        """The leader's address; "" if unknown."""
        return self.members().get(self.leader_id(), "")

    def not_leader(self) -> Failure:
        """Return the error that sends a caller to the leader."""
        is_outdated = self._store.stalled_s(self._env) and not self.is_up(self.leader_id())
        address = "" if self.is_leader() or is_outdated else self.leader_address()
        text = f"{self._env.name} does not lead; {address or 'nobody known'} does"
        return Failure(Code.NOT_LEADER, text, detail=address)

    def no_lease(self) -> Failure:
        """Return the error for reads while this master has no lease."""
        if self.is_leader():
            return Failure(Code.UNAVAILABLE, f"{self._env.name} leads but holds no lease yet")
        return self.not_leader()

    def members(self) -> dict[int, str]:
        """Return the masters' addresses by id."""
        if self._core is None:
            return {int(id): address for id, address in self._config.masters.items()}
        return {m.id: m.address for m in self._core.membership.present.values()}

    @property
    def lineage(self) -> int:
        """The group of masters to which this one belongs, see `formats`."""
        return membership.lineage(self._store)

    @property
    def term(self) -> int:
        return self._core.raftCurrentTerm if self._core is not None else 0

    @property
    def commit_index(self) -> int:
        return self._core.raftCommitIndex if self._core is not None else 0

    @property
    def applied_index(self) -> int:
        return self._core.raftLastApplied if self._core is not None else 0

    def is_up(self, id: int) -> bool:
        """Whether this master has a link to that one."""
        return id == self.id or self._links.get(id) is not None

    def release_of(self, id: int) -> Release | None:
        """The release of that master; None while there is no link to it."""
        if id == self.id:
            return OURS
        link = self._links.get(id)
        return None if link is None else link.release

    def is_reachable(self, id: int) -> bool:
        """Whether that master is up and clients can connect to its registered address."""
        return self.is_up(id) and not self.out_of_reach(id)

    def out_of_reach(self, id: int) -> bool:
        """Whether that master is up, but most others cannot connect to it."""
        return self._reach.out_of_reach(id, self.members())

    def is_suspect(self, id: int) -> bool:
        return id in self.health.suspects

    def is_dispensable(self) -> bool:
        """Whether the other masters that are up are a majority without this one."""
        members = self.members()
        return 2 * sum(id != self.id and self.is_up(id) for id in members) > len(members)

    def state_of(self, id: int) -> str:
        """Return leader, follower, candidate or unknown, as far as this master knows."""
        if id == self.leader_id():
            return "leader"
        if id == self.id and self._core is not None and self._core.is_candidate():
            return "candidate"
        return "follower" if self.is_up(id) and self._core is not None else "unknown"

    def handlers(self) -> Handlers:
        """Return the handlers of requests from other masters."""
        return {RaftMessage: self._received, FetchSnapshot: self._piece_asked}

    # -- changes that operators request from the leader

    async def add_master(self, id: int, address: str) -> None:
        """See `MembershipChanges.add_master`."""
        await self._changes.add_master(id, address)

    async def remove_master(self, id: int) -> None:
        """See `MembershipChanges.remove_master`."""
        await self._changes.remove_master(id)

    async def transfer(self, id: int) -> None:
        """See `MembershipChanges.transfer`."""
        await self._changes.transfer(id)

    async def commit(self, entry: bytes) -> None:
        """Commit and apply an entry without proposals. Raises like `propose`, and UNAVAILABLE."""
        waiter = Waiter()

        def begin() -> None:
            core = self.serving_core()
            self.proposals.expect(core.append(entry), core.raftCurrentTerm, [waiter])
            core.replicate()

        await self.request(begin)
        await waiter.wait()

    async def create_snapshot(self) -> None:
        """Write a snapshot file and shorten the log. Raises Failure or OSError."""
        if self._core is None:
            raise Failure(Code.UNAVAILABLE, "the cluster is not founded yet")
        await self.flush_applied()
        await self._source.create()
        self._core.trim_now()

    def trim_through(self, index: int) -> bool:
        """Have the log lose all entries up to that one. Returns whether it has.

        That needs two later entries. A follower that lacks some will fetch a snapshot.
        """
        if self._core is None:
            return False
        self._core.trims_through = index
        self._wake.set()
        return self._core.journal.first_index > index

    @property
    def is_installing(self) -> bool:
        """Whether this master fetches another one's store."""
        return self._core is not None and self._core.installing

    async def remove_copies(self) -> bool:
        """Delete the snapshot that is offered to others. False: one is being made or fetched."""
        if self._source.copying or self.is_installing:
            return False
        await self._source.withdraw()
        return True

    async def flush_all(self) -> None:
        """Like `flush_applied`, but it also awaits the end of a flush that has just begun."""
        await self.flush_applied()
        await self.request(lambda: None)

    async def stop(self) -> None:
        """Stop gracefully: transfer leadership, and write the applied state to disk."""
        if self.is_leader() and len(self.members()) > 1:
            try:
                await self.transfer(0)
            except Failure as failure:
                log.info("%s: stops as leader: %s", self._env.name, failure.message)
        await self.flush_applied()

    def serves(self) -> bool:
        """Whether this master leads, and is ready for changes."""
        return self._core is not None and self._core.serving() and not self.handing_over

    def serving_core(self) -> Core:
        """Return the core of a leader that is ready. Raises Failure NOT_LEADER or UNAVAILABLE."""
        if self._core is None or not self.is_leader():
            raise self.not_leader()
        if not self.serves():
            raise Failure(Code.UNAVAILABLE, "this leader is not ready for that; try again")
        return self._core

    # -- waiting for the loop

    async def request(self, call: Callable[[], None]) -> None:
        """Let the loop call this between two flushes. Raises what the call raises."""
        waiter = Waiter()

        def run() -> None:
            try:
                call()
            except Failure as failure:
                waiter.fail(failure)
            else:
                waiter.answer(None)

        self._requests.append(run)
        self._wake.set()
        await waiter.wait()

    async def until(self, condition: Callable[[], bool], seconds: float) -> bool:
        """Wait until the condition holds after a step. Returns whether it did in that time."""
        deadline = self._env.clock.monotonic() + seconds
        while not condition():
            left_s = deadline - self._env.clock.monotonic()
            if left_s <= 0 or not await self._env.clock.wait(self._stepped.next(), left_s):
                return condition()
        return True

    async def flush_applied(self) -> None:
        """Return when everything applied so far is on disk."""
        self._flusher.is_wanted = True
        self._wake.set()
        while self._flusher.is_wanted:
            await self._stepped.wait()

    def exercise_disk(self) -> None:
        """Have the loop flush soon, even if nothing has changed."""
        self._store.touch(META, b"nonce")
        self._wake.set()

    # -- the loop

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Take part in the group until cancelled."""
        current_env.set(self._env)
        await self._check_address()
        await self._prepare_disk()
        async with trio.open_nursery() as self.nursery:
            self._begin()
            self._links.start(self.nursery)
            self.nursery.start_soon(self._source.tidy)
            self.nursery.start_soon(self.long_flushes.run, lambda: self._core)
            task_status.started()
            while True:
                self._wake = trio.Event()
                await self._step()
                await self._rest()

    async def _check_address(self) -> None:
        """Raises Failure CONFIG if this master is the clone of one that runs."""
        config = self._config
        self.loopback = await loopback_address(self._env, config.listen, config.advertise)
        for me in membership.stored_members(self._store):
            if me.id == self.id and me.address != self._endpoint.identity.address:
                await duplicate_members.must_be_alone(self._endpoint, me.address, self.limits)

    async def _prepare_disk(self) -> None:
        membership.claim(self._store, self._env, self._config.cluster)
        try:
            await self._env.run_blocking(self._source.remove_leftovers, "snapshot")
            await self._store.flush(self._env)
        except (OSError, Failure) as error:
            self._env.fatal(f"the disk of {self._config.data_dir} refuses changes: {error}")

    def _begin(self) -> None:
        if membership.founding(self._store):
            self._start_core()
        else:
            self._links.want(self.members())
            self._founding.begin()

    async def _step(self) -> None:
        for _ in range(len(self._inbox)):
            self._process(*self._inbox.popleft())
        if self._fetched is not None:
            await self._install(*self._fetched)
        core = self._core
        if core is not None:
            core.tick()
        # After the tick: new entries must be on disk before the next tick commits them.
        for _ in range(len(self._requests)):
            self._requests.popleft()()
        if core is not None:
            self._register_moved(core)
            self._begin_entries(core)
            self._changes.drop_overdue_learners(core)
            self._changes.close_wrong_disk_links(core)
            self._links.want(self._wanted(core))
        await self._flush(core)
        if core is not None:
            core.transport.release()
            core.apply_deferred()
        self._stepped.notify_all()

    def _may_cut_short(self) -> bool:
        """Whether the loop has nothing to do, and a flush would not leave the event loop."""
        return self._rests and self._store.is_quick and not self._wake.is_set()

    def _short_step(self, core: Core, work: Callable[[], None]) -> None:
        """Do the work in the calling task while the loop rests, and flush and answer after it.

        To wake the loop costs as much as the work for a small entry. `_wake_if_due` has to follow.
        """
        current_env.set(self._env)  # this task belongs to a connection
        try:
            work()
            if core.journal.dirty:
                self._flusher.flush_log_now(core)
            core.transport.release()
            core.apply_deferred()
        except Exception as error:  # noqa: BLE001 -- the loop raises it, not the calling task
            log.error("%s: a step of Raft has failed: %r", self._env.name, error)
            self._requests.append(partial(_raise, error))
            self._wake.set()
            return
        self._stepped.notify_all()

    def _wake_if_due(self, core: Core) -> None:
        """Wake the loop if it has something to do earlier than it has planned."""
        if self._due(core, self._env.clock.monotonic()) < self._rests_until:
            self._wake.set()

    def _register_moved(self, core: Core) -> None:
        """Register one moved master's new address. The next step registers the next one."""
        if not self._may_have_moved or not core.serving() or core.change_pending():
            return
        for id, address in self._reach.new_addresses(self.members()).items():
            text = "%s: master %d has moved from %s to %s"
            log.info(text, self._env.name, id, self.members()[id], address)
            core.begin_change(formats.MOVE, Member(id, address, b""))
            core.replicate()
            return
        self._may_have_moved = False

    def _begin_entries(self, core: Core) -> None:
        if core.is_leader() and not self.handing_over and self.proposals.ready():
            self.proposals.begin(core.append, core.raftCurrentTerm, self.clock.now_ns())
        core.replicate_in_turn()

    def _begin_only_entry(self, core: Core) -> None:
        self.proposals.begin(core.append, core.raftCurrentTerm, self.clock.now_ns())
        core.replicate_newest()

    async def _flush(self, core: Core | None) -> None:
        await self._flusher.flush(core)

    async def _rest(self) -> None:
        """Wait until there is something to do."""
        now = self._env.clock.monotonic()
        self._rests_until = self._due(self._core, now)
        if self._rests_until == -math.inf:
            await trio.lowlevel.checkpoint()
            return
        self._rests = True
        try:
            await self._env.clock.wait(self._wake, max(0.0, self._rests_until - now) + _EPSILON_S)
        finally:
            self._rests = False

    def _due(self, core: Core | None, now: float) -> float:
        """The `monotonic` time of the loop's next step, unless it is woken; -inf: at once."""
        if core is not None and (core.has_work() or self._store.full):
            return -math.inf
        due = core.next_deadline() if core is not None else now + self.limits.link_timeout_s
        return min(due, self._flusher.state_due_at(now))

    # -- messages

    def _received(self, request: Request) -> None:
        """Handle RaftMessage. It is queued unless the loop rests: a flush may be in progress."""
        connection, peer, core = request.connection, request.connection.peer.id, self._core
        try:
            if connection.peer.role != "master":
                raise Failure(Code.BAD_MESSAGE, f"{connection.peer} is no master")
            message = formats.decode_message(request.payload)
            if message["type"] == "alive" and self._links.is_link(connection):
                self.health.on_report(peer, message["health"])
        except Failure as failure:
            log.warning("%s: %s: %s", self._env.name, connection.peer, failure.message)
            connection.close()
            return
        if self._rests and not self._inbox and is_only_heartbeat(core, peer, message):
            current_env.set(self._env)  # this task belongs to the connection
            self._process(connection, message)  # no reason to wake the loop
            return
        if core is not None and self._is_routine(core, message) and self._may_cut_short():
            self._short_step(core, partial(self._process_routine, core, connection, message))
            self._wake_if_due(core)
        elif len(self._inbox) < self.limits.max_inbox:  # otherwise it is lost, which Raft tolerates
            self._inbox.append((connection, message))
            self._wake.set()
            if core is not None and not self._rests and self._links.is_link(connection):
                current_env.set(self._env)
                self.long_flushes.preview(core, peer, message)
                if self.long_flushes.is_busy():  # the links of a hung master end
                    self._links.heard(connection)

    def _is_routine(self, core: Core, message: Message) -> bool:
        """Whether these are entries or an acknowledgement of this term, and nothing else waits."""
        if message["type"] not in _ROUTINE or message["term"] != core.raftCurrentTerm:
            return False
        return not (len(self.proposals) or (self._may_have_moved and core.is_leader()))

    def _process_routine(self, core: Core, connection: Connection, message: Message) -> None:
        changing = core.change_pending()
        self._process(connection, message)
        if core.is_leader():
            core.tick()
            has_all = message.get("next_node_idx") == core.journal.last_index + 1
            if not has_all or connection.peer.id not in core.batching.needed:
                core.replicate_in_turn()
        elif core.apply_is_due():  # a follower's tick only trims the log, which is not urgent
            core.tick()
        if changing or core.change_pending():  # links follow the members
            self._wake.set()

    def _process(self, connection: Connection, message: Message) -> None:
        kind = message["type"]
        if kind == "hello":
            self._on_hello(connection, message)
        elif kind == "refused":
            self._env.fatal(f"{connection.peer} refuses this master: {message['reason']}")
        elif kind == "removed":
            self._on_removed()
        elif not self._links.heard(connection):
            return
        elif kind == "alive":
            self._reach.reported(connection.peer.id, message)
            self.clock.heard(connection.peer.id, message["wall_ns"])
            self._may_have_moved = True
            self._changes.transfer_if_unreachable()
        elif self._core is not None:
            self._core.receive(connection.peer.id, message)

    def _hello(self) -> Message:
        own = {"address": self._reach.own_address, "wall_ns": self._env.clock.wall_ns()}
        own["started_ns"] = self.started_ns
        return {**greeting.hello(self._store, self._config.cluster), **own}

    def _alive_message(self) -> Message:
        return {**self._reach.alive_message(), "health": self.health.report}

    def send_alive(self) -> None:
        self._links.broadcast(self._alive_message())

    def _reach_changed(self) -> None:
        """Notify all masters at once, since any of them may be the leader."""
        self.send_alive()
        self._may_have_moved = True
        self._wake.set()

    def _on_hello(self, connection: Connection, message: Message) -> None:
        peer, nonce = connection.peer.id, message["nonce"]
        if message["cluster"] not in ("", self._config.cluster):
            text = "%s: master %d's configuration names the cluster %r, this one's %r: correct one"
            log.warning(text, self._env.name, peer, message["cluster"], self._config.cluster)
        known = self._core.membership.known if self._core is not None else {}
        theirs = message["lineage"] if message["founding"] else self.lineage
        if self._core is not None and (mine := membership.outdated(theirs, self.lineage, self.id)):
            self._env.fatal(mine)  # the masters were refounded without this one
        reason = greeting.why_refused(self._store, known, peer, message, theirs)
        if reason:
            log.error("%s: %s", self._env.name, reason)
            self.refused[peer] = reason
            self._links.send_over(connection, {"type": "refused", "reason": reason})
            return
        if self._is_removed(peer):
            self._links.send_over(connection, {"type": "removed"})
            return
        if (link := self._links.get(peer)) and self._clones.is_rival(link, message):
            if refusal := self._clones.refuse_one(self._links, link, connection, message):
                log.error("%s: %s", self._env.name, refusal.reason)
                self.clones.note(refusal)
            return
        if self._core is None:
            self._founding.greeted(peer, message)
        elif not message["founding"]:  # this master may have dialled before the founding
            self._links.greet_again(connection)
        self.refused.pop(peer, None)
        self.clones.forget(peer, message["address"])
        release = greeting.release_in(message)
        self._links.accept(connection, nonce, release, message["address"], message["started_ns"])
        self.clock.heard(peer, message["wall_ns"])
        assert self.nursery is not None
        self._reach.begin(peer, self.nursery)
        if self._core is not None:
            self._core.transport.link_up(peer)
        else:
            self._founding.found_if_complete()

    def _is_removed(self, peer: int) -> bool:
        """Whether its removal is committed. Otherwise the next leader may undo it."""
        return any(m.id == peer and not m.present for m in membership.stored_members(self._store))

    def _lost(self, peer: int) -> None:
        """A link has ended."""
        self._reach.lost(peer)
        self._founding.lost(peer)
        self._requests.append(partial(self._link_down, peer))
        self._wake.set()

    def _link_down(self, peer: int) -> None:
        if self._core is not None and self._links.get(peer) is None:
            self._core.transport.link_down(peer)

    def _on_removed(self) -> None:
        if self._core is not None and not self._core.removed and not self._core.is_leader():
            self._core.removed = True
            log.info("%s: is no member any more; it may be stopped", self._env.name)

    # -- starting the core

    def _on_founded(self) -> None:
        self._flusher.is_wanted = True
        self._start_core()
        self._links.broadcast(self._hello())  # the founder may not reach all the others

    def _start_core(self) -> None:
        self._core = self.core_class(self._env, self.id, self.limits, self._store, self, self.meter)
        self._core.defers = True  # acknowledgements do not wait for earlier entries to be applied
        for peer in self._links.up():
            self._core.transport.link_up(peer)
        self._links.want(self._wanted(self._core))

    def _wanted(self, core: Core) -> dict[int, str]:
        """The masters to keep links with."""
        return {} if core.removed else {**self.members(), **self._learners.addresses}

    # -- calls from Core (this is its Host)

    def send(self, peer: int, message: Message) -> bool:
        return self._links.send(peer, message)

    def apply(self, command: bytes, index: int, term: int) -> None:
        answers: list[Any] = [Done()]
        commands = formats.commands_of(command)
        if commands is not None:
            try:
                answers = self._machine.apply(commands)
            except Exception as error:  # after any error the masters' states would differ (H11)
                log.exception("%s: entry %d", self._env.name, index)
                self._env.fatal(f"entry {index} cannot be applied: {error!r}")
        if formats.is_raise(command):  # older releases check this before they open the file
            self._store.put(META, b"format", formats.format_at(level_of(self._store)))
        self.proposals.applied(index, term, answers)

    def leadership_changed(self, leads: bool) -> None:
        if not leads:
            self.proposals.deposed(self.not_leader)
            self._stepped.notify_all()  # the loop may be waiting for its disk
        self.on_leadership(leads)
        if leads:
            self._may_have_moved = True
            self._changes.transfer_if_unreachable()

    def offers_snapshot(self) -> bool:
        if self._core is None or self.nursery is None:
            return False
        return self._source.reaches(self._core.journal.first_index, self.nursery)

    def snapshot_continued_from(self) -> int | None:
        return self._source.continued_from()

    async def _piece_asked(self, request: Request) -> Reply:
        return await self._source.piece(request.message)

    def fetch_snapshot(self, peer: int) -> None:
        if self._core is not None and self.nursery is not None:
            self._core.installing = True
            self.nursery.start_soon(self._fetch_from, peer)

    async def _fetch_from(self, peer: int) -> None:
        try:
            link = self._links.get(peer)
            if link is None:
                raise Failure(Code.CONNECTION_LOST, "the link is gone")
            await self._fetch.fetch(link.connection)
            self._fetched = await self._env.run_blocking(self._fetch.last_applied, "snapshot")
        except (OSError, Failure) as error:
            log.warning("%s: no snapshot from master %d: %s", self._env.name, peer, error)
            await self._fetch.discard()
            if error.errno == errno.ENOSPC:
                await self._env.clock.sleep(FULL_S)
            self._requests.append(self._stop_installing)
        self._wake.set()

    def _stop_installing(self) -> None:
        if self._core is not None:
            self._core.installing = False

    async def _install(self, index: int, term: int) -> None:
        """Replace the state by the fetched snapshot, unless this log has come as far meanwhile."""
        self._fetched, core = None, self._core
        self._stop_installing()
        if core is None or index <= core.raftCommitIndex:
            await self._fetch.discard()
            return
        if core.journal.matches(index, term):
            core.commit_known(index)
            await self._fetch.discard()
            return
        try:
            adopt = partial(self._fetch.adopt, own_values(self._store))
            await self._env.run_blocking(adopt, "snapshot")
            await self._store.replace_with(self._env, self._fetch.path)
        except (OSError, Failure) as error:  # H5
            self._env.fatal(f"a snapshot could not be installed: {error}")
        log.info("%s: installed a snapshot at %d", self._env.name, index)
        self._start_core()


def _raise(error: Exception) -> None:
    raise error


def _ignore(_: object) -> None:
    pass
