"""One request of a sync client: its body, its answer, and the folders below its top."""

import errno
import stat
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import partial

import msgspec

from dfs.client import OpenFile, origin
from dfs.client.shards.isolation import or_unavailable
from dfs.client.shards.volume_index import may_have_junctions
from dfs.errors import Code, Failure, ignoring, os_failure
from dfs.files import encrypted
from dfs.files.user_files import stamp_of
from dfs.gateway.common.media_types import kind_of
from dfs.gateway.common.mirror import must_be_source
from dfs.gateway.common.rights import Node
from dfs.gateway.web import authentication, errors
from dfs.gateway.web.call import Call
from dfs.gateway.web.errors import WebError
from dfs.gateway.web.folders import must_be_folder
from dfs.gateway.web.sharing.share_rights import reached
from dfs.gateway.web.sync.stamps import Stamped, maker_of, stamped
from dfs.messages.common import ROOT, Attributes
from dfs.net.http.connection import Response
from dfs.remote.sync_protocol import messages
from dfs.rules.namespace import acls
from dfs.rules.namespace.permissions import EXECUTE, READ
from dfs.rules.namespace.shard_inodes import shard_of

LIST = READ | EXECUTE


async def body_of[T](call: Call, kind: type[T]) -> T:
    """Return the request's body. Raises 400 and 413."""
    try:
        return msgspec.msgpack.decode(await call.data(messages.BODY_MAX_BYTES), type=kind)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        help = "Use `dfs drive`, which sends msgpack."
        raise errors.invalid(f"The body is not as expected: {error}.", help) from None


def answer(value: object) -> Response:
    """Return the response with that value."""
    return Response(200, {"Content-Type": "application/msgpack"}, msgspec.msgpack.encode(value))


def described(node: Node) -> messages.Node:
    """Return a file as the protocol has it.

    An ACL may grant less than the mode says, so a copy of such a file is for its owner alone.
    """
    found, is_folder = node.attributes, node.is_folder
    folder_has_acl = len(node.ancestry) > 1 and node.ancestry[-2].attributes.acl
    return messages.Node(
        kind_of(found.mode),
        found.inode,
        0 if is_folder else found.data_version,
        0 if is_folder else found.size_bytes,
        0 if is_folder else found.mtime_ns,
        (found.mode & (0o700 if found.acl else 0o777), found.gid),
        node.right_to(LIST if is_folder else READ) is not None and not node.is_away,
        has_usual_acl=bool(found.acl and folder_has_acl and found.mode & stat.S_IRGRP),
        is_away=node.is_away,
        is_of_team=len(node.ancestry) > 1 and _is_of_team(found, node.ancestry[-2].attributes),
    )


def _is_of_team(found: Attributes, folder: Attributes) -> bool:
    if not folder.mode & stat.S_ISGID or folder.mode & stat.S_IRWXO or found.gid != folder.gid:
        return False
    return bool(found.mode & stat.S_IRGRP) and _readers(found) == _readers(folder)


def _readers(found: Attributes) -> list[tuple[int, int, int]]:
    return [(one.tag, one.id, one.permissions & READ) for one in acls.parse(found.acl)]


def refusal_of(error: Failure | WebError) -> WebError:
    """Return the refusal of one item of a request. Raises what concerns the whole request."""
    if isinstance(error, Failure) and (error.retryable or error.code is Code.NO_SESSION):
        raise error
    return error if isinstance(error, WebError) else errors.logged(error, "a sync request")


