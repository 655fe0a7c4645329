"""Clients change what they own by themselves, and others see it all the same."""

import errno
import itertools
import random
from pathlib import Path

import pytest
import trio

from dfs.client import Client, open_client
from dfs.errors import Code, Failure
from dfs.messages.common import ROOT, Attributes
from dfs.messages.metadata import Numbered
from dfs.messages.operations import (
    CreateSmallFile,
    MakeLink,
    MakeSymlink,
    RemoveDirectory,
    Rename,
    SetAttributes,
    SetXattr,
    Unlink,
    for_log,
)
from dfs.runtime import Env
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import names, simulate, write_file
from tests.support.sim_files import exists, make, mkdir


def test_changes_are_answered_before_they_are_committed(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        clock = cluster.world.clock
        async with cluster.client("a", sync=False) as one:
            await make(one, b"first")  # while inode numbers are being fetched
            await clock.sleep(1)
            directory = await mkdir(one, b"d")
            began = clock.monotonic()
            for number in range(100):
                await make(one, b"%d" % number, directory)
            assert clock.monotonic() - began < 0.001
            assert len((await one.read_directory(directory, 0, 200)).entries) == 102
            await one.commit()
        async with cluster.client("b", sync=False) as two:
            assert len((await two.read_directory(directory, 0, 200)).entries) == 102

    simulate(tmp_path, scenario)


def test_who_removes_many_files_waits_for_the_first(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        clock = cluster.world.clock
        async with cluster.client("a", sync=False) as one:
            for number in range(50):
                await make(one, b"%d" % number)
        async with cluster.client("b", sync=False) as two:
            root = two.root_inode
            await two.read_directory(root, 0, 100)
            await two.perform(Unlink(root, b"0", ROOT))
            began = clock.monotonic()
            for number in range(1, 50):
                await two.perform(Unlink(root, b"%d" % number, ROOT))
            assert clock.monotonic() - began < 0.001
            assert await names(two) == []

    simulate(tmp_path, scenario)


def test_who_removes_many_files_that_others_know_does_not_ask_for_each(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            here = await mkdir(one, b"here")
            files = [b"%d" % number for number in range(300)]
            for name in files:
                await make(one, name, here)
            assert len((await two.read_directory(here, 0, 400)).entries) == 302
            before = two.shared.meter.recalls
            for name in files[:-1]:
                await one.perform(Unlink(here, name, ROOT))
            assert two.shared.meter.recalls < before + 20
            assert [name for name in files if await exists(two, name, here)] == files[-1:]

    simulate(tmp_path, scenario)


def test_what_is_ours_is_not_asked_for_again(tmp_path: Path) -> None:
    """It would have to be committed first."""

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one:
            made = await make(one, b"theirs", await mkdir(one, b"elsewhere"))
        async with cluster.client("b", sync=False) as two:
            await make(two, b"first")  # while inode numbers are being fetched
            await cluster.world.clock.sleep(1)
            root, behind = two.root_inode, two.shared.sessions.commits
            await make(two, b"ours")
            added = behind.added
            await two.perform(MakeLink(made, root, b"link", ROOT))
            assert behind.done < added

    simulate(tmp_path, scenario)


def test_others_see_what_was_just_answered(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            root, clients = one.root_inode, (one, two)
            await cluster.world.clock.sleep(1)
            for round in range(16):
                here, there = clients[round % 2], clients[(round + 1 + round // 7) % 2]
                name, other = b"n%d" % round, b"m%d" % round
                assert not await exists(there, name)
                inode = await make(here, name)
                assert (await there.lookup(root, name)).inode == inode
                await there.set_attributes(SetAttributes(inode, ROOT, mode=0o600))
                assert (await here.attributes(inode)).mode & 0o777 == 0o600
                await here.perform(Rename(root, name, root, other, 0, ROOT))
                assert not await exists(there, name)
                assert (await there.lookup(root, other)).inode == inode
                await there.perform(Unlink(root, other, ROOT))
                assert not await exists(here, other)
            for client in clients:
                assert await names(client) == []

    simulate(tmp_path, scenario)


def test_a_client_that_dies_loses_the_end_of_what_it_did(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """What is left is one of the moments that its names went through (C4)."""
    expected_logs("is silent|session not closed|not everything|not all changes")

    async def scenario(cluster: SimCluster) -> None:
        made = 0

        async def work(
            env: Env, task_status: trio.TaskStatus[str] = trio.TASK_STATUS_IGNORED
        ) -> None:
            nonlocal made
            config = cluster.client_config()
            async with open_client(env, config, "a", sync=False) as one:
                task_status.started("")
                while True:
                    await make(one, b"%d" % made)
                    made += 1
                    await env.clock.sleep(0.005)

        await cluster.world.start("a", work)
        await cluster.world.clock.sleep(3.21)
        cluster.world.crash("a")
        async with cluster.client("b", sync=False) as two:
            left = sorted(int(name) for name in await names(two))
            assert left == list(range(len(left)))
            assert made - 50 < len(left) <= made + 1

    simulate(tmp_path, scenario)


def test_what_was_committed_survives_and_the_rest_is_told_when_a_session_is_lost(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("is silent|session|lost|peer was silent|not all changes")

    async def scenario(cluster: SimCluster) -> None:
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            await make(one, b"first")  # while inode numbers are being fetched
            await cluster.world.clock.sleep(1)
            await make(one, b"kept")
            await one.commit()
            for master in cluster.masters:
                cluster.world.partition("a", f"master-{master}")
            await make(one, b"x")
            inode = await make(two, b"x")  # waits until the other one's time is over
            cluster.world.heal()
            with pytest.raises(Failure) as lost:
                await one.commit()
            assert lost.value.errno == errno.EIO
            assert await exists(one, b"kept")
            assert (await one.lookup(one.root_inode, b"x")).inode == inode

    simulate(tmp_path, scenario, masters=1)


def test_who_says_it_has_changed_what_others_hold_is_ended(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("is in error|is silent|files open are lost")

    async def scenario(cluster: SimCluster) -> None:
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            directory = await mkdir(one, b"d")
            inode = await make(one, b"x", directory)
            assert await exists(two, b"x", directory)
            for wrong in (Unlink(directory, b"x", ROOT), SetAttributes(inode, ROOT, mode=0)):
                with pytest.raises(Failure) as refused:
                    await two.shared.sessions.submit_done((Numbered(0, wrong),))
                assert refused.value.code is Code.NO_SESSION
                assert (await one.lookup(directory, b"x")).mode & 0o777 == 0o644
                assert await exists(two, b"x", directory)  # in its next session

    simulate(tmp_path, scenario)


def test_the_log_of_a_refused_change_has_no_contents(tmp_path, expected_logs, caplog) -> None:
    """No erasure reaches a log file."""
    expected_logs("refused|files open are lost")

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one:
            await make(one, b"first")  # while inode numbers are being fetched
            await cluster.world.clock.sleep(1)
            inode = await make(one, b"x", await mkdir(one, b"d"))
            await one.commit()
            wrong = SetXattr(inode, b"unknown.name", b"zqxjk", 0, ROOT)
            with pytest.raises(Failure):
                await one.shared.sessions.submit_done((Numbered(0, wrong),))

    simulate(tmp_path, scenario)
    assert "refused: SetXattr(" in caplog.text
    assert "unknown.name" in caplog.text
    small = CreateSmallFile(1, b"name", 0o644, b"zqxjk", 0, ROOT)
    assert "zqxjk" not in caplog.text + for_log(small)


@pytest.mark.three_masters
def test_changes_go_on_over_a_failover(tmp_path: Path, expected_logs: ExpectedLogs) -> None:
    expected_logs("chunkserver-")

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one, cluster.client("b", sync=False) as two:
            await cluster.world.clock.sleep(1)
            directory = await mkdir(one, b"d")
            for number in range(300):
                await make(one, b"%03d" % number, directory)
                if number == 100:
                    cluster.world.crash(cluster.leader())
                await cluster.world.clock.sleep(0.01)
            page = await two.read_directory(directory, 0, 1000)
            assert [e.name for e in page.entries[2:]] == [b"%03d" % n for n in range(300)]

    simulate(tmp_path, scenario)


def test_an_open_file_without_a_name_is_kept(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one:
            await cluster.until_registered(one, 3)
            await write_file(one, b"f", b"data")
            inode = (await one.lookup(one.root_inode, b"f")).inode
            file = await one.open_file(inode, ROOT, write=False)
            await one.perform(Unlink(one.root_inode, b"f", ROOT))
            await cluster.world.clock.sleep(10)
            assert bytes(await file.read(0, 10)) == b"data"
            await file.close()

    simulate(tmp_path, scenario)


@pytest.mark.seeds(0)
def test_two_clients_and_one_model_agree(tmp_path: Path, seed: int) -> None:
    """Random operations dealt to two clients: each sees what one file system would have."""

    async def scenario(cluster: SimCluster) -> None:
        random_ = random.Random(seed)
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
            cluster.client("c", sync=False) as three,
        ):
            await cluster.world.clock.sleep(1)
            root = one.root_inode
            directories = [root] + [await mkdir(one, b"d%d" % n) for n in range(3)]
            expected: dict[tuple[int, bytes], int] = {
                (root, b"d%d" % n): inode for n, inode in enumerate(directories[1:])
            }
            for _ in range(600):
                client = random_.choice((one, one, one, two, two, three))
                await step(client, random_, directories, expected)
                if random_.random() < 0.1:
                    await cluster.world.clock.sleep(random_.random())
            for client in (one, two, three):
                for directory in directories:
                    page = await client.read_directory(directory, 0, 1000)
                    found = {(directory, e.name): e.attributes.inode for e in page.entries[2:]}
                    assert found == {k: v for k, v in expected.items() if k[0] == directory}

    simulate(tmp_path, scenario, seed)


async def step(
    client: Client,
    random_: random.Random,
    directories: list[int],
    expected: dict[tuple[int, bytes], int],
) -> None:
    """One operation, and the same in a dictionary."""
    place = random_.choice(directories), b"%d" % random_.randrange(12)
    other = random_.choice(directories), b"%d" % random_.randrange(12)
    inode = expected.get(place)
    kind = random_.randrange(8)
    try:
        if kind == 0:
            expected_inode = await make(client, place[1], place[0])
            assert inode is None
            expected[place] = expected_inode
        elif kind == 1:
            await client.perform(Unlink(*place, ROOT))
            del expected[place]
        elif kind == 2:
            await client.perform(Rename(*place, *other, 0, ROOT))
            if other != place and expected.get(other) != inode:
                expected[other] = expected.pop(place)
        elif kind == 3 and inode is not None:
            await client.perform(MakeLink(inode, *other, ROOT))
            assert other not in expected
            expected[other] = inode
        elif kind == 4:
            made = await client.perform(MakeSymlink(*place, b"x", ROOT))
            assert isinstance(made, Attributes)
            assert inode is None
            expected[place] = made.inode
        elif kind == 5 and inode is not None:
            await client.perform(SetXattr(place[0], b"user.x", place[1], 0, ROOT))
            assert await client.get_xattr(place[0], b"user.x", ROOT) == place[1]
        elif kind == 6:
            await client.perform(RemoveDirectory(*place, ROOT))
        else:
            assert (await client.lookup(*place)).inode == inode
    except Failure as failure:
        allowed = (errno.ENOENT, errno.EEXIST) if inode is None else (errno.EEXIST, errno.ENOTDIR)
        if failure.errno not in allowed:
            raise


@pytest.mark.three_masters
def test_two_questions_at_once_both_wait_for_what_another_has_changed(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
            cluster.client("c", sync=False) as three,
        ):
            await make(one, b"first")  # while inode numbers are being fetched
            await cluster.world.clock.sleep(1)
            found = []

            async def ask(client: Client, name: bytes, wait_s: float) -> None:
                await cluster.world.clock.sleep(wait_s)
                found.append(await exists(client, name))

            for number in range(20):
                name = b"%d" % number
                await make(one, name)
                async with trio.open_nursery() as nursery:
                    for place, client in enumerate((two, three, two)):
                        nursery.start_soon(ask, client, name, place * number * 0.0005)
            assert found == [True] * 60

    simulate(tmp_path, scenario)


@pytest.mark.seeds(0)
def test_nobody_is_told_old_things_while_leaders_come_and_go(
    tmp_path: Path, expected_logs: ExpectedLogs, seed: int
) -> None:
    expected_logs("chunkserver-|peer was silent|not kept alive|master-")

    async def scenario(cluster: SimCluster) -> None:
        random_, world = random.Random(seed), cluster.world

        async def disturb() -> None:
            while True:
                await world.clock.sleep(0.5 + random_.random())
                leader = cluster.leader()
                if leader:
                    world.crash(leader, power_loss=False)
                    await world.clock.sleep(0.5 + random_.random())
                    world.restart(leader)

        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            inode = await make(one, b"first")
            await world.clock.sleep(1)
            files = [await client.open_file(inode, ROOT, write=True) for client in (one, two)]
            async with trio.open_nursery() as nursery:
                nursery.start_soon(disturb)
                for round in range(50):
                    here, there = (one, two) if random_.random() < 0.5 else (two, one)
                    await here.set_attributes(SetAttributes(inode, ROOT, mode=round))
                    assert (await there.attributes(inode)).mode & 0o777 == round
                    await files[here is two].write(0, b"%04d" % round)
                    assert bytes(await files[here is one].read(0, 10)) == b"%04d" % round
                    name = b"n%d" % round
                    await make(here, name)
                    assert await exists(there, name)
                    await there.perform(Unlink(one.root_inode, name, ROOT))
                    assert not await exists(here, name)
                nursery.cancel_scope.cancel()
            for file in files:
                await file.close()

    simulate(tmp_path, scenario, seed)


@pytest.mark.usefixtures("even_links")
def test_what_was_just_got_is_committed_while_its_turn_lasts(tmp_path: Path) -> None:
    """Two that change one directory in turn wait for little more than a commit."""

    async def scenario(cluster: SimCluster) -> None:
        clock = cluster.world.clock
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            await make(one, b"0")
            await clock.sleep(1)
            for number in range(1, 20):
                here, there = (one, two) if number % 2 else (two, one)
                operation = Rename(
                    one.root_inode, b"%d" % (number - 1), one.root_inode, b"%d" % number, 0, ROOT
                )
                await here.perform(operation)
                began = clock.monotonic()
                assert await exists(there, b"%d" % number)
                assert clock.monotonic() - began < 0.012

    simulate(tmp_path, scenario)


def test_who_syncs_is_told_of_a_loss_though_others_asked_first(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("session|lost")

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one:
            await make(one, b"first")
            await cluster.world.clock.sleep(1)
            await make(one, b"x")
            one.shared.sessions.lose(one.shared.sessions.current)
            await one.shared.leases.commit((one.root_inode,))  # as for a recall
            with pytest.raises(Failure) as lost:
                await one.commit()
            assert lost.value.errno == errno.EIO

    simulate(tmp_path, scenario)


async def change(client: Client, inode: int) -> None:
    for number in itertools.count():
        await client.perform(SetXattr(inode, b"user.x", b"%d" % number, 0, ROOT))
        await client.shared.env.clock.sleep(0.01)


async def change_until_gone(client: Client, inode: int) -> None:
    """Until there is nothing to be changed any more."""
    with trio.fail_after(30), pytest.raises(Failure, match="no such file"):
        await change(client, inode)


def test_a_change_of_what_is_being_removed_costs_nobody_the_session(tmp_path: Path) -> None:
    """Nor does one that is made just before the last handle of a nameless file is closed."""

    async def scenario(cluster: SimCluster) -> None:
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            await cluster.until_registered(one, 3)
            for number in range(4):
                name = b"%d" % number
                inode = await write_file(one, name, b"data")
                file = await two.open_file(inode, ROOT, write=True) if number % 2 else None
                assert await exists(two, name)
                await one.perform(Unlink(one.root_inode, name, ROOT))
                if file is not None:
                    await two.perform(SetXattr(inode, b"user.x", b"value", 0, ROOT))
                    await file.write(4, b" more")
                    await file.close()
                else:
                    await change_until_gone(two, inode)
                await two.commit()

    simulate(tmp_path, scenario)
