"""The long poll for changes in the folders that a principal may list.

A cursor is a position in the feed. After a part of a page it also has the number of the changes
that were sent, and a checksum of them all: a page that has changed meanwhile is sent again.
"""

from __future__ import annotations

import re
import stat
import zlib

from msgspec import Struct

from dfs.client.feed import Cursor
from dfs.daemon import memory_budget
from dfs.errors import Code, ignoring
from dfs.gateway.common.rights import Node
from dfs.gateway.web import authentication
from dfs.gateway.web.api.files import described
from dfs.gateway.web.api.schemas import File, claimed_for, text_of
from dfs.gateway.web.call import API, Call, Route
from dfs.gateway.web.errors import WebError, invalid
from dfs.gateway.web.feed_reader import Page
from dfs.gateway.web.share_rights import reached
from dfs.namespace.permissions import EXECUTE, READ

CHANGES_MAX = 1000
WAIT_MAX_S = 60
_CURSOR = re.compile(r"([1-9a-f][0-9a-f]{0,15})-([0-9]{1,18})(?:-([0-9]{1,6})-([0-9]{1,10}))?")


class Change(Struct):
    """What a name in a folder leads to now. If it is `gone`, `file_id` is what it led to.

    `name_bytes` is the name as it is stored. `is_renamed`: the name has changed, not only its file.
    """

    parent_folder_id: str
    file_name: str
    file_id: str
    gone: bool
    file: File | None
    name_bytes: bytes = b""
    mode: int | None = None
    is_renamed: bool = False


class Delta(Struct):
    """Changes. One may be sent twice. With `has_more`, ask again at once."""

    changes: list[Change]
    next_cursor: str
    has_more: bool


async def delta(call: Call) -> Delta:
    query, feed = call.request.query, call.parts.feed
    wait_s = call.number("wait", 0, WAIT_MAX_S)
    limit = call.number("limit", CHANGES_MAX, CHANGES_MAX) or 1
    top = (await call.node(query["under"])).inode if query.get("under") else 0
    if not query.get("cursor"):
        return Delta([], str(await feed.end()), False)
    answer = await _claimed(call, query["cursor"], top, limit)
    with call.parts.env.clock.move_on_after(wait_s):
        while not answer.changes:
            cursor = Cursor.parse(answer.next_cursor)
            cursor = cursor if answer.has_more else await feed.wait_past(cursor)
            await _confirm(call)
            answer = await _claimed(call, str(cursor), top, limit)
    if not answer.has_more and answer.next_cursor != query["cursor"]:  # the page may be an old one
        answer.has_more = answer.next_cursor != str(await feed.end())
    return answer


async def _claimed(call: Call, cursor: str, top: int, limit: int) -> Delta:
    """Like `_next`. Only the result stays claimed: most rounds of a wait find nothing."""
    with memory_budget.claiming(memory_budget.separate()):
        answer = await _next(call, cursor, top, limit)
    paths = (one.file.path if one.file else one.file_name for one in answer.changes)
    memory_budget.take(sum(claimed_for(path.encode()) for path in paths))
    return answer


async def _confirm(call: Call) -> None:
    """Raise 401 if the login has ended while the request waited."""
    call.known = await authentication.principal_of(call.parts, call.request)
    if call.known is None:
        raise authentication.unknown()


async def _next(call: Call, text: str, top: int, limit: int) -> Delta:
    """Return the changes of one page of the feed, as many as the limit allows."""
    found = _CURSOR.fullmatch(text)
    if found is None:
        raise invalid("That is no cursor.", "Use a `next_cursor`, or begin without one.")
    cursor = Cursor(int(found[1], 16), int(found[2]))
    page = await page_after(call, cursor)
    mine = await _visible(call, page, top)
    check = zlib.crc32(repr([(folder.inode, name) for folder, name, _ in mine]).encode())
    start = int(found[3]) if found[4] == str(check) else 0
    changes = [await _change(call, page, *one) for one in mine[start : start + limit]]
    if start + limit < len(mine):
        return Delta(changes, f"{cursor}-{start + limit}-{check}", True)
    return Delta(changes, str(page.end), page.is_full)


async def page_after(call: Call, cursor: Cursor) -> Page:
    """Return the next page of the feed. Raises 410."""
    with ignoring(Code.STALE_VERSION):
        return await call.parts.feed.after(cursor)
    help = "List the folders again, and begin without a cursor."
    raise WebError(410, "cursor", "The cursor is too old.", help)


async def _visible(call: Call, page: Page, top: int) -> list[tuple[Node, bytes, int]]:
    """Return folder, name and inode of the page's changes that the principal may see."""
    folders: dict[int, Node | None] = {}
    for directory, _ in page.changed:
        if directory not in folders:
            is_meant = not top or await call.parts.feed.is_below(page, directory, top)
            folders[directory] = await _listable(call, directory) if is_meant else None
    found = ((folders[at], name, inode) for (at, name), inode in page.changed.items())
    return [(folder, name, inode) for folder, name, inode in found if folder is not None]


async def _listable(call: Call, directory: int) -> Node | None:
    folder = await reached(call.finder.by_id(directory))
    return folder if folder and folder.right_to(READ | EXECUTE) else None


async def _change(call: Call, page: Page, folder: Node, name: bytes, inode: int) -> Change:
    node = await call.finder.child(folder, name)
    file = None if node is None else await described(call, node)
    id = str(inode if node is None else node.inode)
    mode = None if node is None else stat.S_IMODE(node.attributes.mode)
    more = name, mode, (folder.inode, name) in page.renamed
    return Change(str(folder.inode), text_of(name), id, node is None, file, *more)


_QUERY = {"cursor": str, "limit": int, "under": str, "wait": int}
ROUTES = (Route("GET", f"{API}/sync/delta", delta, "What has changed", Delta, query=_QUERY),)