class Scope:
    """The folders that one request may use."""

    def __init__(self, call: Call, top: Node) -> None:
        self.call, self.top = call, top
        self.finder, self.root = call.finder, call.files(ROOT)
        self._last = top

    @classmethod
    async def of(cls, call: Call, top: int) -> Scope:
        """Raises 404 `top_gone` unless the principal may list that folder."""
        node = await reached(call.finder.by_id(top))
        if node is None or not node.is_folder or not node.right_to(LIST):
            text = "The synced folder is removed, or you may no longer read it."
            help = "Restore it, ask its owner, or `dfs drive remove` it and add another."
            raise WebError(404, "top_gone", text, help)
        must_be_source(call.parts.client)  # with the top's shard
        return cls(call, call.noted(node))

    @classmethod
    async def for_waiting(cls, call: Call, top: int) -> Scope:
        """Like `of`, but `top` has the rights of shares only if it needs them to be listed."""
        node = await reached(call.parts.finder_without_shares(call.principal).by_id(top))
        if node is None or not node.is_folder or not node.right_to(LIST):
            return await cls.of(call, top)
        must_be_source(call.parts.client)
        return cls(call, call.noted(node))

    @property
    def may_change(self) -> bool:
        """Whether any right on the top allows changes, there or further down."""
        return any(right.may_change for right in self.top.rights)

    async def editable(self) -> list[int]:
        """If the top is only for viewing, return the folders that are shared for editing."""
        parts, principal = self.call.parts, self.call.principal
        if self.may_change or not principal.may_change:
            return []
        found = []
        for share in await parts.shares.received(principal.account):
            if (
                share.may_change
                and not share.folder
                and shard_of(share.inode) == shard_of(self.top.inode)
            ):
                with ignoring(errno.ENOENT, errno.ENOTDIR):
                    found.append((await self.folder(await parts.share_rights.top_of(share))).inode)
        return found

    async def confirm(self) -> None:
        """Raise 401 or 404 if the login or a share has ended since the request began."""
        if not await self.call.is_still_allowed():
            if await authentication.principal_of(self.call.parts, self.call.request) is None:
                raise authentication.unknown()
            await Scope.of(self.call, self.top.inode)
            raise WebError(503, "unavailable", "Your rights have just changed.", "Try again.")

    async def present_top(self) -> Node:
        """Return the top as it is now. Raises 404 `top_gone`."""
        return (await Scope.of(self.call, self.top.inode)).top

    async def by_id(self, id: int) -> Node:
        """Raises ENOENT, or 404 `top_gone` if all is out of reach and not only that file."""
        if node := await reached(self.finder.by_id(id)):
            return node
        await self.confirm()  # the share may have been given again already
        await self.present_top()
        raise os_failure(errno.ENOENT)

    def stamped(self, stamp: messages.Stamp) -> AbstractAsyncContextManager[Stamped]:
        """See `dfs.gateway.web.sync.stamps`."""
        principal, shard = self.call.principal, shard_of(self.top.inode)
        return stamped(self.root, principal.account.uid, stamp, maker_of(principal), shard)

    async def folder(self, id: int) -> Node:
        """Return the top, or a folder below it. Raises ENOENT."""
        if self._last.inode != id:
            node = must_be_folder(await self._in_its_shard(id))
            if all(step.attributes.inode != self.top.inode for step in node.ancestry):
                raise os_failure(errno.ENOENT)
            self._last = node
        return self._last

    async def _in_its_shard(self, id: int) -> Node:
        """A shard that is away must not hold up the client's work in the others for long."""
        client, shard = self.call.parts.client, shard_of(id)
        if shard == shard_of(self.top.inode):
            return await self.by_id(id)
        if not may_have_junctions(client, self.top.attributes) or shard not in client.shards:
            raise os_failure(errno.ENOENT)
        return await or_unavailable(client, id, partial(self.by_id, id))

    async def child(self, folder: int, name: bytes) -> Node:
        """Return what a name leads to. Raises ESTALE if there is none."""
        node = await self.finder.child(await self.folder(folder), name)
        if node is None:
            raise os_failure(errno.ESTALE)
        return self.call.noted(node)

    async def file(self, wanted: messages.File) -> Node:
        """Return a regular file. Raises ESTALE unless it has that version."""
        node = await self.child(wanted.folder, wanted.name)
        if not stat.S_ISREG(node.attributes.mode) or stamp_of(node.attributes) != wanted.version:
            raise os_failure(errno.ESTALE)
        return node

    @asynccontextmanager
    async def reading(self, node: Node) -> AsyncIterator[OpenFile]:
        """A context with the open file. Raises ESTALE at its end if that was written to."""
        files = self.call.files(node.caller_for(READ))
        file = await files.open(node.inode)
        origin.note_read(node.inode)
        try:
            if await encrypted.record_if_encrypted(files, node.attributes, file):
                raise encrypted.EncryptedError
            yield file
            if _state(await files.attributes(node.inode)) != _state(node.attributes):
                raise os_failure(errno.ESTALE)
        finally:
            await files.discard(0, b"", file)


def _state(file: Attributes) -> tuple[int, int]:
    return file.data_version, file.size_bytes
