"""Keeps a change of the executable bit that meets a change of the file's bytes. Pure.

The bytes travel first. The side that has changed its bit is then recorded with the old one,
so the planner sees an ordinary chmod. Bits that merely differ cause nothing: a file system may have
none, and only a file's owner can change it at the cluster.
"""

from __future__ import annotations

import stat

from msgspec.structs import replace

from dfs.drive.nodes import Local, Remote, Synced


def as_synced(local: Local, remote: Remote, before: Synced | None) -> Synced:
    """Return the record of two files with the same bytes. A new file's bit counts if set."""
    if local.is_executable != remote.is_executable:
        if remote.is_executable != (before is not None and before.remote.is_executable):
            return Synced(local, _with(remote, local.is_executable))
        if local.is_executable != (before is not None and before.local.is_executable):
            return Synced(replace(local, is_executable=remote.is_executable), remote)
    return Synced(local, remote)


def to_download(remote: Remote, replaced: Local | None, before: Synced | None) -> Remote:
    """Return the remote file with the bit that its download shall have."""
    if replaced is None or before is None or replaced.is_executable == before.local.is_executable:
        return remote
    return _with(remote, replaced.is_executable)


def _with(remote: Remote, is_executable: bool) -> Remote:
    mode, gid = remote.permissions
    return replace(remote, permissions=(mode & ~stat.S_IXUSR | stat.S_IXUSR * is_executable, gid))
