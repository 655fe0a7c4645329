"""Makes the subdirectories of a data directory, and removes those that have become empty.

Handles only rise, so each directory of replicas is left behind at some time. It would keep the
blocks that its names once took, and every start would list it.

Invariants:
- A directory is removed only after `IDLE_S` without a change, so no sync of it is in progress.
- Threads share this without a lock. If a directory goes just before a file is created in it, it is
  made again.
"""

import errno
from collections.abc import Callable, Iterable

from dfs.runtime import Env

IDLE_S = 3600.0
REMOVED_AT_ONCE = 64


class Subdirectories:
    """All methods but `note_change` and `idle` block, and raise OSError."""

    def __init__(self, env: Env, replicas: str) -> None:
        self._env, self._replicas = env, replicas
        self._changed_at: dict[str, float] = {}  # of those that may be empty; monotonic
        self.existing: dict[str, None] = {}
        self.synced: dict[str, None] = {}  # since the start

    def make(self, directory: str) -> None:
        if directory not in self.existing:
            self._env.disk.space(self._replicas)  # ENOENT below an unmounted disk
            self._env.disk.make_directory(directory)
            self.existing[directory] = None

    def create_in[T](self, directory: str, create: Callable[[], T]) -> T:
        """Call what gives a file a name in that directory of replicas."""
        self.note_change(directory)
        self.make(directory)
        try:
            return create()
        except FileNotFoundError:
            self.existing.pop(directory, None)
            self.make(directory)
            return create()

    def note_change(self, directory: str) -> None:
        self._changed_at[directory] = self._env.clock.monotonic()

    def idle(self) -> list[str]:
        """Return some directories that may be empty, and have not changed for long."""
        before = self._env.clock.monotonic() - IDLE_S
        return [one for one, at in self._changed_at.copy().items() if at < before][:REMOVED_AT_ONCE]

    def remove_if_empty(self, directories: Iterable[str]) -> None:
        for directory in directories:
            del self._changed_at[directory]
            try:
                self._env.disk.remove_directory(directory)
            except OSError as error:
                if error.errno in (errno.ENOTEMPTY, errno.EEXIST):  # POSIX allows both
                    continue
                raise
            self.existing.pop(directory, None)
            self.synced.pop(directory, None)
