"""A client that works through another one's files gets their leases in batches."""

import random

import pytest
import trio

from dfs.client.masters.leader import Leader
from dfs.messages.common import ROOT, Credentials
from dfs.messages.operations import (
    MakeSymlink,
    RemoveDirectory,
    Rename,
    SetAttributes,
    SetXattr,
    Unlink,
)
from dfs.messages.rows import Rows, Wanted
from dfs.rules.namespace.records import FIRST_COOKIE
from tests.leases.sharing import play
from tests.leases.traffic import traffic
from tests.simulation.taps import Taps
from tests.support.sim_credentials import limited_client, make_credential, make_volume
from tests.support.sim_files import change_mode, make, mkdir, mode

COUNT = 600  # more than come along unasked


async def fill(client, count=COUNT, parent=0):
    directory = await mkdir(client, b"d", parent)
    await client.commit()  # the client has inode numbers from now on
    inodes = [await make(client, b"%d" % number, directory) for number in range(count)]
    await client.commit()
    return directory, inodes


async def append(client, inode):
    file = await client.open_file(inode, ROOT, write=True)
    await file.append(b"more")
    await file.close()


USES = {
    "stat": lambda client, directory, name, inode: client.attributes(inode),
    "chmod": lambda client, directory, name, inode: change_mode(client, inode, 0o600),
    "xattr": lambda client, directory, name, inode: client.perform(
        SetXattr(inode, b"user.x", b"", 0, ROOT)
    ),
    "append": lambda client, directory, name, inode: append(client, inode),
    "rename": lambda client, directory, name, inode: client.perform(
        Rename(directory, name, directory, b"new " + name, 0, ROOT)
    ),
    "unlink": lambda client, directory, name, inode: client.perform(Unlink(directory, name, ROOT)),
}


@pytest.mark.parametrize("use", USES)
def test_files_that_another_client_has_just_made_cost_few_messages(tmp_path, use):
    async def story(at):
        maker, user = (node.client for node in at.nodes)
        directory, inodes = await fill(maker)
        if use == "rename":  # it knows that the new names are free
            await user.read_directory(directory, 0, 1000)
        await at.clock.sleep(0.1)  # the files count as finished
        counts.clear()
        for number, inode in enumerate(inodes):
            name = b"%d" % number
            assert (await user.lookup(directory, name)).inode == inode
            await USES[use](user, directory, name, inode)
        await user.commit()
        assert counts.total() < COUNT / 8, counts
        if use == "chmod":
            assert {await mode(maker, inode) for inode in inodes} == {0o600}

    with traffic() as counts:
        play(tmp_path, story, nodes=2)


def test_an_idle_tree_is_removed_with_fewer_requests_than_it_has_directories(tmp_path):
    async def story(at):
        client = at.nodes[0].client
        top, names = await mkdir(client, b"top"), [b"%d" % number for number in range(60)]
        parents, directories = [], []
        for name in names:
            parents.append(await mkdir(client, name, top))
            directories.append((await fill(client, 5, parents[-1]))[0])
        await at.until(lambda: at.owner(directories[-1]) != client.session)
        counts.clear()
        for name, parent, directory in zip(names, parents, directories, strict=True):
            for number in range(5):
                await client.perform(Unlink(directory, b"%d" % number, ROOT))
            await client.perform(RemoveDirectory(parent, b"d", ROOT))
            await client.perform(RemoveDirectory(top, name, ROOT))
        await client.commit()
        assert counts.total() < 20, counts
        assert len((await client.read_directory(top, 0, 100)).entries) == 2

    with traffic() as counts:
        play(tmp_path, story, nodes=1)


def test_links_with_the_longest_target_can_be_owned_ahead(tmp_path):
    async def story(at):
        client, names = at.nodes[0].client, [b"%d" % number for number in range(1100)]
        top, _ = await fill(client, 0)
        await mkdir(client, b"empty", top)
        for name in names:
            link = await client.perform(MakeSymlink(top, name, b"x" * 4095, ROOT))
        await client.commit()
        await at.until(lambda: at.owner(link.inode) != client.session)
        await client.perform(RemoveDirectory(top, b"empty", ROOT))
        counts.clear()
        for name in names:
            await client.perform(Unlink(top, name, ROOT))
        assert counts["requests"] < 15, counts

    with traffic() as counts:
        play(tmp_path, story, nodes=1)


