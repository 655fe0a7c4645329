"""The library's walk, for a command's session."""

from collections.abc import AsyncIterator

from dfs.cli.outcome import Outcome
from dfs.cli.target import FileSession
from dfs.library import trees
from dfs.library.trees import Visited


def walk(session: FileSession, start: bytes, outcome: Outcome) -> AsyncIterator[Visited]:
    """Yield everything at and below `start`: see `dfs.library.trees.walk`."""
    return trees.walk(session.fs, start, outcome)
