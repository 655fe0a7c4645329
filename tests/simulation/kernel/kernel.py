"""A simulated kernel as its mount sees it, and the mount itself: real handlers on a real client.

Names are not cached, and inodes are never forgotten. `tests/leases/locking_kernel.py` has names.
"""

import errno
import math
import random
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

import trio
from pyfuse3 import FUSEError

from dfs.client import Client, open_client
from dfs.config import Mount
from fuse.coherence.kernel_cache import KernelCache
from fuse.coherence.notices import (
    APPLIED_AFTER_S,
    BARRIER_NAME,
    Barrier,
    DropPages,
    End,
    LowerSize,
    Notice,
    RaiseSize,
    WriteBack,
)
from fuse.coherence.ranges import PAGE
from fuse.coherence.threads import ASKS_MAX
from fuse.handlers.operations import Operations
from tests.simulation.cluster import SimCluster
from tests.simulation.kernel.connection import Connection, LastRequest
from tests.simulation.kernel.files import File
from tests.simulation.kernel.inodes import Inode, Traits
from tests.simulation.kernel.pages import pages_for
from tests.simulation.kernel.threads import DELICATE, Scheduler


class Kernel:
    """Of one mount, and its `Sender`. `notices` counts those about open files, by their class."""

    def __init__(
        self, client: Client, scheduler: Scheduler, traits: Traits, last: LastRequest
    ) -> None:
        self.scheduler, self._traits = scheduler, traits
        self.cache = KernelCache(client.shared.env, Mount(), client, self, sender=self)
        self.cache._checks_setattr = False
        operations = Operations(client, {}, self.cache)
        operations.pages._kernel_drops = traits.drops_before_direct_writes
        self.connection = Connection(operations, scheduler, last, shows_pids=traits.shows_pids)
        self._inodes: dict[bytes, Inode] = {}
        self.notices = Counter[type]()

    async def open(self, name: bytes, flags: int) -> File:
        """Open a file in the root directory. Raises FUSEError."""
        if name not in self._inodes or self.scheduler.chance.random() < 0.5:
            await self.look_up(name)
        inode = self._inodes[name]
        await inode.revalidate()
        opened = await self.connection.open(inode.number, flags)
        if not opened.keep_cache:
            await inode.pages.drop()
        return File(inode, flags, opened)

    async def create(self, name: bytes, flags: int) -> File:
        opened, told = await self.connection.create(name, flags)
        await self.scheduler.stall(self._traits.stall_after_answer_s)
        self._inodes[name] = Inode(told, self.connection, self.scheduler, self._traits)
        return File(self._inodes[name], flags, opened)

    async def look_up(self, name: bytes) -> None:
        version = self._inodes[name].version if name in self._inodes else 0
        told = await self.connection.lookup(name)
        if name not in self._inodes:
            self._inodes[name] = Inode(told, self.connection, self.scheduler, self._traits)
        await self._inodes[name].take(told, version)

    async def keep_house(self) -> None:
        """Evict pages and write dirty ones back, at random. It rests while no requests are sent."""
        chance, pause_s, requests = self.scheduler.chance, self._traits.housekeeping_s, 0
        while pause_s < math.inf:
            await self.scheduler.clock.sleep(chance.uniform(0, 2 * pause_s))
            before, requests = requests, self.connection.counts.total()
            if requests == before:
                pause_s *= 2
                continue
            pause_s = self._traits.housekeeping_s
            for inode in self._inodes.values():
                inode.pages.evict_one()
                if inode.mapped_for_writing and chance.random() < 0.3:
                    self.scheduler.spawn(inode.pages.write_dirty)

    def _known(self, number: int) -> Inode | None:
        return next((inode for inode in self._inodes.values() if inode.number == number), None)

    # -- `fuse.coherence.invalidation.Kernel`

    def invalidate_inode(self, inode: int, attr_only: bool) -> None:
        assert attr_only, "dropping pages may block"
        if (known := self._known(inode)) is None:
            raise FileNotFoundError
        known.invalidate_attributes()

    def invalidate_entry(self, inode_p: int, name: bytes) -> None:
        """It caches no names."""

    expire_entry = invalidate_entry

    # -- `fuse.coherence.notices.Sender`, like `fuse.coherence.threads`

    def start(self, notice: Notice, on_end: Callable[[End], None]) -> Callable[[], bool]:
        async def send() -> None:
            end = End.OUT_OF_REACH
            try:
                await self.scheduler.step(DELICATE)
                needs_reach = isinstance(notice, Barrier | LowerSize | WriteBack)
                inode = self._known(notice.inode)
                if inode and (self._traits.is_within_reach or not needs_reach):
                    end = await self._carry_out(notice, inode)
                await self.scheduler.step()
            finally:  # a drop is shielded, and has to end with its node
                on_end(end)

        self.notices[type(notice)] += 1
        thread = self.scheduler.spawn(send)
        return lambda: thread.is_blocked

    def is_own(self, pid: int) -> bool:
        """Its notices open no files, and no scene changes rights."""
        return False

    def write_flags(self, pid: int) -> int:
        return 0

    def watch(self, pid: int) -> Callable[[], bool]:
        if (thread := self.scheduler.threads.get(pid)) is None:
            return lambda: True
        now = self.scheduler.clock.monotonic
        enough_s = thread.processor_s(now()) + APPLIED_AFTER_S
        return lambda: not thread.is_runnable or thread.processor_s(now()) >= enough_s

    async def _carry_out(self, notice: Notice, inode: Inode) -> End:
        try:
            match notice:
                case DropPages(ranges=ranges):
                    for start, stop in ranges:
                        await self._drop(inode, start, stop)
                case RaiseSize(size_bytes=size_bytes):
                    await self._raise_size(inode, size_bytes)
                case LowerSize(size_bytes=size_bytes):
                    return await self._lower_size(inode, size_bytes)
                case WriteBack():
                    await inode.pages.write_dirty()
                    async with inode.lock:
                        await inode.pages.write_backs.until_all_written()
                case Barrier():
                    async with inode.lock:
                        await self.connection.removexattr(inode.number, BARRIER_NAME)
        except FUSEError as error:
            return End.TAKEN if error.errno == errno.ENODATA else End.OUT_OF_REACH
        return End.TAKEN

    async def _drop(self, inode: Inode, start: int, stop: int) -> None:
        inode.invalidate_attributes()
        await self.scheduler.step()
        await inode.pages.drop(start // PAGE, pages_for(stop))

    async def _raise_size(self, inode: Inode, size_bytes: int) -> None:
        if size_bytes > inode.size_bytes:
            inode.grow_to(size_bytes)
        last = await inode.pages.locked((size_bytes - 1) // PAGE)
        last.lock.release()
        await self._drop(inode, size_bytes - 1, size_bytes)

    async def _lower_size(self, inode: Inode, size_bytes: int) -> End:
        for _ in range(ASKS_MAX):
            if inode.size_bytes <= size_bytes:
                return End.TAKEN
            size_bytes = await inode.ask()
        return End.IGNORED


@asynccontextmanager
async def mounted(
    cluster: SimCluster, node: str, traits: Traits, last: LastRequest
) -> AsyncIterator[Kernel]:
    """Mount the cluster on that node. At the end its kernel's threads are cancelled."""
    env, chance = cluster.world.env(node), random.Random(f"{cluster.world.seed}/{node}/kernel")
    as_mounts_do = {"sync": False, "hard": True, "kernel_caches": True, "follows_sizes": True}
    async with (
        open_client(env, cluster.client_config(), node, **as_mounts_do) as client,
        trio.open_nursery() as nursery,
    ):
        scheduler = Scheduler(env.clock, nursery, chance, traits.preempted_share)
        kernel = Kernel(client, scheduler, traits, last)
        cache = kernel.cache
        client.use_caches(cache)
        for part in (cache.names, cache.pages, cache.files, cache.sizes):
            nursery.start_soon(part.run)
        nursery.start_soon(kernel.keep_house)
        try:
            yield kernel
        finally:
            cache.mount_is_over()
            cache.files.notices.stop()
        nursery.cancel_scope.cancel()
