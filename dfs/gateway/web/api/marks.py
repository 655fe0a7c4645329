"""The call for what a list shows beside names: favourites, comments and locks.

It is apart from listings, so that a page pays only for the rows that are visible.
"""

from functools import partial

from msgspec import Struct

from dfs.gateway.common.rights import Node
from dfs.gateway.web.call import API, Call, Route, number_of
from dfs.gateway.web.errors import invalid

IDS_MAX = 100


class FileMarks(Struct, omit_defaults=True):
    """`comments` is counted for those who may read them. `locked_by` holds a WebDAV lock."""

    is_favourite: bool = False
    comments: int = 0
    locked_by: str = ""


class Marks(Struct):
    """By the files' ids. Those that the principal does not reach are left out."""

    marks: dict[str, FileMarks]


async def marks(call: Call) -> Marks:
    ids = [id for id in call.request.query.get("ids", "").split(",") if id]
    if len(ids) > IDS_MAX:
        raise invalid("These are too many files.", f"Name up to {IDS_MAX}.")
    find = partial(call.parts.unless_away, call.finder)
    nodes = [node for id in ids if (node := await find(number_of(id)))]
    identities = await call.parts.share_rights.identities.of_versions([one.inode for one in nodes])
    favourites = await call.parts.favourites.of(call.principal.account.uid)
    found = {}
    for node, identity in zip(nodes, identities, strict=True):
        number = identity.number if identity.holder == node.inode else 0
        found[str(node.inode)] = FileMarks(
            is_favourite=number in favourites,
            comments=await call.parts.comments.count(node, number) if node.may_comment else 0,
            locked_by=await _lock_holder(call, node),
        )
    return Marks(found)


async def _lock_holder(call: Call, node: Node) -> str:
    locks = await call.parts.locks.covering(node.ancestry[:-1], node.name)
    return await call.parts.accounts.display_name(locks[0].uid) if locks else ""


ROUTES = (Route("GET", f"{API}/marks", marks, "The marks of files", Marks, query={"ids": str}),)
