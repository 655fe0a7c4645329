"""Deleting, the trash, and the earlier versions of a file."""

import errno
import heapq
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing
from functools import partial
from itertools import groupby
from typing import Literal

from msgspec import Struct
from msgspec.structs import replace

from dfs.client import origin
from dfs.client.paging import Pages
from dfs.client.shards.isolation import unless_away
from dfs.daemon import memory_budget
from dfs.errors import os_failure
from dfs.files.user_files import CHANGE
from dfs.gateway.common.history import InTrash, right_to_history
from dfs.gateway.common.rights import Node
from dfs.gateway.web import earlier_files as kept
from dfs.gateway.web.api.content import CONTENT, INLINE
from dfs.gateway.web.api.files import FILE, IN, described
from dfs.gateway.web.api.schemas import File, claimed_for
from dfs.gateway.web.call import API, Call, Route, bytes_of
from dfs.gateway.web.download import send_open
from dfs.gateway.web.earlier_files import Kept
from dfs.gateway.web.errors import WebError, not_found
from dfs.gateway.web.folders import by_meant_name, must_be_folder
from dfs.gateway.web.jobs.job_steps import Work
from dfs.gateway.web.sharing.share_rights import reached
from dfs.messages.common import ROOT, Credentials
from dfs.messages.trash import (
    FindLosses,
    FindLossesOf,
    GetKeep,
    How,
    Losses,
    LossesOf,
    PurgeLost,
)
from dfs.net.http.connection import Response
from dfs.rules.namespace.shard_inodes import numbers, shard_of

LISTED, LISTED_MAX = 1000, 5000
LOOKED_AT_MAX = 100_000  # lost names, for one listing
LOOK_S = 10.0
LOST_PAGE_BYTES = 1 << 20  # of memory for one answer of the masters


class Deleted(Struct):
    """`kept_id` is null if the folder keeps nothing, or the principal may not see its trash."""

    kept_id: str | None


class Keeping(Struct):
    """For how many days a folder keeps what is deleted or replaced. With 0 it is lost at once."""

    days: int


class Trash(Struct):
    """What was deleted, the newest first. Unless it is `complete`, ask for a smaller folder."""

    kept: list[Kept]
    complete: bool


class Purged(Struct):
    """How many names are gone for good, and how many the principal may not purge.

    Unless it is `complete`, ask again.
    """

    purged: int
    refused: int
    complete: bool


class Versions(Struct):
    """The earlier files of a name, the newest first."""

    versions: list[Kept]


class Restore(Struct, forbid_unknown_fields=True):
    """By default a version replaces the present file, and a deleted file needs a free name."""

    to: str | None = None
    on_conflict: Literal["fail", "keep_both", "replace"] | None = None


async def delete(call: Call) -> Deleted:
    folder = call.request.query.get("folder")
    return await _delete(call, await by_meant_name(call, await call.node(), folder))


async def delete_at_path(call: Call) -> Deleted:
    return await _delete(call, await call.finder.by_path(bytes_of(call.segments["path"])))


async def _delete(call: Call, node: Node) -> Deleted:
    conditions = call.conditions_at(node.inode)
    conditions.check(node.attributes)
    is_exact = conditions.is_of_version
    since_ns = conditions.seen_ns(node.attributes) if is_exact and node.is_folder else 0
    with Work(call) as work:
        return Deleted((await work.delete(node, unchanged=is_exact, since_ns=since_ns)).kept_id)


async def keep(call: Call) -> Keeping:
    folder = must_be_folder(await call.node())
    return Keeping((await call.parts.client.cluster_call(GetKeep(folder.inode))).days)


async def trash(call: Call) -> Trash:
    limit, (found, complete) = call.number("limit", LISTED, LISTED_MAX), await _deleted(call)
    newest = heapq.nlargest(limit, found, key=lambda one: (one[1].lost.lost_ns, one[1].lost.id))
    memory_budget.take(sum(claimed_for(folder.path + one.name) for folder, one in newest))
    shown = [await kept.described(call, *one) for one in newest]
    return Trash(shown, complete and len(found) <= limit)


