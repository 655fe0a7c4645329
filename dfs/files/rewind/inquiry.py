"""Completes the pure `checks` of a plan by those that have to ask the cluster."""

import errno
import json
import posixpath
import stat
from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress

from msgspec import structs

from dfs.client import Client
from dfs.errors import Failure, ignoring, printable
from dfs.files.leftovers import session_of
from dfs.files.rewind import checks
from dfs.files.rewind.batches import batches, in_parallel
from dfs.files.rewind.exposure import Exposure
from dfs.files.rewind.folder import Folder, RefusedError
from dfs.files.rewind.gateways import Gateways
from dfs.files.rewind.nodes import SERVER_PID, Node, Reason, Remainder
from dfs.files.rewind.summary import shown_path, text_of
from dfs.files.user_files import attribute_of, is_errno, listed
from dfs.messages.common import ROOT, Attributes
from dfs.messages.rewind import CheckGrowth, FindWriters, Writers
from dfs.remote.crypt import marks
from dfs.rules.namespace.flags import JUNCTION
from dfs.rules.namespace.paths import HIDDEN
from dfs.rules.namespace.permissions import READ
from dfs.rules.namespace.rewinding import can
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.rules.namespace.snapshot_inodes import present_of

KEY_FILE_BYTES_MAX = 1 << 16
CLOCKS_DIFFER_NS = 10**7


class Inquiry:
    def __init__(self, folder: Folder, gateways: Gateways) -> None:
        self._folder, self._gateways = folder, gateways
        self._files, self._client = folder.files, folder.files.client

    async def check(self, nodes: Sequence[Node], shards: Sequence[Client]) -> None:
        """Take out of the plan what has to stay. Raises Failure if the rest cannot be done."""
        await self.restrict(nodes)
        await self._must_fit(nodes, shards)
        await self._must_have_no_writers(nodes)
        await self._must_have_no_server(nodes)

    async def restrict(self, nodes: Sequence[Node]) -> None:
        """Take out of the plan what has to stay."""
        await self._leave_key_files(nodes)
        _copy_pid_files(nodes)
        if self._client.rights is not None:
            checks.keep_encrypted_classes(nodes)
        await in_parallel([node for node in nodes if _is_surplus_folder(node)], self._leave_uploads)
        exposure = Exposure(self._files.caller, await self._keep_hand_overs(nodes))
        managed = await self._gateways.managed_folders()
        await self._folder.compute(checks.restrict, nodes, self._files.caller, managed, exposure)

    async def _leave_uploads(self, folder: Node) -> None:
        """An upload's file is hidden, and outlasts sessions. Other hidden files are removed."""
        prefix = HIDDEN + b"-"
        with ignoring(errno.ENOENT):
            async for entry in listed(self._client, folder.known.inode, prefix, prefix=prefix):
                if session_of(entry.name) is None:
                    folder.leave(Reason.UPLOAD)

    async def _leave_key_files(self, nodes: Sequence[Node]) -> None:
        """An earlier passphrase may have been changed because somebody has learnt it."""
        for node in nodes:
            parent, name = node.place or (None, b"")
            if name == marks.CONFIG_NAME and parent and parent.target and node.loses_contents:
                is_marked = await attribute_of(self._client, parent.known.inode, marks.MARK, ROOT)
                if is_marked is not None and await self._is_json(node.known):
                    node.leave(Reason.KEY_FILE)

    async def _keep_hand_overs(self, nodes: Sequence[Node]) -> dict[int, Attributes]:
        """Files do not go back to a person who has left. Copies go to who has got the others.

        Returns a file of each heir, by the leaver's uid.
        """
        pairs = ((node.frozen, node.present) for node in nodes if node.frozen and node.present)
        same = ((old, new) for old, new in pairs if present_of(old.inode) == new.inode)
        heirs = {old.uid: new for old, new in same if old.uid != new.uid}
        heirs = {uid: new for uid, new in heirs.items() if await self._gateways.has_left(uid)}
        for node in nodes:
            if node.frozen is not None and (heir := heirs.get(node.frozen.uid)):
                node.permissions &= node.known.uid == node.frozen.uid
                if node.present is None and can(node.frozen, self._files.caller, READ):
                    node.frozen = structs.replace(node.frozen, uid=heir.uid, gid=heir.gid)
                if node.known.uid == heir.uid:
                    others = (one for one in node.remains if one != Remainder.OWNER)
                    node.remains = (*others, Remainder.HANDED_OVER)
        return heirs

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
        locked, files = await self._gateways.locked_names(), list[Node]()
        for node in (one for one in nodes if one.loses_contents or one.moves):
            parent, name = node.place or (None, b"")
            if parent is not None and (parent.known.inode, name) in locked:
                raise _in_use(node, "locked", "WebDAV")
            if parent is not None and not node.is_folder:
                files.append(node)
        for node, client in (await open_files(self._client, files)).items():
            raise _in_use(node, "open for writing", client)

    async def _must_have_no_server(self, nodes: Sequence[Node]) -> None:
        """R7. An idle PostgreSQL has no file open for writing, but keeps pages in its memory."""
        folders = dict[Node, None]()
        for node in (one for one in nodes if one.loses_contents or one.moves):
            above = node.folder(target=node.place is None)
            while above is not None and above not in folders:
                folders[above], above = None, above.folder(target=above.place is None)
        paths = {
            one.known.inode: one.path(target=False) for one in folders if one.place and one.present
        }
        for depth, outer in enumerate(await self._folder.folders_above() if paths else (), 1):
            paths[outer.inode] = b"/".join([b".."] * depth)

        async def look_in(directory: int) -> None:
            with ignoring(errno.ENOENT, errno.EACCES, errno.ENOTDIR):
                if _is_in_force(await self._client.lookup(directory, SERVER_PID)):
                    path = text_of(posixpath.join(paths[directory], SERVER_PID))
                    text = (
                        f"{path} shows that PostgreSQL runs here, which would overwrite files again"
                    )
                    remedy = "stop it, or remove that file if it has crashed"
                    raise RefusedError("in_use", errno.ETXTBSY, printable(f"{text}: {remedy}"))

        await in_parallel(list(paths), look_in)


