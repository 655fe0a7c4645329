"""The calls of the exact search. `dfs.gateway.search.exact` does the work, and checks the rights.

They have addresses of their own, and unknown parameters are refused. So no gateway, older or newer,
answers a query of which it has ignored a filter.
"""

import errno
from collections.abc import Sequence
from datetime import datetime
from urllib.parse import parse_qsl, quote

from msgspec import UNSET, Struct, UnsetType

from dfs.client import origin
from dfs.config import units
from dfs.daemon import memory_budget
from dfs.gateway.accounts.owners import uid_of
from dfs.gateway.common.rights import Finder, Node
from dfs.gateway.search.exact import ExactSearcher, Page, finder_with
from dfs.gateway.web.api import posix, query_times
from dfs.gateway.web.api.files import all_described
from dfs.gateway.web.api.schemas import File, claimed_for
from dfs.gateway.web.api.search import FOUND, tops_of
from dfs.gateway.web.call import API, Call, Route, bytes_of
from dfs.gateway.web.errors import RETRY, WebError, invalid
from dfs.gateway.web.folders import must_be_folder
from dfs.rules.namespace.permissions import EXECUTE
from dfs.rules.search_query import (
    PAGE_MAX,
    Condition,
    QueryError,
    SearchKind,
    SearchQuery,
)

NOBODY = -1


class FoundFiles(Struct):
    """A page of hits. Repeat the query with `next_cursor` as `cursor`, until that is null.

    Unless it is `complete`, the index was behind for this page or an earlier one, so files may be
    missing. `snippets` has a piece of text for the ids of hits in contents. `since` and `before`
    are as they were understood: send these for the next page in place of a time such as `2h`.
    """

    files: list[File]
    next_cursor: str | None
    complete: bool
    snippets: dict[str, str]
    since: datetime | UnsetType = UNSET
    before: datetime | UnsetType = UNSET


class FoundPaths(Struct):
    """Like `FoundFiles`. `paths` has the percent-encoded path of each entry."""

    entries: list[posix.Inode]
    paths: list[str]
    next_cursor: str | None
    complete: bool
    since: datetime | UnsetType = UNSET
    before: datetime | UnsetType = UNSET


async def find(call: Call) -> FoundFiles:
    tops, shared = await tops_of(call)
    if call.request.query.get("under"):
        must_be_folder(tops[0]).caller_for(EXECUTE)
    page = await _page(call, call.finder, tops, shared)
    files = await all_described(call, [one.node for one in page.matches])
    snippets = {str(one.inode): one.snippet for one in page.matches if one.snippet}
    for inode in snippets:
        origin.note_read(int(inode), "a search's snippet")
    return FoundFiles(files, page.cursor, page.is_complete, snippets, *_times(call))


async def find_by_path(call: Call) -> FoundPaths:
    top = must_be_folder(await posix.node_at_path(call))
    top.caller_for(EXECUTE)
    finder = finder_with(call.parts.client, call.parts.ancestries, top.rights)
    page = await _page(call, finder, [top], shared=())
    nodes = [one.node for one in page.matches]
    memory_budget.take(sum(claimed_for(node.path) for node in nodes))
    paths = [quote(node.path) for node in nodes]
    return FoundPaths(
        await posix.as_inodes(call, nodes), paths, page.cursor, page.is_complete, *_times(call)
    )


def _times(call: Call) -> tuple[datetime | UnsetType, datetime | UnsetType]:
    return query_times.understood(call, "since"), query_times.understood(call, "before")


async def _page(call: Call, finder: Finder, tops: Sequence[Node], shared: Sequence[Node]) -> Page:
    try:
        query = _query(call)
        searcher = ExactSearcher(
            call.parts.client,
            call.parts.ancestries,
            finder,
            query,
            uid=await _uid(call, query.owner),
            limit=call.number("limit", FOUND, PAGE_MAX),
            cursor=call.request.query.get("cursor"),
            tops=tops,
            shared=shared,
            volumes=call.parts.volumes,
        )
        return await searcher.page()
    except QueryError as error:
        raise _refusal(error) from None


def _refusal(error: QueryError) -> WebError:
    message, help = (f"{text[0].upper()}{text[1:]}." for text in (error.cause, error.remedy))
    if error.errno == errno.EAGAIN:
        return WebError(503, "unavailable", message, help, headers=RETRY)
    if error.errno == errno.ESTALE:
        return WebError(410, "cursor", message, help)
    return invalid(message, help)


async def _uid(call: Call, owner: str | None) -> int | None:
    """Who cannot list the accounts does not learn here whether one exists."""
    accounts, principal = call.parts.accounts, call.principal
    try:
        return await uid_of(owner, accounts, accounts.machine)
    except QueryError:
        if principal.account.role == "guest" or not principal.may_change:
            return NOBODY
        raise


def _query(call: Call) -> SearchQuery:
    query = call.request.query
    return SearchQuery(
        words=bytes_of(query.get("q", "")).decode(errors="replace"),
        tags=_conditions(call, "tag"),
        metadata=_conditions(call, "meta"),
        min_bytes=_size(call, "min_size"),
        max_bytes=_size(call, "max_size"),
        since_ns=query_times.time_ns(call, "since"),
        before_ns=query_times.time_ns(call, "before"),
        owner=query.get("owner"),
        kind=query.get("kind"),
    )


def _conditions(call: Call, parameter: str) -> tuple[Condition, ...]:
    pairs = parse_qsl(call.request.raw_query, keep_blank_values=True, errors="surrogateescape")
    return tuple(Condition.parse(bytes_of(text)) for name, text in pairs if name == parameter)


def _size(call: Call, parameter: str) -> int | None:
    if (text := call.request.query.get(parameter)) is None:
        return None
    try:
        return units.size(text)
    except ValueError:
        raise invalid(f"`{parameter}` is no size.", "Write a number of bytes, or 500M.") from None


_QUERY = {
    "q": str,
    "tag": list[str],
    "meta": list[str],
    "min_size": int,
    "max_size": int,
    "since": str,
    "before": str,
    "zone": str,
    "owner": str,
    "kind": SearchKind,
    "limit": int,
    "cursor": str,
}
_BY_ID = {"under": str, **_QUERY}
_BY_PATH = {"path": str, **_QUERY}
ROUTES = (
    Route("GET", f"{API}/find", find, "A page of an exact search", FoundFiles, query=_BY_ID),
    Route("GET", f"{API}/posix/find", find_by_path, "Search by path", FoundPaths, query=_BY_PATH),
)
