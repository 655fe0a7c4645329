"""Shows operators the quotas and their use."""

from itertools import islice

from dfs.messages.quotas import GetQuotas, Quotas, QuotaStatus
from dfs.net.rpc import Handlers, Request
from dfs.rules.namespace.records import key, key_number
from master import tables as names
from master.leases.overview import paths_found_soon
from master.shared import Shared
from master.state.quotas.quota_use import Quota

PAGE_QUOTAS = 500


class QuotaOverview:
    """The handler of `dfs quota list`."""

    def __init__(self, shared: Shared) -> None:
        self._tables = shared.tables

    def handlers(self) -> Handlers:
        return {GetQuotas: self._list}

    def _list(self, request: Request) -> Quotas:
        message: GetQuotas = request.message
        rows = self._tables.scan(names.QUOTAS, key(max(0, message.after) + 1))
        found = [Quota.decode(key_number(k), value) for k, value in islice(rows, PAGE_QUOTAS)]
        paths = paths_found_soon(self._tables, [quota.directory for quota in found])
        listed = tuple(
            QuotaStatus(
                quota.directory,
                paths.of_inode(quota.directory),
                quota.files_max,
                quota.bytes_max,
                quota.files_used,
                quota.bytes_used,
                quota.state,
            )
            for quota in found
        )
        return Quotas(listed, len(found) < PAGE_QUOTAS)
