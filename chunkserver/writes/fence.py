"""Refuses writes of ended sessions, and all writes while no leader confirms this server.

Before another client may write to a file, its last owner must not be able to write any more. Its
packets may be delayed, and its process may have slept. So the leader names the sessions that have
ended (`FenceSession`). The answer comes when all their earlier packets have been handled. Packets
are refused only where they enter a chain, never between its links, or replicas would differ. Only
a snapshot shuts out a link that counts as dead: its late packets would change frozen chunks. A
write that fans out enters at every replica, and its client has them resynced if one refuses it.

The answer names the chunks in which a change of that session has failed, since only some links may
have it. The leader raises their versions before others get the file.

The answer does not wait for a packet that is stuck at a hung disk. It has either reached the other
links, and keeps its chunk's turn here until it is applied, or it will be refused
(`chunkserver.data_path`).

If the leader cannot reach a server, it waits until that server refuses all writes by itself. The
server does not learn which sessions have ended meanwhile. So after it is confirmed again, it takes
nothing that clients had sent before, and closes their connections. A client whose session is still
valid sends its data again on a new connection. All this is measured in boottime, since sessions end
elsewhere while this machine sleeps.

A sender may give up a connection, repeat unanswered packets on a new one, and go on. The old
connection may still have packets, in a kernel's buffers or in a network that was down. These would
bring back old data under the same version. So from each sender only the newest connection counts. A
client is identified by its session, and another link by its identity.
"""

import math
from collections.abc import Callable, Collection

from dfs.caches.lru import LruCache
from dfs.errors import Code, Failure
from dfs.messages.chunks import FenceSession
from dfs.messages.cluster import ReportSuspicions, Suspicion
from dfs.messages.common import Done
from dfs.net.rpc import Connection, Handlers, Identity, Request
from dfs.runtime import Env
from dfs.runtime.broadcast import Broadcast

_STUCK_LOOK_S = 0.5
SESSIONS_REMEMBERED = 65_536
_FAILURES_REMEMBERED = 16_384  # chunks
LIMITED_REMEMBERED = 4096  # sessions of one credential
_CREDENTIALS_REMEMBERED = 8192  # twice as many as can exist at a time


class Fence:
    """The fence of one chunkserver.

    `confirmed_at`: when a leader last took a heartbeat (boottime).
    """

    def __init__(self, env: Env, patience_s: float, server: int = 0) -> None:
        self._server = server
        self._env, self._patience_s = env, patience_s
        self.confirmed_at: Callable[[], float] = env.clock.boottime
        # End of the last time without confirmation.
        self.returned_at: Callable[[], float] = lambda: -math.inf
        self.count_stuck: Callable[[int], int] = lambda _session: 0  # changes
        self._ended: dict[int, None] = {}
        self._newest: dict[int | Identity, float] = {}  # sender -> when its newest connection began
        # The same for each credential, whose clients could name any session.
        self._newest_limited = LruCache[str, dict[int | Identity, float]](
            most_entries=_CREDENTIALS_REMEMBERED
        )
        self._shut_out: dict[int, float] = {}  # server -> its connections until then do not count
        self._admitted: dict[int, int] = {}  # session -> number of its changes in progress
        # By handle: the session and the chunk's version of the last change that has failed.
        self._failed = LruCache[int, tuple[int, int]](most_entries=_FAILURES_REMEMBERED)
        self._drained = Broadcast()  # a session has no more changes in progress

    def handlers(self) -> Handlers:
        return {FenceSession: self._fence}

    def enter(self, session: int, connection: Connection) -> None:
        """Begin a change from a client, or from another link if `session` is 0.

        Raises NO_SESSION or UNAVAILABLE if it is refused.
        """
        self._refuse_overtaken(session or connection.peer, connection)
        if not session:
            self._refuse_shut_out(connection)
            return
        if session in self._ended:
            raise Failure(Code.NO_SESSION, f"{self._env.name}: session {session:#x} is over")
        if self._env.clock.boottime() - self.confirmed_at() > self._patience_s:
            text = f"{self._env.name} has not heard from a leading master, and takes no writes"
            raise Failure(Code.UNAVAILABLE, text)
        if connection.begun_at <= self.returned_at():
            connection.close()
            text = f"{self._env.name} was away, and takes nothing that was sent before"
            raise Failure(Code.UNAVAILABLE, text)
        self._admitted[session] = self._admitted.get(session, 0) + 1

    def shut_out(self, servers: Collection[int]) -> None:
        """Take no more changes on the connections that these servers have now."""
        self._shut_out.update(dict.fromkeys(servers, self._env.clock.boottime()))

    def _refuse_shut_out(self, connection: Connection) -> None:
        if connection.begun_at <= self._shut_out.get(connection.peer.id, -math.inf):
            connection.close()
            text = f"{self._env.name} takes nothing that {connection.peer} sent before it was away"
            raise Failure(Code.UNAVAILABLE, text)

    def confirmed_for_s(self) -> float:
        """For how much longer this server takes writes without hearing from a leader."""
        return self.confirmed_at() + self._patience_s - self._env.clock.boottime()

    def _refuse_overtaken(self, sender: int | Identity, connection: Connection) -> None:
        known, most = self._newest, SESSIONS_REMEMBERED
        if connection.credential is not None:
            known = self._newest_limited.get(connection.credential.name) or {}
            self._newest_limited.put(connection.credential.name, known)
            most = LIMITED_REMEMBERED
        newest = known.get(sender, -math.inf)
        if connection.begun_at < newest:
            connection.close()
            text = f"{self._env.name} takes nothing from a connection that its sender has replaced"
            raise Failure(Code.UNAVAILABLE, text)
        if connection.begun_at > newest:
            known.pop(sender, None)
            known[sender] = connection.begun_at
            if len(known) > most:
                del known[next(iter(known))]

    def leave(self, session: int) -> None:
        """The change is finished."""
        if not session:
            return
        self._admitted[session] -= 1
        if not self._admitted[session]:
            del self._admitted[session]
            self._drained.notify_all()

    def note_failure(self, session: int, handle: int, version: int) -> None:
        """A change that has entered here may have reached only some replicas."""
        if session:
            self._failed.put(handle, (session, version))

    async def _fence(self, request: Request) -> Done | ReportSuspicions:
        message: FenceSession = request.message
        self._ended[message.session] = None
        if len(self._ended) > SESSIONS_REMEMBERED:
            del self._ended[next(iter(self._ended))]
        while self._admitted.get(message.session, 0) > self.count_stuck(message.session):
            await self._env.clock.wait(self._drained.next(), _STUCK_LOOK_S)
        failed = tuple(
            Suspicion(handle, version)
            for handle, (session, version) in self._failed.newest_first()
            if session == message.session
        )
        return ReportSuspicions(self._server, failed) if failed else Done()
