"""Two programs of one client, or of two, at the same moment on one file."""

from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
import trio

from dfs.client import Client, OpenFile
from dfs.errors import Failure
from dfs.messages.common import ROOT
from dfs.messages.operations import Create, SetAttributes
from tests.simulation.cluster import Knobs, SimCluster
from tests.support.scenarios import read_file, simulate, write_file
from tests.support.sim_files import make

Race = Callable[[SimCluster, Client, Client, int], Awaitable[None]]
LARGE = 50_000  # bytes, in chunks
ROUNDS = 30  # each with the second program a tenth of a millisecond later


async def beside(
    cluster: SimCluster, number: int, first: Callable[[], object], second: Callable[[], object]
) -> None:
    """Both at the same time, the second one so much later."""

    async def later() -> None:
        await cluster.world.clock.sleep(number * 1e-4)
        await second()  # type: ignore[misc]

    async with trio.open_nursery() as nursery:
        nursery.start_soon(first)  # type: ignore[arg-type]
        nursery.start_soon(later)


async def opened(client: Client, inode: int) -> OpenFile:
    return await client.open_file(inode, ROOT, write=True)


async def new_file(client: Client, number: int, data: bytes) -> int:
    name = b"f%d" % number
    await write_file(client, name, data)
    return (await client.lookup(client.root_inode, name)).inode


async def read_and_append(cluster: SimCluster, one: Client, two: Client, number: int) -> None:
    """tail -f and a logger here, a logger there: no line is written over."""
    inode = await new_file(one, number, b"old,")
    reader, writer, other = await opened(one, inode), await opened(one, inode), None
    other = await opened(two, inode)
    await other.append(b"theirs,")
    await cluster.world.clock.sleep(0.02)
    await beside(cluster, number, lambda: writer.append(b"ours"), lambda: reader.read(0, 100))
    await writer.sync()
    assert bytes(await other.read(0, 100)) == b"old,theirs,ours"
    for file in (reader, writer, other):
        await file.close()


async def cut_and_append(cluster: SimCluster, one: Client, two: Client, number: int) -> None:
    """`: > log` while a program appends: the line stands at the start, or is gone."""
    inode = await new_file(one, number, b"o" * LARGE)
    log = await opened(one, inode)
    await log.append(b"x" * 10)
    cut = SetAttributes(inode, ROOT, size_bytes=0, through_handle=True)
    await beside(cluster, number, lambda: one.set_attributes(cut), lambda: log.append(b"line"))
    assert bytes(await log.read(0, 2 * LARGE)) in (b"line", b"")
    await log.close()


async def cut_and_open(cluster: SimCluster, one: Client, two: Client, number: int) -> None:
    """truncate(2) by path: whoever opens the file meanwhile sees its new size, then or later."""
    inode, files = await new_file(one, number, b"o" * LARGE), list[OpenFile]()
    await cluster.world.clock.sleep(0.01)

    async def open_it() -> None:
        files.append(await opened(one, inode))

    cut = SetAttributes(inode, ROOT, size_bytes=10)
    await beside(cluster, number, lambda: one.set_attributes(cut), open_it)
    await files[0].append(b"line")
    assert bytes(await files[0].read(0, 2 * LARGE)) == b"o" * 10 + b"line"
    await files[0].close()


async def rewrite_and_read(cluster: SimCluster, one: Client, two: Client, number: int) -> None:
    """Written anew in place: a reader elsewhere sees no zeros, which nobody has written."""
    inode = await new_file(one, number, b"old" * (LARGE // 3))
    await one.sync_all()

    async def rewrite() -> None:
        file = await opened(one, inode)
        await one.set_attributes(SetAttributes(inode, ROOT, size_bytes=0, through_handle=True))
        await file.write(0, b"new")
        await file.close()

    async def read() -> None:
        assert b"\0" not in await read_file(two, b"f%d" % number)

    await beside(cluster, number, rewrite, read)


async def chmod_and_append(cluster: SimCluster, one: Client, two: Client, number: int) -> None:
    """The change waits, for a third program asks for rows; the file is no other one meanwhile."""
    inode, other = await new_file(one, number, b"hello"), b"x%d" % number
    await write_file(two, other, b"another file")
    changed = (await one.lookup(one.root_inode, other)).inode
    await one.set_attributes(SetAttributes(changed, ROOT, mode=0o600))
    file = await opened(one, inode)

    async def change_beside() -> None:
        change = SetAttributes(inode, ROOT, mode=0o600)
        await beside(cluster, number, lambda: one.set_attributes(change), lambda: file.append(b"!"))

    await beside(cluster, number, lambda: read_file(one, other), change_beside)
    assert bytes(await file.read(0, 100)) == b"hello!"
    await file.close()
    assert await read_file(two, b"f%d" % number) == b"hello!"


RACES = (read_and_append, cut_and_append, cut_and_open, rewrite_and_read, chmod_and_append)


@pytest.mark.three_masters
@pytest.mark.long_except(*(f"{race.__name__}-chunks" for race in RACES))
@pytest.mark.parametrize("small", [True, False], ids=["small", "chunks"])
@pytest.mark.parametrize("race", RACES, ids=lambda race: race.__name__)
def test_programs(tmp_path: Path, race: Race, small: bool) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            await cluster.until_registered(one, 3)
            for number in range(ROUNDS):
                await race(cluster, one, two, number)

    simulate(tmp_path, scenario, knobs=Knobs(small_files=small))


@pytest.mark.three_masters
def test_times_that_are_set_after_a_close_stay_though_rows_are_asked_for(tmp_path: Path) -> None:
    """cp -p, while another program looks up names in the same large directory."""

    async def scenario(cluster: SimCluster) -> None:
        clock, set_ = cluster.world.clock, dict[int, int]()
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            await cluster.until_registered(one, 3)
            for number in range(1500):
                await make(two, b"x%d" % number)
            await two.commit()

            async def look(scope: trio.CancelScope) -> None:
                with scope:
                    for number in range(1_000_000):
                        with pytest.raises(Failure):
                            await one.lookup(one.root_inode, b"absent%d" % number)
                        await clock.sleep(3e-4)

            async with trio.open_nursery() as nursery:
                scope = trio.CancelScope()
                nursery.start_soon(look, scope)
                for number in range(100):
                    name = Create(one.root_inode, b"f%d" % number, 0o644, True, ROOT)
                    file = await one.create_file(name)
                    await file.write(0, b"d" * LARGE)
                    await file.leave()
                    await file.close()
                    await clock.sleep(number % 50 * 1e-4)
                    set_[file.inode] = (number + 1) * 10**9
                    times = SetAttributes(file.inode, ROOT, mtime_ns=set_[file.inode])
                    await one.set_attributes(times)
                scope.cancel()
            await one.sync_all()
            assert {inode: (await two.attributes(inode)).mtime_ns for inode in set_} == set_

    simulate(tmp_path, scenario)
