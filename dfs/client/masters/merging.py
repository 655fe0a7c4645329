"""Merges changes that wait for the masters: a later change often contains an earlier one.

`tar` sets a file's times, owner and mode in separate calls. An editor writes a small file in
pieces. The merged change leaves the rows that the last call was answered with.
"""

from msgspec.structs import replace

from dfs.messages.metadata import Numbered
from dfs.messages.operations import SetAttributes, SetContents


def merged(before: Numbered, after: Numbered) -> Numbered | None:
    """One change that does what both do, in that order; None if there is none."""
    first, last = before.operation, after.operation
    if isinstance(first, SetContents) and isinstance(last, SetContents):
        if (first.inode, first.caller) != (last.inode, last.caller):
            return None  # a caller other than root takes set-id bits away
        return replace(after, operation=replace(last, writes=first.writes + last.writes))
    if isinstance(first, SetAttributes) and isinstance(last, SetAttributes):
        both = _attributes(first, last, before.at_ns)
        return None if both is None else replace(after, operation=both)
    return None


def _attributes(first: SetAttributes, last: SetAttributes, first_ns: int) -> SetAttributes | None:
    """Only root's changes: what another caller may do depends on the changes before."""
    is_one = first.inode == last.inode and first.caller == last.caller and last.caller.uid == 0
    changes_owner = last.uid is not None or last.gid is not None
    if not is_one or (first.size_bytes, last.size_bytes) != (None, None):
        return None
    if first.mode is not None and changes_owner and last.mode is None:
        return None  # a change of owner takes set-id bits away, and comes first within one change
    atime_ns, mtime_ns = last.atime_ns, last.mtime_ns
    if atime_ns is None and not last.atime_now:
        atime_ns = first_ns if first.atime_now and first.atime_ns is None else first.atime_ns
    if mtime_ns is None and not last.mtime_now:
        mtime_ns = first_ns if first.mtime_now and first.mtime_ns is None else first.mtime_ns
    return replace(
        last,
        mode=first.mode if last.mode is None else last.mode,
        uid=first.uid if last.uid is None else last.uid,
        gid=first.gid if last.gid is None else last.gid,
        atime_ns=atime_ns,
        mtime_ns=mtime_ns,
        flags=first.flags if last.flags is None else last.flags,
    )
