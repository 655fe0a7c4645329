"""Lists the clients' sessions, and ends one."""

from collections.abc import Awaitable, Callable

from dfs.admin.operator import Operator
from dfs.admin.overview import change
from dfs.client.paging import Pages
from dfs.messages.sessions import DropSession, GetSessions, SessionStatus
from dfs.messages.sessions import Sessions as Page


async def sessions(session: Operator) -> list[SessionStatus]:
    """Return all sessions, by number."""
    return await all_sessions(session.client.cluster_call)


async def all_sessions(call: Callable[[GetSessions], Awaitable[Page]]) -> list[SessionStatus]:
    """Like `sessions`, with any way to ask the leader."""

    def following(_: GetSessions, page: Page) -> GetSessions | None:
        return None if page.ends or not page.sessions else GetSessions(page.sessions[-1].session)

    return [one async for page in Pages(call, GetSessions(0), following) for one in page.sessions]


async def drop(session: Operator, number: int) -> None:
    """End the session, and return when it is gone.

    After a change of leader the request is repeated.
    """
    while any(each.session == number for each in await sessions(session)):
        await change(session, DropSession(number))
        await session.client.shared.env.clock.sleep(session.client.shared.limits.watch_interval_s)
