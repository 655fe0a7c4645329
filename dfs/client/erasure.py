"""Plans and begins erasures, and asks for their reports. The leader does the work."""

from collections.abc import AsyncIterator

from dfs.client.client import Client
from dfs.messages.common import Done
from dfs.messages.erasure import (
    BeginErasure,
    ErasurePlan,
    ErasureReport,
    Erasures,
    GetErasure,
    ListErasures,
    PlanErasure,
)


async def plan(client: Client, asked: PlanErasure) -> ErasurePlan:
    """Return what an erasure would take. Raises Failure."""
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
    request = GetErasure(id, with_files, hurries)
    return await client.cluster_call(request, ErasureReport, may_last=True)


async def reports(client: Client) -> AsyncIterator[ErasureReport]:
    """Yield the reports of all erasures, by id. Raises Failure."""
    after = ""
    while page := (await client.cluster_call(ListErasures(after), Erasures)).reports:
        for one in page:
            yield one
        after = page[-1].id
