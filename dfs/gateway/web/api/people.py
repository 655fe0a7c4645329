"""The calls for one's own account, and for finding people and groups to share with."""

import errno
from functools import partial

from msgspec import Struct

from dfs.client.shards.isolation import unless_away
from dfs.client.shards.places import volume_on
from dfs.errors import ignoring
from dfs.gateway.accounts.accounts import Role
from dfs.gateway.common.rights import Node
from dfs.gateway.search.words import folded
from dfs.gateway.web.call import API, Call, Route, bytes_of

FOUND_MAX = 20
_WORDS_MAX = 10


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
    full_name: str = ""


class Named(Struct, omit_defaults=True):
    """A person or a group."""

    name: str
    full_name: str = ""


class People(Struct):
    """Those whose names contain all words of the text, or whose address it is; twenty at most."""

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
    """A person whose home is away can still use the rest."""
    client, account = call.parts.client, call.principal.account
    top = call.principal.top or await volume_on(client, bytes_of(account.home))
    home, space = await unless_away(client, top, partial(_space, call), (top, Space(0, 0)))
    url = call.parts.url or None
    full_name = await call.parts.accounts.full_names.of(account.uid)
    home_id = str(home) if home else None
    return Me(account.uid, account.name, account.role, home_id, space, url, full_name)


async def _space(call: Call) -> tuple[int, Space]:
    """Return the home's inode, or 0, and its space."""
    home = await _home(call)
    if home is None or not home.is_folder:
        return 0, Space(0, 0)
    found = await call.parts.client.stat_fs(home.inode)
    return home.inode, Space(found.total_bytes, found.available_bytes)


async def people(call: Call) -> People:
    principal, accounts = call.principal, call.parts.accounts
    if principal.account.role == "guest" or not principal.may_change:  # they cannot share
        return People([], [])
    everybody = [account for account in await accounts.all() if account.enabled]
    gids = {gid for one in everybody for gid in (one.gid, *one.groups) if gid != one.uid}
    groups = [Named(await accounts.groups.name_of(gid)) for gid in sorted(gids)]
    users = [Named(one.name, await accounts.full_names.of(one.uid)) for one in everybody]
    text = folded(call.request.query.get("q", ""))
    # Only a whole address counts, so that none can be found out letter by letter.
    addressed = [
        user
        for user, account in zip(users, everybody, strict=True)
        if account.email and folded(account.email) == text.strip()
    ]
    return People(addressed[:FOUND_MAX] or _with(text, users), _with(text, groups))


def _with(text: str, named: list[Named]) -> list[Named]:
    words = text.replace(",", " ").split()[:_WORDS_MAX]
    spelled = ((one, folded(f"{one.name} {one.full_name}")) for one in named)
    found = [one for one, names in spelled if all(word in names for word in words)]
    found.sort(key=lambda one: (not folded(one.name).startswith(text), one.name))
    return found[:FOUND_MAX]


ROUTES = (
    Route("GET", f"{API}/me", me, "Who you are, your home and your space", Me),
    Route("GET", f"{API}/people", people, "Find people and groups", People, query={"q": str}),
)
