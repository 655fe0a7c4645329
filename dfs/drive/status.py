"""What a running client says about one folder: `.dfs/status.json`, for `dfs drive status`."""

from __future__ import annotations

from typing import Literal

from msgspec import Struct

from dfs.drive import steps
from dfs.drive.nodes import LOCAL
from dfs.drive.state import State

Phase = Literal["synced", "syncing", "incomplete", "offline", "stopped", "paused"]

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


def unsynced(state: State, step: steps.Step, problem: str) -> Unsynced:
    """Describe the file of a step, by the name that it has here."""
    at = step.at
    if isinstance(step, steps.MoveFile | steps.MoveFolder) and step.side != LOCAL:
        at = step.to
    side = LOCAL if at.keys[LOCAL] in state.local.folders else 1 - LOCAL
    path = state.trees[side].path(at.on(side))
    return Unsynced(path, problem or _DOING.get(type(step), "is being recorded"), bool(problem))
