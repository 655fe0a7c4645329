"""Holds back the removal of what has moved to another engine's folder, until it is synced (D17).

To its user, a synced folder and its accepted shares are one tree. Each has an engine of its own,
so a move across their border is a removal for one, and something new for the other.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Container, Iterable, Mapping
from typing import NamedTuple, Protocol

from dfs.drive.nodes import REMOTE, Spot
from dfs.drive.seams import Clock
from dfs.drive.state import State
from dfs.drive.steps import RemoveFile, RemoveFolder, Step, Wait
from dfs.sync.messages import Destination

UNDER_WAY_S, BLOCKED_S = 0.5, 5.0  # until the other engine's status is read again

Identity = tuple[int, int]  # inode and birth time
Missing = Mapping[Identity, bytes]  # with the name of a file; b"" if its namesakes do not count


class Crossing(NamedTuple):
    """What has become of a move. With a `problem`, waiting does not help.

    `destination` is None if the gateway must not learn it, or it may be another file.
    `is_mutual`: the other engine also waits for a move, so the two may wait for each other.
    """

    has_arrived: bool = False
    problem: str = ""
    destination: Destination | None = None
    is_mutual: bool = False


class Finder(Protocol):
    async def find(self, missing: Missing) -> Mapping[Identity, Crossing]:
        """Return those of the files and folders that another engine has now, or may have."""
        ...

    async def note(self, missing: Missing) -> None:
        """Only remember where they are."""
        ...

    async def moved(self, missing: Missing) -> Collection[Identity]:
        """Return those that another engine certainly has, synced or not."""
        ...


class Crossings:
    """Without a `finder` there are no other engines."""

    def __init__(self, clock: Clock, state: State, finder: Finder | None) -> None:
        self._clock = clock
        self._state = state
        self._finder = finder
        self._known: dict[Step, Crossing] = {}
        self._not_moved: set[Identity] = set()  # so that no round repeats the search
        self.due_s = math.inf

    async def moves_among(self, steps: Iterable[Step]) -> set[Step]:
        """Return the removals of files and folders that another engine has now."""
        removals = self._removals(steps)
        missing = {
            one: name for one, name in _missing(removals).items() if one not in self._not_moved
        }
        if self._finder is None or not missing:
            return set()
        moved = await self._finder.moved(missing)
        self._not_moved.update(one for one in missing if one not in moved)
        return {step for step, one in removals.items() if one in moved}

    def rest(self) -> None:
        self._not_moved.clear()

    async def note(self, planned: list[Step]) -> None:
        """Call this while nothing can be sent. By the time it can, saves may have hidden a move."""
        if self._finder is not None:
            await self._finder.note(_missing(self._removals(planned)))

    async def admit(self, due: list[Step], replaced: Container[Spot]) -> list[Step]:
        """Return the steps without the removals that have to wait.

        At the spots in `replaced`, the upload of another file waits for the removal.
        """
        if self._finder is None:
            return due
        removals = self._removals(due)
        missing, yielding = dict(_missing(removals)), set[Identity]()
        for step, identity in removals.items():
            # Two engines must not wait for each other's names, as after a swap. In any such
            # cycle some file was replaced by an older one, and that removal goes first.
            if step.at.spot in replaced and (successor := self._state.local.get(step.at.local)):
                missing[identity] = b""
                if successor.birth <= identity[1]:
                    yielding.add(identity)
        found = {
            identity: crossing
            for identity, crossing in (await self._finder.find(missing)).items()
            if not (crossing.is_mutual and identity in yielding)
        }
        self._known = {step: found[one] for step, one in removals.items() if one in found}
        waiting = {step: one for step, one in self._known.items() if not one.has_arrived}
        delays_s = (BLOCKED_S if one.problem else UNDER_WAY_S for one in waiting.values())
        self.due_s = self._clock.monotonic() + min(delays_s, default=math.inf)
        return [step for step in due if step not in waiting] if waiting else due

    def of(self, step: Step) -> Crossing:
        return self._known.get(step, _NONE) if self._known else _NONE

    def _removals(self, steps: Iterable[Step]) -> dict[Step, Identity]:
        return {step: identity for step in steps if (identity := self._removed_by(step))}

    def _removed_by(self, step: Step) -> Identity | None:
        match step:
            case RemoveFile() if step.side == REMOTE:
                return step.synced.local.identity
            case Wait() if step.removes == REMOTE and (synced := self._state.synced(step.at.spot)):
                return synced.local.identity
            case RemoveFolder(litter=b"") if step.side == REMOTE:
                return self._state.pairs[step.key].identity
        return None


def _missing(removals: dict[Step, Identity]) -> Missing:
    return {
        identity: b"" if isinstance(step, RemoveFolder) else step.at.name
        for step, identity in removals.items()
    }


_NONE = Crossing()
