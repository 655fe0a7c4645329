"""The leader's answers about credentials."""

from __future__ import annotations

from dfs.messages.credentials import CreateCredential
from dfs.rpc import Handlers, Request
from master.history.snapshots.taking import commit
from master.leases.leases import Leases
from master.shared import Shared
from master.state import credentials
from master.state.level import level_of


class CredentialService:
    def __init__(self, shared: Shared, leases: Leases) -> None:
        self._tables = shared.tables
        self._leases = leases

    def handlers(self) -> Handlers:
        return {CreateCredential: self._commit}

    async def _commit(self, request: Request) -> object:
        credentials.must_have_level(level_of(self._tables))
        return await commit(self._leases, request.message)
