"""Knows which search processes run, for gateways and for `dfs status`.

Their reports are in the leader's memory. The state only says that one is expected.
"""

from dfs.errors import Code, Failure
from dfs.messages.common import Done
from dfs.messages.search import SILENT_S, ExpectSearch, GetSearch, SearchReport, SearchStatus
from dfs.net.rpc import Handlers, Request
from master.leases.leases import Leases
from master.shared import Shared
from master.state import search

PROCESSES_MAX = 16


class SearchDirectory:
    """The handlers."""

    def __init__(self, shared: Shared, leases: Leases) -> None:
        self._clock, self._tables, self._leases = shared.env.clock, shared.tables, leases
        self._began_at = self._clock.monotonic()
        self._reports: dict[str, tuple[SearchReport, float]] = {}

    def handlers(self) -> Handlers:
        return {SearchReport: self._report, ExpectSearch: self._expect, GetSearch: self._get}

    def status(self) -> SearchStatus:
        since = self._clock.monotonic() - SILENT_S
        self._reports = {at: one for at, one in self._reports.items() if one[1] > since}
        reports = sorted((one for one, _ in self._reports.values()), key=_usefulness)
        is_missed = not reports and self._began_at < since and search.is_expected(self._tables)
        return SearchStatus(tuple(reports), is_missed)

    def _get(self, _request: Request) -> SearchStatus:
        return self.status()

    async def _report(self, request: Request) -> Done:
        report: SearchReport = request.message
        if report.address in self._reports or len(self.status().reports) < PROCESSES_MAX:
            self._reports[report.address] = report, self._clock.monotonic()
        if not search.is_expected(self._tables):
            await self._leases.propose(ExpectSearch(True))
        return Done()

    async def _expect(self, request: Request) -> Done:
        if self.status().reports:
            raise Failure(Code.CONFIG, "a search process still runs: stop it first")
        if search.is_expected(self._tables):
            await self._leases.propose(ExpectSearch(False))
        return Done()


def _usefulness(report: SearchReport) -> tuple[bool, bool, str]:
    return bool(report.problem), not report.is_whole, report.address
