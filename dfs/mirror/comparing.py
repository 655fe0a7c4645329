"""Finds the ranges of rows in which a mirror differs from a mark, without the index of changes.

The source chooses ranges of a few dozen rows, and sends a digest for each. It covers the checksums
of their chunks, or the data too: a writer that died may have changed a chunk, and no row.
"""

from contextlib import aclosing
from dataclasses import dataclass
from itertools import pairwise

from dfs.client.shared import Shared
from dfs.messages.mirror import PRESENT, Depth
from dfs.mirror.classes import ClassMatch
from dfs.mirror.link import Link, nonsense
from dfs.mirror.protocol import GetHashes, Hashes
from dfs.mirror.reading import Hasher, rows_between
from dfs.rules.namespace import site_rows

POSITION_MAX_BYTES = 300


@dataclass(frozen=True)
class Compared:
    """The positions up to `end` are compared. The mirror cannot read `unreadable` of the chunks."""

    end: bytes
    differing: list[tuple[bytes, bytes]]  # start and end
    unreadable: int


async def compare(
    shared: Shared, link: Link, classes: ClassMatch, mark: int, start: bytes, depth: Depth
) -> Compared:
    """Compare the next part, from `start` on."""
    question = GetHashes(mark, start, depth, tuple(classes.numbers.items()))
    theirs = (await link.ask(question, Hashes)).ranges
    borders = [start, *(end for end, _ in theirs)]
    if not theirs or not all(is_step(*pair) for pair in pairwise(borders)):
        raise nonsense("ranges that are out of order")
    hasher, ours = Hasher(shared, PRESENT, depth), list[bytes]()
    async with aclosing(rows_between(shared, PRESENT, start, borders[-1])) as rows:
        async for at, value in rows:
            while at >= borders[len(ours) + 1]:
                ours.append(hasher.finish())
            await hasher.add(at, value)
    ours += [hasher.finish() for _ in theirs[len(ours) :]]
    differing: list[tuple[bytes, bytes]] = []
    for first, (end, digest), own in zip(borders, theirs, ours, strict=False):
        if digest != own:
            is_adjacent = bool(differing) and differing[-1][1] == first
            differing.append((differing.pop()[0] if is_adjacent else first, end))
    return Compared(borders[-1], differing, hasher.unreadable)


def is_step(before: bytes, after: bytes) -> bool:
    """Whether a range can end at `after`."""
    return before < after <= site_rows.END and len(after) <= POSITION_MAX_BYTES
