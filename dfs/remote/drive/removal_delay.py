"""Sends the removals in an accepted share only once no more have come for a while (D16).

A program that deletes the share's folder may reach its `.dfs` last. Until then it looks like a user
who deletes the colleagues' files.
"""

import math

from dfs.remote.drive.nodes import REMOTE
from dfs.remote.drive.steps import At, RemoveFile, RemoveFolder, Step

QUIET_S, DELAY_MAX_S = 3.0, 600.0


class RemovalDelay:
    """`due_s` is when the delayed removals may go."""

    def __init__(self) -> None:
        self._files: set[At] = set()
        self._first_s: float | None = None  # since when each plan has had removals
        self._last_s = 0.0
        self.due_s = math.inf

    def admit(self, steps: list[Step], now_s: float) -> list[Step]:
        """Return the steps without the delayed ones. Emptied folders follow their files at once."""
        removals = {
            step
            for step in steps
            if isinstance(step, RemoveFile | RemoveFolder) and step.side == REMOTE
        }
        known, self._files = self._files, {s.at for s in removals if isinstance(s, RemoveFile)}
        self.due_s = math.inf
        if not removals:
            self._first_s = None
            return steps
        if self._first_s is None:
            self._first_s = self._last_s = now_s
        elif not self._files <= known:
            self._last_s = now_s
        due_s = min(self._last_s + QUIET_S, self._first_s + DELAY_MAX_S)
        if now_s >= due_s:
            return steps
        self.due_s = due_s
        return [step for step in steps if step not in removals]