async def empty(call: Call) -> Purged:
    under = call.request.query.get("under")
    if not call.principal.may_change or (under and _purger(await call.node(under)) is None):
        raise os_failure(errno.EACCES)
    (found, complete), purged = await _deleted(call), 0
    for _, alike in groupby(found, lambda one: one[0].inode):
        folders, names = zip(*alike, strict=True)
        if _purger(folders[0]) is not None:
            purged += await _purge(call, folders[0], names)
    return Purged(purged, len(found) - purged, complete)


async def purge(call: Call) -> None:
    history, version = await kept.find(call, call.segments["kept_id"])
    if not isinstance(version, InTrash):
        text = "That version is in a snapshot."
        raise WebError(403, "forbidden", text, "It goes when the snapshot ends.")
    if version.holder != history.folder.inode:
        text = "These are the earlier contents of a file that exists."
        raise WebError(403, "forbidden", text, "They go with the file.")
    if not await _purge(call, history.folder, [version]):
        raise os_failure(errno.EACCES)


def _purger(folder: Node) -> Credentials | None:
    """No share lets its receiver destroy something for good."""
    own = Node(folder.ancestry, tuple(one for one in folder.rights if not one.share_id))
    return next(iter(own.callers_for(CHANGE)), None)


async def _purge(call: Call, folder: Node, names: Sequence[InTrash]) -> int:
    """Purge lost names; a deleted file with the versions that it has replaced. Returns how many.

    The versions stay if another file has the name by now: they are that file's, too.
    """
    caller, client, count = _purger(folder), call.parts.client, 0
    if caller is None:
        raise os_failure(errno.EACCES)
    if call.principal.is_device:
        raise WebError(403, "forbidden", "A device cannot delete for good.", "Use a browser.")
    wanted, versions = {one.lost.id for one in names}, list[tuple[bytes, int]]()
    async with aclosing(kept.history_of(call, folder).lost()) as lost:
        before = list[tuple[bytes, int]]()
        async for one in lost:
            if one.lost.how == How.REPLACED:
                before.append((one.name, one.lost.id))
                continue
            if one.lost.id in wanted and not await call.files(ROOT).child(folder.inode, one.name):
                versions += [at for at in before if at[0] == one.name]
            before = []
    for start in range(0, len(versions), LISTED):
        asked = PurgeLost(folder.inode, tuple(versions[start : start + LISTED]), caller)
        await client.cluster_call(asked, may_last=True)
    for start in range(0, len(names), LISTED):
        some = tuple((one.name, one.lost.id) for one in names[start : start + LISTED])
        count += (
            await client.cluster_call(PurgeLost(folder.inode, some, caller), may_last=True)
        ).names
    history = kept.history_of(call, folder)
    refused = {one.lost.id async for one in history.lost()} if count < len(names) else set()
    for one in names:
        if one.lost.id not in refused:
            origin.note("purge", folder.inode, one.name)
            await call.parts.events.flush(at_least=LISTED)
    return count


async def _deleted(call: Call) -> tuple[list[tuple[Node, InTrash]], bool]:
    """Return what the trash shows, with its folders, and whether that is all."""
    top = await _top(call)
    found, complete = list[tuple[Node, InTrash]](), False
    with call.parts.env.clock.move_on_after(LOOK_S):
        seen, is_whole = set[int](), True

        async def collect(inode: int, first: FindLosses | FindLossesOf, by: int | None) -> bool:
            """The request goes to the inode's shard."""
            losing = _losing(call, first, shard_of(inode))
            collecting = partial(_collect, call, losing, seen, found, by)
            return await unless_away(call.parts.client, inode, collecting, instead=False)

        if top is not None:
            volumes = await call.parts.volumes.below(top.attributes)
            for inode in (top.inode, *(one.root for one in volumes)):
                is_whole &= await collect(inode, FindLosses(inode), None)
        if "under" not in call.request.query:
            uid = call.principal.account.uid
            for shard in call.parts.client.shards:
                is_whole &= await collect(numbers(shard).start, FindLossesOf(uid), uid)
        complete = is_whole
    return found, complete


