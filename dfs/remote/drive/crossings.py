"""Holds back the removal of what has moved to another engine's folder, until it is synced (D17).

To its user, a synced folder and its accepted shares are one tree. Each has an engine of its own,
so a move across their border is a removal for one, and something new for the other.

If something else has taken its name, the original *makes way*: it is renamed at the cluster, by an
ordinary move that survives a crash (D4), and removed under that name. So the newcomer inherits
nothing from it. It makes way once its move has arrived. It does so earlier if the other engine may
be waiting for that name, as after a swap.
"""

import math
from collections.abc import Collection, Container, Iterable, Mapping
from posixpath import splitext
from typing import NamedTuple, Protocol

from msgspec.structs import replace

from dfs.remote.crypt.marks import NAME_MAX_BYTES
from dfs.remote.drive.names import ENDING_MAX_BYTES
from dfs.remote.drive.nodes import LOCAL, REMOTE, Spot
from dfs.remote.drive.outcomes import Outcomes
from dfs.remote.drive.seams import Clock
from dfs.remote.drive.state import State
from dfs.remote.drive.steps import (
    At,
    MoveFile,
    MoveFolder,
    RemoveFile,
    RemoveFolder,
    RenewFolder,
    Step,
    Wait,
)
from dfs.remote.sync_protocol.messages import Destination

UNDER_WAY_S, BLOCKED_S = 0.5, 5.0  # until the other engine's status is read again
# With its id, in the name of what has made way. That is not hidden, since it may have to stay.
MOVED_MARK = b" (moved %d)"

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

    def __init__(
        self, clock: Clock, state: State, outcomes: Outcomes, finder: Finder | None
    ) -> None:
        self._clock = clock
        self._state = state
        self._outcomes = outcomes
        self._finder = finder
        self._known: dict[Step, Crossing] = {}
        self._not_moved: set[Identity] = set()  # so that no round repeats the search
        self.renames: dict[Step, Step] = {}  # that make way, by the removals that they precede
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
        """Return the steps without the removals that have to wait, and with the `renames`.

        At the spots in `replaced`, the upload of another file waits for the removal.
        """
        if self._finder is None:
            return due
        removals = self._removals(due)
        missing = dict(_missing(removals))
        missing.update((one, b"") for step, one in removals.items() if step.at.spot in replaced)
        found = await self._finder.find(missing)
        self._known = {step: found[one] for step, one in removals.items() if one in found}
        self.renames = {step: one for step in self._known if (one := self._rename_before(step))}
        for step in self.renames:  # or the planner takes the newcomer for its next version
            self._state.saved_here.pop(removals[step], None)
        waiting = {step: one for step, one in self._known.items() if not one.has_arrived}
        delays_s = (BLOCKED_S if one.problem else UNDER_WAY_S for one in waiting.values())
        self.due_s = self._clock.monotonic() + min(delays_s, default=math.inf)
        if not self._known:
            return due
        admitted = [step for step in due if step not in waiting and step not in self.renames]
        return admitted + list(filter(self._outcomes.is_due, dict.fromkeys(self.renames.values())))

    def _rename_before(self, removal: Step) -> Step | None:
        crossing, at = self._known[removal], removal.at
        if not (crossing.has_arrived or crossing.is_mutual):
            return None
        if isinstance(removal, RenewFolder):
            return self._rename_folder(removal.key)
        if isinstance(removal, RemoveFile) and self._state.local.get(at.local):
            id = removal.synced.remote.id
            return MoveFile(at, REMOTE, id, _aside(at, id), home=at.spot, synced=removal.synced)
        if crossing.has_arrived:
            return None
        return self._rename_folder(removal.key if isinstance(removal, RemoveFolder) else at.pair)

    def _rename_folder(self, key: int) -> Step | None:
        """From that pair upwards, find a folder that is gone here and whose name is taken."""
        state = self._state
        for id in state.remote.above(state.pairs[key].keys[REMOTE]) if key else ():
            key = state.paired[REMOTE].get(id, 0)
            if not key or state.pairs[key].keys[LOCAL] in state.local.folders:
                break
            parent, name = state.pairs[key].home
            if parent in state.pairs:
                at = At(parent, state.pairs[parent].keys, name)
                if state.local.get(at.local):
                    return MoveFolder(at, REMOTE, key, _aside(at, id))
        return None

    def problem(self, step: Step) -> str:
        """Return why waiting does not help a removal, or ""."""
        if self.renames and step in self.renames:
            return self._outcomes.reason(self.renames[step])
        return self.of(step).problem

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
            case RenewFolder():
                return self._state.pairs[step.key].identity
        return None


def _missing(removals: dict[Step, Identity]) -> Missing:
    return {identity: _file_name(step) for step, identity in removals.items()}


def _file_name(removal: Step) -> bytes:
    """Return the name that a file had here; b"" for a folder."""
    if isinstance(removal, RemoveFile):
        return removal.at.name.replace(MOVED_MARK % removal.synced.remote.id, b"")
    return removal.at.name if isinstance(removal, Wait) else b""


def _aside(at: At, id: int) -> At:
    """Return `a (moved ID).txt`, short enough even for an encrypted folder."""
    stem, extension = splitext(at.name)
    if len(extension) > ENDING_MAX_BYTES:
        stem, extension = at.name, b""
    ending = MOVED_MARK % id + extension
    if len(stem + ending) > NAME_MAX_BYTES:
        stem = stem[: NAME_MAX_BYTES - len(ending)].decode(errors="ignore").encode()
    return replace(at, name=stem + ending)


_NONE = Crossing()
