"""Says why the cluster has refused a step of a rewind. It advises a repeat only if that helps."""

import errno
import os

from dfs.errors import Failure
from dfs.files.rewind.nodes import Reason

_REASONS: dict[int, str] = {
    **dict.fromkeys((errno.ESTALE, errno.ENOENT, errno.EEXIST, errno.ENOTEMPTY), Reason.MEANWHILE),
    **dict.fromkeys((errno.EACCES, errno.EPERM), Reason.FORBIDDEN),
    errno.EXDEV: "it cannot be renamed back between these two folders; move it with `mv`",
    errno.EDQUOT: "a quota is full; free space there or have it raised, then repeat the rewind",
    errno.ENOSPC: "the cluster is full; free space, then repeat the rewind",
    errno.EIO: "its data cannot be read or written; see `dfs status`",
}


class DependencyError(Exception):
    """A step cannot be taken, because an earlier one has failed."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        self.reason = reason


def reason_of(failure: Failure) -> str:
    return _REASONS.get(failure.errno) or os.strerror(failure.errno)
