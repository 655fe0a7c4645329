"""Refuses a second machine the lock file of an LMDB database.

LMDB keeps mutexes in that file's mapping. Their memory is right on all mounts. But a program that
waits for one sleeps in its own kernel, where no other machine can wake it. Each program that has
the database open holds a lock on the file's first byte, so that lock is refused.
"""

import sys

from dfs.messages.locks import Lock, LockKind
from fuse.backend import BackendFile

MAGIC = (0xBEEFC0DE).to_bytes(4, sys.byteorder)


def may_join(lock: Lock) -> bool:
    """Whether a program takes such a lock to join the users of a database."""
    return (lock.kind, lock.exclusive, lock.start, lock.end) == (LockKind.RANGE, False, 0, 1)


async def has_mutexes(file: BackendFile) -> bool:
    return await file.read(0, len(MAGIC)) == MAGIC
