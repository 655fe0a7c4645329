"""The walk over a tree of the cluster, for all that surveys, copies, changes or removes one.

It goes depth first, in the order of names, and follows no symlink. It holds one page of entries for
each level. Who lists in another way, by paths or with the rights of shares, uses `DepthFirst`.
"""

from __future__ import annotations

import errno
import stat
from collections.abc import AsyncIterator
from typing import TYPE_CHECKING, Literal, NamedTuple

from dfs.client import past
from dfs.client.tree import require
from dfs.errors import ignoring
from dfs.messages.common import Attributes
from dfs.rules.namespace.paths import HIDDEN
from dfs.rules.namespace.permissions import EXECUTE, READ
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.tasks.depth_first import DepthFirst

if TYPE_CHECKING:
    from dfs.files.user_files import Files


class Item(NamedTuple):
    """One name of a tree."""

    directory: int
    name: bytes
    attributes: Attributes

    @property
    def is_folder(self) -> bool:
        return stat.S_ISDIR(self.attributes.mode)

    @property
    def is_hidden(self) -> bool:
        return self.name.startswith(HIDDEN)


async def entries(
    files: Files, folder: Attributes, *, stand_ins: bool = False
) -> AsyncIterator[Item]:
    """Yield what is in a folder, hidden names included. Raises EACCES."""
    require(folder, files.caller, READ | EXECUTE, b"")
    async for entry in files.listed(folder.inode, stand_ins=stand_ins):
        place = folder.inode, entry.name
        yield Item(
            *place, await past.found_in(files.client, files.caller, *place, entry.attributes)
        )


class Walk(DepthFirst[Item]):
    """Iterates over all names below `top`, as the user of `files`. Raises EACCES.

    - `hidden`: what happens to the names that gateways and commands keep for themselves.
    - `vanished`: what happens if a directory is removed before it is listed. It raises ENOENT.
    - `junctions`: what happens to volumes of other shards. Skipping does not wait for their shard.
    - `revisits`: each directory is yielded again after its entries, while `is_leaving` is true.
    """

    def __init__(
        self,
        files: Files,
        top: Attributes,
        *,
        hidden: Literal["include", "skip"],
        vanished: Literal["raise", "skip"],
        junctions: Literal["enter", "skip"],
        revisits: bool = False,
    ) -> None:
        first = Item(0, b"", top)
        super().__init__(first, self._wanted, lambda item: item.is_folder, revisits=revisits)
        self._files = files
        self._skips_hidden = hidden == "skip"
        self._skips_junctions = junctions == "skip"
        self._tolerated = (errno.ENOENT,) if vanished == "skip" else ()

    @property
    def path(self) -> bytes:
        """The path of the current name within the tree, such as b"a/b"."""
        return b"/".join(item.name for item in self.trail)

    async def _wanted(self, folder: Item) -> AsyncIterator[Item]:
        found = entries(self._files, folder.attributes, stand_ins=self._skips_junctions)
        with ignoring(*self._tolerated):
            async for item in found:
                if not self._skips(item):
                    yield item

    def _skips(self, item: Item) -> bool:
        if self._skips_hidden and item.is_hidden:
            return True
        return self._skips_junctions and shard_of(item.attributes.inode) != shard_of(item.directory)


async def bottom_up(files: Files, top: Attributes, *, but: bytes = b"") -> AsyncIterator[Item]:
    """Yield all names below `top` in an order in which they can be removed.

    `but` is a name in `top` that is left out, with all below it.
    """
    walk = Walk(files, top, hidden="include", vanished="skip", junctions="enter", revisits=True)
    async for item in walk:
        if (item.directory, item.name) == (top.inode, but):
            walk.prune()
        elif walk.is_leaving or not item.is_folder:
            yield item
