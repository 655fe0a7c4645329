"""Answers requests about the identities of files (`master.state.identities`).

No client caches the rows of identities, so their changes need no recall.
"""

from collections.abc import Callable

from dfs.errors import Code, Failure
from dfs.layout import PATH_MAX_BYTES
from dfs.messages.common import Done, Refused
from dfs.messages.identities import (
    OTHER_SHARD,
    AssignIdentity,
    ExpectCopyMove,
    FileIdentities,
    FileIdentity,
    GetHolder,
    GetIdentities,
    PassIdentity,
)
from dfs.net.rpc import Handlers, Request
from dfs.rules.levels import CLOSED_PAST
from dfs.rules.namespace.records import NUMBER_END
from dfs.rules.namespace.site_rows import is_name
from master.leases.leases import Leases
from master.shared import Shared
from master.state.files import name_index
from master.state.identities import records
from master.state.level import level_at_least
from master.state.snapshots.view import View


class IdentityService:
    """The handlers. `want_names` has the index of names built, which the rules need."""

    def __init__(self, shared: Shared, leases: Leases, want_names: Callable[[], None]) -> None:
        self._tables = shared.tables
        self._leases = leases
        self._want_names = want_names

    def handlers(self) -> Handlers:
        return {
            GetIdentities: self._identities,
            GetHolder: self._holder,
            AssignIdentity: self._commit,
            PassIdentity: self._commit,
            ExpectCopyMove: self._expect_copy_move,
        }

    def _identities(self, request: Request) -> FileIdentities:
        asked: GetIdentities = request.message
        view = View(self._tables)
        inodes = asked.inodes[:PATH_MAX_BYTES]
        return FileIdentities(tuple(records.described(view, inode) for inode in inodes))

    def _holder(self, request: Request) -> FileIdentity:
        asked: GetHolder = request.message
        return records.described(self._tables, records.holder_of(self._tables, asked.number))

    async def _expect_copy_move(self, request: Request) -> object:
        asked: ExpectCopyMove = request.message
        is_possible = is_name(asked.name) and 0 < asked.directory < NUMBER_END
        if asked.directory == OTHER_SHARD:
            is_possible = not asked.name
        is_of_use = level_at_least(self._tables, CLOSED_PAST) or name_index.is_whole(self._tables)
        if is_possible and is_of_use:
            return await self._propose(request)
        return Done()

    async def _commit(self, request: Request) -> object:
        self._want_names()
        return await self._propose(request)

    async def _propose(self, request: Request) -> object:
        answer = await self._leases.propose(request.message)
        if isinstance(answer, Refused):
            raise Failure(Code(answer.code), answer.message, errno=answer.errno)
        return answer
