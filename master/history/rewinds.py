"""Answers the requests of a rewind (`dfs.messages.rewind`). The client makes the changes."""

import errno
from collections import Counter
from collections.abc import Callable
from contextlib import suppress

import trio

from dfs.errors import Code, Failure
from dfs.messages.common import Done
from dfs.messages.rewind import (
    CheckGrowth,
    CompareFiles,
    Comparisons,
    Differences,
    FindWriters,
    ListDifferences,
    TraceFiles,
    Writers,
)
from dfs.net.rpc import Handlers, Request
from master.history import fates
from master.history.differences import Page
from master.leases.leases import Leases
from master.leases.sessions import LiveSessions
from master.shared import Shared
from master.state import queries
from master.state.files import name_index
from master.state.mirror import records as mirror
from master.state.quotas import quota_use
from master.state.volumes import volume_holds

ANSWER_S = 1.0  # for a client to say which files it writes


class RewindService:
    """`want_names` has the index of names built."""

    def __init__(
        self, shared: Shared, sessions: LiveSessions, leases: Leases, want_names: Callable[[], None]
    ) -> None:
        self._tables, self._sessions, self._leases = shared.tables, sessions, leases
        self._want_names = want_names

    def handlers(self) -> Handlers:
        return {
            ListDifferences: self._list,
            TraceFiles: lambda request: fates.trace(self._tables, request.message),
            CompareFiles: self._compare,
            CheckGrowth: self._check_growth,
            FindWriters: lambda request: self._find_users(request.message),
        }

    def _list(self, request: Request) -> Differences:
        mirror.must_be_whole(self._tables)
        if not name_index.is_whole(self._tables):
            self._want_names()
            raise Failure(Code.OVERLOADED, "the index of names is being made")
        return Page(self._tables, request.message).answer()

    def _compare(self, request: Request) -> Comparisons:
        return Comparisons(tuple(fates.Comparing(self._tables).pairs(request.message.pairs)))

    def _check_growth(self, request: Request) -> Done:
        mirror.must_be_writable(self._tables)
        quotas, files, sizes = dict[int, quota_use.Quota](), Counter[int](), Counter[int]()
        for directory, more_files, more_bytes in request.message.growth:
            volume_holds.must_be_writable(self._tables, directory)
            for quota in quota_use.chain(self._tables, directory):
                quotas[quota.directory] = quota
                files[quota.directory] += more_files
                sizes[quota.directory] += more_bytes
        for directory, quota in quotas.items():
            _must_fit(files[directory], quota.files_used, quota.files_max, "files")
            _must_fit(sizes[directory], quota.bytes_used, quota.bytes_max, "bytes")
        return Done()

    async def find_writers(self, inodes: tuple[int, ...]) -> Writers:
        """It recalls no lease."""
        return await self._find_users(FindWriters(inodes))

    async def _find_users(self, wanted: FindWriters) -> Writers:
        await self._leases.until_reported()
        found = Writers({})
        async with trio.open_nursery() as nursery:
            for session in self._leases.holders.sessions():
                nursery.start_soon(self._ask_client, session, wanted, found)
        return found

    async def _ask_client(self, session: int, wanted: FindWriters, found: Writers) -> None:
        """If a client is silent, all files count that it has open."""
        live, known = self._sessions.find(session), queries.session(self._tables, session)
        connection = self._leases.holders.connection(session)
        if live is None or known is None or connection is None:
            return
        written = [inode for inode in wanted.inodes if live.may_be_using(inode)]
        # Under a lease, a client opens files without telling the leader.
        leased = [inode for inode in wanted.inodes if session in self._leases.table.holders(inode)]
        asked = FindWriters((*written, *leased), wanted.with_readers)
        if asked.inodes and live.release is not None:
            with suppress(Failure):
                answer = (await connection.call(asked, timeout_s=ANSWER_S)).message
                if isinstance(answer, Writers):
                    written = [inode for inode in asked.inodes if inode in answer.files]
        found.files.update(dict.fromkeys(written, known.client))


def _must_fit(more: int, used: int, limit: int, unit: str) -> None:
    if limit and more > 0 and used + more > limit:
        text = f"the rewind would exceed a quota by {used + more - limit:,} {unit}"
        remedy = "remove other files, or have the quota raised"
        raise Failure(Code.ERRNO, f"{text}: {remedy}", errno=errno.EDQUOT)
