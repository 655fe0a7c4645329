"""Bounds the log files whose paths dfs chooses: those of `dfs local`, and a mount's default one.

Nobody else may know of these, so nobody else rotates them. A file that an operator has named is
left alone. The mark is in the environment, which a process's children inherit with its log.
"""

import os

FULL_BYTES = 64 << 20
OLD = ".old"
_VARIABLE = "DFS_OWN_LOG"


def mark(path: str) -> None:
    """Have this process and its children rotate that file, if they log to it."""
    os.environ[_VARIABLE] = os.path.realpath(path)


def rotate_if_full(path: str, size_bytes: int) -> bool:
    """Rename a marked file that is full, over the one before it. Raises OSError."""
    if size_bytes < FULL_BYTES or os.environ.get(_VARIABLE) != path:
        return False
    os.replace(path, path + OLD)
    return True
