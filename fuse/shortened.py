"""Polls the sizes of files that have become shorter. Retired: `fuse.sizes` has replaced it.

Nothing here uses this module. It stays for programs that import it.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Callable
from functools import partial

import trio

from dfs.runtime import Env

log = logging.getLogger(__name__)

LANE = "look"
PAUSE_S = 0.2  # between two looks
# The same if the file goes on changing; each change by others then waits for this mount.
LONG_PAUSE_S = 2.0


class Shortened:
    """The files of one mount that have become shorter.

    `trust_s(inode)`: for how many seconds no other client can change the file unnoticed.
    """

    def __init__(self, env: Env, trust_s: Callable[[int], float]) -> None:
        self._env, self._trust_s = env, trust_s
        self._handles: dict[int, int] = {}  # inode -> number of handles; a mapping keeps its own
        # inode -> its greatest size since it was opened, as told to the kernel
        self._longest: dict[int, int] = {}
        self._shorter: dict[int, None] = {}  # the files that are shorter now
        # Set when one of these may have changed, and when there is a first one.
        self._changing = trio.Event()

    def opened(self, inode: int, size_bytes: int) -> None:
        """Count one more handle."""
        self._handles[inode] = self._handles.get(inode, 0) + 1
        self._longest.setdefault(inode, 0)
        self.told(inode, size_bytes)

    def released(self, inode: int) -> None:
        """Count one handle less. A mapping keeps its own handle."""
        self._handles[inode] -= 1
        if not self._handles[inode]:
            del self._handles[inode], self._longest[inode]
            self._shorter.pop(inode, None)

    def told(self, inode: int, size_bytes: int) -> None:
        """The kernel learns the size of a file, from attributes or from a read that reached the
        end."""
        longest = self._longest.get(inode)
        if longest is None:
            return
        if size_bytes < longest:
            if not self._shorter:
                self._changing.set()  # wakes `run`, which sleeps while there are no such files
            self._shorter[inode] = None
        else:
            self._longest[inode] = size_bytes
            self._shorter.pop(inode, None)

    def others_change(self, inode: int) -> None:
        """Another client changes the file, so the kernel has to ask for its size again."""
        if inode in self._shorter:
            self._changing.set()

    async def run(self, look: Callable[[int], None]) -> None:
        """Have the kernel ask for sizes by calling `look`, until cancelled."""
        pause_s = PAUSE_S
        while True:
            await self._env.clock.wait(self._changing, PAUSE_S if self._shorter else math.inf)
            self._changing = trio.Event()
            due = [inode for inode in self._shorter if not self._trust_s(inode)]
            for inode in due:
                try:
                    await self._env.run_blocking(partial(look, inode), LANE)
                except PermissionError:
                    log.info("only root's mounts notice when others cut and extend mapped files")
                    return
                except OSError as error:
                    log.debug("inode %d: the kernel does not look: %s", inode, error)
            pause_s = min(2 * pause_s, LONG_PAUSE_S) if due else PAUSE_S
            await self._env.clock.sleep(pause_s)
