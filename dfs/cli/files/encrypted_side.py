"""An encrypted folder as one end of a copy, around the cluster's end or a gateway's.

Files are encrypted and decrypted as they stream, and so are extended attributes. Permissions, ACLs,
times, and how a file gets its name are those of the inner side.
"""

from __future__ import annotations

import dataclasses
import errno
import os
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

from dfs.cli.output import fall_short
from dfs.errors import quoted
from dfs.layout import XATTR_VALUE_MAX_BYTES
from dfs.library.backend import PIECE_BYTES
from dfs.library.encrypted import ATTRIBUTE_NAME_MAX_BYTES
from dfs.library.encrypted_paths import EncryptedPaths, decrypting, plain_size
from dfs.library.sides import Node, Side, Source, Target
from dfs.remote.crypt import contents
from dfs.remote.crypt.contents import Decryptor, Encryptor
from dfs.remote.crypt.keys import Key
from dfs.remote.crypt.marks import why_unreadable
from dfs.remote.crypt.names import to_base64
from dfs.rules.namespace import acls
from dfs.rules.namespace.copies import BARE, Policy
from dfs.rules.namespace.paths import base_name, join

if TYPE_CHECKING:
    from dfs.runtime import Buffer


class EncryptedSide:
    """A `sides.Side`."""

    def __init__(self, inner: Side, paths: EncryptedPaths) -> None:
        self._inner, self._paths, self._key = inner, paths, paths.key
        self._new_tree = b"", b""  # its stored path, and the temporary one that it has meanwhile

    def _stored(self, path: bytes) -> bytes:
        stored, (final, temporary) = self._paths.stored(path), self._new_tree
        if final and (stored + b"/").startswith(final + b"/"):
            return temporary + stored.removeprefix(final)
        return stored

    def _stored_node(self, node: Node) -> Node:
        return dataclasses.replace(node, path=self._stored(node.path))

    async def find(self, path: bytes, *, follow: bool = True) -> Node | None:
        with self._paths.naming():
            found = await self._inner.find(self._stored(path), follow=not self._paths.names(path))
        return None if found is None else _plain(found, path)

    async def lies_within(self, path: bytes, directory: Node) -> bool:
        with self._paths.naming():
            return await self._inner.lies_within(self._stored(path), directory)

    async def entries(
        self, directory: Node, report: Callable[[OSError], None]
    ) -> AsyncIterator[Node]:
        with self._paths.naming():
            async for node in self._inner.entries(self._stored_node(directory), report):
                if name := self._key.names.decrypt(base_name(node.path)):
                    yield _plain(node, join(directory.path, name))
                elif self._paths.foreign(directory.path, base_name(node.path)):
                    report(OSError(errno.EIO, why_unreadable(base_name(node.path)), node.path))

    async def xattrs(self, node: Node, policy: Policy) -> Mapping[bytes, bytes]:
        if policy is BARE:  # the folder's mark is not for its decrypted copy
            return {}
        with self._paths.naming():
            stored = await self._inner.xattrs(self._stored_node(node), policy)
        found = {}
        for name, value in stored.items():
            if name in acls.NAMES:
                found[name] = value
            elif (plain := self._key.names.decrypt_attribute(name)) and plain.startswith(b"user."):
                with decrypting(node.path):
                    found[plain] = self._key.contents.decrypt_value(value)
        return found

    async def open(self, node: Node) -> Source:
        with self._paths.naming():
            stored = await self._inner.open(self._stored_node(node))
        return _DecryptingSource(stored, self._paths, node.path)

    async def read_link(self, node: Node) -> bytes:
        with self._paths.naming():
            target = await self._inner.read_link(self._stored_node(node))
        return self._paths.link_target(target, node.path)

    async def create(self, path: bytes, permissions: int, size_bytes: int | None = 0) -> Target:
        stored_bytes = size_bytes and contents.stored_size(size_bytes)
        with self._paths.naming():
            stored = await self._inner.create(self._stored(path), permissions, stored_bytes)
        return _EncryptingTarget(stored, self._paths)

    @asynccontextmanager
    async def new_tree(self, path: bytes) -> AsyncIterator[bytes]:
        final = self._paths.stored(path).rstrip(b"/")
        with self._paths.naming():
            async with self._inner.new_tree(final) as temporary:
                self._new_tree = final, temporary
                try:
                    yield path
                finally:
                    self._new_tree = b"", b""

    async def make_directory(self, path: bytes, permissions: int) -> None:
        with self._paths.naming():
            await self._inner.make_directory(self._stored(path), permissions)

    async def protect(self, path: bytes, like: Node, *, keeps_key: bool) -> None:
        """The folder protects all that is in it already."""

    async def make_link(self, path: bytes, file: Node) -> None:
        with self._paths.naming():
            await self._inner.make_link(self._stored(path), self._stored_node(file))

    async def make_symlink(self, path: bytes, target: bytes) -> None:
        stored = to_base64(self._key.contents.encrypt_value(target, os.urandom))
        with self._paths.naming():
            await self._inner.make_symlink(self._stored(path), stored)

    async def make_special(self, path: bytes, node: Node) -> None:
        with self._paths.naming():
            await self._inner.make_special(self._stored(path), node)

    async def take_over(self, path: bytes, like: Node) -> None:
        with self._paths.naming():
            await self._inner.take_over(self._stored(path), _encrypted(like, self._key))


