"""Shows operators sessions and leases, and ends sessions for them.

Each question is answered within one step of the event loop, so that the figures fit together.
Answers are therefore bounded: a page of sessions, the most contended inodes, and only those paths
that are found quickly.
"""

import heapq
import logging
import stat
from collections.abc import Iterable, Mapping

from dfs.messages.common import Done
from dfs.messages.sessions import (
    DropSession,
    FollowedFile,
    GetLeases,
    GetOpenFiles,
    GetSessions,
    LeasedInode,
    LeaseOverview,
    OpenFiles,
    Sessions,
    SessionState,
    SessionStatus,
)
from dfs.net.rpc import Handlers, Request
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.tables import Tables
from master.leases.followers import Followed
from master.leases.leases import Leases
from master.leases.sessions import LiveSession, LiveSessions
from master.scanning.paths import Paths
from master.shared import Shared
from master.state import queries
from master.state.volumes import volume_rows

log = logging.getLogger(__name__)

PAGE_SESSIONS = 1000
INODES_MAX = 100  # in each list
_OPEN_FILES_LISTED = 20
HOLDERS_LISTED = 8  # sessions listed for each inode
# Directory entries read in search of the names of files; takes some hundredths of a second.
ENTRIES_FOR_FILES = 5_000
ENTRIES_IN_ALL = 20_000


