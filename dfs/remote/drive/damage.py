"""Finds the synced files that a program may have destroyed, and takes such damage back (D6).

The rules are in `dfs.rules.damage.mass_changes`, and `dfs.remote.drive.mass_removals` decides what
waits. Only local contents are read, so damage at the cluster shows only by known endings.

Undoing rewrites the records of what was synced, in one commit. The planner then replaces or removes
the spoiled files like any others, through the trash, also after a crash.
"""

from collections.abc import Iterable, Mapping
from contextlib import closing, suppress
from typing import NamedTuple

from msgspec.structs import replace

from dfs.remote.drive.file_moves import Node, Seen
from dfs.remote.drive.local_steps import agree
from dfs.remote.drive.nodes import LOCAL, REMOTE, SIDES, Local, Place, Remote, Spot, Synced
from dfs.remote.drive.seams import Folder
from dfs.remote.drive.state import State
from dfs.remote.drive.steps import At, Download, RemoveFile, Step, Upload
from dfs.rules.damage.formats import Sample, is_noise, ranges
from dfs.rules.damage.mass_changes import Fate, Named, Successors, is_document

COMPRESSION_MAX = 10
_NO_VERSION = -1


class Damage(NamedTuple):
    """`side` still has the good file at `home`. The other side has its remains at `spoiled`.

    One that `is_doubtful` is a document that was rewritten with the same size, and looks sound.
    """

    side: int
    home: At
    spoiled: At
    synced: Synced
    is_doubtful: bool = False

    @property
    def id(self) -> int:
        return self.synced.remote.id


def _is_file(node: Node | None) -> bool:
    return node is not None and not node.key and not node.problem


def _has_kept_its_size(upload: Upload, synced: Synced) -> bool:
    """Encryption in place keeps the size, which edits rarely do."""
    old, new = synced.local, upload.local
    return is_document(upload.at.name) and new.size_bytes == old.size_bytes and new.sum != old.sum


class DamageFinder:
    """It reads each version of a file once, however many plans have it."""

    def __init__(self, state: State, folder: Folder) -> None:
        self._state = state
        self._folder = folder
        self._verdicts: dict[tuple[Local, Fate], bool] = {}
        self._earlier_verdicts: dict[tuple[Local, Fate], bool] = {}
        self._successors: dict[tuple[int, int], Successors] = {}  # by side and folder, for one plan

    def find(self, steps: Iterable[Step], local_moves: Mapping[Spot, At]) -> list[Damage]:
        """Return what a plan would pass on, now or after waiting."""
        self._earlier_verdicts, self._verdicts = self._verdicts, {}
        found = dict[At, Damage]()
        for step in steps:
            if step.at not in found and (damage := self._of(step, local_moves)):
                found[step.at] = damage
        self._earlier_verdicts.clear()
        self._successors.clear()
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
        if isinstance(step, Upload) and now == at and _has_kept_its_size(step, synced):
            return Damage(REMOTE, at, at, synced, is_doubtful=True)
        return None

    def _is_overwritten(self, home: At, now: At, synced: Synced) -> bool:
        local = self._state.local.get(now.local) if is_document(home.name) else None
        if local is None or not _is_file(local) or local.sum == synced.local.sum:
            return False
        if is_noise(self._state.base(synced.local.sum) or b""):
            return False
        return self._is_damage(now, local, Fate(home.name, now.name, synced.local.size_bytes))

    def _successor(self, side: int, home: At, synced: Synced) -> At | None:
        """Return the damaged file that stands in for a vanished one."""
        folder = home.keys[side]
        size_bytes = (synced.local if side == LOCAL else synced.remote).size_bytes
        found = self._successors_in(side, home).take(Named(folder, home.name, size_bytes))
        if found is None:
            return None
        at, fate = replace(home, name=found.name), Fate(home.name, found.name)
        node = self._state.trees[side].get(at.on(side))
        if not isinstance(node, Local):
            return at if fate.by_names() else None
        is_companion = node.size_bytes * COMPRESSION_MAX < size_bytes and self._state.synced(
            at.spot
        )
        return at if not is_companion and self._is_damage(at, node, fate) else None

    def _successors_in(self, side: int, home: At) -> Successors:
        """A copy may have been synced before its original went, but then it is no document."""
        folder, tree = home.keys[side], self._state.trees[side]
        if (side, folder) not in self._successors:
            synced = self._state.synced_in(home.pair)
            names = (one for one in tree.names(folder) if one not in synced or not is_document(one))
            nodes = ((name, tree.get(Place((folder, name)))) for name in names)
            files = (
                Named(folder, name, one.size_bytes) for name, one in nodes if one and _is_file(one)
            )
            self._successors[side, folder] = Successors(files)
        return self._successors[side, folder]

    def _is_damage(self, at: At, local: Local, fate: Fate) -> bool:
        verdict = fate.by_names()
        if verdict is None:
            verdict = self._verdicts.get((local, fate), self._earlier_verdicts.get((local, fate)))
        if verdict is None:
            sample = self._sample(at, local)
            verdict = sample is not None and fate.is_damage(sample)
        self._verdicts[local, fate] = verdict
        return verdict

    def _sample(self, at: At, local: Local) -> Sample | None:
        with suppress(OSError), closing(self._folder.open(self._state.name(at.local))) as file:
            parts = (file.read(offset, length) for offset, length in ranges(local.size_bytes))
            return Sample(local.size_bytes, *parts)
        return None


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
