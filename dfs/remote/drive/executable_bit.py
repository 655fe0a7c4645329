"""Keeps a change of the executable bit that meets an edit, or the client's death. Pure.

The bytes travel first. The side that has changed its bit is then recorded with the old one,
so the planner sees an ordinary chmod. Bits that merely differ cause nothing: a file system may have
none, and only a file's owner can change it at the cluster.
"""

import stat

from msgspec.structs import replace

from dfs.remote.drive.nodes import Local, Remote, Synced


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


def after_chmod(before: Synced, bit: bool) -> Synced:
    """Return the record once both sides have that bit."""
    return Synced(replace(before.local, is_executable=bit), _with(before.remote, bit))


def lacks_chmod(local: Local, noted: Synced, before: Synced | None) -> bool:
    """Whether a note is that of a local chmod which has not happened (D4)."""
    return before is not None and noted == after_chmod(before, not local.is_executable)


def own_chmod(sent: Local, remote: Remote, before: Synced) -> Synced | None:
    """Return the new record if the cluster's bit has changed to the one that was sent (D4)."""
    is_own = sent.is_executable == remote.is_executable != before.remote.is_executable
    return (
        after_chmod(before, sent.is_executable) if is_own and sent.sum == before.local.sum else None
    )


def _with(remote: Remote, is_executable: bool) -> Remote:
    mode, gid = remote.permissions
    return replace(remote, permissions=(mode & ~stat.S_IXUSR | stat.S_IXUSR * is_executable, gid))
