"""Shows a folder's status to people and to programs, and the progress of a sync."""

import os
import shlex
import shutil
import sys
import time
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from dfs.cli import output
from dfs.errors import Failure, printable, quoted, text_of
from dfs.remote import windows
from dfs.remote.crypt.marks import SCHEME
from dfs.remote.drive.names import is_conflict_copy_of
from dfs.remote.drive.real.settings import Own
from dfs.remote.drive.status import Phase, Status, Unsynced

GONE = "gone from the cluster; its exclusion holds only for what gets this name"
SHOWN_MAX = 20  # files that only wait, unless a path is asked for
LOGGED_EVERY_S = 10.0
CONFLICT = "a conflict copy; take what you need from it, then remove or rename it"


def summary(status: Status) -> str:
    if not status.conflicts:
        return _state(status)
    return f"{_state(status)}; {output.counted(len(status.conflicts), 'conflict')} to resolve"


def _state(status: Status) -> str:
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
    if name := _encrypted_as(own):
        found.append(f"  (end-to-end encrypted, as {SCHEME}{name})")
    top = f'"{own.folder}"' if windows.is_windows() else shlex.quote(own.folder)
    for count, where in zip(status.held_changes, ("at the cluster", "here"), strict=False):
        if count:
            files_there = f"{output.counted(count, 'file')} {where}"
            found.append(f"  A program may have encrypted or wiped {files_there}.")
            found.append(f"  `dfs drive undo {top}` copies the good ones back; `confirm` syncs it.")
            if where != "here":
                found.append(f"  `dfs drive rewind {top} --to TIME` also keeps links and comments.")
    for count, where in zip(status.held, ("here", "at the cluster"), strict=False):
        if count:
            found.append(f"  {output.counted(count, 'file')} would be removed {where}.")
            found.append(f"  `dfs drive confirm {top}` does it; `undo` copies them back.")
    copies = [Unsynced(one, CONFLICT, is_problem=True) for one in status.conflicts]
    files = sorted((*status.unsynced, *copies), key=lambda one: (not one.is_problem, one.path))
    most = len(files) if path else SHOWN_MAX
    found += [f"  {quoted(one.path)}: {printable(one.reason)}" for one in files[:most]]
    if len(files) > most:
        found.append(f"  … and {len(files) - most} more; `dfs drive status FOLDER` names all")
    with suppress(OSError, Failure):
        found += [] if inner else _left_out(own)
    return found


def _encrypted_as(own: Own) -> str | None:
    known = own.read_if_possible()
    return known.encrypted if known and known.encrypted else None


def _excluded(own: Own) -> list[bytes]:
    return list(dict.fromkeys(map(own.followed().present_path, own.read().excluded)))


def _left_out(own: Own) -> list[str]:
    """Name what is excluded, and what is ignored although no rule has its path."""
    followed, rules = own.followed(), own.rules([], lambda _: "")
    gone = {one.path for one in followed.exclusions if one.is_gone}
    notes = [(path, GONE if path in gone else "excluded") for path in _excluded(own)]
    for folder in followed.folders:
        if folder.path != folder.former and _exists(own, folder.path):
            notes.append(
                (folder.path, f"was renamed, and the rule {folder.rule} still holds in it")
            )
    for file in followed.files:
        if _exists(own, file.path) and followed.ignores(rules, file.path, is_folder=True):
            notes.append((file.path, f"ignored as {file.rule}"))
    return [f"  ({quoted(path)}: {printable(text)})" for path, text in dict.fromkeys(notes)]


def _exists(own: Own, path: bytes) -> bool:
    return os.path.lexists(os.path.join(own.folder, text_of(path)))


def fields(own: Own, status: Status) -> dict[str, object]:
    """Return the status for programs."""
    source, url, excluded = None, None, list[bytes]()
    with suppress(OSError, Failure):
        source, url, excluded = (known := own.read()).source, known.url, _excluded(own)
    unsynced = [
        {"path": text_of(one.path), "reason": one.reason, "is_problem": one.is_problem}
        for one in status.unsynced
    ]
    return {
        "folder": own.folder,
        "url": url,
        "source": source,
        "encrypted": _encrypted_as(own),
        "state": status.phase,
        "message": status.message,
        "unsynced": unsynced,
        "conflicts": [text_of(one) for one in status.conflicts],
        "held_removals": _by_side(status.held),
        "held_changes": _by_side(status.held_changes),
        "excluded": [text_of(one) for one in excluded],
        "left_bytes": status.left_bytes,
        "left_s": status.left_s,
    }


def _by_side(numbers: list[int]) -> dict[str, int]:
    return dict(zip(("here", "at_cluster"), numbers or (0, 0), strict=True))


def narrowed(own: Own, status: Status, inner: bytes) -> Status:
    """Return the status of one path. What is ignored or excluded is named here only."""
    if not inner:
        return status
    near = [
        one for one in status.unsynced if is_below(one.path, inner) or is_below(inner, one.path)
    ]
    near += _by_rules(own, inner)
    conflicts = [
        one for one in status.conflicts if is_below(one, inner) or is_conflict_copy_of(one, inner)
    ]
    if status.phase == "syncing" and not status.is_exhaustive:
        return Status("syncing", unsynced=near, conflicts=conflicts)
    if not near and not _exists(own, inner):
        near = [Unsynced(inner, "there is no such file", True)]
    if status.phase not in ("synced", "syncing", "incomplete"):
        return replace(status, unsynced=near, conflicts=conflicts)
    phase: Phase = "incomplete" if all(one.is_problem for one in near) else "syncing"
    return Status(phase if near else "synced", unsynced=near, conflicts=conflicts)


def is_below(path: bytes, folder: bytes) -> bool:
    return not folder or (path + b"/").startswith(folder + b"/")


def _by_rules(own: Own, inner: bytes) -> list[Unsynced]:
    with suppress(OSError, ValueError, Failure):
        followed, rules = own.followed(), own.rules([], lambda _: "")
        excluded = [rules.comparable(path) for path in _excluded(own)]
        names = inner.split(b"/")
        for path in (b"/".join(names[: count + 1]) for count in range(len(names))):
            is_folder = path != inner or Path(own.folder, os.fsdecode(path)).is_dir()
            if rules.comparable(path) in excluded:
                return [Unsynced(path, "it is excluded", True)]
            was_ignored = followed.ignores(rules, path, is_folder=is_folder)
            if was_ignored or rules.problem(path, is_folder=is_folder):
                return [Unsynced(path, "it is ignored", True)]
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
                for line in lines(Own(folder), status):
                    output.remark(line)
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
