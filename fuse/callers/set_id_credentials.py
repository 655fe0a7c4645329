"""The credentials of a program that changes a file, as far as set-id bits depend on them.

With most requests the kernel sends a user and a group. But whether the setgid bit is kept can
depend on the caller's supplementary groups, and root keeps set-id bits only with CAP_FSETID. Both
have to be read from /proc, which takes longer than a small write. So they are read only for files
with set-id bits.

`dfs.rules.namespace.attributes.data_changed` has the rule itself. It knows no capabilities: uid 0
keeps the bits, and others lose them. So root without CAP_FSETID is passed on as another user.
"""

import stat
from pathlib import Path

from msgspec.structs import replace

from dfs.messages.common import ROOT, Credentials
from dfs.messages.operations import SetAttributes
from dfs.rules.namespace.permissions import bits_lost_by_change
from fuse.backend import Backend
from fuse.calls import pid_of_caller

SET_ID_BITS = stat.S_ISUID | stat.S_ISGID
CAP_FSETID = 1 << 4
NOT_ROOT = 65534  # "nobody", in place of root without CAP_FSETID; the file's owner does not change
FILE_SYSTEM_ID = 3  # index of the file system id among the four ids in /proc/PID/status


class SetIdCredentials:
    """Finds the credentials of programs that change files of one mount."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend

    def whole(
        self, inode: int, caller: Credentials | None, pid: int | None = None
    ) -> Credentials | None:
        """The caller, with all that set-id bits depend on.

        Without `pid` this is the caller of the present request, and has to be called in the first
        step of its handler. `ROOT` itself stands for an unknown caller.
        """
        if caller is None or caller is ROOT:
            return caller
        row = self._backend.known_row(inode)
        if row is not None and not row.mode & SET_ID_BITS:
            return caller
        return _as_process(caller, pid_of_caller() if pid is None else pid)

    def setting(self, operation: SetAttributes) -> SetAttributes:
        """A `setattr` with what the masters need to treat set-id bits rightly.

        They may clear these bits when the size or owner changes. If the owner changes, the kernel
        may send a mode without set-id bits as well. Some versions of it clear the wrong bits, so
        that mode is not used. Call this in the first step of a handler.
        """
        if operation.uid is not None or operation.gid is not None:
            return self._without_kernels_mode(operation)
        if operation.size_bytes is None:
            return operation
        caller = self.whole(operation.inode, operation.caller) or operation.caller
        may_write = operation.through_handle or operation.caller.uid == 0
        return replace(operation, caller=caller, through_handle=may_write)

    def _without_kernels_mode(self, operation: SetAttributes) -> SetAttributes:
        row = self._backend.known_row(operation.inode)
        if row is None or stat.S_ISDIR(row.mode):
            return operation
        if operation.mode not in (None, *_without_set_id_bits(row.mode)):
            return operation  # an NFS server sets both at once
        caller, mode = operation.caller, None
        changer = self.whole(operation.inode, caller) or caller
        if caller.uid != changer.uid:
            mode = stat.S_IMODE(row.mode) & ~bits_lost_by_change(row, changer)
        return replace(operation, mode=mode)


def _without_set_id_bits(mode: int) -> tuple[int, int]:
    """The two modes that the kernel may send in place of this one."""
    permissions = stat.S_IMODE(mode)
    return permissions & ~stat.S_ISUID, permissions & ~SET_ID_BITS


def _as_process(caller: Credentials, pid: int) -> Credentials:
    """The caller with what /proc shows. Unchanged if the process is in another pid namespace."""
    try:
        status = Path(f"/proc/{pid}/status").read_bytes()
    except FileNotFoundError, ProcessLookupError:
        return caller
    lines = dict(line.split(b":", 1) for line in status.splitlines())
    ids = tuple(int(lines[name].split()[FILE_SYSTEM_ID]) for name in (b"Uid", b"Gid"))
    if ids != (caller.uid, caller.gid):
        return caller  # the number belongs to another process in this pid namespace
    groups = tuple(sorted(map(int, lines[b"Groups"].split())))
    if caller.uid == 0 and int(lines[b"CapEff"], 16) & CAP_FSETID:
        return caller
    return Credentials(caller.uid or NOT_ROOT, caller.gid, groups)
