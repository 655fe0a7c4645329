"""What a running client says about one folder: `.dfs/status.json`, for `dfs drive status`."""

from collections.abc import Iterator
from typing import Literal

from msgspec import Struct

from dfs.remote.drive import steps
from dfs.remote.drive.activity import Action, Event
from dfs.remote.drive.names import FOREIGN
from dfs.remote.drive.nodes import LOCAL, REMOTE, Place
from dfs.remote.drive.state import State

Phase = Literal["synced", "syncing", "incomplete", "offline", "stopped", "paused"]

BEHIND = "it waits for another name that cannot be synced"
STUCK = "it waits for other changes that wait for it; give it another name"
_OF_ONE_NAME = steps.Upload, steps.Download, steps.MakeFolder, steps.SetPair
_DOING = {
    steps.Upload: "waits for its upload",
    steps.Download: "waits for its download",
    steps.Merge: "waits to be merged",
    steps.KeepBoth: "becomes a conflict copy",
    steps.Compare: "is being compared",
    steps.Wait: "is being looked at",
    steps.RemoveFile: "waits for its removal",
    steps.RemoveFolder: "waits for its removal",
    steps.MoveFile: "waits to be moved",
    steps.MoveFolder: "waits to be moved",
    steps.MakeFolder: "waits to be copied, with all that is in it",
}


class Unsynced(Struct, frozen=True):
    """A path from the top. `is_problem`: waiting will not help."""

    path: bytes
    reason: str
    is_problem: bool


class Status(Struct, frozen=True):
    """`incomplete`: all is synced that can be. `message` says why it is offline or stopped.

    `held` has the numbers of files whose removal waits for the user: here, and at the cluster.
    `offered` is the id of a folder that the user may accept in place of the synced one.
    `conflicts` are the paths of conflict copies, synced or not.
    `is_exhaustive`: all has been looked at, so a path that is not listed is synced.
    `held_changes` is like `held`, for files that the other side seems to have encrypted or wiped.
    """

    phase: Phase
    message: str = ""
    unsynced: list[Unsynced] = []
    held: list[int] = []
    done_bytes: int = 0
    left_bytes: int = 0
    left_s: float | None = None
    offered: int = 0
    conflicts: list[bytes] = []
    is_exhaustive: bool = False
    held_changes: list[int] = []

    @property
    def held_files(self) -> int:
        """How many files wait for the user's decision."""
        return sum(self.held) + sum(self.held_changes)


def unsynced(state: State, step: steps.Step, problem: str) -> Unsynced:
    """Describe the file of a step, by the name that it has here."""
    at = step.at
    if isinstance(step, steps.MoveFile | steps.MoveFolder) and step.side != LOCAL:
        at = step.to
    side = LOCAL if at.keys[LOCAL] in state.local.folders else 1 - LOCAL
    path = state.trees[side].path(at.on(side)).replace(FOREIGN, b"")
    return Unsynced(path, problem or _DOING.get(type(step), "is being recorded"), bool(problem))


def note_done(state: State, step: steps.Step) -> None:
    """Add a step to the activity, if people care for it."""
    action: Action
    side, to = LOCAL, b""
    match step:
        case steps.Upload():
            action = "uploaded"
        case steps.Download(is_conflict=True) | steps.KeepBoth():
            action = "conflict"
        case steps.Download() | steps.Merge():
            action = "downloaded"
        case steps.RemoveFile(side=side):
            action = "removed at the cluster" if side == REMOTE else "removed here"
        case steps.MoveFile(side=side) | steps.MoveFolder(side=side):
            action = "moved at the cluster" if side == REMOTE else "moved here"
            to = state.trees[side].path(step.to.on(side))
        case _:
            return
    state.events.append(Event(action, state.trees[side].path(step.at.on(side)), to))


def all_unsynced(
    state: State, problems: list[tuple[steps.Step, str]], *, is_at_rest: bool
) -> dict[bytes, Unsynced]:
    """Describe the steps of a plan, each with its problem or "".

    What merely waits is left out if a folder above it or a name in it is listed.
    """
    found, waiting = dict[bytes, Unsynced](), list[bytes]()
    for step, problem in sorted(problems, key=lambda one: bool(one[1])):
        one = unsynced(state, step, problem)
        if problem or not (is_at_rest or isinstance(step, steps.Wait)):
            found[one.path] = one
        else:
            waiting.append(one.path)
    # The steps of a move do not name a new file that waits for its old name.
    names_all = all(isinstance(step, _OF_ONE_NAME) for step, _ in problems)
    if names_all and not waiting and not is_at_rest:
        return found
    reason = (BEHIND if found else STUCK) if is_at_rest else _DOING[steps.Wait]
    listed = {above for path in found for above in _upwards(path)}
    for path in sorted(filter(None, {*waiting, *_dirty_paths(state)}), reverse=True):
        if path not in listed and found.keys().isdisjoint(_upwards(path)):
            found[path] = Unsynced(path, reason, is_problem=is_at_rest)
            listed.update(_upwards(path))
    return found


def _dirty_paths(state: State) -> Iterator[bytes]:
    """A move that waits has only the old name. These include the one that the user sees."""
    for key, name in state.dirty():
        place = Place((state.pairs[key].keys[LOCAL], name))
        if state.local.is_attached(place[0]) and state.local.get(place):
            yield state.local.path(place)


def _upwards(path: bytes) -> Iterator[bytes]:
    while path:
        yield path
        path = path.rpartition(b"/")[0]
