"""Answers clients about sessions, open files, chunks and free space.

Reads are answered at once, since a request only gets here while the leader may read. `operations`
answers changes of the namespace, and `master.leases` requests for rows.
"""

import errno
import logging
from collections.abc import Awaitable, Callable
from typing import NoReturn

from dfs.errors import REPORT_AGAIN, Code, Failure, ignoring, os_failure
from dfs.layout import ROOT_INODE
from dfs.messages.common import Attributes, Done, Refused
from dfs.messages.metadata import (
    CHUNKS_MAX,
    ChunkMap,
    CloseInode,
    CloseSession,
    FsInfo,
    GetChunks,
    OpenInode,
    OpenSession,
    Registered,
    RegisterOpens,
    Replica,
    SessionOpened,
    StatFs,
)
from dfs.messages.mirror import Pinned, PinVersion, Site
from dfs.messages.rows import Recall
from dfs.messages.shards import Shards
from dfs.net.rpc import Connection, Handlers, Request
from dfs.rules.namespace import queries as namespace
from master.callbacks import required
from master.chunks.servers import Chunkservers
from master.clients.disk_space import DiskSpace
from master.clients.reaper import Reaper
from master.clients.remains import RemainsKeeper
from master.leases.committing import commit
from master.leases.leases import Leases
from master.leases.sessions import LiveSession, LiveSessions
from master.leases.sizes import SizeRelay
from master.shared import Shared
from master.state import queries, snapshots, trash
from master.state.activity import audit
from master.state.commands import BeginSession, EndSession, NoteSilence
from master.state.erasure import records as erasures
from master.state.level import level_of
from master.state.mirror import records as mirror
from master.state.quotas import quota_use
from master.state.snapshots.view import showing
from master.state.trash import trash_usage
from master.state.volumes import shards

log = logging.getLogger(__name__)

SESSION_ID_BYTES = 8
# A credit is renewed each second, reports are some seconds old, and a small write may fill a block.
CREDIT_DIVISOR = 4
_AWAITED_S = 10.0  # for so long `statvfs` waits for dead servers, rather than show no disks
_SPARE_S = 0.5  # for which the sum of the free space is used


