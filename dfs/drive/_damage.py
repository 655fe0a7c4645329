"""Finds the synced files that a program may have destroyed, and takes such damage back (D6).

The rules are in `dfs.namespace._mass_changes`, and `dfs.drive.mass_removals` decides what waits.
Only local contents are read, so damage at the cluster shows by names and sizes alone.

Undoing rewrites the records of what was synced, in one commit. The planner then replaces or removes
the spoiled files like any others, through the trash, also after a crash.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from dfs.drive.file_moves import Node, Seen
from dfs.drive.local_steps import agree
from dfs.drive.nodes import LOCAL, REMOTE, SIDES, Local, Remote, Spot, Synced
from dfs.drive.seams import Folder
from dfs.drive.similarity import head_of
from dfs.drive.state import State
from dfs.drive.steps import At, Download, RemoveFile, Step, Upload
from dfs.namespace._mass_changes import HEAD_BYTES, has_added_ending, is_document, is_scrambled

OVERHEAD_BYTES = 1024  # that encryption may add to a file, besides a hundredth of its size
COMPRESSION_MAX = 10
_ANY_DOCUMENT = b"a.txt"
_NO_VERSION = -1


class Damage(NamedTuple):
    """`side` still has the good file at `home`. The other side has its remains at `spoiled`."""

    side: int
    home: At
    spoiled: At
    synced: Synced

    @property
    def id(self) -> int:
        return self.synced.remote.id


def _is_file(node: Node | None) -> bool:
    return node is not None and not node.key and not node.problem


class DamageFinder:
    """It reads each version of a file once, however many plans have it."""

    def __init__(self, state: State, folder: Folder) -> None:
        self._state = state
        self._folder = folder
        self._heads: dict[Local, bytes] = {}
        self._earlier_heads: dict[Local, bytes] = {}
        self._names: dict[tuple[int, int], list[bytes]] = {}  # by side and folder, for one plan

    def find(self, steps: Iterable[Step], local_moves: Mapping[Spot, At]) -> list[Damage]:
        """Return what a plan would pass on, now or after waiting."""
        self._earlier_heads, self._heads = self._heads, {}
        found = {step.at: damage for step in steps if (damage := self._of(step, local_moves))}
        self._earlier_heads.clear()
        self._names.clear()
        return list(found.values())

    def _of(self, step: Step, local_moves: Mapping[Spot, At]) -> Damage | None:
        is_new = isinstance(step, Upload | Download) and step.replaces is None
        synced = None if is_new else self._state.synced(step.at.spot)
        if synced is None or is_discarded(synced):
            return None
        at, seen = step.at, Seen.of(self._state, step.at)
        now = local_moves.get(at.spot, at)
        counts_later = now != at and is_document(now.name)  # as the upload after the move
        if _is_file(seen.remote) and not counts_later and self._is_overwritten(at, now, synced):
            return Damage(REMOTE, at, now, synced)
        for side in SIDES:
            has_vanished = _is_file(seen.on(side)) and seen.on(1 - side) is None
            if has_vanished and (spoiled := self._successor(1 - side, at, synced)):
                return Damage(side, at, spoiled, synced)
        return None

    def _is_overwritten(self, home: At, now: At, synced: Synced) -> bool:
        local = self._state.local.get(now.local) if is_document(home.name) else None
        if local is None or not _is_file(local) or local.sum == synced.local.sum:
            return False
        if not is_scrambled(home.name, self._head(now, local)):
            return False
        before = self._state.base(synced.local.sum) or b""
        return not is_scrambled(home.name, before[:HEAD_BYTES])

    def _successor(self, side: int, home: At, synced: Synced) -> At | None:
        """Return the file with an added ending that stands in for a vanished one."""
        for at in self._with_added_ending(side, home):
            node = self._state.trees[side].get(at.on(side))
            if node is None or not _is_file(node):
                continue
            if self._state.synced(at.spot) is None or self._is_encrypted(at, node, home, synced):
                return at
        return None

    def _with_added_ending(self, side: int, home: At) -> Iterator[At]:
        folder = home.keys[side]
        if (side, folder) not in self._names:
            self._names[side, folder] = sorted(self._state.trees[side].names(folder))
        names = self._names[side, folder]
        start, end = (bisect_left(names, home.name + mark) for mark in (b".", b"/"))
        for name in sorted(names[start:end], key=len):
            if has_added_ending(home.name, name):
                yield replace(home, name=name)

    def _is_encrypted(self, at: At, node: Node, home: At, original: Synced) -> bool:
        """Tell a copy that was synced before its original went from a companion like a.jpg.xmp."""
        if isinstance(node, Local):
            may_fit = node.size_bytes * COMPRESSION_MAX >= original.local.size_bytes
            return may_fit and is_scrambled(_ANY_DOCUMENT, self._head(at, node))
        added_bytes = node.size_bytes - original.remote.size_bytes
        is_as_large = 0 <= added_bytes <= OVERHEAD_BYTES + node.size_bytes // 100
        return is_as_large and is_document(home.name)

    def _head(self, at: At, local: Local) -> bytes:
        head = self._heads.get(local) or self._earlier_heads.get(local)
        self._heads[local] = head or head_of(self._folder, self._state.name(at.local))[:HEAD_BYTES]
        return self._heads[local]


def take_back(state: State, damage: Damage) -> list[Step]:
    """Have the good file copied back. Returns the removals of remains that both sides have."""
    at, local, remote, synced = Seen.of(state, damage.spoiled)
    if at == damage.home and local and local.sum:
        agree(state, at, Synced(local, replace(damage.synced.remote, data_version=_NO_VERSION)))
        return []
    agree(state, damage.home, None)
    if local and local.sum and remote is None:
        agree(state, at, Synced(local, Remote(0, 0, permissions=damage.synced.remote.permissions)))
    elif remote and local is None:
        agree(state, at, Synced(Local(0, 0), remote))
    elif synced and local and local.sum == synced.local.sum:
        return [RemoveFile(at, LOCAL, synced), RemoveFile(at, REMOTE, synced)]
    return []


def is_discarded(synced: Synced) -> bool:
    """Whether `take_back` has made up one side of that record, so that the file is removed."""
    return not (synced.remote.id and synced.local.sum)
