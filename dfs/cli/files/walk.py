"""Walks through a tree of the cluster, with parents before children."""

from __future__ import annotations

import stat
from collections.abc import AsyncIterator
from dataclasses import dataclass

from dfs.cli.outcome import Outcome
from dfs.cli.target import CommandSession
from dfs.client.tree import join
from dfs.errors import Failure
from dfs.messages.common import Attributes


@dataclass(frozen=True)
class Visited:
    """An entry and its path. The start of the walk has `depth` 0."""

    path: bytes
    attributes: Attributes
    depth: int

    @property
    def is_directory(self) -> bool:
        return stat.S_ISDIR(self.attributes.mode)


async def walk(session: CommandSession, start: bytes, outcome: Outcome) -> AsyncIterator[Visited]:
    """Yield everything at and below `start`, depth first, by name. Symlinks are not followed.

    Entries that cannot be found or read are reported to `outcome` and skipped.
    """
    try:
        found = await session.tree.find(start, follow=start.endswith(b"/"))
    except Failure as error:
        outcome.fail(error)
        return
    pending = [Visited(start, found, 0)]
    while pending:
        here = pending.pop()
        yield here
        if not here.is_directory:
            continue
        try:
            below = [
                Visited(join(here.path, entry.name), entry.attributes, here.depth + 1)
                async for entry in session.tree.entries(here.attributes, here.path)
            ]
        except Failure as error:
            outcome.fail(error, here.path)
            continue
        pending += sorted(below, key=lambda visited: visited.path, reverse=True)
