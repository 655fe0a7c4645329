"""The files whose removal a person has confirmed on one device, for their other devices.

`confirmed-removals/UID` is a list of `[first id, last id, time in seconds]`, the oldest first. It
begins at the level `EVERY_DAY`. Forgetting an entry is safe: a device then asks its user.
"""

from __future__ import annotations

import errno
from bisect import bisect_left, bisect_right

from dfs.errors import os_failure
from dfs.gateway.web.call import API, Call, Route
from dfs.gateway.web.sync.scope import answer, body_of
from dfs.http.connection import Response
from dfs.sync import messages
from dfs.upgrade.levels import EVERY_DAY

RUNS_MAX = 20_000  # of one person
KEPT_S = 14 * 86_400
Runs = list[tuple[int, int, int]]


async def confirm(call: Call) -> Response:
    name, now_s = _document_name(call), call.parts.client.now_ns() // 10**9
    new = _runs_of((await body_of(call, messages.Removals)).ids, now_s)
    if call.parts.client.level >= EVERY_DAY:
        await call.parts.confirmed_removals.put(
            name, lambda old: (_current(old, now_s) + new)[-RUNS_MAX:]
        )
    return answer(None)


async def confirmed(call: Call) -> Response:
    name, now_s = _document_name(call), call.parts.client.now_ns() // 10**9
    ids = sorted((await body_of(call, messages.Removals)).ids)
    found, end = list[int](), 0
    for first, last, _ in sorted(_current(await call.parts.confirmed_removals.read(name), now_s)):
        start = bisect_left(ids, first, end)
        end = bisect_right(ids, last, start)
        found += ids[start:end]
    return answer(found)


def _document_name(call: Call) -> str:
    """A token for one folder, or for reading, does not speak for the person's devices."""
    if call.principal.top or not call.principal.may_change:
        raise os_failure(errno.EACCES)
    return str(call.principal.account.uid)


def _current(runs: Runs | None, now_s: int) -> Runs:
    return [run for run in runs or () if abs(now_s - run[2]) < KEPT_S]


def _runs_of(ids: list[int], now_s: int) -> Runs:
    runs: Runs = []
    for id in sorted(ids):
        first = runs.pop()[0] if runs and id <= runs[-1][1] + 1 else id
        runs.append((first, id, now_s))
    return runs


ROUTES = (
    Route("POST", f"{API}/sync/confirm", confirm, "Sync: confirm removals", bytes, bytes),
    Route("POST", f"{API}/sync/confirmed", confirmed, "Sync: confirmed removals", bytes, bytes),
)
