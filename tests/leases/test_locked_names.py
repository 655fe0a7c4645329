"""Clients that change one directory do not wait for each other's kernels, which have it locked."""

import errno
import stat
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from pathlib import Path

import pytest
import trio

from dfs.config import Mount
from dfs.errors import Failure
from dfs.messages.common import ROOT
from dfs.messages.operations import (
    MakeDirectory,
    Operation,
    RemoveDirectory,
    Rename,
    Unlink,
)
from fuse.coherence import syscall_restarts
from fuse.coherence.kernel_cache import MARGIN_S
from tests.leases.locking_kernel import LockingKernel
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import simulate
from tests.support.sim_files import make, mkdir

NAMES = tuple(b"%d" % number for number in range(6))
Change = Callable[[int, int, int], Operation]  # two directories, and whose it is
STALL_S = 0.5  # the kernel believes names for two seconds
ROUNDS = 6
COMMIT_S = 0.015  # in the simulated cluster, about
REFUSALS = {errno.ENOENT, errno.EEXIST, errno.ENOTEMPTY}


@asynccontextmanager
async def mounted(cluster: SimCluster, mounts: int) -> AsyncIterator[list[LockingKernel]]:
    """So many mounts, each with a kernel of its own."""
    async with trio.open_nursery() as nursery:
        async with AsyncExitStack() as stack:
            kernels = []
            for name in ("a", "b", "c")[:mounts]:
                client = await stack.enter_async_context(cluster.client(name, sync=False))
                await cluster.until_registered(client, 3)
                kernels.append(LockingKernel(client))
                nursery.start_soon(kernels[-1].kernel_cache.names.run)
            yield kernels
        nursery.cancel_scope.cancel()


async def all_see(kernels: list[LockingKernel], directory: int) -> list[list[int]]:
    """What each kernel finds under all names."""
    return [[await kernel.find(1 << 30, directory, name) for name in NAMES] for kernel in kernels]


def same(directory: int, other: int, number: int) -> Operation:
    return Unlink(directory, NAMES[0], ROOT)


def different(directory: int, other: int, number: int) -> Operation:
    return Unlink(directory, NAMES[number], ROOT)


def replace(directory: int, other: int, number: int) -> Operation:
    return Rename(directory, NAMES[number], directory, NAMES[5], 0, ROOT)


def move(directory: int, other: int, number: int) -> Operation:
    return Rename(directory, NAMES[0], other, NAMES[number], 0, ROOT)


def there_and_back(directory: int, other: int, number: int) -> Operation:
    first, second = (directory, other) if number % 2 else (other, directory)
    return Rename(first, NAMES[number], second, b"to", 0, ROOT)


def create(directory: int, other: int, number: int) -> Operation:
    return MakeDirectory(directory, b"new", 0o755, ROOT)


def remove_directory(directory: int, other: int, number: int) -> Operation:
    return RemoveDirectory(directory, b"empty", ROOT)


def mixed(directory: int, other: int, number: int) -> Operation:
    return (same, create, move, replace)[number % 4](directory, other, number)


WINNERS: dict[Change, int] = {same: 1, move: 1, create: 1, remove_directory: 1}