def _encrypted(like: Node, key: Key) -> Node:
    """Return the node with its extended attributes as they are stored."""
    stored = {}
    for name, value in like.xattrs.items():
        is_too_long = len(value) + contents.OVERHEAD_BYTES > XATTR_VALUE_MAX_BYTES
        if name in acls.NAMES:
            stored[name] = value
        elif is_too_long or len(name) > ATTRIBUTE_NAME_MAX_BYTES:
            text = f"the copy of {quoted(like.path)} lacks {quoted(name)}"
            fall_short(f"{text}: it is too long to be encrypted")
        else:
            encrypted = value and key.contents.encrypt_value(value, os.urandom)
            stored[key.names.encrypt_attribute(name)] = encrypted
    return dataclasses.replace(like, xattrs=stored)


def _plain(node: Node, path: bytes) -> Node:
    return dataclasses.replace(node, path=path, size_bytes=plain_size(node.mode, node.size_bytes))


class _DecryptingSource:
    def __init__(self, stored: Source, paths: EncryptedPaths, path: bytes) -> None:
        self._stored, self._paths, self._path = stored, paths, path
        self._decryptor = Decryptor(paths.key.contents)
        self._has_ended = False

    async def read(self, length_bytes: int) -> Buffer:
        plain = b""
        while not plain and not self._has_ended:
            with self._paths.naming():
                data = bytes(await self._stored.read(length_bytes))
            self._has_ended = not data
            with decrypting(self._path):
                plain = self._decryptor.add(data, is_last=self._has_ended)
        return plain

    async def skip_hole(self) -> int:
        return 0

    async def close(self) -> None:
        await self._stored.close()


class _EncryptingTarget:
    def __init__(self, stored: Target, paths: EncryptedPaths) -> None:
        self._stored, self._paths = stored, paths
        self._encryptor = Encryptor(paths.key.contents, os.urandom)

    async def write(self, data: Buffer) -> None:
        await self._write(self._encryptor.add(bytes(data)))

    async def _write(self, stored: bytes) -> None:
        if stored:
            with self._paths.naming():
                await self._stored.write(stored)

    async def skip(self, length_bytes: int) -> None:
        for start in range(0, length_bytes, PIECE_BYTES):
            await self.write(bytes(min(PIECE_BYTES, length_bytes - start)))

    async def commit(self, like: Node | None, *, sync: bool) -> None:
        await self._write(self._encryptor.add(b"", is_last=True))
        with self._paths.naming():
            await self._stored.commit(like and _encrypted(like, self._paths.key), sync=sync)

    async def discard(self) -> None:
        await self._stored.discard()
