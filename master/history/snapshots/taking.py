"""Takes one snapshot: a moment at which no client has anything that the masters lack.

Only the owner of a file writes to it, and it writes chunks in place. So a snapshot needs the help
of all clients:

1. **Hand over.** Each client commits what it has, and goes on working. A client that stays silent
   loses its session, as when another client wants its files. The deferred sizes of its files are
   committed. A file whose size cannot be recovered for now is taken as it is committed.
2. **Pause.** Each client stops writing, and commits the rest (`dfs.client.snapshot_pause`). Clients
   that appear meanwhile are asked to pause in the reply to their first heartbeat. If this takes
   longer than `pause_s`, the clients go on, and the attempt is repeated. Clients that have needed
   longer than that are *slow*. They pause first, and the others only once the slow ones have
   answered.
3. **Take.** `TakeSnapshot` enters the log in the step in which no client is missing. The clients go
   on when it is applied, or when the next leader knows whether it was. They have invalidated their
   chunk locations by then, and learn that the chunks are frozen.
4. **Make durable.** Every chunkserver syncs the frozen replicas. Those that may differ are
   resynced. Otherwise a power loss or a broken chain could change the snapshot later. If a server
   has restarted since step 2, it may have lost data. Then the snapshot is dropped and taken again.
   Servers that count as dead are left out; their `snapshot_sync` explains why they can change
   nothing. Where a size could not be recovered, the chunk gets its next version: the dead client's
   last write may be on only some replicas, and none of them knows that.

The snapshot is hidden until then. A leader drops hidden ones that it is not working on.

A session with a credential cannot prevent a snapshot. It is waited for until it is ended for its
delay (`master.access.stalls`). If it is slow, so are all sessions of its volume, and new ones wait.
"""

import errno
import logging
from collections.abc import Callable, Iterable
from functools import partial

import trio

from dfs.errors import Code, Failure
from dfs.messages.snapshots import Frozen, HandOver, Resume, Snapshot, SyncFrozen
from dfs.net.rpc import Connection
from dfs.tasks.parallel import for_each
from master.chunks.resync import Resync
from master.chunks.servers import Chunkservers, LiveServer
from master.leases.committing import commit
from master.leases.leases import Leases
from master.leases.sessions import STALL_S, LiveSessions
from master.leases.size_recovery import STUCK_S
from master.shared import Shared
from master.state import queries, snapshots
from master.state.commands import DropSnapshot, TakeSnapshot
from master.state.volumes import credentials

log = logging.getLogger(__name__)

AGAIN_S = 0.05  # until a condition is looked at again
ATTEMPTS = 4
UNENDED_MAX = 100  # files that are named in an answer
GIVEN_UP_S = 3.0  # after so long a dead server has stopped trying to forward its last packets
AT_REST_S = 60.0  # after so long a server that is cut off has synced its replicas by itself

Servers = dict[int, LiveServer]


def busy(why: str) -> Failure:
    """Return the error for a snapshot that cannot be taken now."""
    return Failure(Code.ERRNO, f"no snapshot was taken: {why}", errno=errno.EBUSY)