@pytest.mark.long_except("create-2-1", "different-3-1")
@pytest.mark.seeds(1, 521377538, weight=2)
@pytest.mark.parametrize("mounts", [2, 3])
@pytest.mark.parametrize(
    "change",
    [same, different, replace, move, there_and_back, create, remove_directory, mixed],
    ids=lambda change: str(change.__name__),
)
def test_changes_at_one_moment(tmp_path: Path, change: Change, mounts: int, seed: int) -> None:
    async def one_round(cluster: SimCluster, kernels: list[LockingKernel], name: bytes) -> None:
        client = kernels[0].client
        parent = await mkdir(client, name)
        directory, other = [await mkdir(client, each, parent) for each in (b"d", b"e")]
        await mkdir(client, b"empty", directory)
        for each in NAMES:
            await make(client, each, directory)
            await make(client, each, other)
        for kernel in kernels:
            await kernel.find(1 << 30, parent, b"d")
            empty = await kernel.find(1 << 30, directory, b"empty")
            await all_see([kernel], empty)  # that there is nothing, it believes as well
        await all_see(kernels, directory)
        await all_see(kernels, other)
        done: list[int] = []

        async def program(number: int) -> None:
            began = cluster.world.clock.monotonic()
            operation = change(directory, other, number)
            try:
                await kernels[number].change((1 << 30) + 1 + number, operation)
                done.append(number)
            except Failure as failure:
                if failure.errno not in REFUSALS:
                    raise
            assert cluster.world.clock.monotonic() - began < STALL_S, operation
            if change is same:  # what a call has returned holds for every later one, everywhere
                assert not any(found[0] for found in await all_see(kernels, directory))

        async with trio.open_nursery() as nursery:
            for number in range(len(kernels)):
                nursery.start_soon(program, number)
        winners = WINNERS.get(change)
        assert winners is None or len(done) == winners
        for where in (directory, other):
            first, *rest = await all_see(kernels, where)
            assert all(found == first for found in rest)

    async def scenario(cluster: SimCluster) -> None:
        async with mounted(cluster, mounts) as kernels:
            for number in range(ROUNDS):
                await one_round(cluster, kernels, b"%d" % number)

    simulate(tmp_path, scenario, seed)


async def remove_tree(kernel: LockingKernel, thread: int, parent: int, name: bytes) -> None:
    """rm -rf, which does not mind what is gone."""
    directory = await kernel.find(thread, parent, name)
    with suppress_gone():
        for each, attributes in await kernel.list(directory):
            if stat.S_ISDIR(attributes.mode):
                await remove_tree(kernel, thread, directory, each)
            else:
                with suppress_gone():
                    await kernel.change(thread, Unlink(directory, each, ROOT))
    with suppress_gone():
        await kernel.change(thread, RemoveDirectory(parent, name, ROOT))


@contextmanager
def suppress_gone() -> Iterator[None]:
    try:
        yield
    except Failure as failure:
        if failure.errno != errno.ENOENT:
            raise


@pytest.mark.three_masters
@pytest.mark.parametrize("mounts", [2, 3])
@pytest.mark.usefixtures("even_links")
def test_a_tree_that_several_remove_at_once(tmp_path: Path, mounts: int) -> None:
    """Each of its directories changes hands once or twice, for a commit each time."""
    directories = 20

    async def scenario(cluster: SimCluster) -> None:
        async with mounted(cluster, mounts) as kernels:
            client, root = kernels[0].client, kernels[0].client.root_inode
            tree = await mkdir(client, b"tree")
            for number in range(directories):
                directory = await mkdir(client, b"%d" % number, tree)
                for name in NAMES:
                    await make(client, name, directory)
            began = cluster.world.clock.monotonic()
            async with trio.open_nursery() as nursery:
                for number, kernel in enumerate(kernels):
                    nursery.start_soon(remove_tree, kernel, (1 << 30) + number, root, b"tree")
            assert cluster.world.clock.monotonic() - began < directories * COMMIT_S * 2
            assert not any([await kernel.find(1 << 30, root, b"tree") for kernel in kernels])

    simulate(tmp_path, scenario)


def test_calls_that_the_kernel_cannot_restart_stall_only_until_the_names_expire(
    tmp_path: Path, monkeypatch
) -> None:
    """Such as those of an NFS server's threads."""
    monkeypatch.setattr(syscall_restarts, "is_of_kernel", lambda thread: True)

    async def scenario(cluster: SimCluster) -> None:
        clock = cluster.world.clock
        async with mounted(cluster, 3) as kernels:
            directory = await mkdir(kernels[0].client, b"d")
            for name in NAMES:
                await make(kernels[0].client, name, directory)
            await all_see(kernels, directory)
            began = clock.monotonic()
            async with trio.open_nursery() as nursery:
                for number, kernel in enumerate(kernels):
                    nursery.start_soon(kernel.change, 2, different(directory, 0, number))
            expiry_s = Mount().kernel_trust_names_s + MARGIN_S
            assert STALL_S < clock.monotonic() - began < expiry_s + STALL_S
            assert not any(kernel.begun_again for kernel in kernels)
            for seen in await all_see(kernels, directory):
                assert [bool(inode) for inode in seen] == [False] * 3 + [True] * 3

    simulate(tmp_path, scenario)
