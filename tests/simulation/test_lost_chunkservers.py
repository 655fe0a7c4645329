"""One of three chunkservers is lost, each time in another way: nobody waits for long (C6).

A lost server need not look dead. It may take requests and never answer them, as one does whose disk
hangs, while its heartbeats go on.
"""

from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

import pytest
import trio

from dfs.client import Client, OpenFile
from dfs.messages.chunks import FenceSession
from dfs.messages.common import ROOT
from dfs.messages.operations import Create, SetAttributes
from dfs.net.rpc.codec import Message
from dfs.net.rpc.service import Service
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import Knobs, SimCluster
from tests.simulation.mutants.directed_runs import check_fails
from tests.simulation.taps import Taps
from tests.simulation.world import World, disk
from tests.support.scenarios import content, simulate

pytestmark = pytest.mark.three_masters

STALL_MAX_S = 3.0
OLD, NEW = content(1, 300_000), content(2, 100_000)


async def read(_: Client, file: OpenFile) -> bytes:
    return bytes(await file.read(0, len(OLD)))


async def append(_: Client, file: OpenFile) -> bytes:
    await file.append(NEW)
    return OLD + NEW


async def overwrite(_: Client, file: OpenFile) -> bytes:
    await file.write(1000, NEW)
    return OLD[:1000] + NEW + OLD[1000 + len(NEW) :]


async def overwrite_and_sync(client: Client, file: OpenFile) -> bytes:
    expected = await overwrite(client, file)
    await file.sync()
    return expected


async def truncate_and_append(client: Client, file: OpenFile) -> bytes:
    await client.set_attributes(SetAttributes(file.inode, ROOT, size_bytes=1000))
    await file.append(NEW)
    return OLD[:1000] + NEW


async def write_new_file(client: Client, file: OpenFile) -> bytes:
    await client.set_attributes(SetAttributes(file.inode, ROOT, size_bytes=0))
    return await append(client, file) and NEW


Act = Callable[[Client, OpenFile], Awaitable[bytes]]  # returns what the file holds then
ACTS: dict[str, Act] = {
    "read": read,
    "append": append,
    "overwrite": overwrite,
    "sync": overwrite_and_sync,
    "truncate": truncate_and_append,
    "new": write_new_file,
    "clone": overwrite,  # which copies the chunk that it shares
    "clone-sync": overwrite_and_sync,
}


async def make(client: Client, name: str) -> OpenFile:
    """Make a file that holds `OLD`, durably; a clone of another one where the name says so."""

    async def create(name: str) -> OpenFile:
        operation = Create(client.root_inode, name.encode(), 0o644, True, ROOT)
        return await client.create_file(operation)

    file = source = await create(name)
    if name.startswith("clone"):
        source = await create(f"{name}-source")
    await source.write(0, OLD)
    await source.sync()
    if source is not file:
        assert await file.clone(source, 0, 0, len(OLD)) == len(OLD)
        await source.close()
    return file


def ignore_requests(world: World, lost: str, taps: Taps) -> None:
    """It takes all requests and answers none but that to fence a session."""

    def dispatch(
        original: Callable[..., None],
        service: Service,
        number: int,
        message: Message,
        payload: memoryview,
        buffer: bytearray | None,
    ) -> None:
        if service._name != lost or isinstance(message, FenceSession):
            original(service, number, message, payload, buffer)

    taps.around(Service, "dispatch", dispatch)


LOSSES: dict[str, Callable[[World, str, Taps], None]] = {
    "answers nothing": ignore_requests,
    "event loop hangs": lambda world, lost, _: world.hang(lost),
    "disks hang": lambda world, lost, _: world.disk(lost).hang("/disk"),
    "one disk hangs": lambda world, lost, _: world.disk(lost).hang("/disk-a"),
    "stopped": lambda world, lost, _: world.pause(lost),
    "link drops all": lambda world, lost, _: world.isolate(lost),
    "link drops answers": lambda world, lost, _: world.silence(lost),
}


@pytest.mark.long_except("one disk hangs")
@pytest.mark.parametrize("loss", LOSSES)
def test_nobody_waits_for_long_when_a_chunkserver_is_lost(
    tmp_path: Path, loss: str, expected_logs: ExpectedLogs
) -> None:
    expected_logs("")
    with Taps() as taps:
        simulate(
            tmp_path, lambda cluster: scenario(cluster, loss, taps), knobs=Knobs(read_cache_bytes=0)
        )


