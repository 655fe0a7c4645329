"""The indexed folders and their permissions, in memory. Pure.

A file's document names only its own folders, so renaming a tree changes one document. This table
turns a person's rights into the list of folders in which the engine is to look.
"""

from collections.abc import Callable
from typing import NamedTuple

from dfs.messages.common import Credentials
from dfs.rules.namespace.permissions import EXECUTE, READ, may

CACHED_LABELS = 1_000_000


class Folder(NamedTuple):
    """The root's `parent` is 0."""

    parent: int
    mode: int
    uid: int
    gid: int
    acl: bytes


class Folders:
    """A tree, which may have a loop for a moment while renames arrive."""

    def __init__(self) -> None:
        self._all: dict[int, Folder] = {}
        self._children: dict[int, dict[int, None]] = {}
        self._cached: dict[tuple[int, Credentials], list[str]] = {}

    def __contains__(self, inode: int) -> bool:
        return inode in self._all

    def put(self, inode: int, folder: Folder) -> None:
        if self._all.get(inode) != folder:
            self._unlink(inode)
            self._all[inode] = folder
            self._children.setdefault(folder.parent, {})[inode] = None

    def remove(self, top: int) -> list[int]:
        """Remove a folder and those below it. Returns them."""
        found = self._below(top, lambda _: True)
        for inode in found:
            self._unlink(inode)
        return found

    def _unlink(self, inode: int) -> None:
        self._cached = {}
        if (old := self._all.pop(inode, None)) is not None:
            del self._children[old.parent][inode]
            if not self._children[old.parent]:
                del self._children[old.parent]

    def listable(self, top: int, caller: Credentials) -> list[str]:
        """Return the labels of the entries of all folders from `top` down that a user may list."""
        if (top, caller) not in self._cached:
            if sum(map(len, self._cached.values())) + len(self._cached) > CACHED_LABELS:
                self._cached = {}
            found = self._below(top, lambda folder: may(folder, caller, EXECUTE))
            labels = [inside(one) for one in found if may(self._all[one], caller, READ)]
            self._cached[top, caller] = labels
        return self._cached[top, caller]

    def _below(self, top: int, enters: Callable[[Folder], bool]) -> list[int]:
        found = [top] if top in self._all and enters(self._all[top]) else []
        for inode in found:  # it grows meanwhile
            inner = self._children.get(inode, ())
            found += (one for one in inner if one != top and enters(self._all[one]))
        return found


def inside(folder: int) -> str:
    """Return the label of a folder's entries."""
    return f"p{folder}"
