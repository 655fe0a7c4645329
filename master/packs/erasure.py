"""Frees the truncated and overwritten data of packed chunks, and says what else keeps data.

Such data is still in use as far as packs know: its chunk has a tail, or is the base of an overlay.
It dies when the chunk or the overlay is packed anew. This module has that done early, for `dfs
class compact` and for classes with `erase_within_s`. `upkeep` then rewrites the packs.
`compact` also frees the dead blocks of chunks that are not packed (`costs.dead_blocks`).
"""

from collections.abc import Awaitable, Callable, Iterable, Iterator
from typing import NamedTuple

import trio

from dfs.errors import Failure
from dfs.messages.classes import Remaining
from dfs.rules.namespace.records import key
from master.callbacks import required
from master.packs.census import Goal, Rules, plain_bytes
from master.packs.costs.dead_blocks import Rewrite, of_classes
from master.packs.costs.replica_shapes import ReplicaShapes
from master.packs.following import Followed, follow
from master.packs.jobs import Jobs
from master.packs.packer import ASKED_S, DUE_MAX, Packer
from master.shared import Shared
from master.state import queries, snapshots, trash
from master.state.mirror import records as mirror
from master.state.records import Chunk
from master.tables import DELETIONS

ERASE = "erase"  # a kind of job

REPACKED_AT = 0.125  # of `erase_within_s`; `upkeep.ERASED_AT` of it may pass after that


class _Asked(NamedTuple):
    """What is left of one `compact`."""

    handles: list[int]  # of the chunks to pack
    rewrites: list[Rewrite]
    until: float  # monotonic


class Erasure:
    """`freeze` makes all present chunks frozen. The leadership sets it."""

    def __init__(
        self, shared: Shared, jobs: Jobs, packer: Packer, shapes: ReplicaShapes | None = None
    ) -> None:
        self._shared, self._env, self._tables = shared, shared.env, shared.tables
        self._jobs = jobs
        self._packer = packer
        self._shapes = shapes
        self._asked: dict[tuple[int, ...], _Asked] = {}  # by the classes of a running `compact`
        self.freeze: Callable[[], Awaitable[None]] = required(trio.lowlevel.checkpoint)

    async def repack_due(self, found: Followed) -> None:
        """Begin with the chunks that a class's `erase_within_s` concerns."""
        rules = Rules(self._shared)
        periods = {n: one.erase_within_s for n, one in rules.classes.items() if one.erase_within_s}
        handles = [handle for handle, number in found.wasteful.items() if number in periods]
        due = [
            chunk.handle
            for chunk in self._chunks(handles[:DUE_MAX])
            if rules.now_s >= chunk.made_s + REPACKED_AT * periods[found.wasteful[chunk.handle]]
        ]
        problems = dict(found.problems)
        try:
            await self._freeze(due)
        except Failure as failure:
            why = f"overwritten data is not erased without a snapshot: {failure.message}"
            problems |= {found.wasteful[handle]: why for handle in due}
        for number in rules.classes:
            if number in problems:
                self._jobs.failed(number, ERASE, problems[number])
            else:
                self._jobs.succeeded(number, ERASE)
        self._packer.ask_for(self._chunks(due))

    async def repack_now(self, numbers: tuple[int, ...]) -> Remaining:
        """Go on with the chunks of these classes, and return what is left. Raises Failure."""
        clock = self._env.clock
        self._asked = {of: one for of, one in self._asked.items() if one.until > clock.monotonic()}
        if numbers in self._asked:
            handles, rewrites, _ = self._asked.pop(numbers)
        else:
            found = await follow(self._shared, self._jobs)
            if problem := next(filter(None, map(found.problems.get, numbers)), ""):
                return Remaining(1, 0, 0, problem)
            handles = [handle for handle, number in found.wasteful.items() if number in numbers]
            rewrites = await of_classes(self._shared, self._shapes, numbers) if self._shapes else []
            await self._freeze(handles + [rewrite.handle for rewrite in rewrites])
        lacking = self._packer.ask_for(self._chunks(handles[:DUE_MAX]))
        left = [chunk.handle for chunk in lacking] + handles[DUE_MAX:]
        pending = list(filter(self._is_awaited, self._packer.ask_to_rewrite(rewrites[:DUE_MAX])))
        lacking += self._chunks(rewrite.handle for rewrite in pending)
        pending += rewrites[DUE_MAX:]
        if left or pending:
            self._asked[numbers] = _Asked(left, pending, clock.monotonic() + ASKED_S)
        size_bytes = sum(plain_bytes(self._tables, chunk) for chunk in lacking)
        problems = (self._jobs.problem(chunk.storage_class) for chunk in lacking)
        return Remaining(len(left) + len(pending), size_bytes, 0, next(filter(None, problems), ""))

    def _is_awaited(self, rewrite: Rewrite) -> bool:
        """A rewrite only frees space. So one that fails must not keep packs from being cleaned."""
        numbers = (chunk.storage_class for chunk in self._chunks([rewrite.handle]))
        return not any(self._jobs.problem(one, goal.name) for one in numbers for goal in Goal)

    async def _freeze(self, handles: list[int]) -> None:
        if handles and max(handles) >= snapshots.catalog(self._tables).frontier:
            await self.freeze()

    def _chunks(self, handles: Iterable[int]) -> Iterator[Chunk]:
        return filter(None, (queries.readable_chunk(self._tables, handle) for handle in handles))

    def keepers(self) -> Iterator[str]:
        """Yield a line for everything that may keep removed data from being erased."""
        tables = self._tables
        if snapshots.count_shown(tables):
            yield "snapshots keep what was removed since they were taken: see `dfs snapshot list`"
        if trash.count(tables):
            yield "the trash keeps removed files and earlier contents: see `dfs trash list`"
        if mirror.marks(tables):
            yield (
                "the mirror's marks are hidden snapshots, which keep removed data until the mirror"
                " has caught up and no dump needs them: see `dfs mirror status`"
            )
        if queries.orphans(tables, 1):
            yield "removed files keep their data while programs have them open"
        ready = [live.id for live in self._jobs.placing.ready()]
        for server, _, _ in queries.servers(tables):
            deletions = tables.scan(DELETIONS, key(server), key(server + 1))
            if server not in ready and next(deletions, None):
                yield f"chunkserver {server} is away, and deletes its old data only when it is back"