async def _top(call: Call) -> Node | None:
    principal, under = call.principal, call.request.query.get("under")
    if under is not None:
        return kept.history_of(call, await call.node(under)).folder
    if principal.account.role == "guest":
        return None
    if principal.top:
        return await call.finder.by_id(principal.top)
    return await call.finder.by_path(bytes_of(principal.account.home))


async def _collect(
    call: Call,
    folders: AsyncGenerator[int],
    seen: set[int],
    found: list[tuple[Node, InTrash]],
    by: int | None = None,
) -> bool:
    """Add the names that were removed in these folders, as far as the principal may see them.

    Returns whether these are all.
    """
    memory_budget.keep("losses", LOST_PAGE_BYTES)
    async with aclosing(folders):
        async for inode in folders:
            folder = None if inode in seen else await reached(call.finder.by_id(inode))
            seen.add(inode)
            if folder is None or right_to_history(folder) is None:
                continue
            async with aclosing(kept.history_of(call, folder).lost()) as names:
                async for one in names:
                    if len(found) >= LOOKED_AT_MAX:
                        return False
                    if one.lost.how == How.REMOVED and by in (None, one.lost.uid):
                        memory_budget.take(memory_budget.ENTRY_BYTES)
                        found.append((folder, one))
    return True


async def _losing(call: Call, first: FindLosses | FindLossesOf, shard: int) -> AsyncGenerator[int]:
    """Yield the folders that have lost names: at and below one, or to one user."""
    pages: Pages[FindLosses | FindLossesOf, Losses | LossesOf] = Pages(
        (await call.parts.client.client_in(shard)).cluster_call,
        first,
        lambda asked, page: replace(asked, after=page.after) if page.after else None,
    )
    async for page in pages:
        for inode in page.directories:
            if shard_of(inode) == shard:  # not its own inode 1
                yield inode


async def versions(call: Call) -> Versions:
    node = await call.node()
    folder = node.parent
    if folder is None or node.is_folder or right_to_history(folder) is None:
        return Versions([])
    earlier = await kept.all_described(call, folder, node.name, node.attributes)
    return Versions([one for one in earlier if one.kind == "file"])


async def download(call: Call) -> Response:
    history, version = await kept.find(call, call.segments["kept_id"])
    caller, file = await history.open(version)
    return await send_open(call, call.files(caller), file, version.name)


async def restore(call: Call) -> File:
    id, has_body = call.segments["kept_id"], call.request.body.length_bytes != 0
    asked = await call.json(Restore) if has_body else Restore()
    history, version = await kept.find(call, id)
    to = None if asked.to is None else await call.node(asked.to)
    is_deleted = isinstance(version, InTrash) and version.lost.how == How.REMOVED
    on_conflict = asked.on_conflict or ("fail" if is_deleted or to else "replace")
    with Work(call, on_conflict) as work:
        result = await work.restore(id, history, version, to)
    if result is None or result.new_file_id is None:
        raise not_found()
    return await described(call, await call.node(result.new_file_id))


_KEPT, _WHERE = API + "/kept/{kept_id}", {"under": str, "limit": int}
ROUTES = (
    Route("DELETE", FILE, delete, "Put a file or a folder into the trash", Deleted, query=IN),
    Route("DELETE", CONTENT, delete_at_path, "Delete by path", Deleted),
    Route("GET", f"{FILE}/keep", keep, "For how long a folder keeps what is deleted", Keeping),
    Route("GET", f"{API}/trash", trash, "What was deleted below a folder", Trash, query=_WHERE),
    Route("DELETE", f"{API}/trash", empty, "Empty that trash", Purged, query={"under": str}),
    Route("DELETE", _KEPT, purge, "Delete an earlier file for good", status=204),
    Route("GET", f"{FILE}/versions", versions, "The earlier versions of a file", Versions),
    Route("GET", f"{_KEPT}/download", download, "An earlier file's bytes", bytes, query=INLINE),
    Route(
        "POST", f"{_KEPT}/restore", restore, "Bring a file back", File, Restore, needs_body=False
    ),
)
