"""The long poll for changes in the folders that a principal may list.

A cursor has a position in the feed of each shard that it concerns. After a part of a page it also
has the number of the changes that were sent, and a checksum of them all: a page that has changed
meanwhile is sent again. The changes of a shard that is away come when it is back.
"""

import re
import stat
import zlib
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from functools import partial

from msgspec import Struct

from dfs.client.feed import AWAY, Cursor, Positions, positions_in, positions_text
from dfs.client.shards.isolation import unless_away
from dfs.client.shards.volume_index import VolumeBelow
from dfs.daemon import memory_budget
from dfs.errors import Code, ignoring
from dfs.files.documents import noting_reads
from dfs.gateway.common.rights import Node
from dfs.gateway.web import authentication
from dfs.gateway.web.api.files import described
from dfs.gateway.web.api.schemas import File, claimed_for, text_of
from dfs.gateway.web.call import API, Call, Route
from dfs.gateway.web.errors import WebError, invalid
from dfs.gateway.web.feed_reader import Page, permissions_of
from dfs.gateway.web.private_changes import must_be_open
from dfs.gateway.web.sharing.share_rights import reached
from dfs.gateway.web.waiting import Grounds
from dfs.messages.common import Attributes
from dfs.rules.namespace.permissions import EXECUTE, READ
from dfs.rules.namespace.shard_inodes import numbers, shard_of

CHANGES_MAX = 1000
WAIT_MAX_S = 60
_PART = re.compile(r"(.{1,2000}-[0-9]+)-([0-9]{1,6})-([0-9]{1,10})")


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
    query, wait_s = call.request.query, call.number("wait", 0, WAIT_MAX_S)
    limit = call.number("limit", CHANGES_MAX, CHANGES_MAX) or 1
    under = await call.node(query["under"]) if query.get("under") else None
    client = call.parts.client
    top = under.attributes if under else await client.attributes(client.root_inode)
    if not query.get("cursor"):
        shards = await _volumes_by_shard(call, top)
        return Delta([], positions_text({one: await _end(call, one) for one in shards}), False)
    answer = await _claimed(call, query["cursor"], top, limit)
    with call.parts.env.clock.move_on_after(wait_s):
        while not answer.changes:
            if not answer.has_more:
                await _wait(call, answer, under, top.inode)
            await _confirm(call)
            answer = await _claimed(call, answer.next_cursor, top, limit)
    if under and not await reached(call.finder.by_id(under.inode)):
        # Changes may have been left out. They are due if the folder or its share comes back.
        return Delta(answer.changes, query["cursor"], False)
    if not answer.has_more and answer.next_cursor != query["cursor"]:  # the page may be an old one
        for shard, cursor in positions_in(answer.next_cursor).items():
            answer.has_more |= await _end(call, shard) not in (cursor, AWAY)
    return answer


async def _end(call: Call, shard: int) -> Cursor:
    feed = call.parts.feeds.of(shard)
    return await unless_away(call.parts.client, numbers(shard).start, feed.end, AWAY)


async def _volumes_by_shard(call: Call, top: Attributes) -> dict[int, list[VolumeBelow]]:
    """Return the shards that have files at or below the top, with their volumes there."""
    found: dict[int, list[VolumeBelow]] = {shard_of(top.inode): []}
    for volume in await call.parts.volumes.below(top):
        found.setdefault(shard_of(volume.root), []).append(volume)
    return found


async def _wait(call: Call, answer: Delta, under: Node | None, top: int) -> None:
    """Wait until there may be changes. The answer's cursor moves on meanwhile."""
    positions = positions_in(answer.next_cursor)
    with noting_reads() as documents:
        await _confirm(call)
    try:
        with as_too_old():
            await call.parts.feeds.wait(positions, top, grounds_of(under, documents))
    finally:
        answer.next_cursor = positions_text(positions)


def grounds_of(folder: Node | None, documents: Iterable[int]) -> Grounds:
    """Return what the rights on a folder depend on."""
    above = (step.attributes for step in folder.ancestry[:-1]) if folder else ()
    return dict.fromkeys(documents) | {one.inode: permissions_of(one) for one in above}


async def _claimed(call: Call, cursor: str, top: Attributes, limit: int) -> Delta:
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


