"""Finds packed chunks with which new ones probably share segments.

The masters know no segments. They know a few hooks of each packed chunk, and a job sends more of
each new one. Only chunks of the same class count, and only packs that have all their redundancy.

Two jobs that run at the same time cannot use each other's packs. So a chunk with a hook that
another job has claimed waits for that job.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import cache
from itertools import islice

from dfs.messages.packs import FindSimilar, SimilarChunks
from dfs.net.rpc import Request
from dfs.rules.chunk.segments import HOOKS, PROBES
from dfs.rules.namespace.tables import Tables
from master.packs.jobs import Job, Jobs
from master.state import queries
from master.state.packs import pack_rows
from master.state.records import Chunk

SIMILAR_MAX = 8  # recipes for one chunk, besides those of its bases
PER_HOOK = 2  # of the newest chunks that have it


class Similar:
    """The handler of `FindSimilar`. `is_alone` says whether a chunk has to do without others."""

    def __init__(self, tables: Tables, jobs: Jobs, is_alone: Callable[[int, int], bool]) -> None:
        self._tables, self._jobs, self._is_alone = tables, jobs, is_alone
        self._claims: dict[Job, set[bytes]] = {}

    @contextmanager
    def claiming(self, job: Job) -> Iterator[None]:
        """Surround a job that packs."""
        self._claims[job] = set()
        try:
            yield
        finally:
            del self._claims[job]

    def find(self, request: Request) -> SimilarChunks:
        message: FindSimilar = request.message
        job, is_whole = self._jobs.find(message.job), cache(self._jobs.placing.is_whole)
        number = job.storage_class.number
        others = [
            claims
            for other, claims in self._claims.items()
            if other is not job and other.storage_class.number == number
        ]
        recipes: list[tuple[tuple[int, int, int], ...] | None] = []
        usable: dict[int, None] = {}
        for handle, probes in message.chunks:
            if any(not claims.isdisjoint(probes) for claims in others):
                recipes.append(None)
                continue
            self._claims[job].update(probes[:HOOKS])
            found = []
            for chunk in (
                () if self._is_alone(number, handle) else self._like(number, handle, probes)
            ):
                if chunk.packing and chunk.packing.storage_class == number:
                    found.append((chunk.handle, chunk.packing.pack, chunk.packing.item))
                    usable.update(dict.fromkeys(filter(is_whole, chunk.packing.packs)))
            recipes.append(tuple(found))
        return SimilarChunks(tuple(recipes), tuple(usable))

    def _like(self, number: int, handle: int, probes: Sequence[bytes]) -> list[Chunk]:
        """Return the chunk's bases, and then those with most of its hooks."""
        tables, matches = self._tables, Counter[int]()
        for hook in probes[:PROBES]:
            matches.update(islice(pack_rows.with_hook(tables, number, hook), PER_HOOK))
        chunk = queries.readable_chunk(tables, handle)
        handles = [base.handle for base in chunk.bases] if chunk else []
        if chunk and chunk.has_tail:
            handles.append(handle)
        handles += sorted(matches, key=lambda one: (-matches[one], -one))[:SIMILAR_MAX]
        found = (queries.readable_chunk(tables, one) for one in dict.fromkeys(handles))
        return [one for one in found if one is not None]
