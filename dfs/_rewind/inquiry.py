"""Completes the pure `checks` of a plan by those that have to ask the cluster."""

from __future__ import annotations

import errno
import json
import stat
from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress

from msgspec import structs

from dfs._rewind import checks
from dfs._rewind.batches import batches
from dfs._rewind.folder import Folder, RefusedError
from dfs._rewind.gateways import Gateways
from dfs._rewind.nodes import Node, Reason
from dfs._rewind.summary import shown_path
from dfs.client import Client
from dfs.crypt import marks
from dfs.errors import Failure, ignoring, printable
from dfs.files.user_files import attribute_of, is_errno
from dfs.messages._rewind import CheckGrowth, FindWriters, Writers
from dfs.messages.common import ROOT, Attributes
from dfs.namespace._rewinding import can
from dfs.namespace.permissions import READ
from dfs.namespace.shard_inodes import shard_of
from dfs.namespace.snapshot_inodes import present_of

KEY_FILE_BYTES_MAX = 1 << 16


class Inquiry:
    def __init__(self, folder: Folder, gateways: Gateways) -> None:
        self._folder, self._gateways = folder, gateways
        self._files, self._client = folder.files, folder.files.client

    async def check(self, nodes: Sequence[Node], shards: Sequence[Client]) -> None:
        """Take out of the plan what has to stay. Raises Failure if the rest cannot be done."""
        await self._leave_key_files(nodes)
        await self._keep_hand_overs(nodes)
        managed = await self._gateways.managed_folders()
        await self._folder.compute(checks.restrict, nodes, self._files.caller, managed)
        await self._must_fit(nodes, shards)
        await self._must_have_no_writers(nodes)

    async def _leave_key_files(self, nodes: Sequence[Node]) -> None:
        """An earlier passphrase may have been changed because somebody has learnt it."""
        for node in nodes:
            parent, name = node.place or (None, b"")
            if name == marks.CONFIG_NAME and parent and parent.target and node.loses_contents:
                is_marked = await attribute_of(self._client, parent.known.inode, marks.MARK, ROOT)
                if is_marked is not None and await self._is_json(node.known):
                    node.leave(Reason.KEY_FILE)

    async def _keep_hand_overs(self, nodes: Sequence[Node]) -> None:
        """Files do not go back to a person who has left. Copies go to who has got the others."""
        pairs = ((node.frozen, node.present) for node in nodes if node.frozen and node.present)
        same = ((old, new) for old, new in pairs if present_of(old.inode) == new.inode)
        heirs = {old.uid: new for old, new in same if old.uid != new.uid}
        heirs = {uid: new for uid, new in heirs.items() if await self._gateways.has_left(uid)}
        for node in nodes:
            if node.frozen is not None and (heir := heirs.get(node.frozen.uid)):
                node.permissions &= node.known.uid == node.frozen.uid
                if node.present is None and can(node.frozen, self._files.caller, READ):
                    node.frozen = structs.replace(node.frozen, uid=heir.uid, gid=heir.gid)

    async def _is_json(self, file: Attributes) -> bool:
        if stat.S_ISREG(file.mode) and file.size_bytes <= KEY_FILE_BYTES_MAX:
            with suppress(ValueError, RecursionError), ignoring(errno.EACCES):
                return isinstance(json.loads(await self._files.read_all(file.inode)), dict)
        return False

    async def _must_fit(self, nodes: Sequence[Node], shards: Sequence[Client]) -> None:
        growth = await self._folder.compute(checks.growth, nodes)
        for shard in shards:
            own = [
                (at, more[0], more[1]) for at, more in growth.items() if shard_of(at) == shard.shard
            ]
            try:
                await shard.cluster_call(CheckGrowth(tuple(own)))
            except Failure as failure:
                if not is_errno(failure, errno.EDQUOT):
                    raise
                raise RefusedError("quota", errno.EDQUOT, failure.message) from None

    async def _must_have_no_writers(self, nodes: Sequence[Node]) -> None:
        """R7."""
        locked, by_shard = (
            await self._gateways.locked_names(),
            defaultdict[int, dict[int, Node]](dict),
        )
        for node in (one for one in nodes if one.loses_contents or one.moves):
            parent, name = node.place or (None, b"")
            if parent is not None and (parent.known.inode, name) in locked:
                raise _in_use(node, "locked", "WebDAV")
            if parent is not None and not node.is_folder:
                by_shard[shard_of(node.known.inode)][node.known.inode] = node
        for number, files in by_shard.items():
            shard = await self._client.client_in(number)
            for some in batches(list(files)):
                found = await shard.cluster_call(FindWriters(some), Writers)
                for inode, client in found.files.items():
                    raise _in_use(files[inode], "open for writing", client)


def _in_use(node: Node, how: str, client: str) -> RefusedError:
    text = f"the file {shown_path(node)} is {how} ({client}): close it, and try again"
    return RefusedError("in_use", errno.ETXTBSY, printable(text), printable(client))