async def _next(call: Call, text: str, top: Attributes, limit: int) -> Delta:
    """Return the changes of one page of a feed, as many as the limit allows."""
    asked, sent, check = _parsed(text)
    if shard_of(top.inode) not in asked:
        raise too_old()
    volumes = await _volumes_by_shard(call, top)
    positions = {shard: asked.get(shard, AWAY) for shard in (*asked, *volumes) if shard in volumes}
    has_more = False
    for shard, cursor in list(positions.items()):
        reading = partial(_read, call, shard, cursor, top.inode, volumes[shard])
        with as_too_old():
            found = await unless_away(call.parts.client, numbers(shard).start, reading, None)
        if found is None:
            continue
        page, mine = found
        now = zlib.crc32(repr([(folder.inode, name) for folder, name, _ in mine]).encode())
        start = sent if check == now else 0
        changes = [await _change(call, page, *one) for one in mine[start : start + limit]]
        if start + limit < len(mine):
            first = {shard: cursor} | positions
            return Delta(changes, f"{positions_text(first)}-{start + limit}-{now}", True)
        del positions[shard]  # it is the last one next time, so that no shard is starved
        positions[shard], has_more = page.end, has_more or page.is_full
        if changes:
            return Delta(changes, positions_text(positions), has_more or len(positions) > 1)
    return Delta([], positions_text(positions), has_more)


def _parsed(text: str) -> tuple[Positions, int, int | None]:
    """Return the positions, how many changes of the first one's page were sent, and their sum."""
    part = _PART.fullmatch(text)
    with ignoring(Code.CONFIG):
        if part is None:
            return positions_in(text), 0, None
        return positions_in(part[1]), int(part[2]), int(part[3])
    raise invalid("That is no cursor.", "Use a `next_cursor`, or begin without one.")


async def _read(
    call: Call, shard: int, cursor: Cursor, top: int, volumes: list[VolumeBelow]
) -> tuple[Page, list[tuple[Node, bytes, int]]]:
    """Without a position in a shard, its volumes are reported as new names."""
    feed = call.parts.feeds.of(shard)
    if cursor != AWAY:
        page = await feed.after(feed.skip(cursor, top))
        return page, await _visible(call, page, top) if top in page.trees else []
    if not volumes:
        raise too_old()
    changed = {(one.directory, one.name): one.root for one in volumes}
    page = Page(await feed.end(), False, changed, renamed=frozenset(changed))
    return page, await _visible(call, page, 0)


def must_be_known(call: Call, positions: Positions) -> None:
    """Raise 410 if the cursor has a shard that the cluster lacks."""
    if any(shard not in call.parts.client.shards for shard in positions):
        raise too_old()


def too_old() -> WebError:
    help = "List the folders again, and begin without a cursor."
    return WebError(410, "cursor", "The cursor is too old.", help)


@contextmanager
def as_too_old() -> Iterator[None]:
    """A context in which STALE_VERSION becomes 410."""
    with ignoring(Code.STALE_VERSION):
        yield
        return
    raise too_old()


async def _visible(call: Call, page: Page, top: int) -> list[tuple[Node, bytes, int]]:
    """Return folder, name and inode of the page's changes that the principal may see."""
    folders: dict[int, Node | None] = {}
    for directory, _ in page.changed:
        if directory not in folders:
            is_meant = not top or await call.parts.feed.is_below(page, directory, top)
            folders[directory] = await _listable(call, directory) if is_meant else None
    await must_be_open(call.parts.client, page, folders)
    found = ((folders[at], name, inode) for (at, name), inode in page.changed.items())
    return [(folder, name, inode) for folder, name, inode in found if folder is not None]


async def _listable(call: Call, directory: int) -> Node | None:
    folder = await reached(call.finder.by_id(directory))
    return folder if folder and folder.right_to(READ | EXECUTE) else None


async def _change(call: Call, page: Page, folder: Node, name: bytes, inode: int) -> Change:
    node = await call.finder.child_as_listed(folder, name)
    file = None if node is None else await described(call, node)
    id = str(inode if node is None else node.inode)
    mode = None if node is None else stat.S_IMODE(node.attributes.mode)
    more = name, mode, (folder.inode, name) in page.renamed
    return Change(str(folder.inode), text_of(name), id, node is None, file, *more)


_QUERY = {"cursor": str, "limit": int, "under": str, "wait": int}
ROUTES = (Route("GET", f"{API}/sync/delta", delta, "What has changed", Delta, query=_QUERY),)
