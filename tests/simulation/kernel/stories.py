"""Runs a directed test on mounts with simulated kernels, which share one file."""

import os
from contextlib import AsyncExitStack
from dataclasses import replace

import trio

from fuse.coherence.ranges import PAGE
from tests.simulation.kernel.connection import LastRequest
from tests.simulation.kernel.inodes import Traits
from tests.simulation.kernel.kernel import mounted
from tests.simulation.taps import Taps
from tests.support.scenarios import content, simulate, write_file

NAME, DATA = b"file", content(1, 8 * PAGE - 100)
NO_EVICTIONS = float("inf")
CALM = Traits(preempted_share=0, housekeeping_s=NO_EVICTIONS)


def play(directory, story, *traits):
    """Run the story in a thread of the first kernel. It gets a kernel for each of the traits."""

    async def scenario(cluster):
        async with cluster.client() as client:
            await write_file(client, NAME, DATA, sync=True)
        async with AsyncExitStack() as mounts:
            kernels = [
                await mounts.enter_async_context(mounted(cluster, f"mount-{number}", one, last))
                for number, one in enumerate(traits)
            ]
            await in_thread(kernels[0], lambda: story(*kernels))

    with Taps() as taps:
        last = LastRequest(taps)
        simulate(directory, scenario)


async def in_thread(kernel, work):
    done = trio.Event()

    async def run():
        await work()
        done.set()

    kernel.scheduler.spawn(run)
    await done.wait()


def size_after_a_stalled_call(directory, call, **traits):
    """The kernel's, when another mount has written up to `PAGE * 9 + 4` during that stall."""
    sizes = []

    async def story(kernel, other):
        name = b"new" if call == "create" else NAME

        async def extend():
            await other.scheduler.clock.sleep(0.5)
            if call == "close, link":
                await in_thread(kernel, lambda: kernel.open(name, os.O_RDONLY))
            await (await other.open(name, os.O_WRONLY)).pwrite(9 * PAGE, b"more")

        async with trio.open_nursery() as nursery:
            nursery.start_soon(in_thread, other, extend)
            file = await (kernel.create if call == "create" else kernel.open)(name, os.O_RDWR)
            if call == "write, link":
                await file.pwrite(0, b"x")
            elif call == "close, link":
                await file.close()
                await kernel.scheduler.clock.sleep(0.1)
            if call == "truncate":
                await file.truncate(PAGE)
            elif call.endswith("link"):
                await file._inode.link(b"link")
        sizes.append(file._inode.size_bytes)
        assert await (await kernel.open(name, os.O_RDONLY)).pread(9 * PAGE, 9) == b"more"

    play(directory, story, replace(CALM, **traits), CALM)
    return sizes[0]
