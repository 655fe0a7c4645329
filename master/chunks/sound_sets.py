"""Remembers the replica sets that need no repair, so that they are not judged again and again.

Whether a set needs repair depends only on the states of the servers, the wanted number of copies,
and the notes on its chunks. A change of the first two forgets all, and sets with notes are always
judged.
"""

from collections.abc import Iterable

from dfs.layout import CHUNK_BYTES
from dfs.rules.chunk.redundancy import Redundancy
from dfs.rules.namespace.tables import Tables
from master.chunks.fleet import Fleet, ServerView
from master.chunks.missing_replicas import Holders
from master.state import queries, records

SETS_MAX = 1 << 20  # those that no longer exist are forgotten only with all others


class SoundSets:
    def __init__(self, tables: Tables) -> None:
        self._tables = tables
        self._keys: set[bytes] = set()
        self._premises: object = None

    def others(
        self, fleet: Fleet, copies: int, noted: Iterable[Holders]
    ) -> list[tuple[Redundancy, tuple[int, ...], int]]:
        """The sets that have to be judged, each with its number of chunks."""
        premises = copies, [_state(view) for view in fleet.values()]
        if premises != self._premises or len(self._keys) > SETS_MAX:
            self._keys, self._premises = set(), premises
        self._keys.difference_update(map(_key, noted))
        return list(queries.replica_sets(self._tables, without=self._keys))

    def add(self, holders: Holders) -> None:
        """Note a set that is sound with the fleet of the last call of `others`."""
        self._keys.add(_key(holders))


def _key(holders: Holders) -> bytes:
    return records.replica_set_key(holders.redundancy, holders.servers)


def _state(view: ServerView) -> tuple[object, ...]:
    """All that `repair_plan.classify` reads of a server."""
    takes = view.takes and view.free_bytes > CHUNK_BYTES
    return view.id, view.zone, view.machine, view.tier, view.alive, view.lost, view.draining, takes
