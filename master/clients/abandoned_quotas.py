"""Removes the temporary quotas of clients that have died while they renamed a large tree.

The tree is whole at its old or its new place, and counts there. So nothing waits for this.
"""

import logging

import trio

from dfs.client.quota_trees import remove_temporary
from dfs.errors import Code, Failure, ignoring
from master.own_client import open_own_client
from master.shared import Shared
from master.state import queries
from master.state.quotas import temporary_quotas
from master.state.volumes import volume_holds, volume_rows

log = logging.getLogger(__name__)

LASTS_MAX_NS = 3600 * 10**9  # by then a living client has given up
PATIENCE_S = 30.0
AGAIN_S = 60.0


class AbandonedQuotas:
    """The work of one leadership."""

    def __init__(self, shared: Shared) -> None:
        self._shared = shared
        self._is_at_work = False

    def look(self, nursery: trio.Nursery) -> None:
        """Begin to remove those that are abandoned now."""
        with ignoring(Code.DISK):  # a damaged record must not stop the reaper
            if not self._is_at_work and any(self._abandoned()):
                self._is_at_work = True
                nursery.start_soon(self._remove)

    def _abandoned(self) -> list[int]:
        tables = self._shared.tables
        return [
            directory
            for directory, quota in list(temporary_quotas.listed(tables))
            if quota.session not in queries.sessions(tables)
            or self._shared.raft.clock.now_ns() > quota.began_ns + LASTS_MAX_NS
            if not volume_holds.of_tag(tables, volume_rows.tag_of(tables, directory))  # read-only
        ]

    async def _remove(self) -> None:
        try:
            async with open_own_client(self._shared, "quotas", PATIENCE_S) as client:
                for directory in self._abandoned():
                    await remove_temporary(client, directory)
        except Failure as failure:
            log.info("temporary quotas are removed later: %s", failure.message)
        await self._shared.env.clock.sleep(AGAIN_S)
        self._is_at_work = False
