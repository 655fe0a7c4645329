"""Formats the leader's answer about file locks, for people and programs."""

import os
from collections.abc import Mapping
from typing import Any

from dfs.cli import output
from dfs.cli.output import counted
from dfs.errors import printable
from dfs.messages.locks import ENDLESS, Lock, LockedFile, LockKind, LockOverview, SessionLock

Clients = Mapping[int, str]  # by session: the clients' own descriptions


def lock_report(overview: LockOverview, clients: Clients) -> list[str]:
    """Return a line for each lock and for each waiting program."""
    if not overview.files:
        return ["no file is locked"]
    rows = [["file", "lock", "bytes", "pid", "session", "client"]]
    for file in overview.told:
        path = output.shown(file.path) if file.path else f"inode {file.inode}"
        rows += [_row(path, _kind(it.lock), it, clients) for it in file.held]
        rows += [_row(path, f"WAITS for {_kind(it.lock)}", it, clients) for it in file.waiting]
    lines = output.table(rows, right=frozenset({3}))
    if len(overview.told) < overview.files:
        lines.append(f"… of {counted(overview.files, 'file')} with locks; see --limit")
    return lines


def _row(path: str, kind: str, it: SessionLock, clients: Clients) -> list[str]:
    client = printable(clients.get(it.session, "?"))
    pid = str(it.lock.pid or "?")
    return [path, kind, _range(it.lock), pid, f"{it.session:#x}", client]


def _kind(lock: Lock) -> str:
    family = "flock" if lock.kind is LockKind.WHOLE else "fcntl"
    return f"{family} {'exclusive' if lock.exclusive else 'shared'}"


def _range(lock: Lock) -> str:
    if lock.start == 0 and lock.end == ENDLESS:
        return "all"
    return f"{lock.start}-{'' if lock.end == ENDLESS else lock.end - 1}"


def locks_as_dict(overview: LockOverview, clients: Clients) -> dict[str, Any]:
    """Return the locks for JSON."""
    return {
        "files": overview.files,
        "locked": [_file_as_dict(file, clients) for file in overview.told],
    }


def _file_as_dict(file: LockedFile, clients: Clients) -> dict[str, Any]:
    return {
        "inode": file.inode,
        "path": os.fsdecode(file.path),
        "held": [_lock_as_dict(it, clients) for it in file.held],
        "waiting": [_lock_as_dict(it, clients) for it in file.waiting],
    }


def _lock_as_dict(it: SessionLock, clients: Clients) -> dict[str, Any]:
    lock = it.lock
    return {
        "kind": "flock" if lock.kind is LockKind.WHOLE else "fcntl",
        "exclusive": lock.exclusive,
        "start": lock.start,
        "end": None if lock.end == ENDLESS else lock.end,
        "pid": lock.pid or None,
        "session": f"{it.session:x}",
        "client": clients.get(it.session),
    }