async def open_files(
    client: Client, nodes: Sequence[Node], *, with_readers: bool = False
) -> dict[Node, str]:
    """Return the files that are open for writing, each with the description of a client."""
    by_shard, found = defaultdict[int, dict[int, Node]](dict), dict[Node, str]()
    for node in nodes:
        by_shard[shard_of(node.known.inode)][node.known.inode] = node
    for number, files in by_shard.items():
        shard = await client.client_in(number)
        for some in batches(list(files)):
            answer = await shard.cluster_call(FindWriters(some, with_readers), Writers)
            found |= {files[inode]: user for inode, user in answer.files.items()}
    return found


def _is_in_force(pid_file: Attributes) -> bool:
    """One that was copied or restored has an mtime from before it was made."""
    return pid_file.size_bytes > 0 and pid_file.mtime_ns >= pid_file.btime_ns - CLOCKS_DIFFER_NS


def _copy_pid_files(nodes: Sequence[Node]) -> None:
    """One from the trash would pass for that of a running server."""
    for node in nodes:
        is_pid_file = node.target is not None and node.target.name == SERVER_PID
        if is_pid_file and node.place is None and node.frozen is not None:
            node.copy_instead()


def _is_surplus_folder(node: Node) -> bool:
    is_surplus = node.moves and node.target is None
    return is_surplus and node.is_folder and not node.known.flags & JUNCTION


def _in_use(node: Node, how: str, client: str) -> RefusedError:
    text = f"the file {shown_path(node)} is {how} ({client}): close it, and try again"
    return RefusedError("in_use", errno.ETXTBSY, printable(text), printable(client))
