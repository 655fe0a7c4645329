"""The calls behind the start page: recent files, favourites and team folders.

Each file is checked with the principal's present rights.
"""

import errno
from collections.abc import Sequence
from functools import partial

from msgspec import Struct

from dfs.client.shards.isolation import has_missed, unless_away
from dfs.errors import os_failure
from dfs.gateway.common.rights import Node
from dfs.gateway.search.finding import RecentSearcher, Wanted
from dfs.gateway.web.api.files import FILE, all_described
from dfs.gateway.web.api.schemas import File
from dfs.gateway.web.api.search import tops_of
from dfs.gateway.web.call import API, Call, Route
from dfs.gateway.web.errors import WebError
from dfs.gateway.web.sharing.share_rights import reached

FAVOURITES_MAX = 200
RECENT, RECENT_MAX = 50, 200


class FileList(Struct, omit_defaults=True):
    """Files and folders from several places. With `is_partial`, some servers have not answered."""

    files: list[File]
    is_partial: bool = False


async def _listed(call: Call, nodes: Sequence[Node]) -> FileList:
    return FileList(await all_described(call, nodes), has_missed())


async def recent(call: Call) -> FileList:
    wanted = Wanted("", call.number("limit", RECENT, RECENT_MAX), kind="file")
    own, shared = await tops_of(call)
    searcher = RecentSearcher(
        call.parts.client,
        call.parts.ancestries,
        call.finder,
        wanted,
        own,
        shared,
        call.parts.volumes,
    )
    return await _listed(call, await searcher.newest())


async def teams(call: Call) -> FileList:
    found = await call.parts.team_folders(call.principal)
    limit = call.number("limit", len(found), len(found))
    return await _listed(call, sorted(found, key=lambda node: node.name)[:limit])


async def _file_of(call: Call, identity: int) -> Node | None:
    inode = await call.parts.share_rights.identities.holder_of(identity)
    return await reached(call.finder.by_id(inode))


async def favourites(call: Call) -> FileList:
    limit = call.number("limit", FAVOURITES_MAX, FAVOURITES_MAX)
    client, found = call.parts.client, list[Node]()
    for identity in await call.parts.favourites.of(call.principal.account.uid):
        finding = partial(_file_of, call, identity)
        if len(found) < limit and (node := await unless_away(client, identity, finding, None)):
            found.append(node)
    return await _listed(call, found)


def _changer(call: Call) -> int:
    if not call.principal.may_change:
        raise os_failure(errno.EACCES)
    return call.principal.account.uid


async def add_favourite(call: Call) -> None:
    node, uid = await call.node(), _changer(call)
    known = await call.parts.favourites.of(uid)
    identity = await call.parts.share_rights.identify(node)
    if len(known) >= FAVOURITES_MAX and identity not in known:
        await _drop_lost(call, uid, known)
    await call.parts.favourites.add(uid, identity)


async def _drop_lost(call: Call, uid: int, known: tuple[int, ...]) -> None:
    """Until their places are needed they stay, since a file may come back from the trash."""
    lost = []
    for identity in known:
        inode = await call.parts.share_rights.identities.holder_of(identity)
        if await call.parts.holdings.node_for(uid, inode) is None:
            lost.append(identity)
    if not lost:
        raise WebError(409, "too_many", f"You have {len(known)} favourites.", "Remove one first.")
    await call.parts.favourites.remove(uid, lost)


async def remove_favourite(call: Call) -> None:
    node, uid = await call.node(), _changer(call)
    identity = await call.parts.share_rights.identities.held_by(node.inode)
    await call.parts.favourites.remove(uid, [identity.number])


_LIMIT = {"limit": int}
ROUTES = (
    Route("GET", f"{API}/recent", recent, "The files that changed last", FileList, query=_LIMIT),
    Route("GET", f"{API}/teams", teams, "Your team folders", FileList, query=_LIMIT),
    Route("GET", f"{API}/favourites", favourites, "Your favourites", FileList, query=_LIMIT),
    Route("PUT", f"{FILE}/favourite", add_favourite, "Make it a favourite", status=204),
    Route("DELETE", f"{FILE}/favourite", remove_favourite, "Remove a favourite", status=204),
)
