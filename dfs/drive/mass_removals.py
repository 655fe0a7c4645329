"""Holds back removals when there are suspiciously many, until the user decides (D6).

Each direction counts by itself. What was removed in the last `WINDOW_NS` counts with what is
planned. Once removals are held they stay so, also after a restart, and later ones join them.

What git removes within a repository that stays is neither counted nor held. It has packed those
files, and a branch's old file would hide the packed, newer one.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from dfs.drive.local_steps import agree
from dfs.drive.nodes import REMOTE, SIDES, Place, Record
from dfs.drive.seams import Clock
from dfs.drive.state import State
from dfs.drive.steps import RemoveFile, RemoveFolder, Step, Upload, Wait

FILES_MAX, FILES_MIN = 1000, 20  # between these, half of all files are the limit
WINDOW_NS = 600 * 10**9
SETTING = "removals"
WARY = "wary"  # a setting: even one removal at the cluster has to wait
_OF_REPOSITORY = b"HEAD", b"objects", b"refs"


class _Count(Record, frozen=True):
    """`recent` has times and numbers of removals. `allowed`: how many the user has confirmed."""

    recent: tuple[tuple[int, int], ...] = ()
    is_held: bool = False
    allowed: int = 0


def ids_of(steps: Iterable[Step]) -> list[int]:
    """Return the cluster's ids of the files that these steps remove."""
    return sorted(step.synced.remote.id for step in steps if isinstance(step, RemoveFile))


def _may_remove(steps: Iterable[Step]) -> bool:
    """Whether an upload may yet turn out to be no save (`dfs.drive.doubtful_saves`)."""
    uploads = (step for step in steps if isinstance(step, Upload) and step.replaces)
    return any(one.synced and not one.local.may_be(one.synced.local) for one in uploads)


class MassRemovals:
    """`held` has, for each side, the removals of the last plan that wait."""

    def __init__(self, clock: Clock, state: State) -> None:
        self._clock, self._state = clock, state
        self._counts = state.setting(SETTING, list[_Count], [_Count(), _Count()])
        self._is_wary = state.setting(WARY, bool, False)
        self._recent_ids = [deque[int](maxlen=FILES_MAX) for _ in SIDES]
        self.held: list[list[RemoveFile | RemoveFolder]] = [[], []]
        self._repositories: dict[tuple[int, int], bool] = {}  # by pair and side, for one plan

    def admit(self, steps: Sequence[Step]) -> list[Step]:
        """Return the steps without the removals that have to wait."""
        is_listing = any(tree.incomplete for tree in self._state.trees)
        may_hide_some = is_listing or any(isinstance(s, Wait) and not s.reason for s in steps)
        self._repositories.clear()
        for side in SIDES:
            removals, count = self._removals(steps, side), self._counts[side]
            files = sum(isinstance(step, RemoveFile) for step in removals)
            likely = (step for step in steps if isinstance(step, Wait) and step.removes == side)
            files += sum(not self._is_in_repository(step.at.pair, 1 - side) for step in likely)
            if files <= count.allowed:
                is_held = count.is_held and may_hide_some
            else:
                is_held = count.is_held or self._is_mass(count, files - count.allowed)
                is_held |= self._is_wary and side == REMOTE
            allowed = count.allowed
            if allowed and not (files or is_listing or (side == REMOTE and _may_remove(steps))):
                allowed = 0
            self._set(side, replace(count, is_held=is_held, allowed=allowed))
            self.held[side] = removals if is_held else []
        waiting = {step for side in SIDES for step in self.held[side]}
        return [step for step in steps if step not in waiting] if waiting else list(steps)

    def set_wary(self, is_wary: bool) -> None:
        """People tidy up the folder of an ended share, and do not mean the owner's files (D16)."""
        if is_wary != self._is_wary:
            self._is_wary = is_wary
            self._state.set_setting(WARY, is_wary)

    def are_many(self, files: int, *, confirmed: int) -> bool:
        """Whether so many removals would have to wait once the confirmed ones are done."""
        left = self._state.count_synced() - confirmed
        return files >= FILES_MIN and files > min(FILES_MAX, left // 2)

    def confirmed_ids(self, admitted: Sequence[Step]) -> list[int]:
        """Return the files of a confirmed removal, with those that went before it was held."""
        ids = list[int]()
        for side in (side for side in SIDES if self._counts[side].allowed):
            ids += ids_of(self._removals(admitted, side))
            ids += self._recent_ids[side]
        return ids

    def _is_mass(self, count: _Count, planned: int) -> bool:
        done = sum(number for _, number in self._recent(count))
        if done + planned < FILES_MIN:
            return False
        return done + planned > min(FILES_MAX, (self._state.count_synced() + done) // 2)

    def _recent(self, count: _Count) -> tuple[tuple[int, int], ...]:
        now_ns = self._clock.wall_ns()
        return tuple(one for one in count.recent if abs(now_ns - one[0]) < WINDOW_NS)

    def count(self, tried: Sequence[Step]) -> None:
        """Count the removals that were carried out."""
        for side, count in enumerate(self._counts):
            files = (step for step in self._removals(tried, side) if isinstance(step, RemoveFile))
            ids = ids_of(step for step in files if self._state.synced(step.at.spot) is None)
            if not (count.is_held or self._recent(count)):
                self._recent_ids[side].clear()
            self._recent_ids[side].extend(ids)
            done = len(ids)
            new = ((self._clock.wall_ns(), done - count.allowed),) if done > count.allowed else ()
            if done:
                recent = self._recent(count) + new
                self._set(side, _Count(recent, count.is_held, max(0, count.allowed - done)))

    def numbers(self) -> list[int]:
        """Return how many files wait, for each side."""
        return [sum(isinstance(step, RemoveFile) for step in held) for held in self.held]

    def confirm(self, numbers: Sequence[int]) -> None:
        """Allow as many removals as the user has been shown."""
        for side, number in zip(SIDES, numbers, strict=True):
            if number:
                self._set(side, _Count(allowed=number))

    def undo(self) -> None:
        """Forget that the files were synced, so that they are copied back."""
        for side in SIDES:
            for step in self.held[side]:
                if isinstance(step, RemoveFile):
                    agree(self._state, step.at, None)
                elif step.key in self._state.pairs:
                    self._state.forget_pair(step.key)
            if self.held[side]:
                self._set(side, _Count())
            self.held[side] = []

    def _set(self, side: int, count: _Count) -> None:
        if count != self._counts[side]:
            self._counts[side] = count
            self._state.set_setting(SETTING, self._counts)

    def _removals(self, steps: Iterable[Step], side: int) -> list[RemoveFile | RemoveFolder]:
        return [
            step
            for step in steps
            if isinstance(step, (RemoveFile, RemoveFolder))
            and step.side == side
            and not step.is_eviction
            and not self._is_in_repository(step.at.pair, 1 - side)
        ]

    def _is_in_repository(self, key: int, side: int) -> bool:
        """Whether a synced folder belongs to a git directory that is still whole on that side."""
        pair, tree = self._state.pairs.get(key), self._state.trees[side]
        if pair is not None and (key, side) not in self._repositories:
            self._repositories[key, side] = False  # homes may form a cycle for a moment
            is_top = all(tree.get(Place((pair.keys[side], name))) for name in _OF_REPOSITORY)
            self._repositories[key, side] = is_top or self._is_in_repository(pair.home[0], side)
        return self._repositories.get((key, side), False)
