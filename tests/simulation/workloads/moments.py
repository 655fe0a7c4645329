"""The moments that a client's names went through, and which of them a lost session left (C4).

A client that dies, or loses its session, may lose changes that it had answered. They are lost from
the end, so its directory is left as it was after the last change that was committed: not a mixture
of earlier and later names.
"""

import stat

from dfs.client import Client
from dfs.errors import Failure
from dfs.messages.common import Attributes
from tests.simulation.commits import Commits, Mark
from tests.simulation.model import Directory, File, Path, Symlink, Tree

Shape = frozenset[tuple[Path, bool]]  # each name, and whether it is a directory's
LIST_MAX = 1000


def shape_of(tree: Tree) -> Shape:
    """The names of a tree."""
    directories = ((path, True) for path in tree.all(Directory) if path)
    others = ((path, False) for path in tree.all((File, Symlink)))
    return frozenset((*directories, *others))


class Moments:
    """One directory, from its creation on. `tree` is what its client knows of it."""

    def __init__(self, tree: Tree) -> None:
        self._tree = tree
        self._seen: list[tuple[Mark, Shape]] = []

    def note(self, mark: Mark) -> None:
        """Something was done, and answered."""
        self._seen.append((mark, shape_of(self._tree)))

    def possible(self, commits: Commits) -> list[Shape | None]:
        """What may be left: the last committed moment, or the next, of which a part may be there.

        None stands for nothing at all: the directory itself may not have been committed.
        """
        kept = [shape for mark, shape in self._seen if commits.has(mark)]
        following = [shape for _, shape in self._seen[len(kept) : len(kept) + 1]]
        last = kept[-1] if kept else None
        return [last, *(following or [shape_of(self._tree)])]


async def found_below(observer: Client, root: int) -> Shape | None:
    """The names below a directory, None if it does not exist."""
    found: set[tuple[Path, bool]] = set()
    waiting: list[tuple[Path, int]] = [((), root)]
    while waiting:
        path, inode = waiting.pop()
        try:
            page = await observer.read_directory(inode, 0, LIST_MAX)
        except Failure:
            if path:
                raise
            return None
        for entry in page.entries:
            if entry.name not in (b".", b".."):
                is_directory = _is_directory(entry.attributes)
                found.add(((*path, entry.name), is_directory))
                if is_directory:
                    waiting.append(((*path, entry.name), entry.attributes.inode))
    return frozenset(found)


def _is_directory(attributes: Attributes) -> bool:
    return stat.S_ISDIR(attributes.mode)
