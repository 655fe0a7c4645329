"""Looks names up and makes them durable, without taking an error for an answer."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager

from dfs.runtime._disk_errors import failed_sync


def exists(path: str) -> bool:
    """As `Disk.exists`. `os.path.exists` would say False after any error."""
    try:
        os.stat(path)
    except FileNotFoundError, NotADirectoryError:
        return False
    return True


@contextmanager
def changing_directory(path: str) -> Iterator[None]:
    """Sync a directory afterwards. It is opened first, so that no shortage can prevent the sync."""
    descriptor = os.open(path or ".", os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        yield
        try:
            os.fsync(descriptor)
        except OSError as error:
            raise failed_sync(error) from error
    finally:
        os.close(descriptor)
