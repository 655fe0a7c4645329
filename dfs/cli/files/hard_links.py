"""Keeps the hard links within a tree that a command copies.

The first name of a file is copied along with all other files. Its further names wait until the end,
and are linked only to a copy that has succeeded.
"""

import stat

from dfs.errors import Failure
from dfs.library.sides import Node, Side

_Version = tuple[tuple[int, int], int, int]


class HardLinks:
    """Serves one tree. `deferred` has the further names, each with the path for its copy."""

    def __init__(self) -> None:
        self._copies: dict[_Version, bytes] = {}  # b"" until the copy is whole
        self.deferred: list[tuple[Node, bytes]] = []

    def defer(self, node: Node, path: bytes) -> bool:
        """Returns False for a name that has to be copied now."""
        if node.nlink <= 1 or not stat.S_ISREG(node.mode):
            return False
        if _version(node) not in self._copies:
            self._copies[_version(node)] = b""
            return False
        self.deferred.append((node, path))
        return True

    def note_copy(self, node: Node, path: bytes) -> None:
        if _version(node) in self._copies:
            self._copies[_version(node)] = path

    async def link(self, goal: Side, node: Node, path: bytes) -> bool:
        """Returns False if it has to be copied: the name is taken, or the place takes no link."""
        first = self._copies[_version(node)]
        try:
            copy = await goal.find(first, follow=False) if first else None
            if copy is None or not stat.S_ISREG(copy.mode):
                return False
            await goal.make_link(path, copy)
        except Failure, OSError:  # the copy meets a lasting problem again, and reports it
            return False
        return True


def _version(node: Node) -> _Version:
    return node.identity, node.size_bytes, node.mtime_ns
