"""The calls with which a sync client follows the cluster's tree: listings, changes and waiting.

The feed has no entry for what changed in a folder while that was unreadable or not below the top.
But the folder itself is reported then, so the client knows that it has to list it later.
"""

from __future__ import annotations

from contextlib import aclosing

from dfs.client.feed import Cursor
from dfs.daemon import memory_budget
from dfs.errors import Code, Failure, ignoring
from dfs.gateway.common.rights import Node
from dfs.gateway.web import folders
from dfs.gateway.web.api.sync import page_after
from dfs.gateway.web.call import API, Call, Route
from dfs.gateway.web.errors import invalid
from dfs.gateway.web.feed_reader import Page
from dfs.gateway.web.share_rights import reached
from dfs.gateway.web.sync.scope import LIST, Scope, answer, body_of, described, refusal_of
from dfs.gateway.web.sync.stamps import other_history
from dfs.http.connection import Response
from dfs.messages.trash import How, ListLost, LostNames
from dfs.namespace.permissions import READ
from dfs.sync import messages
from dfs.sync.messages import Entry, Listing

ENTRIES_MAX = 5000  # in one answer
VERSIONS_MAX = 100  # of one file
PAGES_MAX = 20  # of the feed, for one answer


async def list_folders(call: Call) -> Response:
    wanted = await body_of(call, messages.List)
    scope, left, listings = await Scope.of(call, wanted.top), ENTRIES_MAX, []
    for id, after in wanted.folders:
        try:
            found, ends = await folders.page(call, await scope.folder(id), after, left)
        except Failure as failure:
            listings.append(Listing(error=refusal_of(failure).code))
            continue
        for node in found:
            if node.is_folder:
                call.parts.ancestries.remember(node.inode, id, node.name)
        listings.append(Listing([(node.name, described(node)) for node in found], not ends))
        if not (left := left - len(found)):
            break
    return answer(listings)


async def changes(call: Call) -> Response:
    wanted = await body_of(call, messages.GetChanges)
    entries = list[Entry]()
    scope = await Scope.of(call, wanted.top)
    async with scope.stamped(wanted.stamp) as stamp:
        await scope.root.commit()  # what this gateway has changed is in the feed now
        end, repairs = await call.parts.feed.present()
        cursor = _parsed(wanted.cursor) if wanted.cursor else end
        for _ in range(PAGES_MAX):
            if cursor == end or len(entries) >= ENTRIES_MAX:
                break
            page = await page_after(call, cursor)
            entries += await _entries(scope, page)
            cursor, end = page.end, max(end, page.end)
        if entries:  # they say what is there now
            _, repairs = await call.parts.feed.present()
        if wanted.repairs not in (None, repairs):
            raise other_history()
        made = await stamp.made()
    return answer(
        messages.Changes(
            entries=entries,
            cursor=str(cursor),
            has_more=cursor != end,
            may_change=scope.may_change,
            path=scope.top.path,
            repairs=repairs,
            made=made,
        )
    )


async def versions(call: Call) -> Response:
    wanted = await body_of(call, messages.GetVersions)
    scope = await Scope.of(call, wanted.top)
    return answer([await _earlier_ids(scope, folder, name) for folder, name in wanted.files])


async def _earlier_ids(scope: Scope, folder: int, name: bytes) -> list[int]:
    ids = list[int]()
    with ignoring(Code.ERRNO):
        caller = (await scope.child(folder, name)).caller_for(READ)
        asked = ListLost(folder, caller, name, moved=True)
        page = await scope.call.parts.client.cluster_call(asked, LostNames)
        for lost in page.lost:
            if lost.is_deleted:  # it and its versions were another file
                ids.clear()
            elif not lost.has_moved_on and (lost.renamed or lost.how == How.REPLACED):
                ids.append(lost.inode)
    return ids[-VERSIONS_MAX:]


async def pin(call: Call) -> Response:
    wanted = await body_of(call, messages.Pin)
    scope = await Scope.of(call, wanted.top)
    return answer([await _identity_of(scope, file) for file in wanted.files])


async def _identity_of(scope: Scope, file: messages.File) -> int:
    with ignoring(Code.ERRNO):
        node = await scope.child(file.folder, file.name)
        if node.inode == file.version[0]:
            return await scope.call.parts.share_rights.identities.assign(node.inode, file.folder)
    return 0


