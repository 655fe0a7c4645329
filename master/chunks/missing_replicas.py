"""Counts the chunks that have fewer copies than their replica sets say.

A replica set names the servers that should have a replica. If a member has none, or has it on a
failed disk, only a note for that chunk records this (`replica_notes`). To judge the whole cluster,
the leader goes through the sets, which are few. So the notes are counted by set. Repair goes
through them in rounds, some at a time, and each complete round replaces the last one.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import astuple, dataclass

from dfs.rules.chunk.redundancy import Redundancy
from master.chunks.replica_notes import Note
from master.state.records import Chunk


@dataclass(frozen=True, slots=True)
class Holders:
    """A replica set, and which of its members have no copy of some chunks."""

    redundancy: Redundancy
    servers: tuple[int, ...]  # sorted
    absent: tuple[int, ...] = ()  # members without a valid copy
    readable: tuple[int, ...] = ()  # those of them on a failed disk that may still serve reads


@dataclass(frozen=True, slots=True)
class Lacks:
    """How many chunks have too few copies on live servers."""

    lacking: int  # includes the other two
    endangered: int  # one more loss would lose them, although they should have several copies
    unreadable: int  # too few copies to read them


class MissingReplicas:
    """The chunks with absent members, counted by set and members.

    `count_machines` returns on how many machines some servers are: each counts as one copy.
    """

    def __init__(self, count_machines: Callable[[list[int]], int] = len) -> None:
        self._count_machines = count_machines
        self._counted: Counter[Holders] = Counter()  # from the last complete round
        self._counting: Counter[Holders] = Counter()
        self.packs = Lacks(0, 0, 0)  # of coded packs, from the last walk through them

    def see(self, chunk: Chunk, notes: Mapping[int, Note]) -> None:
        """Count this chunk in the present round, if a member is absent."""
        servers = tuple(sorted(chunk.servers))
        absent = tuple(s for s in servers if s in notes and notes[s].is_no_copy)
        if absent and not chunk.fresh:
            readable = tuple(s for s in absent if notes[s].readable)
            self._counting[Holders(chunk.redundancy, servers, absent, readable)] += 1

    def end_round(self) -> None:
        """The present round has covered all notes."""
        self._counted, self._counting = self._counting, Counter()

    def known(self) -> Counter[Holders]:
        """The counts. While many disks are failing, the present round may have the higher ones."""
        return max(self._counted, self._counting, key=Counter.total)

    def apply(
        self, sets: Iterable[tuple[Redundancy, tuple[int, ...], int]]
    ) -> Iterator[tuple[Holders, int]]:
        """The replica sets with their numbers of chunks, divided by the members with a copy."""
        known = self.known()
        by_set: dict[tuple[Redundancy, tuple[int, ...]], list[Holders]] = {}
        for holders in known:
            by_set.setdefault((holders.redundancy, holders.servers), []).append(holders)
        for redundancy, servers, chunks in sets:
            left = chunks
            for holders in by_set.get((redundancy, servers), ()):
                some = min(left, known[holders])
                left -= some
                yield holders, some
            yield Holders(redundancy, servers), left

    def lacks(
        self, sets: Iterable[tuple[Redundancy, tuple[int, ...], int]], alive: Collection[int]
    ) -> Lacks:
        """How many chunks of these sets have too few copies if only these servers are alive.

        A coded pack counts as one chunk.
        """
        (lacking, endangered, unreadable), living = astuple(self.packs), frozenset(alive)
        for holders, chunks in self.apply(sets):
            if holders.redundancy.is_piece:  # the next walk through the packs counts them
                lacking = lacking or int(holders.servers[0] not in living)
                continue
            having = [s for s in holders.servers if s in living and s not in holders.absent]
            copies = self._count_machines(having)
            is_last = not copies and any(s in living for s in holders.readable)
            lacking += chunks * (holders.redundancy.lacks(copies) > 0)
            endangered += chunks * (holders.redundancy.is_endangered(copies) or is_last)
            unreadable += chunks * (not holders.redundancy.is_readable(copies) and not is_last)
        return Lacks(lacking, endangered, unreadable)