class Overview:
    """The handlers of `dfs session` and `dfs lease`."""

    def __init__(self, shared: Shared, sessions: LiveSessions, leases: Leases) -> None:
        self._env, self._tables, self._meter = shared.env, shared.tables, shared.meter
        self._limits, self._sessions, self._leases = shared.limits, sessions, leases

    def handlers(self) -> Handlers:
        return {
            GetSessions: self._list_sessions,
            GetLeases: self._list_leases,
            DropSession: self._drop,
            GetOpenFiles: self._list_open_files,
        }

    # -- sessions

    def _list_sessions(self, request: Request) -> Sessions:
        message: GetSessions = request.message
        known = queries.sessions_after(self._tables, max(0, message.after), PAGE_SESSIONS)
        table, owned = self._leases.table, self._leases.table.owned_by_session()
        now, listed = self._now(), []
        owed = {debt.session: debt.for_s for debt in reversed(self._leases.overdue.oldest(now))}
        for session in known:
            number, live = session.number, self._sessions.find(session.number)
            if live is None:
                continue  # the session is over, and its end is on its way into the log
            silent_s, leases = now - live.heard_at, len(table.held_by(number))
            listed.append(
                SessionStatus(
                    number,
                    session.client,
                    self._state(live, silent_s),
                    session.begun_ns,
                    silent_s,
                    leases,
                    owned.get(number, 0),
                    len(live.opens),
                    owed.get(number, 0.0),
                    "" if live.release is None else live.release.version,
                    lacks_lanes=live.lacks_lanes,
                    lacks_root=live.lacks_root,
                    lacks_host_pids=live.lacks_host_pids,
                )
            )
        return Sessions(tuple(listed), len(known) < PAGE_SESSIONS)

    def _state(self, live: LiveSession, silent_s: float) -> SessionState:
        if live.dropped:
            return SessionState.ENDING
        if silent_s > self._limits.lease_ttl_s:
            return SessionState.SILENT
        return SessionState.ALIVE if live.registered else SessionState.AWAITED

    def _drop(self, request: Request) -> Done:
        message: DropSession = request.message
        live = self._sessions.find(message.session)
        if live is not None and not live.dropped:
            self._leases.drop(message.session)
            text, extra = "%s: session %#x is dropped by an operator", f"{message.session:x}"
            log.info(text, self._env.name, message.session, extra={"session": extra})
        return Done()

    def _list_open_files(self, request: Request) -> OpenFiles:
        message: GetOpenFiles = request.message
        found = list[tuple[int, int]]()
        for session in queries.sessions(self._tables):
            live = self._sessions.find(session)
            if live is not None and session != message.own_session:
                inside = (one for one in live.opens if self._is_file_in(message.inode, one))
                found += ((inode, session) for inode in inside if live.may_be_using(inode))
        first = found[:_OPEN_FILES_LISTED]
        paths, listed = paths_found_soon(self._tables, (inode for inode, _ in first)), []
        for inode, session in first:
            (known,) = queries.sessions_after(self._tables, session - 1, 1)
            listed.append((inode, paths.of_inode(inode), known.client))
        return OpenFiles(tuple(listed), len(found))

    def _is_file_in(self, volume: int, inode: int) -> bool:
        if not volume_rows.covers(self._tables, volume, volume_rows.tag_of(self._tables, inode)):
            return False
        row = find_inode(self._tables, inode)
        return row is not None and stat.S_ISREG(row.mode)

    # -- leases

    def _list_leases(self, request: Request) -> LeaseOverview:
        message: GetLeases = request.message
        limit = max(0, min(message.limit, INODES_MAX))
        table, recalls, now = self._leases.table, self._meter.recalls, self._now()
        awaited: dict[int, float] = {}
        for debt in self._leases.overdue.oldest(now):
            awaited.setdefault(debt.inode, debt.for_s)
        recalled = self._leases.contention.most_wanted(limit, now)
        wanted = tuple(dict.fromkeys((*awaited, *recalled)))[:limit]
        shared = table.most_shared(limit)
        followed = self._leases.followers.most_awaited(limit, now)
        paths = paths_found_soon(self._tables, (*wanted, *shared, *(f.inode for f in followed)))
        return LeaseOverview(
            table.sessions,
            table.count,
            table.owned,
            self._leases.busy_count,
            recalls.count,
            recalls.quantile(0.5),
            recalls.quantile(0.99),
            tuple(self._leased(inode, paths, awaited) for inode in wanted),
            tuple(self._leased(inode, paths, awaited) for inode in shared),
            tuple(found for one in followed if (found := self._followed(one, paths)).followers),
        )

    def _followed(self, file: Followed, paths: Paths) -> FollowedFile:
        """Leave out the mounts that have closed the file since."""
        still_open = set(self._sessions.following(file.inode, file.writer))
        followers = [session for session in file.followers if session in still_open]
        return FollowedFile(
            file.inode,
            paths.of_inode(file.inode),
            file.waits_at(self._now()),
            self._client_of(file.writer),
            len(followers),
            tuple(map(self._client_of, sorted(followers)[:HOLDERS_LISTED])),
        )

    def _client_of(self, session: int) -> str:
        """The description of a session's client; "" if the session is over."""
        found = queries.sessions_after(self._tables, session - 1, 1)
        return found[0].client if found and found[0].number == session else ""

    def _leased(self, inode: int, paths: Paths, awaited: Mapping[int, float]) -> LeasedInode:
        table, contention, now = self._leases.table, self._leases.contention, self._now()
        holders = table.holders(inode)
        return LeasedInode(
            inode,
            paths.of_inode(inode),
            len(holders),
            tuple(heapq.nsmallest(HOLDERS_LISTED, holders)),
            table.owner(inode),
            contention.recalls(inode, now),
            awaited.get(inode, 0.0),
            contention.is_fought_over(inode, now),
        )

    def _now(self) -> float:
        return self._leases.lease_clock.now()


def paths_found_soon(tables: Tables, inodes: Iterable[int]) -> Paths:
    """Search for paths, within bounds.

    This finds the paths of nearly all directories. Paths of files are found in small clusters.
    """
    paths, looked_at = Paths(tables), 0
    for inode in inodes:
        paths.want_inode(inode)
    for entries in paths.search_some(ENTRIES_FOR_FILES):
        looked_at += entries
        if looked_at > ENTRIES_IN_ALL:
            break
    return paths
