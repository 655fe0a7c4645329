"""Requests sessions and leases from the leader, and formats them.

Sessions are shown in hexadecimal, as in logs. In JSON they are text, since JSON numbers of that
size are not safe.
"""

import os
from collections.abc import Sequence
from typing import Any

import msgspec

from dfs.cli import output
from dfs.cli.output import counted, duration
from dfs.errors import Code, Failure, printable
from dfs.messages.sessions import (
    FollowedFile,
    LeasedInode,
    LeaseOverview,
    SessionState,
    SessionStatus,
)

SHOWN_FROM_S = 1.0  # shortest wait for a client that is shown

# -- sessions


def find(found: Sequence[SessionStatus], number: int) -> SessionStatus:
    """Return the session with that number. Raises Failure(CONFIG)."""
    for each in found:
        if each.session == number:
            return each
    text = f"there is no session {number:#x}, or it has ended; `dfs session list` shows all"
    raise Failure(Code.CONFIG, text)


def what_is_lost(status: SessionStatus) -> str:
    """Describe what is lost with the session, for the user's decision."""
    heard = f"silent for {duration(status.silent_s)}" if _is_silent(status) else "alive"
    opens = f"{counted(status.opens, 'file')} open, which will fail" if status.opens else ""
    lost = f"it has {opens or 'no file open'}"
    if status.owned:
        count = f"{counted(status.owned, 'file')} and directories" if status.owned > 1 else "a file"
        lost += f"; what it did lately to {count} of its own, and has not synced, may be lost"
    return f"session {status.session:#x} of {status.client} is {heard}: {lost}"


def session_table(found: Sequence[SessionStatus]) -> list[str]:
    """Return a table with a line for each session."""
    rows = [["session", "client", "state", "began", "leases", "owned", "open", "version"]]
    for each in found:
        rows.append(
            [
                f"{each.session:#x}",
                printable(each.client),
                _state(each),
                output.timestamp(each.begun_ns),
                str(each.leases),
                str(each.owned),
                str(each.opens),
                printable(each.version or "-") + _limits(each),
            ]
        )
    return output.table(rows, right=frozenset({4, 5, 6}))


def _limits(status: SessionStatus) -> str:
    marks = {
        "no lanes": status.lacks_lanes,
        "not root": status.lacks_root,
        "pid namespace": status.lacks_host_pids,
    }
    return "".join(f" ({mark})" for mark, applies in marks.items() if applies)


def _state(status: SessionStatus) -> str:
    state = f"silent ({duration(status.silent_s)})" if _is_silent(status) else status.state
    if status.owes_s < SHOWN_FROM_S:
        return state
    return f"{state}, AWAITED for {duration(status.owes_s)}"


def _is_silent(status: SessionStatus) -> bool:
    return status.state == SessionState.SILENT


def session_as_dict(status: SessionStatus) -> dict[str, Any]:
    """Return a session for JSON."""
    return {**msgspec.structs.asdict(status), "session": f"{status.session:x}"}


# -- leases


def lease_report(overview: LeaseOverview) -> list[str]:
    """Return the statistics and the tables."""
    held = f"{counted(overview.leases, 'lease')} of {counted(overview.sessions, 'session')}"
    lines = [f"{held}; {overview.owned} inodes owned, {overview.busy} being changed"]
    if overview.recalls:
        half, most = _milliseconds(overview.recall_p50_s), _milliseconds(overview.recall_p99_s)
        took = f"half of them within {half}, 99 of 100 within {most}"
        lines.append(f"{counted(overview.recalls, 'recall')} so far, {took}")
    wanted = "clients want these of each other (recalls in the last minute)"
    lines += _inode_table(wanted, overview.wanted)
    lines += _inode_table("most clients share these", overview.shared)
    return lines + _followed_table(overview.followed)


def _followed_table(files: Sequence[FollowedFile]) -> list[str]:
    if not files:
        return []
    rows = [["waits", "inode", "path", "writer", "waits for"]]
    for each in files:
        more = each.followers - len(each.clients)
        clients = [*map(printable, each.clients), *([f"{more} more"] if more else [])]
        path = output.shown(each.path) if each.path else "?"
        writer = printable(each.writer) or "(has ended)"
        rows.append([f"{each.waits:.0f}", str(each.inode), path, writer, ", ".join(clients)])
    return [
        "",
        "writers wait for mounts that have these files open (waits in the last minute)",
        *(f"  {line}" for line in output.table(rows, right=frozenset({0, 1}))),
        '  close the files there, or set follow_sizes = "late" under [mount] in their client.toml',
    ]


def _inode_table(title: str, inodes: Sequence[LeasedInode]) -> list[str]:
    if not inodes:
        return []
    rows = [["recalls", "sessions", "inode", "path", "held by"]]
    for each in inodes:
        notes = ["fought over"] if each.fought_over else []
        if each.awaited_s >= SHOWN_FROM_S:
            notes.append(f"AWAITED for {duration(each.awaited_s)}")
        path = output.shown(each.path) if each.path else "?"
        rows.append(
            [
                f"{each.recalls:.0f}",
                str(each.holders),
                str(each.inode),
                f"{path} ({', '.join(notes)})" if notes else path,
                _held_by(each),
            ]
        )
    table = output.table(rows, right=frozenset({0, 1, 2}))
    return ["", title, *(f"  {line}" for line in table)]


def _held_by(inode: LeasedInode) -> str:
    names = [f"{s:#x}" + (" (owner)" if s == inode.owner else "") for s in inode.sessions]
    more = inode.holders - len(names)
    return ", ".join([*names, f"{more} more"] if more else names)


def _milliseconds(seconds: float) -> str:
    return f"{1000 * seconds:.1f} ms" if seconds < 0.01 else f"{1000 * seconds:.0f} ms"


def leases_as_dict(overview: LeaseOverview) -> dict[str, Any]:
    """Return the leases for JSON."""
    lists = {
        "wanted": [_inode_as_dict(each) for each in overview.wanted],
        "shared": [_inode_as_dict(each) for each in overview.shared],
        "followed": [
            {**msgspec.structs.asdict(each), "path": os.fsdecode(each.path)}
            for each in overview.followed
        ],
    }
    return {**msgspec.structs.asdict(overview), **lists}


def _inode_as_dict(inode: LeasedInode) -> dict[str, Any]:
    return {
        **msgspec.structs.asdict(inode),
        "path": os.fsdecode(inode.path),
        "sessions": [f"{session:x}" for session in inode.sessions],
        "owner": f"{inode.owner:x}" if inode.owner else None,
    }
