"""The calls with which a sync client follows the cluster's tree: listings and changes.

The feed has no entry for what changed in a folder while that was unreadable or not below the top.
But the folder itself is reported then, so the client knows that it has to list it later. Nothing
can report the top, so a request fails if it loses that, and the client keeps its cursor.

A top in shard 0 may have volumes of other shards below it. One whose shard is away is reported as
unreadable, so the client leaves it alone, and the cursor loses its position in that shard. Once it
is back, or if the position is missing or too old, it is reported as renamed, so the client lists
it. A client that cannot say which volumes it has as away gets 503 instead.
"""

from collections import defaultdict
from functools import partial

from msgspec.structs import replace

from dfs.client.feed import AWAY, Cursor, Positions, positions_text
from dfs.client.shards.isolation import unavailable, unless_away
from dfs.client.shards.volume_index import VolumeBelow, may_have_junctions
from dfs.daemon import memory_budget
from dfs.errors import Code, Failure, ignoring
from dfs.gateway.common.encrypted_folders import EncryptedFolders, is_marked
from dfs.gateway.common.mirror import must_be_source
from dfs.gateway.common.rights import Node
from dfs.gateway.web import folders
from dfs.gateway.web.api.sync import as_too_old, too_old
from dfs.gateway.web.call import API, Call, Route
from dfs.gateway.web.feed_reader import Page
from dfs.gateway.web.private_changes import must_be_open
from dfs.gateway.web.sync.scope import LIST, Scope, answer, body_of, described, refusal_of
from dfs.gateway.web.sync.stamps import other_history
from dfs.gateway.web.sync.stamps_of_shards import OtherStamps
from dfs.gateway.web.sync.waits import parsed_cursor, wait, watch
from dfs.messages.trash import How, ListLost, LostNames
from dfs.net.http.connection import Response
from dfs.remote.sync_protocol import messages
from dfs.remote.sync_protocol.messages import Entry, Listing
from dfs.rules.namespace.permissions import READ
from dfs.rules.namespace.shard_inodes import numbers, shard_of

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
        entries = [(node.name, await _described(scope, node)) for node in found]
        listings.append(Listing(entries, not ends))
        if not (left := left - len(found)):
            break
    return answer(listings)


async def _described(scope: Scope, node: Node) -> messages.Node:
    """An encrypted folder below the top is left alone (E6)."""
    if node.is_folder and not node.is_away and await is_marked(scope.call.parts.client, node.inode):
        return replace(described(node), is_readable=False, is_encrypted=True)
    return described(node)


async def changes(call: Call) -> Response:
    wanted = await body_of(call, messages.GetChanges)
    scope = await Scope.of(call, wanted.top)
    asked, shard = parsed_cursor(wanted.cursor) if wanted.cursor else {}, shard_of(scope.top.inode)
    if asked and asked.get(shard, AWAY) == AWAY:
        raise too_old()
    async with scope.stamped(wanted.stamp) as stamp:
        reading = _Reading(scope)
        with as_too_old():
            repairs = await reading.read(shard, asked.get(shard))
        if wanted.repairs not in (None, repairs):
            raise other_history()
        if may_have_junctions(call.parts.client, scope.top.attributes):
            await reading.read_volumes(asked, wanted.away, await stamp.others())
        made = await stamp.made()
    return answer(
        messages.Changes(
            entries=reading.entries,
            cursor=positions_text(reading.positions),
            has_more=reading.has_more,
            may_change=scope.may_change,
            path=scope.top.path,
            repairs=repairs,
            made=made,
            is_encrypted=await EncryptedFolders(call.parts.client).cover(scope.top),
            editable=await scope.editable(),
        )
    )


