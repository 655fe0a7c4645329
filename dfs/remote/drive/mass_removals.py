"""Holds back suspiciously many removals or destructive changes, until the user decides (D6).

Each direction counts by itself. What was removed in the last `WINDOW_NS` counts with what is
planned. Once removals are held they stay so, also after a restart, and later ones join them.

What git removes within a repository that stays is neither counted nor held. It has packed those
files, and a branch's old file would hide the packed, newer one.

Changes (`dfs.remote.drive.damage`) have a lower limit and a longer window. One may take several
steps and rounds, so they are counted by name and confirmed by id. A removal that is part of a held
or confirmed change does not count again. Doubtful changes never cause a hold, but join one. Any
hold ends when nothing is left to hold.
"""

from collections import deque
from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from dfs.remote.drive.damage import Damage, is_discarded, take_back
from dfs.remote.drive.local_steps import agree
from dfs.remote.drive.nodes import REMOTE, SIDES, Place, Record, Spot
from dfs.remote.drive.seams import Clock
from dfs.remote.drive.state import State
from dfs.remote.drive.steps import (
    Download,
    Merge,
    MoveFile,
    RemoveFile,
    RemoveFolder,
    Step,
    Upload,
    Wait,
)
from dfs.rules.damage.mass_changes import SUSPICIOUS_FILES, WINDOW_S

FILES_MAX, FILES_MIN = 1000, 20  # between these, half of all files are the limit
WINDOW_NS = 600 * 10**9
_CHANGES_MIN = 10  # from here to `SUSPICIOUS_FILES`, half of all files are the limit
SETTING, CHANGES = "removals", "changes"
WARY = "wary"  # a setting: even one removal at the cluster has to wait
_OF_REPOSITORY = b"HEAD", b"objects", b"refs"


class _Count(Record, frozen=True):
    """`recent` has times and numbers of removals. `allowed`: how many the user has confirmed."""

    recent: tuple[tuple[int, int], ...] = ()
    is_held: bool = False
    allowed: int = 0


class _Changes(Record, frozen=True):
    """Like `_Count`. `recent` has the time, spot and id of each change that was let through.

    The next plans turn `allowed` into the ids of `confirmed` files.
    """

    recent: tuple[tuple[int, Spot, int], ...] = ()
    is_held: bool = False
    allowed: int = 0
    confirmed: tuple[int, ...] = ()


def _may_hide_some(state: State, steps: Iterable[Step]) -> bool:
    is_listing = any(tree.incomplete for tree in state.trees)
    return is_listing or any(isinstance(step, Wait) and not step.reason for step in steps)


def ids_of(steps: Iterable[Step]) -> list[int]:
    """Return the cluster's ids of the files that these steps remove."""
    return sorted(step.synced.remote.id for step in steps if isinstance(step, RemoveFile))


def _may_remove(steps: Iterable[Step]) -> bool:
    """Whether an upload may yet turn out to be no save (`dfs.remote.drive.doubtful_saves`)."""
    uploads = (step for step in steps if isinstance(step, Upload) and step.replaces)
    return any(one.synced and not one.local.may_be(one.synced.local) for one in uploads)


