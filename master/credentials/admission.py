"""Admits limited connections to a master, whether it leads or not."""

from __future__ import annotations

from typing import Any

from dfs.messages.credentials import CredentialRecord
from dfs.rpc import Handler, Request
from master.shared import Shared
from master.state import credentials

CATCH_UP_S = 0.3  # for which a follower waits for a credential that may be new


class MasterAdmission:
    """A `dfs.rpc.admission.Admission` that reads this master's state."""

    def __init__(self, shared: Shared) -> None:
        self._tables = shared.tables
        self._raft = shared.raft
        self._clock = shared.env.clock

    async def find(self, name: str) -> CredentialRecord | None:
        record = credentials.find(self._tables, name)
        if (record is not None and record.is_active) or self._raft.may_read():
            return record
        await self._clock.sleep(CATCH_UP_S)
        return credentials.find(self._tables, name)

    def answer(self, handler: Handler, request: Request) -> Any:
        return handler(request)