class _Reading:
    """The changes of one answer, from the feeds of one or several shards."""

    def __init__(self, scope: Scope) -> None:
        self._scope, self._parts = scope, scope.call.parts
        self.entries, self.positions, self.has_more = list[Entry](), Positions(), False

    async def read(self, shard: int, cursor: Cursor | None) -> int:
        """Add a shard's changes. Returns its repairs. Raises STALE_VERSION."""
        feed, top, entries = self._parts.feeds.of(shard), self._scope.top.inode, list[Entry]()
        end, repairs = await feed.present()  # what this gateway has changed is in the feed now
        cursor = cursor or end
        if cursor.feed != end.feed or cursor > end:
            raise Failure(Code.STALE_VERSION, "the feed of this cursor is over")
        for _ in range(PAGES_MAX):
            cursor = feed.skip(cursor, top)
            if cursor >= end or len(self.entries) + len(entries) >= ENTRIES_MAX:
                break
            page = await feed.after(cursor)
            entries += await _entries(self._scope, page) if top in page.trees else ()
            cursor = page.end
        if entries:  # they say what is there now
            _, repairs = await feed.present()
        self.entries += entries
        self.positions[shard] = cursor
        self.has_more |= cursor < end
        return repairs

    async def read_volumes(
        self, asked: Positions, away: list[int] | None, stamps: OtherStamps
    ) -> None:
        """Add the changes of the volumes below the top. The client has some of them as `away`."""
        were_away = set(away or ())
        client, by_shard = self._parts.client, defaultdict[int, list[VolumeBelow]](list)
        for volume in await self._parts.volumes.below(self._scope.top.attributes):
            by_shard[shard_of(volume.root)].append(volume)
        for shard in [one for one in stamps.known if one not in by_shard]:
            leaving = partial(self._leave, shard, stamps)
            await unless_away(client, numbers(shard).start, leaving, None)
        for shard, volumes in by_shard.items():
            reading = partial(self._read_other, shard, asked.get(shard, AWAY), stamps)
            is_new = await unless_away(client, volumes[0].root, reading, None)
            if is_new is None:
                if away is None:
                    raise unavailable(shard)
                stamps.leave_out(shard)
                self.positions[shard] = AWAY
            for volume in volumes:
                was_away = volume.root in were_away
                if is_new is not False or was_away:
                    await self._add_volume(volume, is_away=is_new is None, was_away=was_away)

    async def _leave(self, shard: int, stamps: OtherStamps) -> None:
        """A volume may have been removed because a restore had lost it."""
        if not await stamps.use(shard):
            raise other_history()
        stamps.forget(shard)

    async def _read_other(self, shard: int, cursor: Cursor, stamps: OtherStamps) -> bool:
        """Returns whether the client has to list the shard's volumes."""
        repairs = None
        if not await stamps.use(shard):
            raise other_history()
        must_be_source(self._parts.client)
        with ignoring(Code.STALE_VERSION):
            repairs = None if cursor == AWAY else await self.read(shard, cursor)
        is_new = repairs is None
        if not await stamps.use(
            shard, await self.read(shard, None) if repairs is None else repairs
        ):
            raise other_history()
        return is_new

    async def _add_volume(self, volume: VolumeBelow, *, is_away: bool, was_away: bool) -> None:
        folder = await _nearest(self._scope, volume.directory)
        if folder is None or folder.inode != volume.directory or not folder.right_to(LIST):
            return
        now = messages.Node("folder", volume.root, 0, 0, 0, (0o700, 0), False, is_away=True)
        if not is_away:
            node = await self._scope.finder.child_as_listed(folder, volume.name)
            if node is None or node.inode != volume.root:
                return  # the feed will say what has become of it
            now = await _described(self._scope, node)
        if not (now.is_away and was_away):
            memory_budget.take(memory_budget.ENTRY_BYTES)
            self.entries.append(Entry(volume.directory, volume.name, now, is_renamed=True))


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
        holder = await identities.holder_of(identity)
        node = await scope.by_id(holder) if holder else None
        if node is not None and len(node.ancestry) > 1:
            folder = await scope.folder(node.ancestry[-2].attributes.inode)
            if folder.right_to(LIST):
                return Entry(folder.inode, node.name, await _described(scope, node))
    return None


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
    await must_be_open(scope.call.parts.client, page, listable)
    for name in page.changed:
        if name[0] in listable:
            node = await scope.finder.child_as_listed(listable[name[0]], name[1])
            now = await _described(scope, node) if node else None
            found[name] = Entry(*name, now, name in page.renamed)
    memory_budget.take(len(found) * memory_budget.ENTRY_BYTES)
    return list(found.values())


async def _nearest(scope: Scope, directory: int) -> Node | None:
    """Return the folder, or the first one above it that cannot be listed. None: it is elsewhere."""
    ancestry = await scope.call.parts.ancestries.first(directory)
    node: Node | None = await scope.present_top()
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
    Route("POST", f"{API}/sync/watch", watch, "Sync: wait longer", bytes, bytes, is_guarded=False),
)
