"""Says which due chunks are better left as they are for now.

- A chunk is not packed if all that has it expires within its class's `after_s`.
- An overlay is not packed while most of its data is in bases that keep their replicas: busy ones,
  and those from which a file that is still changing borrows. Packing would store that data a second
  time, and the readers of a busy base would soon have the overlay unpacked into a third copy.
- A class that never packs leaves the packed chunks that only snapshots or the trash have. They
  share their segments, and each would become a whole copy.

None of this holds for a chunk that has to get or lose a key, or for what an operator
asks for. A chunk that the walk has missed is taken to last.
"""

from dfs.layout import BLOCK_BYTES
from dfs.messages.classes import NEVER
from dfs.rules.chunk.handles import HandleSet
from master.packs.census import Goal, Rules, plain_bytes
from master.packs.chunk_uses import Use
from master.packs.costs.lifetimes import Lifetimes
from master.shared import Shared
from master.state import queries
from master.state.records import Chunk

DAY_S = 86_400  # stands for `after_s` in a class that never packs


class Prospects:
    """What one walk through the extents has shown, in four bits for each chunk."""

    def __init__(self, shared: Shared, rules: Rules) -> None:
        self._tables = shared.tables
        self._rules = rules
        self._lifetimes = Lifetimes(shared)
        self._seen = HandleSet()
        self._current = HandleSet()  # files with a name read them
        self._lasting = HandleSet()
        self._pinned = HandleSet()  # the bases of current overlays that are not due

    def note(self, use: Use) -> None:
        """Learn from one extent."""
        chunk = use.chunk
        lent = dict(chunk.bases)
        for one in (chunk, *use.bases):
            self._seen.add(one.handle)
            if use.is_current:
                self._current.add(one.handle)
        if self._lifetimes.lasts(use, self._wait_s(chunk)):
            self._lasting.add(chunk.handle)
            for base in use.bases:  # a small overlay would be packed with far more than it lends
                if lent[base.handle].bit_count() > base.borrowed.bit_count():
                    self._lasting.add(base.handle)
        if lent and use.is_current and self._rules.goal(chunk, is_asked=False) is not Goal.PACK:
            for handle in lent:
                self._pinned.add(handle)

    def _wait_s(self, chunk: Chunk) -> int:
        """Return how old a chunk has to be for a job, and for how long it has to last after it."""
        one = self._rules.classes.get(chunk.storage_class)
        return DAY_S if one is None or one.after_s == NEVER else one.after_s

    def is_settled(self, chunk: Chunk) -> bool:
        """Whether it is frozen, and old enough for a job."""
        is_old = self._rules.now_s >= chunk.made_s + self._wait_s(chunk)
        return is_old and chunk.handle < self._rules.frontier

    def needs_no_rewrite(self, chunk: Chunk) -> bool:
        """Whether its dead blocks go soon anyway, because it expires or is packed."""
        is_due = self._rules.goal(chunk, is_asked=False) is Goal.PACK
        return self._is_expiring(chunk) or (is_due and not self.postpones(chunk))

    def _is_expiring(self, chunk: Chunk) -> bool:
        return chunk.handle in self._seen and chunk.handle not in self._lasting

    def postpones(self, chunk: Chunk) -> bool:
        """Whether the chunk keeps its present form, even if it is due."""
        one = self._rules.classes.get(chunk.storage_class)
        if (
            one is None
            or chunk.has_tail
            or (chunk.has_other_key and (one.key or not chunk.packing))
        ):
            return False
        if one.after_s == NEVER:
            return chunk.handle in self._seen and chunk.handle not in self._current
        if chunk.packing is not None:  # it is busy, or leaves another class
            return False
        return self._is_expiring(chunk) or self._mostly_borrows_replicas(chunk)

    def _mostly_borrows_replicas(self, chunk: Chunk) -> bool:
        staying = sum(blocks.bit_count() for base, blocks in chunk.bases if self._stays(base))
        others = chunk.borrowed.bit_count() - staying
        return staying > 0 and (staying - others) * BLOCK_BYTES > plain_bytes(self._tables, chunk)

    def _stays(self, handle: int) -> bool:
        """Whether a base will have replicas after an overlay of it is packed."""
        base = queries.readable_chunk(self._tables, handle)
        if base is None:
            return False
        return self._rules.is_busy(base) or (base.packing is None and handle in self._pinned)
