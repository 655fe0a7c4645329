"""Copies a tree that does not change, with owners, times, attributes, links and special files.

A snapshot has no capabilities, so its copy has none. Large files share their chunks.
What has another storage class than its directory keeps it, so no copy lacks its key.
The memory follows the tree's depth and its hard links.
"""

from __future__ import annotations

import stat
from collections.abc import AsyncIterator

import trio

from dfs.client.classes import set_class
from dfs.files.content import Version
from dfs.files.from_snapshot import copy_attributes
from dfs.files.trees import Item, entries
from dfs.files.user_files import Files
from dfs.messages.common import ROOT, Attributes
from dfs.messages.operations import Create, MakeNode, MakeSymlink, SetAttributes
from dfs.namespace.snapshot_inodes import is_history
from dfs.namespace.storage_classes import key_of, when_restored

AT_ONCE = 16  # files
COPIED = (b"user.", b"security.", b"system.", b"trusted.overlay.", b"trusted.s3")


async def copy_tree(files: Files, source: Attributes, target: int) -> None:
    """Fill an empty directory, make it like the source, and make all of that durable."""
    levels: list[tuple[Attributes, int, AsyncIterator[Item]]] = []
    levels.append((source, target, entries(files, source)))
    linked, slots = dict[int, int](), trio.Semaphore(AT_ONCE)

    async def copy_beside(item: Item, directory: int) -> None:
        try:
            await _copy(files, item, directory)
        finally:
            slots.release()

    while levels:
        folder, directory, items = levels[-1]
        links = list[tuple[int, bytes]]()
        async with trio.open_nursery() as nursery:
            while (item := await anext(items, None)) and not item.is_folder:
                inode = item.attributes.inode
                if item.attributes.nlink == 1:
                    await slots.acquire()
                    nursery.start_soon(copy_beside, item, directory)
                elif inode in linked:
                    links.append((linked[inode], item.name))
                else:
                    linked[inode] = await _copy(files, item, directory)
        for inode, name in links:  # while no file is made there
            await _link(files, inode, directory, name)
        if item is None:
            await _make_like(files, directory, folder)
            levels.pop()
        else:
            made = await files.make_directory(directory, item.name, 0o700)
            await _keep_class(files, item, made)
            levels.append((item.attributes, made.inode, entries(files, item.attributes)))
    await files.client.sync_all()
    await files.commit()


async def _copy(files: Files, item: Item, directory: int) -> int:
    like, client = item.attributes, files.client
    if stat.S_ISREG(like.mode):
        made: object = await _copy_file(
            files, item, Create(directory, item.name, 0o600, True, ROOT)
        )
    elif stat.S_ISLNK(like.mode):
        target = await client.read_link(like.inode)
        made = await files.perform(MakeSymlink(directory, item.name, target, ROOT))
    else:
        made = await files.perform(MakeNode(directory, item.name, like.mode, like.rdev, ROOT))
    assert isinstance(made, Attributes)
    await _make_like(files, made.inode, like)
    return made.inode


async def _copy_file(files: Files, item: Item, create: Create) -> Attributes:
    like, new = item.attributes, await files.client.create_file(create)
    try:
        await _keep_class(files, item, new.attributes)
        if like.size_bytes:
            version = await Version.of(files, await files.open(like.inode), takes_ciphertext=True)
            try:
                await version.copy_to(new)
            finally:
                await version.close()
            await new.flush()
    finally:
        await new.close()
    return new.attributes


async def _keep_class(files: Files, item: Item, made: Attributes) -> None:
    own = item.attributes.storage_class
    if own in (made.storage_class, (await files.attributes(item.directory)).storage_class):
        return
    await set_class(files.client, made.inode, when_restored(own, made.storage_class), ROOT)


async def _link(files: Files, inode: int, directory: int, name: bytes) -> None:
    """A directory takes no link to a file with another key, so it gets that key for a moment."""
    wanted = (await files.attributes(inode)).storage_class
    own = (await files.attributes(directory)).storage_class
    if key_of(wanted) == key_of(own):
        await files.link(inode, directory, name)
        return
    await set_class(files.client, directory, wanted, ROOT)
    await files.link(inode, directory, name)
    await set_class(files.client, directory, own, ROOT)


async def _make_like(files: Files, inode: int, like: Attributes) -> None:
    """The owner comes first: its change takes set-id bits and capabilities away."""
    await files.give(inode, like.uid, like.gid)
    await copy_attributes(files, like.inode, inode, COPIED)
    hidden = like.rdev if stat.S_ISREG(like.mode) and is_history(like.inode) else 0  # set-id bits
    mode = None if stat.S_ISLNK(like.mode) else stat.S_IMODE(like.mode) | hidden
    await files.perform(
        SetAttributes(inode, ROOT, mode, atime_ns=like.atime_ns, mtime_ns=like.mtime_ns)
    )
