"""The comments of files and folders. They follow a file as its shares do.

A file with comments has an *anchor*: a `Share` that nobody has received, at `anchors/ID`.
`anchor-lists` finds it by its identity, or if it has none, by its inode and its name. `comments/ID`
has the comments. They are removed once neither the trash nor a snapshot can bring the file back.
"""

import errno
from collections.abc import Mapping, Sequence
from functools import partial

import msgspec

from dfs.client import Client
from dfs.client.shards.isolation import unless_away
from dfs.errors import ignoring
from dfs.files.documents import Documents
from dfs.files.identities import IdentityFinder
from dfs.files.records.catalogue import anchor_keys, identity_key, name_key
from dfs.files.trees import Item
from dfs.gateway.accounts.accounts import Accounts
from dfs.gateway.accounts.shares import Share, Shares
from dfs.gateway.common.election import Turn
from dfs.gateway.common.mirror import is_mirror
from dfs.gateway.common.rights import Node
from dfs.gateway.web.expired_records import is_gone_for_good
from dfs.gateway.web.sharing.shared_file_replacement import RECORD_S, Replacements
from dfs.messages.names import GetNames, Names
from dfs.runtime import Env
from dfs.tasks.periodic import Periodic


class Comment(msgspec.Struct, frozen=True):
    """One comment."""

    id: str
    uid: int
    time_ns: int
    text: str


class _Anchors(Shares):
    def _lists_of(self, share: Share) -> list[str]:
        return anchor_keys(msgspec.structs.asdict(share))

    async def at(self, inode: int, folder: int, name: bytes) -> list[Share]:
        """Return the anchors without an identity that may be this file's."""
        found = [*await self.listed(f"inode-{inode}"), *await self.listed(name_key(folder, name))]
        return [anchor for anchor in found if not anchor.identity]

    async def of(self, identity: int) -> list[Share]:
        return await self.listed(identity_key(identity)) if identity else []

    async def put(self, old: Share, new: Share) -> None:
        """Change an anchor, and list it under its new place."""
        await self.add_to_lists(new)
        await self.documents.change(old.id, lambda found: new if found == old else found)
        for key in self._lists_of(old):
            if key not in self._lists_of(new):
                await self.remove_from_list(key, old.id)

    async def update(self, share: Share, **fields: int) -> None:
        await self.put(share, msgspec.structs.replace(share, **fields))


class Comments:
    """All comments. The caller checks the rights."""

    def __init__(self, env: Env, client: Client, accounts: Accounts) -> None:
        self._env, self._client = env, client
        self._anchors = _Anchors(env, client, "anchor")
        self._replacements = Replacements(env, client, accounts, self._anchors, "commented-files")
        self._identities = IdentityFinder(client)
        self.threads = Documents(env, client, tuple[Comment, ...], "comments")
        self._turn = Turn.of(env, client, "comments", 3 * RECORD_S)
        tidying = Periodic(
            env,
            "comments",
            self._tidy_in_turn,
            lambda: env.clock.about(RECORD_S),
            starts_at_once=True,
        )
        self.jobs = self._replacements.job, tidying

    @property
    def anchors(self) -> Shares:
        return self._anchors

    async def thread_of(self, node: Node, *, make: bool = False) -> str:
        """Return the name of a file's document in `threads`; "" if it has none."""
        identity = await self._identities.held_by(node.inode)
        return await self._thread_of(node, identity.number, make=make)

    async def count(self, node: Node, identity: int) -> int:
        """Return how many comments a file with that identity, or 0, has."""
        name = await self.threads.has_folder() and await self._thread_of(node, identity)
        return len(await self.threads.read(name) or ()) if name else 0

    async def _thread_of(self, node: Node, identity: int, *, make: bool = False) -> str:
        for anchor in await self._anchors.of(identity):
            return anchor.id
        folder = 0 if node.is_folder else node.ancestry[-2].attributes.inode
        place = node.inode, folder, node.name.hex()
        here = Share("", node.attributes.uid, *place, owner=node.attributes.uid)
        here = msgspec.structs.replace(here, seen_ns=self._client.now_ns())
        for anchor in await self._anchors.at(node.inode, folder, node.name):
            at_name = anchor.folder and await self._replacements.shared_at_name(anchor)
            if (at_name or anchor.inode) == node.inode:
                is_moved = (anchor.inode, anchor.folder, anchor.name) != place
                if is_moved and not is_mirror(self._client):
                    await self._anchors.put(anchor, msgspec.structs.replace(here, id=anchor.id))
                return anchor.id
        if not make:
            return ""
        identity = await self._identities.assign(node.inode, node.directory)
        # Two first comments get the same id.
        id = f"i{identity}" if identity else f"{node.inode}x{node.attributes.ctime_ns}"
        await self._anchors.add(msgspec.structs.replace(here, id=id, identity=identity))
        return id

    async def follow_copy(self, items: Sequence[Item], top: Item, made: Mapping[int, int]) -> None:
        """Move a tree's comments to its copy, as `jobs.move_by_copy.follow` does with shares."""
        for item in items if await self.threads.has_folder() else ():
            inode = item.attributes.inode
            for anchor in await self._anchors.at(inode, item.directory, item.name):
                at_name = anchor.folder and await self._replacements.shared_at_name(anchor)
                if inode in made and (at_name or anchor.inode) == inode:
                    folder, name = (
                        top[:2] if item is items[0] else (made[item.directory], item.name)
                    )
                    place = {"inode": made[inode], "folder": anchor.folder and folder}
                    moved = msgspec.structs.replace(anchor, name=name.hex(), **place)
                    await self._anchors.put(anchor, moved)

    async def _tidy_in_turn(self) -> None:
        if await self.threads.has_folder() and await self._turn.take():
            await self.tidy()

    async def tidy(self) -> None:
        await self._replacements.record()
        async for anchor in self._anchors.each():
            asking = partial(self._is_gone_for_good, anchor)
            if await unless_away(self._client, anchor.inode, asking, instead=False):
                await self.threads.remove(anchor.id)
                await self._anchors.remove(anchor)

    async def _is_gone_for_good(self, anchor: Share) -> bool:
        if not anchor.identity:
            return not (anchor.folder and anchor.has_name) and not await self._exists(anchor.inode)
        return await is_gone_for_good(self._client, self._identities, self._anchors, anchor)

    async def _exists(self, inode: int) -> bool:
        with ignoring(errno.ENOENT):
            await self._client.attributes(inode)
            return True
        lost = await self._client.cluster_call(GetNames(inode, lost=True), Names)
        return bool(lost.names)
