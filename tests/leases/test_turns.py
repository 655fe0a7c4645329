"""Several clients that make names in one directory: each does much before it changes hands."""

from pathlib import Path

import pytest
import trio

from dfs.client import Client
from dfs.messages.common import ROOT
from dfs.messages.operations import SetAttributes, Unlink
from tests.simulation.cluster import CHUNKS, SimCluster
from tests.support.scenarios import simulate
from tests.support.sim_files import exists, make, mkdir

MANY = 300  # names: more than come along unasked


def test_new_names_in_a_large_directory_need_no_commit_each(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one:
            directory = await mkdir(one, b"d")
            for number in range(MANY):
                await make(one, b"%d" % number, directory)
        async with cluster.client("b", sync=False) as two:
            await make(two, b"first")  # while inode numbers are being fetched
            await make(two, b"first", directory)
            await two.commit()
            behind = two.shared.sessions.commits
            done = behind.done
            for number in range(20):
                assert not await exists(two, b"new %d" % number, directory)
                await make(two, b"new %d" % number, directory)
            await two.perform(Unlink(directory, b"7", ROOT))
            assert behind.done == done
            assert not await exists(two, b"7", directory)
            assert await exists(two, b"8", directory)
            assert len((await two.read_directory(directory, 0, 400)).entries) == MANY + 22

    simulate(tmp_path, scenario)


def test_names_of_a_directory_that_is_ours_are_learnt_though_none_was_known(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one:
            directory = await mkdir(one, b"d")
            await make(one, b"old", directory)
        async with cluster.client("b", sync=False) as two:
            await two.set_attributes(SetAttributes(directory, ROOT, mode=0o700))
            behind = two.shared.sessions.commits
            done = behind.done
            assert behind.uncommitted
            assert await exists(two, b"old", directory)
            assert not await exists(two, b"new", directory)
            assert behind.done == done

    simulate(tmp_path, scenario)


@pytest.mark.three_masters
def test_two_who_create_in_one_directory_take_turns(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        clock = cluster.world.clock

        async def work(client: Client, directory: int) -> None:
            for number in range(MANY):
                name = b"%s %d" % (str(client.session).encode(), number)
                assert not await exists(client, name, directory)
                await make(client, name, directory)
                await clock.sleep(0.001)

        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            directory = await mkdir(one, b"d")
            async with trio.open_nursery() as nursery:
                nursery.start_soon(work, one, directory)
                nursery.start_soon(work, two, directory)
            assert one.shared.meter.recalls + two.shared.meter.recalls < MANY / 4
            for client in (one, two):
                found = await client.read_directory(directory, 0, 3 * MANY)
                assert len(found.entries) == 2 * MANY + 2

    simulate(tmp_path, scenario)


@pytest.mark.three_masters
def test_who_appends_is_hardly_held_up_by_those_who_look(tmp_path: Path) -> None:
    """Who lists a directory asks for the attributes of the file each time."""
    appended, seconds = 0, 2

    async def scenario(cluster: SimCluster) -> None:
        clock = cluster.world.clock
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            await cluster.until_registered(one, 3)
            inode = await make(one, b"log")
            end = clock.monotonic() + seconds

            async def append() -> None:
                nonlocal appended
                while clock.monotonic() < end:
                    file = await one.open_file(inode, ROOT, write=True)
                    await file.append(b"line\n")
                    await file.close()
                    appended += 1
                    await clock.sleep(0.001)

            async with trio.open_nursery() as nursery:
                nursery.start_soon(append)
                while clock.monotonic() < end:
                    sure = appended
                    assert (await two.attributes(inode)).size_bytes >= sure * len(b"line\n")
                    await clock.sleep(0.001)

    simulate(tmp_path, scenario, knobs=CHUNKS)
    assert appended > 400 * seconds
