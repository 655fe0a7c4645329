"""The loop of every walk over a tree, whatever its nodes are and however they are listed.

A node is listed only after it was yielded, so the caller can change or prune it first. There is no
recursion, and the memory follows the tree's depth: one unfinished listing for each level.
`dfs.files.walk.Walk` is its usual form, for the cluster's files as one user sees them.
"""

from collections.abc import AsyncIterator, Callable
from typing import Self


class DepthFirst[T]:
    """Iterates over all nodes below `top`. `entries` lists those for which `is_folder` holds.

    With `revisits`, each folder is yielded again after its entries, while `is_leaving` is true.
    """

    def __init__(
        self,
        top: T,
        entries: Callable[[T], AsyncIterator[T]],
        is_folder: Callable[[T], bool],
        *,
        revisits: bool = False,
    ) -> None:
        self._entries, self._is_folder, self._revisits = entries, is_folder, revisits
        self._levels: list[tuple[T, AsyncIterator[T]]] = []
        self._current, self._enters = top, is_folder(top)
        self.is_leaving = False

    @property
    def trail(self) -> list[T]:
        """The nodes from below the top down to the current one."""
        return [*(folder for folder, _ in self._levels[1:]), self._current]

    @property
    def parent(self) -> T:
        """The folder that has the current node."""
        return self._levels[-1][0]

    def prune(self) -> None:
        """Neither enter nor revisit the current folder."""
        self._enters = False

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> T:
        if self._enters:
            self._enters = False
            self._levels.append((self._current, self._entries(self._current)))
        while self._levels:
            _, rest = self._levels[-1]
            async for node in rest:
                self._current, self._enters, self.is_leaving = node, self._is_folder(node), False
                return node
            self._current, _ = self._levels.pop()
            if self._revisits and self._levels:
                self.is_leaving = True
                return self._current
        raise StopAsyncIteration
