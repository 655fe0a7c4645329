"""Prevents two wrong conclusions that the kernel would draw from replies outdated by a race.

Renames. For `rename(a, b)` the kernel looks up `a`, and then `b`. If both lead to one inode, it
returns success without asking the mount. That is right for hard links. But another mount may have
made the same rename between the two look-ups, and then both programs would believe that they have
the file. So a look-up is refused with ESTALE if it finds the inode that the thread's previous
look-up found under a name that is gone by now. The kernel restarts the system call, whichever it
is, but only once. If it had the name for another inode, it ignores the first refusal and asks
again. That differs from a restart, which begins with a request for the directory's attributes.

Link counts. After an unlink, or a rename over a name, the kernel lowers its own count. If another
answer has brought it the new count first, it may reach zero, and `link` then fails with ENOENT.
So all answers have the old count until the removal is answered.
"""

import errno
import stat
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass

from dfs.errors import ignoring
from dfs.messages.common import Attributes
from fuse.backend import Backend
from fuse.callers.killed_callers import is_of_kernel
from fuse.coherence.kernel_cache import KernelCache

REFUSALS_MAX = 2
THREADS_MAX = 4096  # whose last look-up is remembered

Place = tuple[int, bytes]  # a directory and a name


@dataclass(slots=True)
class LookUp:
    place: Place
    found: Attributes
    refusals: int = 0  # of the look-ups that followed it


class NameRaces:
    def __init__(self, backend: Backend, kernel_cache: KernelCache) -> None:
        self._backend, self._kernel_cache = backend, kernel_cache
        self._last: dict[int, LookUp] = {}  # by thread, oldest first

    def take_last(self, thread: int) -> LookUp | None:
        """Call it as a look-up begins. Returns what the thread's previous one has found."""
        return self._last.pop(thread, None)

    async def check(
        self, thread: int, place: Place, found: Attributes, last: LookUp | None
    ) -> None:
        """Call it as a look-up ends. Raises ESTALE if the inode was renamed since `last`."""
        is_same = last is not None and last.found.inode == found.inode and last.place != place
        if last and is_same and self._may_refuse(thread, place, last) and await self._is_gone(last):
            last.refusals += 1
            self._last[thread] = last
            raise self._kernel_cache.restarts.refuse_look_up(thread, *place)
        self._last[thread] = LookUp(place, found)
        if len(self._last) > THREADS_MAX:
            del self._last[next(iter(self._last))]

    def _may_refuse(self, thread: int, place: Place, last: LookUp) -> bool:
        """Whether the kernel can still restart the call."""
        if not last.refusals:
            return not is_of_kernel(thread)
        _, not_restarted = self._kernel_cache.restarts.returning.get(place[0], (0.0, {}))
        return last.refusals < REFUSALS_MAX and thread in not_restarted

    async def _is_gone(self, look_up: LookUp) -> bool:
        with ignoring(errno.ENOENT, errno.EACCES, errno.ESTALE):
            return (await self._backend.lookup(*look_up.place)).inode != look_up.found.inode
        return True

    def removing(self, thread: int, place: Place) -> AbstractContextManager[None]:
        """A context for the removal or replacement of a name."""
        last = self._last.get(thread)
        victim = last.found if last and last.place == place else None
        if victim is None:  # the kernel has the name cached, or it is free
            inode = self._backend.known_name(*place)
            victim = self._backend.known_attributes(inode) if inode else None
        if victim is None or victim.nlink < 2 or stat.S_ISDIR(victim.mode):
            return nullcontext()
        return self._keeping_count(victim)

    @contextmanager
    def _keeping_count(self, victim: Attributes) -> Iterator[None]:
        by_inode = self._kernel_cache.links_before_removal
        counts = by_inode.setdefault(victim.inode, [])
        counts.append(victim.nlink)
        try:
            yield
        finally:
            counts.remove(victim.nlink)
            if not counts:
                del by_inode[victim.inode]
