"""Ownership that is no longer used goes back, so that a look never ends a paused node's session."""

import dataclasses

import pytest
import trio
from msgspec.structs import replace

from dfs.client.rows.idle_ownership import IDLE_S
from dfs.messages.common import ROOT
from dfs.messages.locks import Lock, LockKind
from dfs.messages.operations import SetAttributes, Unlink
from dfs.messages.rows import Wanted
from master.leases.leases import Leases as LeaderLeases
from master.state.files import deferred_sizes
from tests.leases.sharing import Programs, pause, play
from tests.simulation.cluster import CHUNKS
from tests.simulation.mutants.directed_runs import check_found, names_in
from tests.simulation.taps import Taps
from tests.support.scenarios import read_file, write_file
from tests.support.sim_files import make, mkdir

LOCK = Lock(LockKind.RANGE, 1, True)


def test_a_look_does_not_end_a_paused_node_that_has_finished(tmp_path, expected_logs):
    async def story(at):
        node, other = at.nodes
        root = node.client.root_inode
        await node.file.append(b"open")
        await write_file(node.client, b"result", b"done")
        await write_file(node.client, b"scratch", b"gone")
        await node.client.perform(Unlink(root, b"scratch", ROOT))
        await node.locks.take(at.inode, LOCK, waits=False)
        node.locks.drop(at.inode, LockKind.RANGE, 1)
        await at.clock.sleep(2 * IDLE_S + 2)
        assert node.lease.is_held

        async def look():
            with at.clock.move_on_after(0.5) as scope:
                assert await read_file(other.client, b"result") == b"done"
                assert await read_file(other.client, b"f") == b"dataopen"
            assert not scope.cancelled_caught
            await other.file.write(0, b"next")  # this waits for its lease
            await other.locks.take(at.inode, LOCK, waits=False)

        assert await pause(at, node, look)
        assert await node.file.read(0, 4) == b"next"

    play(tmp_path, story, nodes=2)


def test_an_idle_file_goes_back_while_another_is_written(tmp_path, expected_logs):
    async def story(at):
        (node,) = at.nodes
        idle = await write_file(node.client, b"idle", b"done")
        for _ in range(9):
            await node.file.append(b"line")
            await at.clock.sleep(1)
            assert at.owner() == node.client.session
        assert not at.owner(idle)
        assert node.client.shared.leases.knows(idle)

    play(tmp_path, story, nodes=1)


def test_an_open_file_is_settled_before_it_goes_back(tmp_path, expected_logs):
    async def story(at):
        (node,) = at.nodes
        leases, settled = node.client.shared.leases, []
        node.lease.set_user(programs := Programs())
        node.client.shared.limits = dataclasses.replace(
            node.client.shared.limits, write_behind_s=60
        )

        async def settle(inodes):  # as a resumable mount does with its journal
            settled.extend(inodes)
            await leases.commit(inodes)

        leases.around_release = settle
        with programs.call():
            for _ in range(4):
                await node.file.append(b"more")
                await node.file.sync()
            await at.clock.sleep(2 * IDLE_S)
            assert node.lease.is_owned
        tables = at.cluster.leadership().leases._tables
        assert at.inode in deferred_sizes.noted(tables)
        await at.until(lambda: not at.owner())
        assert settled == [at.inode]
        assert at.inode not in deferred_sizes.noted(tables)

    play(tmp_path, story, nodes=1, knobs=CHUNKS)


@pytest.mark.three_masters
def test_ownership_goes_back_whose_grant_was_missed(tmp_path, expected_logs):
    """The program was killed while the answer was on its way."""

    async def story(at):
        _, node = at.nodes
        await at.until(lambda: not at.owner())
        at.cluster.world.delay_link(at.cluster.leader(), node.name, 0.1)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(node.lease.own)
            await at.until(at.owner)
            nursery.cancel_scope.cancel()
        await at.until(lambda: not at.owner(), within_s=2)
        assert not node.lease.is_owned

    play(tmp_path, story, nodes=2)


@pytest.mark.three_masters
def test_a_grant_that_crosses_the_return_does_not_count(tmp_path, expected_logs):
    """Any answer about an inode repeats its ownership, until the leader has heard of the return."""

    async def story(at):
        (node,) = at.nodes
        shared = node.client.shared
        await node.lease.own()
        await node.file.close()
        at.cluster.world.delay_link(node.name, at.cluster.leader(), 0.1)

        async def ask():
            while True:
                await shared.rows.fetch((Wanted(at.inode),))
                assert at.owner() or not node.lease.is_owned

        async with trio.open_nursery() as nursery:
            for _ in range(3):
                nursery.start_soon(ask)
                await at.clock.sleep(0.07)
            await at.until(lambda: not at.owner())
            await at.clock.sleep(0.5)
            nursery.cancel_scope.cancel()
        assert not node.lease.is_owned

    play(tmp_path, story, nodes=1)


@pytest.mark.three_masters
@pytest.mark.parametrize("leader", ["older", "dying"])
def test_a_return_that_is_not_taken_does_no_harm(tmp_path, expected_logs, leader):
    expected_logs(".")
    returns = []

    def ignore(original, leases, request):
        returns.append(request.message)
        request.message = replace(request.message, disowned=(), owns_nothing=False)
        return original(leases, request)

    async def story(at):
        node, other = at.nodes
        await node.file.append(b"one")
        returns.clear()
        await at.until(lambda: not node.lease.is_owned and returns)
        if leader == "dying":
            await at.change_leader()
        await node.file.append(b"two")
        await other.file.append(b"three")
        assert await node.file.read(0, 100) == b"dataonetwothree"
        assert not node.client.shared.meter.lost_sessions

    with Taps() as taps:
        taps.around(LeaderLeases, "_return_leases", ignore)
        play(tmp_path, story, nodes=2)


@pytest.mark.parametrize("change", ["chmod", "append"])
def test_a_program_that_returns_to_many_files_needs_few_requests(tmp_path, change):
    count, requests = 300, []

    def note(original, leases, request):
        requests.append(request.message)
        return original(leases, request)

    async def story(at):
        client = at.nodes[0].client
        directory = await mkdir(client, b"d")
        inodes = [await make(client, b"%d" % number, directory) for number in range(count)]
        await client.commit()
        await at.until(lambda: not at.owner(inodes[-1]))
        requests.clear()
        for inode in inodes:
            if change == "chmod":
                await client.set_attributes(SetAttributes(inode, ROOT, mode=0o600))
            else:
                file = await client.open_file(inode, ROOT, write=True)
                await file.append(b"more")
                assert not client.shared.sizes.is_needed(inode)
                await file.close()
            await at.clock.sleep(0.0002)
        assert len(requests) < count / 15

    with Taps() as taps:
        taps.around(LeaderLeases, "_get_rows", note)
        play(tmp_path, story, nodes=1)


@pytest.mark.long_except("keep_idle_ownership")
@pytest.mark.three_masters
@pytest.mark.parametrize("name", names_in("idle_ownership"))
def test_a_mutant_is_found(tmp_path, expected_logs, name):
    check_found(name, globals(), tmp_path, expected_logs)