async def scenario(cluster: SimCluster, loss: str, taps: Taps) -> None:
    """All acts at a time, each by a client of its own. The lost server is one act's primary."""
    clock, took_s = cluster.world.clock, dict[str, float]()
    inodes = dict[str, int]()

    async def work(name: str, act: Act, ready: trio.Event, begin: trio.Event) -> None:
        async with cluster.client(name, sync=False, hard=True) as client:
            file = await make(client, name)
            inodes[name] = file.inode
            ready.set()
            await begin.wait()
            began = clock.monotonic()
            expected = await act(client, file)
            await file.flush()
            took_s[name] = clock.monotonic() - began
            assert bytes(await file.read(0, 2 * len(OLD))) == expected
            await file.close()

    async with cluster.client("observer") as observer:
        await cluster.until_registered(observer, 3)
        begin = trio.Event()
        async with trio.open_nursery() as nursery:
            for name, act in ACTS.items():
                ready = trio.Event()
                nursery.start_soon(work, name, act, ready, begin)
                await ready.wait()
            (chunk,) = (await observer.chunk_map(inodes["overwrite"], 0, 1)).chunks
            LOSSES[loss](cluster.world, f"chunkserver-{chunk.replicas[0].server}", taps)
            begin.set()
        slow = {name: round(s, 2) for name, s in took_s.items() if s > STALL_MAX_S}
        assert not slow, slow


def test_a_sync_waits_only_once_for_a_primary_whose_disk_hangs(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """The server itself answers, and has all replicas in memory."""
    expected_logs("")

    async def scenario(cluster: SimCluster) -> None:
        world = cluster.world
        async with cluster.client() as client:
            await cluster.until_registered(client, 3)
            file = await make(client, "file")
            (chunk,) = (await client.chunk_map(file.inode, 0, 1)).chunks
            world.disk(f"chunkserver-{chunk.replicas[0].server}").hang("/disk")
            began = world.clock.monotonic()
            await overwrite_and_sync(client, file)
            assert world.clock.monotonic() - began < STALL_MAX_S
            await file.close()

    simulate(tmp_path, scenario)


def test_a_chunk_is_soon_settled_though_a_change_of_it_waits_for_the_lost_server(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """A truncate and the write after it both have the replicas cut. The first fails, then the other
    one, which had held up the settling while it waited for a new connection."""
    expected_logs("")

    async def scenario(cluster: SimCluster) -> None:
        world = cluster.world
        async with cluster.client(sync=False) as client:
            await cluster.until_registered(client, 3)
            file = await make(client, "file")
            (chunk,) = (await client.chunk_map(file.inode, 0, 1)).chunks
            world.pause(f"chunkserver-{chunk.replicas[-1].server}")
            began = world.clock.monotonic()
            await truncate_and_append(client, file)
            await file.flush()
            assert world.clock.monotonic() - began < STALL_MAX_S
            await file.close()

    simulate(tmp_path, scenario)


def test_a_copy_waits_only_once_for_a_server_whose_disk_hangs(
    tmp_path: Path, expected_logs: ExpectedLogs, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The shared data is read from it in vain, and then it seems able to take the copy."""
    expected_logs("")
    monkeypatch.setattr(disk, "_NOT_CACHED_PROBABILITY", 1.0)

    async def scenario(cluster: SimCluster) -> None:
        world = cluster.world
        async with cluster.client() as client:
            await cluster.until_registered(client, 3)
            file = await make(client, "clone")
            (chunk,) = (await client.chunk_map(file.inode, 0, 1)).chunks
            first = client.shared.servers.order(chunk.replicas, file.inode + chunk.index)[0]
            world.disk(f"chunkserver-{first.server}").hang("/disk")
            began = world.clock.monotonic()
            await overwrite(client, file)
            await file.flush()
            assert world.clock.monotonic() - began < STALL_MAX_S
            await file.close()

    simulate(tmp_path, scenario, knobs=Knobs(read_cache_bytes=0))


@pytest.mark.long
def test_a_mutant_is_found(tmp_path: Path, expected_logs: ExpectedLogs) -> None:
    test = test_nobody_waits_for_long_when_a_chunkserver_is_lost
    check_fails(
        "wait_for_the_dead", partial(test, tmp_path, "link drops all", expected_logs), expected_logs
    )