class MassRemovals:
    """`held` has, for each side, the removals of the last plan that wait.

    `held_changes` has the same for changes, and `steps_of_changes` their steps.
    """

    def __init__(self, clock: Clock, state: State) -> None:
        self._clock, self._state = clock, state
        self._counts = state.setting(SETTING, list[_Count], [_Count(), _Count()])
        self._is_wary = state.setting(WARY, bool, False)
        self._recent_ids = [deque[int](maxlen=FILES_MAX) for _ in SIDES]
        self.held: list[list[RemoveFile | RemoveFolder]] = [[], []]
        self._repositories: dict[tuple[int, int], bool] = {}  # by pair and side, for one plan
        self._changes = state.setting(CHANGES, list[_Changes], [_Changes(), _Changes()])
        self.held_changes: list[list[Damage]] = [[], []]
        self.steps_of_changes: set[Step] = set()
        self._changed_ids: set[int] = set()  # held or confirmed

    def admit(self, steps: Sequence[Step], damage: Sequence[Damage] = ()) -> list[Step]:
        """Return the steps without those that have to wait. `damage` is what they would pass on."""
        steps = self._admit_changes(steps, damage)
        is_listing = any(tree.incomplete for tree in self._state.trees)
        may_hide_some = _may_hide_some(self._state, steps)
        self._repositories.clear()
        for side in SIDES:
            removals, count = self._removals(steps, side), self._counts[side]
            files = sum(isinstance(step, RemoveFile) for step in removals)
            likely = (step for step in steps if isinstance(step, Wait) and step.removes == side)
            files += sum(self._counts_as_removal(step, side) for step in likely)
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

    def _admit_changes(self, steps: Sequence[Step], damage: Sequence[Damage]) -> Sequence[Step]:
        for side in SIDES:
            self._judge_changes(side, [one for one in damage if one.side == side], steps)
        held = [one for side in SIDES for one in self.held_changes[side]]
        self._changed_ids = {*(one.id for one in held), *self._confirmed_changes()}
        places = {at for one in held for at in (one.home, one.spoiled)}
        self.steps_of_changes = {
            step
            for step in (steps if held else ())
            if isinstance(step, Upload | Download | Merge | MoveFile | RemoveFile)
            and step.at in places
        }
        return [step for step in steps if step not in self.steps_of_changes] if held else steps

    def _judge_changes(self, side: int, damage: list[Damage], steps: Sequence[Step]) -> None:
        count = self._changes[side]
        confirmed = set(count.confirmed)
        new = [one for one in damage if one.id not in confirmed]
        new.sort(key=lambda one: one.is_doubtful)
        ids, new = tuple(one.id for one in new[: count.allowed]), new[count.allowed :]
        count = replace(count, allowed=count.allowed - len(ids), confirmed=count.confirmed + ids)
        certain = [one for one in new if not one.is_doubtful]
        if certain and not count.is_held:
            count = self._with_changes(count, certain)
        elif not certain and count != _Changes() and not _may_hide_some(self._state, steps):
            is_at_work = damage or any(isinstance(step, RemoveFile) for step in steps)
            recent = () if count.is_held else count.recent
            count = _Changes(recent, confirmed=count.confirmed if is_at_work else ())
        self._set_changes(side, count)
        self.held_changes[side] = new if count.is_held else []

    def _with_changes(self, count: _Changes, new: list[Damage]) -> _Changes:
        now_ns, state = self._clock.wall_ns(), self._state
        recent = {one[1]: one for one in count.recent if abs(now_ns - one[0]) < WINDOW_S * 10**9}
        both = {one.home.spot: (now_ns, one.home.spot, one.id) for one in new} | recent
        copies = sum(
            one.spoiled != one.home and state.synced(one.spoiled.spot) is not None for one in new
        )
        is_held = self.are_many_changes(len(both), copies=copies)
        return replace(count, recent=tuple((recent if is_held else both).values()), is_held=is_held)

    def are_many_changes(self, files: int, *, copies: int = 0) -> bool:
        """Whether so many have to wait. `copies`: the synced files that are remains of others."""
        if files < _CHANGES_MIN:
            return False
        return files >= SUSPICIOUS_FILES or files > (self._state.count_synced() - copies) // 2

    def _confirmed_changes(self) -> list[int]:
        return [id for count in self._changes for id in count.confirmed]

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
        """Return the files of a confirmation, with those that went before the others were held."""
        ids = self._confirmed_changes()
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

    def confirm(self, numbers: Sequence[int], changes: Sequence[int] = ()) -> None:
        """Allow as many removals and changes as the user has been shown."""
        for side, number in zip(SIDES, changes, strict=False):
            if number:
                old = self._changes[side]
                ids = old.confirmed + tuple(id for _, _, id in old.recent)
                self._set_changes(side, _Changes(allowed=number, confirmed=ids))
        for side, number in zip(SIDES, numbers, strict=True):
            if number:
                self._set(side, _Count(allowed=number))

    def undo(self) -> list[Step]:
        """Have the files copied back. Returns further steps, which no plan will have."""
        steps = list[Step]()
        for side in SIDES:
            for damage in self.held_changes[side]:
                steps += take_back(self._state, damage)
            if self.held_changes[side]:
                self._set_changes(side, _Changes())
            self.held_changes[side] = []
        self._undo_removals()
        return list(dict.fromkeys(steps))

    def _undo_removals(self) -> None:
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

    def _set_changes(self, side: int, count: _Changes) -> None:
        if count != self._changes[side]:
            self._changes[side] = count
            self._state.set_setting(CHANGES, self._changes)

    def _removals(self, steps: Iterable[Step], side: int) -> list[RemoveFile | RemoveFolder]:
        return [
            step
            for step in steps
            if isinstance(step, (RemoveFile, RemoveFolder))
            and step.side == side
            and not step.is_eviction
            and self._counts_as_removal(step, side)
        ]

    def _counts_as_removal(self, step: Step, side: int) -> bool:
        synced = step.synced if isinstance(step, RemoveFile) else self._state.synced(step.at.spot)
        if synced and (is_discarded(synced) or synced.remote.id in self._changed_ids):
            return False
        return not self._is_in_repository(step.at.pair, 1 - side)

    def _is_in_repository(self, key: int, side: int) -> bool:
        """Whether a synced folder belongs to a git directory that is still whole on that side."""
        pair, tree = self._state.pairs.get(key), self._state.trees[side]
        if pair is not None and (key, side) not in self._repositories:
            self._repositories[key, side] = False  # homes may form a cycle for a moment
            is_top = all(tree.get(Place((pair.keys[side], name))) for name in _OF_REPOSITORY)
            self._repositories[key, side] = is_top or self._is_in_repository(pair.home[0], side)
        return self._repositories.get((key, side), False)
