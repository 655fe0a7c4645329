"""Drives every copy of a tree by inodes: of the browser, the library, volume moves and Kubernetes.

It owns the order. A directory gets its metadata after all its entries. The further names of a file
are linked while no file is being made in their directory. A subclass says how one name is copied.
The memory follows the tree's depth and its hard links. Nothing is committed.

The file commands copy by paths, also to local disks and gateways: `dfs.cli.files.transfer`.
"""

from abc import ABC, abstractmethod
from collections.abc import AsyncIterator
from contextlib import nullcontext

import trio

from dfs.client.classes import set_class
from dfs.files.user_files import Files
from dfs.files.walk import Item
from dfs.messages.common import ROOT, Attributes
from dfs.rules.namespace.copies import Policy
from dfs.rules.namespace.storage_classes import key_of


class TreeCopy(ABC):
    """Writes as the user of `writer`. With more than one file `at_once`, errors come in a group."""

    def __init__(self, writer: Files, policy: Policy, at_once: int) -> None:
        self.writer, self.policy, self._at_once = writer, policy, at_once

    @abstractmethod
    async def copy_item(self, item: Item, directory: int) -> int:
        """Copy one name, and return the new inode. A directory stays empty and writable."""

    @abstractmethod
    async def make_like(self, inode: int, like: Attributes) -> None:
        """Give an inode the metadata of another."""

    async def copy_below(self, top: Attributes, items: AsyncIterator[Item], target: int) -> None:
        """Fill `target` with the names below `top`, which come depth first, and make it alike."""
        unfinished, linked = [(top, target)], dict[int, int]()
        item = await anext(items, None)
        while unfinished:
            source, directory = unfinished[-1]
            if item is None or item.directory != source.inode:
                await self.make_like(directory, source)
                unfinished.pop()
            elif item.is_folder:
                unfinished.append((item.attributes, await self.copy_item(item, directory)))
                item = await anext(items, None)
            else:
                item = await self._copy_run(item, items, directory, linked)
        assert item is None, "the names are not in the order of a walk"

    async def _copy_run(
        self, first: Item, rest: AsyncIterator[Item], directory: int, linked: dict[int, int]
    ) -> Item | None:
        """Copy the files that follow each other in one directory. Returns the name after them."""
        slots, links = trio.Semaphore(self._at_once), list[Item]()

        async def copy_beside(item: Item) -> None:
            await self.copy_item(item, directory)
            slots.release()

        item: Item | None = first
        async with trio.open_nursery() if self._at_once > 1 else nullcontext() as nursery:
            while item and item.directory == first.directory and not item.is_folder:
                if item.attributes.inode in linked:
                    links.append(item)
                elif item.attributes.nlink > 1 and self.policy.permissions:
                    linked[item.attributes.inode] = await self.copy_item(item, directory)
                elif nursery is None:
                    await self.copy_item(item, directory)
                else:
                    await slots.acquire()
                    nursery.start_soon(copy_beside, item)
                item = await anext(rest, None)
        for one in links:
            await link(self.writer, linked[one.attributes.inode], directory, one.name)
        return item


async def link(files: Files, inode: int, directory: int, name: bytes) -> None:
    """A directory takes no link to a file with another key, so it gets that key for a moment."""
    wanted = (await files.attributes(inode)).storage_class
    own = (await files.attributes(directory)).storage_class
    if key_of(wanted) == key_of(own):
        await files.link(inode, directory, name)
        return
    await set_class(files.client, directory, wanted, ROOT)
    await files.link(inode, directory, name)
    await set_class(files.client, directory, own, ROOT)