class Clients:
    """The handlers of all requests from clients that are no changes of the namespace."""

    def __init__(
        self,
        shared: Shared,
        sessions: LiveSessions,
        leases: Leases,
        reaper: Reaper,
        chunkservers: Chunkservers,
        remains: RemainsKeeper,
    ) -> None:
        self._remains = remains
        self._spare = 0, 0.0  # free bytes beyond the margin, and until when that is used
        self._env, self._raft, self._tables = shared.env, shared.raft, shared.tables
        self._cluster, self._limits = shared.config.cluster, shared.limits
        self._sessions, self._leases = sessions, leases
        self._reaper, self._chunkservers = reaper, chunkservers
        self._disk_space = DiskSpace(shared)
        self._sizes = SizeRelay(shared, sessions, leases)
        self.use_report_s: Callable[[], float] = required(lambda: 0.0)

    def handlers(self) -> Handlers:
        return {
            OpenSession: self._open_session,
            CloseSession: self._close_session,
            RegisterOpens: self._register_if_current,
            OpenInode: self._open_inode,
            CloseInode: self._close_inode,
            PinVersion: self._pin_version,
            GetChunks: self._get_chunks,
            StatFs: self._stat_fs,
            **self._sizes.handlers(),
        }

    # -- sessions

    async def _open_session(self, request: Request) -> SessionOpened:
        message: OpenSession = request.message
        if len(self._sessions) >= self._limits.max_sessions:
            raise Failure(Code.OVERLOADED, f"{self._limits.max_sessions} sessions are open already")
        session = int.from_bytes(self._env.random.token(SESSION_ID_BYTES)) >> 1
        # The session is entered before it is committed, so that it expires if the client gives up.
        self._sessions.begin(session, self._now(), message.release)
        self._leases.begin(session)
        credential = request.connection.credential
        begun = self._raft.submit(BeginSession(session, message.client, credential))
        self._raft.submit(NoteSilence(session, True))  # both commands are in one entry of the log
        answer = await begun.wait()
        if isinstance(answer, Refused):
            raise Failure(Code.UNAVAILABLE, f"session not opened: {answer.message}")
        log.info("%s: session %#x opened for %s", self._env.name, session, message.client)
        self._sessions.connected(session, request.connection.closed)
        root = credential.volume if credential and credential.volume else ROOT_INODE
        return SessionOpened(session, self._limits.session_ttl_s, root, self._cluster, credential)

    async def _close_session(self, request: Request) -> Done:
        message: CloseSession = request.message
        await self._raft.propose(EndSession(message.session))
        self._sessions.end(message.session)
        self._leases.end(message.session)
        self._reaper.wake()
        extra = {"session": f"{message.session:x}"}
        log.info("%s: session %#x closed", self._env.name, message.session, extra=extra)
        return Done()

    def _register_if_current(self, request: Request) -> Awaitable[Registered]:
        """Refuse a report of leases that may have been sent before this leadership began.

        An earlier leader may have granted and recalled leases since. Not a coroutine: this is
        decided in the order of the connection's messages.
        """
        message: RegisterOpens = request.message
        live, connection = self._sessions.find(message.session), request.connection
        if message.introduces and live and not live.confirmed and live.probed_on is not connection:
            return self._probe(live, connection)
        return self._register_opens(request)

    async def _probe(self, live: LiveSession, connection: Connection) -> NoReturn:
        """Send an empty recall, which every release answers. What follows its answer is current."""

        def arrived(_: object) -> None:
            live.probed_on = connection

        await connection.call(Recall(()), timeout_s=self._limits.lease_ttl_s, arrived=arrived)
        text = "this leader is new, and the report of leases may be older: send it again"
        raise Failure(Code.OVERLOADED, text, detail=REPORT_AGAIN)

    async def _register_opens(self, request: Request) -> Registered:
        """Take a heartbeat. The first one on a connection reports the session's leases."""
        message: RegisterOpens = request.message
        session, connection = message.session, request.connection
        live, holders = self._sessions.touch(session, self._now()), self._leases.holders
        if message.introduces:
            holders.check_newest(session, message.introduces)
        # A heartbeat on any other connection may be old, and lack files that were opened since.
        if message.introduces or holders.connection(session) is connection:
            self._sessions.connected(session, connection.closed)
            self._sessions.register(session, message.inodes, self._now(), message.release)
            live.follows_sizes, live.cleaned = message.follows_sizes, message.cleaned
            live.shards_version = message.shards_version
            live.lacks_lanes, live.lacks_root = message.lacks_lanes, message.lacks_root
            live.lacks_host_pids = message.lacks_host_pids
            live.rescue_folders = message.rescue_folders
        if message.replays:
            self._remains.expect(session)
        introduced, holds = True, True
        if message.introduces:
            holds = await self._leases.introduce(message, connection, request.payload)
        else:
            introduced = self._leases.hear(session, connection)
            live.confirmed |= introduced
        if message.unreached:
            host = connection.address.rpartition(":")[0]
            self._chunkservers.note_unreached(message.unreached, host)
        trail = audit.stored(self._tables).settings
        serves_until_ns, promotions = self._site()
        return Registered(
            introduced=introduced,
            holds=holds,
            lease_ttl_s=self._limits.lease_ttl_s,
            now_ns=self._raft.clock.now_ns(),
            small_files=self._disk_space.has_for_contents(),
            leases=self._leases.share(),
            full=not self._disk_space.has_for_names(),
            level=level_of(self._tables),
            snapshots=snapshots.catalog(self._tables).last,
            paused=self._leases.is_pausing or session in self._leases.pausing_first,
            passes_sizes=True,
            use_report_s=self.use_report_s(),
            serves_until_ns=serves_until_ns,
            promotions=promotions,
            cleaning=erasures.cleaning(self._tables).number,
            audits=1 + trail.reads if trail.is_on else 0,
            shards=self._changed_shards(request),
            read_last=self._chunkservers.read_last,
            unreached=self._addresses_of(message.unreached),
            credit_bytes=self._credit_bytes() if message.replays else None,
        )

    def _credit_bytes(self) -> int:
        """See J15. Adding up the disks for each heartbeat would cost a large cluster too much."""
        free, until = self._spare
        if self._now() >= until or not free:
            free = self._chunkservers.space(self._limits.credit_margin_bytes)[1]
            self._spare = free, self._now() + _SPARE_S
        return free // (CREDIT_DIVISOR * max(1, len(self._sessions)))

    def _addresses_of(self, servers: tuple[int, ...]) -> tuple[Replica, ...]:
        connected = map(self._chunkservers.connected, servers)
        return tuple(Replica(live.id, live.address) for live in connected if live)

    def _changed_shards(self, request: Request) -> Shards | None:
        """Return the shards, unless the client knows them or is confined to a volume."""
        credential = request.connection.credential
        if credential is None or not credential.volume:
            with ignoring(Code.DISK, Code.BAD_MESSAGE):  # a damaged record must not end sessions
                known = shards.others(self._tables)
                return None if known.version == request.message.shards_version else known
        return None

    def _site(self) -> tuple[int, int]:
        """Return `serves_until_ns` and `promotions`."""
        site = Site()
        with ignoring(Code.DISK):  # a damaged record must not end all sessions
            site = mirror.site_of(self._tables)
        until_ns = site.current_ns + site.serve_for_s * 10**9 if site.landed else 1
        return until_ns * mirror.is_mirror(self._tables), site.promotions

    def _open_inode(self, request: Request) -> Attributes:
        message: OpenInode = request.message
        self._sessions.touch(message.session, self._now())
        if self._reaper.is_reaping(message.inode) or trash.is_kept(self._tables, message.inode):
            raise os_failure(errno.ENOENT, f"inode {message.inode}")
        if self._leases.size_recovery.is_stuck(message.inode):
            text = f"inode {message.inode} has no size yet: the chunkservers that know it are away"
            raise Failure(Code.OVERLOADED, text)
        attributes = namespace.attributes(showing(self._tables, message.inode), message.inode)
        self._sessions.open(message.session, message.inode)
        return attributes

    async def _pin_version(self, request: Request) -> Pinned:
        message: PinVersion = request.message
        self._sessions.touch(message.session, self._now())
        pinned: Pinned = await commit(self._leases, message)
        self._sessions.open(message.session, pinned.clone)
        return pinned

    def _close_inode(self, request: Request) -> None:
        """The client has closed the file.

        A notice that is late, or meant for an older leader, has no effect.
        """
        message: CloseInode = request.message
        self._sessions.release(message.session, message.inode)

    # -- reads

    def _get_chunks(self, request: Request) -> ChunkMap:
        message: GetChunks = request.message
        count = max(0, min(message.count, CHUNKS_MAX))
        tables = showing(self._tables, message.inode)
        first = message.first_index
        if message.skips_hole:
            first = queries.next_chunk_index(tables, message.inode, first)
        return queries.chunk_map(tables, message.inode, first, count)

    def _stat_fs(self, request: Request) -> FsInfo:
        message: StatFs = request.message
        total, free = self._chunkservers.space()
        if self._chunkservers.gathering() or (not total and self._awaits_servers()):
            raise Failure(Code.OVERLOADED, "the leader waits for its chunkservers")
        shares = trash_usage.shares(self._tables, trash_usage.Load.CHUNKS)
        in_trash = min(total - free, sum(share.load_bytes for _, share in shares))
        whole = FsInfo(total, free, queries.counts(self._tables).inodes, free, trash_bytes=in_trash)
        inode = namespace.find_inode(self._tables, message.inode)
        return whole if inode is None else quota_use.within(self._tables, inode.quota, whole)

    def _awaits_servers(self) -> bool:
        """Whether a server is missing that may still be looking for the leader."""
        servers = self._chunkservers
        away = (id for id, _, _ in queries.servers(self._tables) if servers.find(id) is None)
        return any(servers.dead_for_s(id) < _AWAITED_S for id in away)

    def _now(self) -> float:
        return self._leases.lease_clock.now()
