"""The calls for one's own account, and for finding people and groups to share with."""

from __future__ import annotations

import errno

from msgspec import Struct

from dfs.errors import ignoring
from dfs.gateway.accounts.accounts import Role
from dfs.gateway.common.rights import Node
from dfs.gateway.web.call import API, Call, Route, bytes_of

FOUND_MAX = 20


class Space(Struct):
    """Bytes, within the quota of the home directory."""

    total: int
    free: int


class Me(Struct):
    """The calling user. For a token that is limited to a directory, the home is that directory.

    `public_url` is the gateway's address, if the administrator has named one.
    """

    uid: int
    name: str
    role: Role
    home_folder_id: str | None
    space: Space
    public_url: str | None = None


class Named(Struct):
    """A person or a group."""

    name: str


class People(Struct):
    """Those whose names contain the text; twenty of each at most."""

    users: list[Named]
    groups: list[Named]


async def _home(call: Call) -> Node | None:
    principal = call.principal
    with ignoring(errno.ENOENT, errno.EACCES, errno.ENOTDIR):
        if principal.top:
            return await call.finder.by_id(principal.top)
        return await call.finder.by_path(bytes_of(principal.account.home))
    return None


async def me(call: Call) -> Me:
    account, home = call.principal.account, await _home(call)
    url = call.parts.url or None
    if home is None or not home.is_folder:
        return Me(account.uid, account.name, account.role, None, Space(0, 0), url)
    found = await call.parts.client.stat_fs(home.inode)
    space = Space(found.total_bytes, found.available_bytes)
    return Me(account.uid, account.name, account.role, str(home.inode), space, url)


async def people(call: Call) -> People:
    principal, accounts = call.principal, call.parts.accounts
    if principal.account.role == "guest" or not principal.may_change:  # they cannot share
        return People([], [])
    everybody = [account for account in await accounts.all() if account.enabled]
    gids = {gid for one in everybody for gid in (one.gid, *one.groups) if gid != one.uid}
    groups = [await accounts.groups.name_of(gid) for gid in sorted(gids)]
    text = call.request.query.get("q", "").casefold()
    return People(_with(text, [account.name for account in everybody]), _with(text, groups))


def _with(text: str, names: list[str]) -> list[Named]:
    found = [name for name in names if text in name.casefold()]
    found.sort(key=lambda name: (not name.casefold().startswith(text), name))
    return [Named(name) for name in found[:FOUND_MAX]]


ROUTES = (
    Route("GET", f"{API}/me", me, "Who you are, your home and your space", Me),
    Route("GET", f"{API}/people", people, "Find people and groups", People, query={"q": str}),
)
