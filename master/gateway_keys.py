"""Collects what S3 gateways report about their wrapped keys, for `dfs status`.

The reports are only in the leader's memory. That of a silent gateway is forgotten.
"""

from dfs.messages.common import Done
from dfs.messages.kms import SILENT_S, GatewayKeys
from dfs.net.rpc import Handlers, Request
from dfs.runtime import Env

GATEWAYS_MAX = 256


class GatewayKeyReports:
    """The reports of one leadership."""

    def __init__(self, env: Env) -> None:
        self._clock = env.clock
        self._reports: dict[int, tuple[GatewayKeys, float]] = {}  # by session

    def handlers(self) -> Handlers:
        return {GatewayKeys: self._report}

    def recent(self) -> tuple[GatewayKeys, ...]:
        since = self._clock.monotonic() - SILENT_S
        self._reports = {at: one for at, one in self._reports.items() if one[1] > since}
        return tuple(report for report, _ in self._reports.values())

    def _report(self, request: Request) -> Done:
        report: GatewayKeys = request.message
        if report.session in self._reports or len(self.recent()) < GATEWAYS_MAX:
            self._reports[report.session] = report, self._clock.monotonic()
        return Done()
