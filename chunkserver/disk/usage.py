"""Adds up what a data directory takes of its file system, which others may use too.

Replicas are sparse, so only the file system knows. The files are counted a few at a time, whenever
the disk is measured. So the figure of a large disk is some minutes old.
"""

from collections.abc import Iterator

from dfs.runtime import Env

STEP_FILES = 1024
STEP_S = 0.003


class Usage:
    """`held_bytes` is the result of the last complete count; None before the first."""

    def __init__(self, env: Env, path: str) -> None:
        self._env = env
        self._path = path
        self._sizes: Iterator[int] | None = None  # of the count in progress
        self._sum_bytes = 0
        self._began_with: int | None = None  # the free bytes at its beginning
        self.held_bytes: int | None = None

    def step(self, free_bytes: int) -> None:
        """Count on, unless the free space is as it was before the last count. Blocks."""
        sizes, self._sizes = self._sizes, None  # so that no other thread takes it meanwhile
        if sizes is None:
            if free_bytes == self._began_with:
                return
            sizes = self._env.disk.allocated_sizes(self._path)
            self._sum_bytes = 0
            self._began_with = free_bytes
        until = self._env.clock.monotonic() + STEP_S
        for count, size_bytes in enumerate(sizes, 1):
            self._sum_bytes += size_bytes
            if count >= STEP_FILES or self._env.clock.monotonic() > until:
                self._sizes = sizes
                return
        self.held_bytes = self._sum_bytes
