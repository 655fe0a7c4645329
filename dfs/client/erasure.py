"""Plans and begins erasures, and asks for their reports. The leader does the work."""

from __future__ import annotations

from collections.abc import AsyncIterator

from dfs.client.client import Client
from dfs.errors import Code, Failure
from dfs.messages.cluster import ClusterStatus, GetClusterStatus
from dfs.messages.common import Done
from dfs.messages.erasure import (
    LEVEL,
    TOO_EARLY,
    BeginErasure,
    ErasurePlan,
    ErasureReport,
    Erasures,
    GetErasure,
    ListErasures,
    PlanErasure,
)


async def _must_be_possible(client: Client) -> None:
    """An older leader would close the connection."""
    is_known = client.shared.sessions.level >= LEVEL
    if (
        not is_known
        and (await client.cluster_call(GetClusterStatus(), ClusterStatus)).level < LEVEL
    ):
        raise Failure(Code.CONFIG, TOO_EARLY)


async def plan(client: Client, asked: PlanErasure) -> ErasurePlan:
    """Return what an erasure would take. Raises Failure."""
    await _must_be_possible(client)
    return await client.cluster_call(asked, ErasurePlan, may_last=True)


async def begin(
    client: Client,
    asked: PlanErasure,
    confirmed: ErasurePlan,
    *,
    is_urgent: bool = False,
    uid: int = 0,
    via: str = "",
) -> None:
    """Return once the erasure is recorded. Nothing stops it then. Raises Failure."""
    token = int.from_bytes(client.shared.env.random.token(8)) >> 2 | 1
    request = BeginErasure(asked, token, is_urgent, uid, via, confirmed.source_digest)
    await client.cluster_call(request, Done, may_last=True)


async def report(
    client: Client, id: str, *, with_files: bool = False, hurries: bool = False
) -> ErasureReport:
    """See `GetErasure`. Raises Failure."""
    await _must_be_possible(client)
    request = GetErasure(id, with_files, hurries)
    return await client.cluster_call(request, ErasureReport, may_last=True)


async def reports(client: Client) -> AsyncIterator[ErasureReport]:
    """Yield the reports of all erasures, by id. Raises Failure."""
    await _must_be_possible(client)
    after = ""
    while page := (await client.cluster_call(ListErasures(after), Erasures)).reports:
        for one in page:
            yield one
        after = page[-1].id
