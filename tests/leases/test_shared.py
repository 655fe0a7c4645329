"""Clients answer from leased rows, and never with old ones: on a simulated cluster."""

import random
from pathlib import Path

import pytest
import trio

from dfs.client import Client, open_client
from dfs.errors import Failure
from dfs.messages.common import ROOT, Attributes
from dfs.messages.operations import (
    MakeDirectory,
    Rename,
    SetAttributes,
    Unlink,
)
from dfs.runtime import Env
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import Knobs, SimCluster
from tests.support.scenarios import read_file, simulate, write_file
from tests.support.sim_files import exists, make


def misses(client: Client) -> int:
    return client.shared.meter.row_misses


def test_what_was_asked_for_once_is_answered_without_asking(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one, cluster.client("b", sync=False) as two:
            for number in range(20):
                await make(one, b"%d" % number)
            await two.read_directory(two.root_inode, 0, 100)
            before = misses(two)
            for number in range(20):
                found = await two.lookup(two.root_inode, b"%d" % number)
                assert await two.attributes(found.inode) == found
            assert not await exists(two, b"never made")
            assert misses(two) == before

    simulate(tmp_path, scenario)


def test_every_change_is_seen_at_once(tmp_path: Path) -> None:
    """After each change by one client the other is asked, which knew all of it before."""

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one, cluster.client("b", sync=False) as two:
            root = one.root_inode
            for round in range(10):
                name, other = b"n%d" % round, b"m%d" % round
                assert not await exists(two, name)
                inode = await make(one, name)
                assert (await two.lookup(root, name)).inode == inode
                await one.set_attributes(SetAttributes(inode, ROOT, mode=0o600))
                assert (await two.attributes(inode)).mode & 0o777 == 0o600
                await one.perform(Rename(root, name, root, other, 0, ROOT))
                assert not await exists(two, name)
                assert (await two.lookup(root, other)).inode == inode
                await one.perform(Unlink(root, other, ROOT))
                assert not await exists(two, other)
            assert [e.name for e in (await two.read_directory(root, 0, 9)).entries] == [b".", b".."]

    simulate(tmp_path, scenario)


@pytest.mark.parametrize("small", [False, True])
def test_written_and_closed_data_is_read_elsewhere_through_an_open_file(
    tmp_path: Path, small: bool
) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one, cluster.client("b", sync=False) as two:
            await cluster.until_registered(one, 3)
            await write_file(one, b"f", b"old")
            inode = (await two.lookup(two.root_inode, b"f")).inode
            file = await two.open_file(inode, ROOT, write=False)
            assert bytes(await file.read(0, 100)) == b"old"
            await write_file(one, b"f", b"newer")
            assert bytes(await file.read(0, 100)) == b"newer"
            await file.close()

    simulate(tmp_path, scenario, knobs=Knobs(small_files=small))


def test_a_file_opened_under_a_lease_outlives_its_name(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one, cluster.client("b", sync=False) as two:
            await cluster.until_registered(one, 3)
            await write_file(one, b"f", b"data")
            await read_file(two, b"f")
            inode = (await two.lookup(two.root_inode, b"f")).inode
            before = misses(two)
            file = await two.open_file(inode, ROOT, write=False)
            assert misses(two) == before
            await one.perform(Unlink(one.root_inode, b"f", ROOT))
            await cluster.world.clock.sleep(10)
            assert bytes(await file.read(0, 100)) == b"data"
            await file.close()
            await cluster.world.clock.sleep(10)
            with pytest.raises(Failure):
                await two.attributes(inode)

    simulate(tmp_path, scenario)


def test_a_client_that_died_is_waited_for_until_its_leases_are_over(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("is silent|session not closed")

    async def scenario(cluster: SimCluster) -> None:
        clock = cluster.world.clock

        async def stay(
            env: Env, task_status: trio.TaskStatus[str] = trio.TASK_STATUS_IGNORED
        ) -> None:
            async with open_client(env, cluster.client_config(), "b") as two:
                assert not await exists(two, b"other")
                task_status.started("")
                await trio.sleep_forever()

        async with cluster.client("a", sync=False) as one:
            await cluster.world.start("b", stay)
            cluster.world.crash("b")
            began = clock.monotonic()
            await make(one, b"other")
            assert 3 < clock.monotonic() - began < 7
            began = clock.monotonic()
            await make(one, b"another")
            assert clock.monotonic() - began < 1

    simulate(tmp_path, scenario)


@pytest.mark.three_masters
def test_leases_outlive_the_leader(tmp_path: Path, expected_logs: ExpectedLogs) -> None:
    """They are told to the next one, which has them given back before it changes anything."""
    expected_logs("chunkserver-")

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one, cluster.client("b", sync=False) as two:
            await make(one, b"x")
            assert await exists(two, b"x")
            assert not await exists(two, b"y")
            before, clock = misses(two), cluster.world.clock
            cluster.world.crash(cluster.leader())
            assert await exists(two, b"x")
            began = clock.monotonic()
            await make(one, b"y")
            assert clock.monotonic() - began < 3  # C6
            assert misses(two) == before
            assert await exists(two, b"y")
            assert await exists(two, b"x")

    simulate(tmp_path, scenario)


def test_a_client_that_was_cut_off_believes_nothing_that_it_knew(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("is silent|session|peer was silent")

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one, cluster.client("b", sync=False) as two:
            assert not await exists(two, b"x")
            for master in cluster.masters:
                cluster.world.partition("b", f"master-{master}")
            await make(one, b"x")
            cluster.world.heal()
            assert await exists(two, b"x")

    simulate(tmp_path, scenario, masters=1)


@pytest.mark.seeds(0)
def test_a_storm_of_changes_from_three_clients_agrees_with_one_order(
    tmp_path: Path, seed: int
) -> None:
    """Each name's owner counts upwards in its mode; nobody ever sees it go back."""

    async def scenario(cluster: SimCluster) -> None:
        seen: dict[bytes, int] = {}
        names = [b"%d" % n for n in range(4)]

        async def change(client: Client, name: bytes) -> None:
            inode = await make(client, name, mode=0)
            seen[name] = 0
            for count in range(1, 100):
                await client.set_attributes(SetAttributes(inode, ROOT, mode=count))
                seen[name] = max(seen[name], count)

        async def look(client: Client, number: int) -> None:
            random_ = random.Random(number)
            while min(seen.get(name, 0) for name in names) < 99:
                name = random_.choice(names)
                least = seen.get(name, -1)
                if await exists(client, name):
                    found = (await client.lookup(client.root_inode, name)).mode & 0o777
                    assert found >= least, (name, found, least)
                    seen[name] = max(seen.get(name, 0), found)
                else:
                    assert least < 0
                await cluster.world.clock.sleep(0.0005)

        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
            cluster.client("c", sync=False) as three,
            trio.open_nursery() as nursery,
        ):
            for client, name in zip((one, two, three, one), names, strict=True):
                nursery.start_soon(change, client, name)
            for number, client in enumerate((one, two, three)):
                nursery.start_soon(look, client, number)

    simulate(tmp_path, scenario, seed)


def test_a_directory_that_one_reads_and_another_changes(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one, cluster.client("b", sync=False) as two:
            made = await one.perform(MakeDirectory(one.root_inode, b"d", 0o755, ROOT))
            assert isinstance(made, Attributes)
            for number in range(20):
                await make(one, b"%02d" % number, made.inode)
                page = await two.read_directory(made.inode, 0, 100)
                assert len(page.entries) == number + 3

    simulate(tmp_path, scenario)


def test_the_next_page_of_a_directory_is_fetched_while_the_last_one_is_looked_at(
    tmp_path: Path,
) -> None:
    async def scenario(cluster: SimCluster) -> None:
        clock, count, limit = cluster.world.clock, 300, 50
        async with cluster.client("a", sync=False) as one:
            await clock.sleep(1)  # inode numbers are being fetched
            for number in range(count):
                await make(one, b"%03d" % number)
            await one.commit()
        async with cluster.client("b", sync=False) as two:
            found, after, waited = list[bytes](), 0, list[bool]()
            while after < 2 + count:
                began = clock.monotonic()
                page = await two.read_directory(two.root_inode, after, limit)
                waited.append(clock.monotonic() - began > 0.0001)
                found += [entry.name for entry in page.entries]
                after = page.entries[-1].cookie
                await clock.sleep(0.1)
                if page.complete:
                    break
            assert found == [b".", b"..", *(b"%03d" % number for number in range(count))]
            assert waited == [True, *[False] * (len(waited) - 1)]

    simulate(tmp_path, scenario)


@pytest.mark.long(
    covered_by="test_the_next_page_of_a_directory_is_fetched_while_the_last_one_is_looked_at"
)
@pytest.mark.three_masters
def test_a_long_directory_that_others_change_is_listed_in_pages_of_any_size(tmp_path: Path) -> None:
    """A program with a large buffer has the kernel ask for more than a leader tells at a time."""

    async def scenario(cluster: SimCluster) -> None:
        clock, count = cluster.world.clock, 2300
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
            cluster.client("c", sync=False) as three,
            trio.open_nursery() as nursery,
        ):
            await clock.sleep(1)  # inode numbers are being fetched
            for number in range(count):
                await make(one, b"%04d" % number)

            async def change(client: Client, name: bytes) -> None:
                while True:
                    await make(client, name)
                    await client.perform(Unlink(client.root_inode, name, ROOT))

            nursery.start_soon(change, one, b"x")
            nursery.start_soon(change, two, b"y")
            found, after, complete = set[bytes](), 0, False
            while not complete:
                page = await three.read_directory(three.root_inode, after, 2048 if after else 100)
                found |= {entry.name for entry in page.entries}
                after, complete = page.entries[-1].cookie, page.complete
            assert found >= {b"%04d" % number for number in range(count)}
            nursery.cancel_scope.cancel()

    simulate(tmp_path, scenario)


def test_unchanged_tells_whether_somebody_else_wrote(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one, cluster.client("b", sync=False) as two:
            await cluster.until_registered(one, 3)
            inode = await write_file(one, b"f", b"mine")
            again = await one.open_file(inode, ROOT, write=False)
            assert again.unchanged  # nothing but our own commit has happened
            await again.close()
            theirs = await two.open_file(inode, ROOT, write=True)
            assert not theirs.unchanged
            await theirs.write(0, b"your")
            await theirs.close()
            again = await one.open_file(inode, ROOT, write=False)
            assert not again.unchanged
            assert bytes(await again.read(0, 10)) == b"your"
            await again.close()

    simulate(tmp_path, scenario)
