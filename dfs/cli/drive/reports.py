"""Shows a folder's status to people and to programs, and the progress of a sync."""

from __future__ import annotations

import os
import shlex
import shutil
import sys
import time
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from dfs.cli import output
from dfs.drive.names import IGNORE_FILE, Rules
from dfs.drive.real.settings import Own
from dfs.drive.status import Phase, Status, Unsynced
from dfs.errors import Failure, printable, quoted

SHOWN_MAX = 20  # files that only wait, unless a path is asked for
LOGGED_EVERY_S = 10.0


def summary(status: Status) -> str:
    problems = sum(one.is_problem for one in status.unsynced)
    if status.phase == "incomplete":
        return f"{output.counted(problems, 'name')} cannot be synced"
    if status.phase != "syncing" or len(status.unsynced) == problems:
        return ": ".join(filter(None, (status.phase, status.message)))
    parts = [f"{output.counted(len(status.unsynced) - problems, 'name')} left"]
    parts += [output.human_bytes(status.left_bytes)] if status.left_bytes else []
    parts += [] if status.left_s is None else [f"about {output.duration(status.left_s)}"]
    return f"syncing: {', '.join(parts)}"


def lines(own: Own, status: Status, inner: bytes = b"", path: str | None = None) -> list[str]:
    """Return the status for people. With a `path` no file is left out."""
    found = [f"{os.path.join(own.folder, output.shown(inner)).rstrip(os.sep)}: {summary(status)}"]
    for count, where in zip(status.held, ("here", "at the cluster"), strict=False):
        if count:
            found.append(f"  {output.counted(count, 'file')} would be removed {where}.")
            top = shlex.quote(own.folder)
            found.append(f"  `dfs drive confirm {top}` does it; `undo` copies them back.")
    files = sorted(status.unsynced, key=lambda one: (not one.is_problem, one.path))
    most = len(files) if path else SHOWN_MAX
    found += [f"  {quoted(one.path)}: {printable(one.reason)}" for one in files[:most]]
    if len(files) > most:
        found.append(f"  … and {len(files) - most} more; `dfs drive status FOLDER` names all")
    with suppress(OSError, Failure):
        found += [] if inner else [f"  ({quoted(one)}: excluded)" for one in own.read().excluded]
    return found


def fields(own: Own, status: Status) -> dict[str, object]:
    """Return the status for programs."""
    source, url, excluded = None, None, list[bytes]()
    with suppress(OSError, Failure):
        source, url, excluded = (known := own.read()).source, known.url, known.excluded
    held = dict(zip(("here", "at_cluster"), status.held or (0, 0), strict=True))
    unsynced = [
        {"path": os.fsdecode(one.path), "reason": one.reason, "is_problem": one.is_problem}
        for one in status.unsynced
    ]
    return {
        "folder": own.folder,
        "url": url,
        "source": source,
        "state": status.phase,
        "message": status.message,
        "unsynced": unsynced,
        "held_removals": held,
        "excluded": [os.fsdecode(one) for one in excluded],
        "left_bytes": status.left_bytes,
        "left_s": status.left_s,
    }


def narrowed(own: Own, status: Status, inner: bytes) -> Status:
    """Return the status of one path. What is ignored or excluded is named here only."""
    if not inner:
        return status
    near = [
        one for one in status.unsynced if _is_below(one.path, inner) or _is_below(inner, one.path)
    ]
    near += _by_rules(own, inner)
    if not near and not os.path.lexists(os.path.join(own.folder, os.fsdecode(inner))):
        near = [Unsynced(inner, "there is no such file", True)]
    if status.phase not in ("synced", "syncing", "incomplete"):
        return replace(status, unsynced=near)
    phase: Phase = "incomplete" if all(one.is_problem for one in near) else "syncing"
    return Status(phase if near else "synced", unsynced=near)


def _is_below(path: bytes, folder: bytes) -> bool:
    return (path + b"/").startswith(folder + b"/")


def _by_rules(own: Own, inner: bytes) -> list[Unsynced]:
    with suppress(OSError, ValueError, Failure):
        ignored, excluded = Path(own.folder, os.fsdecode(IGNORE_FILE)), own.read().excluded
        rules = Rules(ignored.read_bytes() if ignored.exists() else b"", excluded, lambda _: "")
        names = inner.split(b"/")
        for path in (b"/".join(names[: count + 1]) for count in range(len(names))):
            is_folder = path != inner or Path(own.folder, os.fsdecode(path)).is_dir()
            problem = "excluded" if path in excluded else rules.problem(path, is_folder=is_folder)
            if problem:
                return [Unsynced(path, f"it is {problem}", True)]
    return []


class Progress:
    """On a terminal one line that changes. Elsewhere a line for each change of state."""

    def __init__(self, *, quiet: bool, once: bool) -> None:
        self._quiet, self._once, self._is_shown = quiet, once, False
        self._last: dict[str, str] = {}  # the last state that lasts, by folder
        self._since_s: dict[str, float] = {}  # when a sync began, or was last logged

    def __call__(self, folder: str, status: Status) -> None:
        text, now = f"{folder}: {summary(status)}", time.monotonic()
        if status.phase != "syncing":
            self._since_s.pop(folder, None)
            self.clear()
            if not self._once and self._last.get(folder) != text:
                output.remark(text)
            self._last[folder] = text
        elif self._quiet:
            return
        elif sys.stderr.isatty():
            sys.stderr.write(
                f"\r\x1b[K{printable(text)[-(shutil.get_terminal_size().columns - 1) :]}"
            )
            sys.stderr.flush()
            self._is_shown = True
        elif now - self._since_s.setdefault(folder, now) >= LOGGED_EVERY_S:
            self._since_s[folder], self._last[folder] = now, text
            output.remark(text)

    def clear(self) -> None:
        if self._is_shown:
            sys.stderr.write("\r\x1b[K")
        self._is_shown = False