async def holders(call: Call) -> Response:
    wanted = await body_of(call, messages.GetHolders)
    scope = await Scope.of(call, wanted.top)
    return answer([await _holder_of(scope, identity) for identity in wanted.identities])


async def _holder_of(scope: Scope, identity: int) -> Entry | None:
    identities = scope.call.parts.share_rights.identities
    with ignoring(Code.ERRNO):
        holder = await identities.holder_of(identity) if identities.is_available else 0
        node = await reached(scope.finder.by_id(holder)) if holder else None
        if node is not None and len(node.ancestry) > 1:
            folder = await scope.folder(node.ancestry[-2].attributes.inode)
            if folder.right_to(LIST):
                return Entry(folder.inode, node.name, described(node))
    return None


async def wait(call: Call) -> Response:
    wanted, feed = await body_of(call, messages.Wait), call.parts.feed
    scope = await Scope.of(call, wanted.top)
    top, cursor, has_changes = scope.top.inode, _parsed(wanted.cursor), False
    with call.parts.env.clock.move_on_after(messages.WAIT_MAX_S):
        while not has_changes:
            page = await page_after(call, await feed.wait_past(cursor))
            await scope.confirm()  # the end of a token or share is a change, too
            changed = page.changed.values()
            if any(step.attributes.inode in changed for step in scope.top.ancestry[:-1]):
                scope = await Scope.of(call, top)  # such as a chmod further up
            has_changes = top in changed or bool(await _folders_below(call, page, top))
            cursor = cursor if has_changes else max(cursor, page.end)
    await scope.confirm()
    return answer(messages.Waited(str(cursor), has_changes))


def _parsed(cursor: str) -> Cursor:
    with ignoring(Code.CONFIG):
        return Cursor.parse(cursor)
    raise invalid("That is no cursor.", "Begin without one.")


async def _folders_below(call: Call, page: Page, top: int) -> list[int]:
    changed = dict.fromkeys(directory for directory, _ in page.changed)
    return [one for one in changed if await call.parts.feed.is_below(page, one, top)]


async def _entries(scope: Scope, page: Page) -> list[Entry]:
    found, listable = dict[tuple[int, bytes], Entry](), dict[int, Node]()
    for directory in await _folders_below(scope.call, page, scope.top.inode):
        node = await _nearest(scope, directory)
        if node is not None and node.right_to(LIST):
            listable[directory] = node
        elif node is not None and node.inode != scope.top.inode:
            name = node.ancestry[-2].attributes.inode, node.name
            found[name] = Entry(*name, described(node))
    for name in page.changed:
        if name[0] in listable:
            node = await scope.finder.child(listable[name[0]], name[1])
            found[name] = Entry(*name, described(node) if node else None, name in page.renamed)
    memory_budget.take(len(found) * memory_budget.ENTRY_BYTES)
    return list(found.values())


async def _nearest(scope: Scope, directory: int) -> Node | None:
    """Return the folder, or the first one above it that cannot be listed. None: it is elsewhere."""
    node: Node | None = await reached(scope.finder.by_id(scope.top.inode))
    async with aclosing(scope.call.parts.ancestries.to(directory)) as ancestries:
        ancestry = await anext(ancestries, None) or ()
    inodes = [step.attributes.inode for step in ancestry]
    if scope.top.inode not in inodes:
        return None
    for step in ancestry[inodes.index(scope.top.inode) + 1 :]:
        if node is not None and node.right_to(LIST):
            node = node.below(*step)
    return node


ROUTES = (
    Route("POST", f"{API}/sync/pin", pin, "Sync: the identities of files", bytes, bytes),
    Route("POST", f"{API}/sync/holders", holders, "Sync: files by identity", bytes, bytes),
    Route("POST", f"{API}/sync/versions", versions, "Sync: earlier ids of files", bytes, bytes),
    Route("POST", f"{API}/sync/list", list_folders, "Sync: list many folders", bytes, bytes),
    Route("POST", f"{API}/sync/changes", changes, "Sync: what has changed", bytes, bytes),
    Route("POST", f"{API}/sync/wait", wait, "Sync: wait for a change", bytes, bytes),
)
