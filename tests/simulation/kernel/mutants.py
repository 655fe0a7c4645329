"""Planted faults, each against one rule for sharing files. The checker of histories finds them.

That of a local cluster's owner needs real users: see `tests/coherence/test_local_user.py`.
"""

import os
from collections.abc import Callable
from dataclasses import dataclass

from dfs.client.chunks.locations import ChunkLocations
from dfs.client.rows.leases import Leases
from fuse.coherence.files import CachedFile, CachedFiles
from fuse.coherence.page_cache import PageCache
from fuse.coherence.pages import Pages
from fuse.coherence.sizes import Sizes
from fuse.coherence.write_calls import WriteCalls
from fuse.handlers import handles
from master.leases.queued_requests import QueuedRequests
from master.leases.queues import LeaseQueues, Place
from tests.coherence.checker import Kind
from tests.simulation.kernel.run import Plan
from tests.simulation.mutants import idle_ownership
from tests.simulation.mutants.kinds import Plant


@dataclass(frozen=True)
class Mutant:
    plant: Plant
    found_by: tuple[Kind, ...]
    fixed: dict[str, object]  # fields of its plans

    def plan(self, seed: int) -> Plan:
        return Plan.of(seed, **self.fixed)


MUTANTS: dict[str, Mutant] = {}


def mutant(scene: str, *found_by: Kind, **fixed: object) -> Callable[[Plant], Plant]:
    def register(plant: Plant) -> Plant:
        MUTANTS[plant.__name__] = Mutant(plant, found_by, {"scene": scene, "faults": (), **fixed})
        return plant

    return register


async def _nothing(*arguments):
    return None


# -- the kernel shows a page only under a lease


@mutant("table", Kind.OLD, Kind.LOST)
def fill_without_a_lease(taps):
    """A fill is answered with whatever the client reads, also amid a recall."""
    taps.replace(PageCache, "_until_allowed", _nothing)
    taps.edit(PageCache.fill, "if not fill.is_void and lease.is_held:", "if True:")


@mutant("table", Kind.OLD, Kind.LOST)
def answer_recalls_before_the_drop(taps):
    """A recall begins to drop the pages, and does not wait for that."""
    taps.edit(CachedFiles.drop, "await self._begin_drop(file).wait()", "self._begin_drop(file)")


@mutant("table", Kind.OLD, faults=("cut_off_mount",))
def keep_pages_when_cut_off(taps):
    """Pages stay when the lease runs out."""
    taps.replace(Leases, "invalidate_on_expiry", _nothing)


@mutant("log", Kind.SHORT, Kind.BACKWARDS)
def answer_growth_before_the_kernel_has_it(taps):
    """A new size is on its way to the kernel when its writer goes on."""
    awaited = "await self._raise(inode, size.size_bytes)"
    taps.edit(
        Sizes.take, awaited, "self._files.start_soon(lambda: self._raise(inode, size.size_bytes))"
    )


@mutant("resized", Kind.OLD)
def fill_without_checking_the_size(taps):
    """A fill is answered while the kernel has the size from before a truncation.

    The truncation's announcement would correct that size, and so hide the fault.
    """
    taps.edit(CachedFile.check_size, "if not (doubts := self.doubts):", "if True:")
    taps.edit(Sizes.take, "if size.truncated and", "if False and")


@mutant("table", Kind.OLD, Kind.LOST, Kind.BACKWARDS, writers=("cached",), mounts=1, turns=30)
def keep_refilled_pages(taps):
    """A page stays that was filled between the copy of a write and its request."""
    taps.edit(CachedFile.note_filled, "self.refilled.add(pages)", "pass")


@mutant("table", Kind.OLD, writers=("direct",), mounts=1)
def keep_pages_under_direct_writes(taps):
    """A direct write leaves the pages that its own mount shows."""
    taps.edit(Pages._outdated_by, "return file.pages.visible.hull(pages)", "return None")


# -- dropping pages never waits for the cluster


@mutant("table", Kind.STUCK, Kind.ERROR)
def drop_through_unanswered_fills(taps):
    """A drop waits for pages whose fills wait for the next lease."""
    taps.edit(PageCache._sweep, "for fill in self._fills", "for fill in ()")


# -- a program that has a file to itself keeps the kernel's cache


@mutant("alone", Kind.UNCACHED, mounts=1)
def drop_pages_at_each_open(taps):
    """No open trusts the pages that an earlier one has left."""
    taps.edit(CachedFiles.open, "if not is_unchanged:", "if True:")


@mutant("alone", Kind.UNCACHED, mounts=1)
def open_all_writers_directly(taps):
    """A descriptor with O_RDWR goes past the cache, although nobody shares the file."""
    taps.replace(handles, "passes_page_cache", lambda flags: flags & os.O_ACCMODE != os.O_RDONLY)


# -- one call is one change


@mutant("log", Kind.TORN)
def end_turns_between_requests(taps):
    """A recall waits only for the request in progress."""
    taps.replace(WriteCalls, "is_in_call", lambda self: self.requests > 0)


# -- every queue keeps its order, and waits for no dead member


@mutant("log", Kind.OVERTAKEN, mounts=4, preempts=False)
def serve_the_latest_request_first(taps):
    """A request goes to the front of the file's queue."""
    taps.edit(LeaseQueues.join, "insort(queue, place, key=_since)", "queue.insert(0, place)")
    taps.replace(LeaseQueues, "note_granted", lambda self, place: None)


@mutant("log", Kind.STUCK, Kind.ERROR, faults=("kill_mount",))
def wait_for_killed_mounts(taps):
    """A request keeps its place when its connection has ended."""
    taps.replace(Place, "is_abandoned", lambda self, now: False)
    left = "if place.kept_until == math.inf:"
    taps.edit(QueuedRequests.reply, left, "if not place.connection.closed.is_set():")


# -- a node holds only what it uses

# In the log, contending appends give the file back at once, so nobody is left as its owner.
mutant("table", Kind.ERROR, faults=("pause_idle_mount",))(idle_ownership.keep_idle_ownership)


@mutant("sparse", Kind.UNSETTLED)
def reuse_a_dead_writers_chunk(taps):
    """A later write takes over a chunk, with what a dead mount has left in it."""
    taps.replace(ChunkLocations, "may_have_leftovers", lambda self, location: False)


# -- sizes


@mutant("log", Kind.BACKWARDS, mounts=1, turns=30)
def count_parts_that_reads_do_not_reach(taps):
    """`stat` reports the first parts of an append, while the kernel has the old size."""
    taps.replace(CachedFile, "may_be_amid_write", lambda *arguments: False)
