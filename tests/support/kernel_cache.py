"""A fake of the kernel's cache, for tests of invalidation on the virtual clock."""

from collections.abc import Awaitable, Callable
from typing import cast

import trio

from dfs.config import Mount
from dfs.messages.common import ROOT, Attributes
from dfs.messages.operations import Create
from dfs.runtime import Env
from dfs.runtime.real import RealClock
from fuse.backend import Backend
from fuse.coherence.files import CachedFiles
from fuse.coherence.kernel_cache import KernelCache
from fuse.coherence.notices import End, Notices
from fuse.coherence.pages import Pages
from tests.fuse.memory import MemoryClient
from tests.simulation.world import World

DIRECTORY, NAME = 1, b"name"


class Trusting(MemoryClient):
    """All that it tells may be believed for a while."""

    def trust_s(self, inode: int) -> float:
        return 4.0

    def trust_name_s(self, directory: int, name: bytes) -> float:
        return 4.0

    def trust_entry_s(self, directory: int, name: bytes, inode: int) -> tuple[float, float]:
        return self.trust_name_s(directory, name), self.trust_s(inode)


class Kernel:
    """Forgets attributes at once."""

    def invalidate_inode(self, inode: int, attr_only: bool) -> None: ...

    def invalidate_pages(self, inode: int, offset: int, length_bytes: int) -> None: ...

    def invalidate_entry(self, inode_p: int, name: bytes) -> None: ...

    def expire_entry(self, inode_p: int, name: bytes) -> None: ...


class Sender:
    """Keeps the notices about open files. With `holds` they end only by `finish`."""

    def __init__(self, *, holds: bool = False) -> None:
        self.holds, self.are_blocked = holds, False
        self.sent, self._ends = [], []
        self.end = End.TAKEN

    def start(self, notice, on_end):
        self.sent.append(notice)
        self._ends.append(on_end)
        if not self.holds:
            trio.lowlevel.spawn_system_task(self._finish_soon, len(self.sent) - 1)
        return lambda: self.are_blocked

    def is_own(self, pid):
        return False

    def write_flags(self, pid):
        return 0

    def watch(self, pid):
        return lambda: self.are_blocked

    async def _finish_soon(self, index: int) -> None:
        self.finish(index)

    def finish(self, index: int = -1, *, end: End | None = None) -> None:
        self._ends[index](end or self.end)


def pages_of(handles, sender=None, clock=None, *, kernel_drops=True) -> Pages:
    files = CachedFiles(Notices(clock or RealClock(), sender or Sender()))
    return Pages(handles, files, kernel_drops=kernel_drops)


async def told_of_a_file(
    env: Env, kernel: Kernel | None = None, sender: Sender | None = None
) -> tuple[KernelCache, Attributes]:
    """A file that the kernel was told of by name. Nobody carries out notices about names: the
    kernel waits for the directory's lock."""
    client = Trusting(env.clock)
    file = await client.create_file(Create(DIRECTORY, NAME, 0o644, True, ROOT))
    await file.close()
    told = KernelCache(env, Mount(), cast(Backend, client), kernel or Kernel(), sender or Sender())
    told.entry(DIRECTORY, NAME, file.attributes)
    return told, file.attributes


def play(scene: Callable[[Env], Awaitable[None]]) -> None:
    """On a virtual clock."""
    world = World(1)
    world.run(lambda: scene(world.env("mount")))
