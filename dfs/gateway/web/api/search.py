"""The call that searches. `dfs.gateway.search.finding` does the work, and checks the rights."""

from datetime import datetime

from msgspec import UNSET, Struct, UnsetType

from dfs.client import origin
from dfs.client.shards.isolation import has_missed
from dfs.gateway.common.rights import Node
from dfs.gateway.search.finding import Searcher, Wanted
from dfs.gateway.web.api import query_times
from dfs.gateway.web.api.files import all_described
from dfs.gateway.web.api.schemas import File
from dfs.gateway.web.call import API, Call, Route, bytes_of
from dfs.gateway.web.errors import invalid
from dfs.rules.search_query import KINDS

FOUND, FOUND_MAX = 200, 1000


class Found(Struct, omit_defaults=True):
    """What was found. Unless it is `complete` there may be more: search in a smaller folder.

    `snippets` has a piece of text for the ids of hits in contents. Without `in_contents` no search
    process has answered, and only names were searched.
    """

    files: list[File]
    complete: bool
    snippets: dict[str, str] = {}
    in_contents: bool = False
    since: datetime | UnsetType = UNSET  # as it was understood


async def search(call: Call) -> Found:
    parts, wanted = call.parts, await _wanted(call)
    found = await Searcher(
        parts.client, parts.ancestries, call.finder, wanted, *await tops_of(call), parts.volumes
    ).find()
    files = await all_described(call, [node for node, _ in found.files.values()])
    snippets = {str(inode): text for inode, (_, text) in found.files.items() if text}
    for inode in snippets:
        origin.note_read(int(inode), "a search's snippet")
    since = UNSET if wanted.since_ns is None else query_times.understood(call, "since")
    return Found(files, found.complete and not has_missed(), snippets, found.in_contents, since)


async def tops_of(call: Call) -> tuple[list[Node], list[Node]]:
    """Return the folder that is named; else the principal's home, and what is shared."""
    principal, finder = call.principal, call.finder
    if call.request.query.get("under"):
        return [await call.node(call.request.query["under"])], []
    if principal.top:
        return [await finder.by_id(principal.top)], []
    home = await call.parts.home_unless_away(principal)
    return [home] if home else [], await call.parts.shared_with(principal)


async def _wanted(call: Call) -> Wanted:
    query, uid = call.request.query, None
    if query.get("kind", "") not in ("", *KINDS):
        raise invalid("There is no such kind.", f"Use one of {', '.join(KINDS)}.")
    if query.get("owner"):
        account = await call.parts.accounts.by_name(query["owner"])
        uid = account.uid if account else -1
    since_ns = query_times.time_ns(call, "since") if query.get("since") else None
    words = bytes_of(query.get("q", "")).decode(errors="replace")
    return Wanted(
        words, call.number("limit", FOUND, FOUND_MAX), query.get("kind", ""), since_ns, uid
    )


_QUERY = {
    "q": str,
    "under": str,
    "kind": str,
    "since": str,
    "zone": str,
    "owner": str,
    "limit": int,
}
ROUTES = (Route("GET", f"{API}/search", search, "Search below a folder", Found, query=_QUERY),)
