"""The file to which a process logs. It is opened again after a log rotation has renamed it.

The file's path is read when logging begins, because later the kernel would return the new name. All
descriptors of the file are replaced at once, including standard error, whoever opened them. If the
log is a terminal, a pipe or the journal, nothing is done.

Nothing is done either if the path does not lead to the file. That is so in a service which sees
other files than the rest of the system (PrivateTmp=, ProtectHome=). Nobody would find a new log.

A file whose path dfs has chosen (`dfs.runtime.real.own_log`) is also rotated here.
"""

import os
import stat

from dfs.runtime.real import own_log
from dfs.runtime.real.names import close_unchanged

_DESCRIPTORS = "/proc/self/fd"


class LogFile:
    """The regular file behind a descriptor, if there is one."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        file = os.fstat(descriptor)
        path = os.readlink(f"{_DESCRIPTORS}/{descriptor}") if stat.S_ISREG(file.st_mode) else ""
        self._path = path if path and _is_at(path, file) else ""

    def reopen(self) -> None:
        """Continue in a new file, unless the old one still has its name and is not full.

        Raises OSError; then the old file stays in use.
        """
        if not self._path:
            return
        old = os.fstat(self._descriptor)
        if _is_at(self._path, old) and not own_log.rotate_if_full(self._path, old.st_size):
            return
        mode = stat.S_IMODE(old.st_mode)
        new = os.open(self._path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, mode)
        for number in _descriptors_of(old):
            os.dup2(new, number, inheritable=os.get_inheritable(number))
        close_unchanged(new, self._path)


def _is_at(path: str, file: os.stat_result) -> bool:
    try:
        return os.path.samestat(os.stat(path), file)
    except OSError:  # it is not there, or cannot be seen
        return False


def _descriptors_of(file: os.stat_result) -> list[int]:
    found = []
    for number in map(int, os.listdir(_DESCRIPTORS)):
        try:
            if os.path.samestat(os.fstat(number), file):
                found.append(number)
        except OSError:
            continue  # the descriptor that was used to list the directory
    return found