class Taking:
    """The taking of one snapshot. `step` says what it waits for, `silent` who has not answered.

    `unended` are files of dead clients whose last appends the snapshot may lack.
    """

    def __init__(
        self,
        shared: Shared,
        sessions: LiveSessions,
        leases: Leases,
        chunkservers: Chunkservers,
        resync: Resync,
    ) -> None:
        self._env, self._tables, self._limits = shared.env, shared.tables, shared.limits
        self._sessions, self._leases = sessions, leases
        self._chunkservers, self._resync = chunkservers, resync
        self.step = "waiting for another snapshot"
        self.silent: tuple[str, ...] = ()
        self.unended: tuple[int, ...] = ()
        self._slow: dict[int, None] = {}  # sessions

    async def run(self, command: TakeSnapshot, patience_s: float) -> Snapshot:
        """Return the snapshot, durable and still hidden. Raises EBUSY, or the command's refusal.

        `patience_s`: how long a silent client is waited for.
        """
        try:
            return await self._attempts(command, patience_s)
        finally:
            self._leases.slow_volumes = {}

    async def _attempts(self, command: TakeSnapshot, patience_s: float) -> Snapshot:
        why = ""
        for _ in range(ATTEMPTS):
            await self._hand_over(patience_s)
            servers = await self._servers()
            self._must_reach_all_chunks(servers)
            taken = await self._while_paused(command)
            if isinstance(taken, str):
                why = taken
                await self._env.clock.sleep(self._limits.pause_s)  # so pauses do not add up
            elif why := await self._make_durable(taken.number, servers):
                await commit(self._leases, DropSnapshot(taken.number))
            else:
                return taken
            log.info("%s: a snapshot is begun again: %s", self._env.name, why)
        raise busy(why)

    # -- clients

    async def _hand_over(self, patience_s: float) -> None:
        self.step = "clients hand over what they have written"
        left = dict.fromkeys(self._leases.holders.sessions())
        with self._env.clock.move_on_after(patience_s):
            await for_each(left, partial(self._ask_patiently, left))
        self._slow.update(left)
        names = {session: self._name(session) for session in left}
        self.step = "waiting for " + (", ".join(names.values()) or "the files of dead clients")
        with self._env.clock.move_on_after(self._limits.hand_over_s) as scope:
            await for_each(left, partial(self._ask_or_end, left, pauses=False))
            await self._leases.until_reported()
        if scope.cancelled_caught and not await self._outwait(left, pauses=False):
            raise busy(self._lacking(left))
        with self._env.clock.move_on_after(STUCK_S + self._limits.pause_s):
            await self._until(self._ends_are_known)
        gone = (name for one, name in names.items() if not self._leases.holders.may_hold(one))
        self.silent = tuple(dict.fromkeys((*self.silent, *gone)))

    async def _outwait(self, left: dict[int, None], *, pauses: bool) -> bool:
        """If only limited sessions are left, ask them until they are ended. True: none is left."""
        if not left or not all(credentials.of_session(self._tables, one) for one in left):
            return False
        with self._env.clock.move_on_after(STALL_S + self._limits.hand_over_s):
            await for_each(left, partial(self._ask_or_end, left, pauses=pauses))
        return not left

    def _slow_down_volumes(self) -> None:
        """Otherwise a tenant could delay each attempt with another session."""
        slow_volumes = self._leases.slow_volumes
        for session, credential in credentials.sessions(self._tables):
            if credential.volume in slow_volumes:
                self._slow[session] = None

    def _ends_are_known(self) -> bool:
        """Whether the sizes of dead clients' files are committed, except those that are stuck."""
        return len(self._leases.size_recovery.stuck()) == self._leases.size_recovery.count

    async def _ask_patiently(self, left: dict[int, None], session: int) -> None:
        """Ask until the client has handed over, or has no leases. This ends no session."""
        holders, began = self._leases.holders, self._env.clock.monotonic()
        while holders.may_hold(session):
            connection = holders.connection(session)
            if connection and await self._ask(session, False, connection, self._limits.hand_over_s):
                break
            await self._env.clock.sleep(AGAIN_S)
        if self._env.clock.monotonic() - began > self._limits.pause_s:
            self._slow[session] = None
        del left[session]

    async def _ask_or_end(self, left: dict[int, None], session: int, *, pauses: bool) -> None:
        credential = credentials.of_session(self._tables, session)
        try:
            with self._leases.awaiting(session, ("snapshot", pauses)):
                await self._leases.until_confirmed(session, partial(self._ask, session, pauses))
        except trio.Cancelled:
            if credential is not None:
                self._leases.slow_volumes[credential.volume] = None
            raise
        del left[session]

    async def _ask(
        self, session: int, pauses: bool, connection: Connection, timeout_s: float
    ) -> bool:
        try:
            await connection.call(HandOver(session, pauses), timeout_s=timeout_s)
        except Failure as failure:
            log.debug("session %#x has not handed over: %s", session, failure.message)
            return False
        return self._leases.holders.connection(session) is connection

    async def _while_paused(self, command: TakeSnapshot) -> Snapshot | str:
        """Return the new snapshot, or why it was not taken in time."""
        try:
            await self._pause_slow()
            self.step, left = "writers pause", dict[int, None]()
            self._leases.is_pausing = True
            with self._env.clock.move_on_after(self._limits.pause_s) as scope:
                await self._pause_all(left)
            if scope.cancelled_caught:
                self._slow.update(left)
                return self._lacking(left)
            self.unended = tuple(self._leases.size_recovery.stuck()[:UNENDED_MAX])
            snapshot: Snapshot = await commit(self._leases, command)
            return snapshot
        finally:
            self._leases.is_pausing, self._leases.pausing_first = False, {}
            for session in self._leases.holders.sessions():
                connection = self._leases.holders.connection(session)
                if connection is not None:
                    connection.notify(Resume())

    async def _pause_slow(self) -> None:
        """Return when the slow clients pause. The others write meanwhile. Raises EBUSY."""
        self._slow_down_volumes()
        left = dict.fromkeys(filter(self._leases.holders.may_hold, self._slow))
        if not left:
            return
        self.step = "waiting for " + ", ".join(map(self._name, left))
        self._leases.pausing_first = dict(left)
        with self._env.clock.move_on_after(self._limits.hand_over_s):
            await for_each(left, partial(self._ask_or_end, left, pauses=True))
        if left and not await self._outwait(left, pauses=True):
            raise busy(self._lacking(left))

    async def _pause_all(self, left: dict[int, None]) -> None:
        """Return in a step in which every client pauses, and all deferred sizes are known."""
        asked, holders = dict(self._leases.pausing_first), self._leases.holders
        while True:
            left.update((session, None) for session in holders.sessions() if session not in asked)
            if not left and self._ends_are_known():
                return
            asked.update(left)
            if left:
                await for_each(left, partial(self._ask_or_end, left, pauses=True))
            else:
                await self._env.clock.sleep(AGAIN_S)

    def _lacking(self, sessions: Iterable[int]) -> str:
        names = ", ".join(map(self._name, sessions))
        if names:
            return f"{names} could not write out its data in time; see `dfs status`"
        return "the size of a dead client's file is not known yet; see `dfs status`"

    def _name(self, session: int) -> str:
        known = queries.session(self._tables, session)
        return f"session {session:#x}" + ("" if known is None else f" ({known.client})")

    # -- chunkservers

    async def _servers(self) -> Servers:
        """Return the servers once each of them is either connected or counts as dead."""
        self.step = "waiting for chunkservers that are silent"
        known = self._chunkservers
        with self._env.clock.move_on_after(self._limits.hand_over_s):
            while True:
                ids = [id for id in self._all_servers() if known.dead_for_s(id) < GIVEN_UP_S]
                found = {id: live for id in ids if (live := known.connected(id)) is not None}
                if len(found) == len(ids):
                    return found
                await self._env.clock.sleep(AGAIN_S)
        raise busy("chunkservers come and go; see `dfs status`")

    def _must_reach_all_chunks(self, servers: Servers) -> None:
        """Raise EBUSY if a chunk may have data that is not synced, and no server to sync it."""
        for redundancy, members, _ in queries.replica_sets(self._tables):
            if redundancy.is_piece:  # it was synced when it was made
                continue
            is_recent = any(self._chunkservers.dead_for_s(id) < AT_REST_S for id in members)
            if is_recent and not any(id in servers for id in members):
                raise busy("all servers of a chunk are away; see `dfs status`")

    def _all_servers(self) -> list[int]:
        return [id for id, _, _ in queries.servers(self._tables)]

    async def _make_durable(self, number: int, servers: Servers) -> str:
        """Return why the snapshot's data is not safe, or ""."""
        self.step = "chunkservers sync its data"
        record = snapshots.by_number(self._tables, number)
        assert record is not None, "a hidden snapshot is dropped only by its taking"
        doubtful: list[int] = []
        away = tuple(id for id in self._all_servers() if id not in servers)
        order = SyncFrozen(record.frontier, away)
        try:
            await for_each(self._leases.size_recovery.stuck_chunks(), self._resync.retire_version)
            await for_each(servers, partial(self._sync, order, doubtful))
        except Failure as failure:
            self._leases.check_leading()
            return f"a chunkserver has not synced its data: {failure.message}"
        if not await self._resync.until_resynced(doubtful, self._limits.settle_timeout_s):
            return "the replicas of a chunk differ, and are not resynced yet"
        changed = self._restarted(servers)
        return f"chunkserver {changed[0]} has restarted" if changed else ""

    def _restarted(self, servers: Servers) -> list[int]:
        return [id for id, was in servers.items() if self._chunkservers.registration(id) is not was]

    async def _sync(self, order: SyncFrozen, doubtful: list[int], server: int) -> None:
        timeout_s = self._limits.settle_timeout_s
        answer: Frozen = await self._chunkservers.order(server, order, timeout_s=timeout_s)
        for handle, version in answer.doubtful:
            if queries.replica_version(self._tables, handle, server) == version:
                self._resync.doubt(handle, version)
            doubtful.append(handle)

    async def _until(self, condition: Callable[[], bool]) -> None:
        while not condition():
            await self._env.clock.sleep(AGAIN_S)