def test_a_name_that_is_recalled_during_an_rmdir_is_asked_for_again(tmp_path):
    async def story(at):
        worker, other = (node.client for node in at.nodes)
        jobs = await mkdir(worker, b"jobs")
        directory, _ = await fill(worker, 1, jobs)
        await at.until(lambda: at.owner(jobs) != worker.session)
        await worker.perform(Unlink(directory, b"0", ROOT))
        rows, own = worker.shared.rows, worker.shared.rows.own

        async def own_after_the_other(wanted):
            rows.own = own
            await change_mode(other, jobs, 0o700)
            return await own(wanted)

        rows.own = own_after_the_other
        counts.clear()
        await worker.perform(RemoveDirectory(jobs, b"d", ROOT))
        assert counts["gated"] == 0, counts

    with traffic() as counts:
        play(tmp_path, story, nodes=2)


def test_look_ups_at_random_bring_few_siblings(tmp_path):
    async def story(at):
        maker, user = (node.client for node in at.nodes)
        directory, inodes = await fill(maker, 2000)
        for number in random.Random(1).sample(range(len(inodes)), 40):
            await user.lookup(directory, b"%d" % number)
        assert sum(map(user.shared.leases.knows, inodes)) < 100

    play(tmp_path, story, nodes=2)


def test_a_client_that_dies_with_files_owned_ahead_delays_others_once(tmp_path, expected_logs):
    expected_logs(".")

    async def story(at):
        maker, dying = at.nodes
        directory, inodes = await fill(maker.client)
        await dying.client.read_directory(directory, 0, 1000)
        for inode in inodes[:120]:
            await change_mode(dying.client, inode, 0o600)
        await dying.client.commit()
        ahead = [inode for inode in inodes[120:] if at.owner(inode) == dying.client.session]
        assert len(ahead) > 64
        at.cut_off(dying, is_noticed=False)
        began = at.clock.monotonic()
        for inode in ahead:
            await maker.client.set_attributes(SetAttributes(inode, ROOT, mode=0o640))
        assert at.clock.monotonic() - began < 5.5  # the lease, and the end of its session
        assert await mode(maker.client, inodes[119]) == 0o600

    play(tmp_path, story, nodes=2)


@pytest.mark.parametrize(("permissions", "more"), [(0o711, 0), (0o755, 19)])
def test_only_a_credential_that_may_list_gets_further_names(tmp_path, permissions, more):
    async def story(at):
        admin = at.nodes[0].client
        volume = await make_volume(admin, b"volume")
        directory, _ = await fill(admin, 20, volume)
        await change_mode(admin, directory, permissions)
        await at.until(lambda: not at.cluster.leadership().leases.table.owned)
        await make_credential(at.cluster, admin, "user", volume, user=Credentials(1000, 1000))
        async with limited_client(at.cluster, "user") as client:
            wanted = Wanted(directory, (b"0",), following=100, since_cookie=FIRST_COOKIE)
            rows = (await client.shared.rows.fetch([wanted])).inodes
        assert len({name for one in rows for name in one.names}) == 1 + more
        assert len({name for one in rows for name in one.added} - {b"0"}) == more
        assert len({one.inode for one in rows}) == 2 + more

    play(tmp_path, story, nodes=1)


def test_finished_files_go_back_when_another_client_walks_through_them(tmp_path):
    async def story(at):
        maker, walker = (node.client for node in at.nodes)
        directories = [(await fill(maker, 20, await mkdir(maker, b"%d" % n)))[0] for n in range(20)]
        await at.clock.sleep(0.1)
        await at.nodes[0].file.append(b"in use")
        counts.clear()
        for directory in directories:
            assert len((await walker.read_directory(directory, 0, 100)).entries) == 22
        assert counts["recalls"] <= 3
        assert at.nodes[0].lease.is_owned

    with traffic() as counts:
        play(tmp_path, story, nodes=2)


@pytest.mark.long_except("stat", "append")
@pytest.mark.parametrize("use", ["stat", "chmod", "append"])
def test_programs_that_work_side_by_side_do_not_each_fetch_the_same_batch(tmp_path, use):
    """Without any batches, a file takes three or four rows."""
    tasks, rows = 32, []

    async def count_rows(ask, *arguments, **named):
        answer = await ask(*arguments, **named)
        rows.extend(answer.inodes if isinstance(answer, Rows) else ())
        return answer

    async def story(at):
        maker, user = (node.client for node in at.nodes)
        directory, inodes = await fill(maker, 3 * COUNT)
        await at.clock.sleep(0.1)
        rows.clear()

        async def work(first):
            for number in range(first, len(inodes), tasks):
                name = b"%d" % number
                assert (await user.lookup(directory, name)).inode == inodes[number]
                await USES[use](user, directory, name, inodes[number])

        async with trio.open_nursery() as nursery:
            for first in range(tasks):
                nursery.start_soon(work, first)
        assert len(rows) < 5 * len(inodes)

    with Taps() as taps:
        taps.around(Leader, "ask", count_rows)
        play(tmp_path, story, nodes=2, masters=1)
