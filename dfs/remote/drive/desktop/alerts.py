"""Decides which states of a folder are worth a notification. Pure.

A state has to last for a moment, and is told once. It is told again only after the folder has been
at rest without it, so a client that keeps failing does not keep interrupting.
"""

import shlex
from collections.abc import Iterator
from typing import NamedTuple

from dfs.errors import printable, quoted
from dfs.remote.drive.engine import HELD, HELD_CHANGE
from dfs.remote.drive.names import RESTING
from dfs.remote.drive.status import Status

LASTING_S, INCOMPLETE_S, OFFLINE_S = 3.0, 30.0, 900.0


class Alert(NamedTuple):
    """`keys` stand for what it tells. One that `is_urgent` stays on the screen."""

    keys: tuple[object, ...]
    title: str
    text: str
    is_urgent: bool = False
    after_s: float = LASTING_S


class Alerts:
    """Those of one folder."""

    def __init__(self, folder: str) -> None:
        self._folder = printable(folder)
        self._status = Status("syncing")
        self._since_s: dict[object, float] = {}
        self._told: set[object] = set()

    def see(self, status: Status, now_s: float) -> None:
        self._status = status
        keys = [key for alert in self._present() for key in alert.keys]
        since_s = {key: self._since_s.get(key, now_s) for key in keys}
        if status.phase in ("synced", "incomplete"):
            self._since_s.clear()
            self._told.intersection_update(keys)
        self._since_s |= since_s

    @property
    def is_interrupted(self) -> bool:
        return self._status.phase in ("stopped", "offline")

    def due(self, now_s: float) -> list[Alert]:
        return [
            alert
            for alert in self._present()
            if any(
                key not in self._told and now_s - self._since_s[key] >= alert.after_s
                for key in alert.keys
            )
        ]

    def note_told(self, alert: Alert) -> None:
        self._told.update(alert.keys)

    def _present(self) -> Iterator[Alert]:
        status, folder = self._status, self._folder
        reason = f"{folder}: {printable(status.message)}"
        if status.phase == "stopped":
            yield Alert((reason,), "Syncing has stopped", reason, is_urgent=True)
        if status.phase == "offline":
            yield Alert(("offline",), "The server cannot be reached", reason, after_s=OFFLINE_S)
        if any(status.held):
            text = (
                f"Files to be removed: {sum(status.held)}. "
                f"`dfs drive confirm {shlex.quote(folder)}` removes them; `undo` copies them back."
            )
            yield Alert(("held",), "Removals wait for your decision", text, is_urgent=True)
        if any(status.held_changes):
            text = (
                f"Files that look encrypted or wiped: {sum(status.held_changes)}. "
                f"`dfs drive undo {shlex.quote(folder)}` copies the good ones back; "
                "`confirm` syncs the changes."
            )
            yield Alert(("changes",), "Changes wait for your decision", text, is_urgent=True)
        if status.conflicts:
            new = [path for path in status.conflicts if path not in self._told] or status.conflicts
            text = f"Both versions are kept in {folder}: {quoted(new[0])}{_more(len(new))}"
            yield Alert(tuple(status.conflicts), "Conflicting changes", text)
        if status.phase == "incomplete":
            yield from self._for_problems()

    def _for_problems(self) -> Iterator[Alert]:
        silent = HELD, HELD_CHANGE, RESTING  # a long download is no news
        problems = [one for one in self._status.unsynced if one.reason not in silent]
        if problems:
            first = next((one for one in problems if one.reason not in self._told), problems[0])
            text = f"{quoted(first.path)} in {self._folder}: {printable(first.reason)}"
            reasons = tuple(dict.fromkeys(one.reason for one in problems))
            yield Alert(
                reasons,
                "Some files cannot be synced",
                text + _more(len(problems)),
                after_s=INCOMPLETE_S,
            )


def _more(count: int) -> str:
    return f" (and {count - 1} more)" if count > 1 else ""
