"""Clients get a file or a lock in the order of their requests, and wait for no dead one in line."""

from collections import Counter
from contextlib import suppress
from functools import partial

import pytest
import trio

from dfs.errors import Failure
from dfs.messages.common import ROOT
from dfs.messages.locks import Lock, LockKind
from dfs.messages.operations import SetAttributes
from master.locks.service import PROMISE_S
from tests.leases.sharing import Programs, play
from tests.simulation.mutants.directed_runs import check_fails, names_in
from tests.simulation.mutants.kinds import DIRECTED

pytestmark = pytest.mark.three_masters


async def write_for_ever(at, node, turns):
    while True:
        await node.file.write(0, b"x")
        if turns[-1:] != [node.name]:
            turns.append(node.name)
        await at.clock.sleep(0.004)


def most_turns_during_a_wait(turns):
    most = 0
    for name in dict.fromkeys(turns):
        others = Counter()
        for one in turns:
            others = Counter() if one == name else others + Counter([one])
            most = max([most, *others.values()])
    return most


async def line_up(at, nursery, waits):
    for wait in waits:
        nursery.start_soon(wait)
        await at.clock.sleep(0.05)


def test_no_writer_of_sixteen_waits_while_another_has_three_turns(tmp_path):
    async def story(at):
        turns = []
        async with trio.open_nursery() as nursery:
            for node in at.nodes:
                at.slow_down(node, 0.15)  # a round takes three times `recall_wait_s`
                nursery.start_soon(write_for_ever, at, node, turns)
            await at.until(lambda: len(turns) >= 5 * len(at.nodes))
            nursery.cancel_scope.cancel()
        assert len(set(turns)) == len(at.nodes)
        assert most_turns_during_a_wait(turns) == 1

    play(tmp_path, story, nodes=16)


def test_the_order_of_writers_survives_a_failover(tmp_path, expected_logs):
    expected_logs(".")

    async def story(at):
        owner, *waiters = at.nodes
        owner.lease.set_user(programs := Programs())
        await owner.lease.own()
        served = []

        async def own(node):
            await node.lease.own()
            served.append(node)

        async with trio.open_nursery() as nursery:
            with programs.call():
                await line_up(at, nursery, [partial(own, node) for node in waiters])
                await at.change_leader()
                await at.clock.sleep(2)
        assert served == waiters

    play(tmp_path, story, nodes=7)


def test_readers_that_wait_together_are_served_together(tmp_path):
    async def story(at):
        owner, one, writer, two, three = at.nodes
        owner.lease.set_user(programs := Programs())
        await owner.lease.own()
        served = []

        async def wait(node):
            await (node.lease.own() if node is writer else node.lease.until_held())
            served.append(node)

        async with trio.open_nursery() as nursery:
            with programs.call():
                await line_up(at, nursery, [partial(wait, n) for n in (one, writer, two, three)])
        assert served[-1] is writer

    play(tmp_path, story, nodes=5)


@pytest.mark.parametrize("wanted", ["lease", "attributes", "truncation"])
def test_nothing_starves_beside_slow_writers(tmp_path, wanted):
    async def story(at):
        node, *writers = at.nodes
        truncation = SetAttributes(at.inode, ROOT, size_bytes=2)
        want = {
            "lease": node.lease.until_held,
            "attributes": partial(node.client.attributes, at.inode),
            "truncation": partial(node.client.shared.sessions.set_attributes, truncation),
        }[wanted]
        turns = []
        async with trio.open_nursery() as nursery:
            for writer in writers:
                at.slow_down(writer, 1.3)  # longer than the leader lets a request wait
                nursery.start_soon(write_for_ever, at, writer, turns)
            for _ in range(3):
                before = len(turns)
                await at.until(lambda before=before: len(turns) > before)
                begun = len(turns)
                await want()
                assert len(turns) - begun <= (len(writers) + 1 if wanted == "lease" else 1)
            nursery.cancel_scope.cancel()

    play(tmp_path, story, nodes=4)


def test_a_writer_does_not_starve_beside_a_stream_of_operations(tmp_path):
    async def story(at):
        writer, *others = at.nodes

        async def change(node):
            while True:
                await node.client.shared.sessions.perform(SetAttributes(at.inode, ROOT, mode=0o600))

        async with trio.open_nursery() as nursery:
            for node in others:
                nursery.start_soon(change, node)
            for _ in range(4):
                await at.until(lambda: not writer.lease.is_owned)
                await at.clock.sleep(0.05)
                with at.clock.move_on_after(0.3) as scope:
                    await writer.lease.own()
                assert not scope.cancelled_caught
            nursery.cancel_scope.cancel()

    play(tmp_path, story, nodes=6)


@pytest.mark.parametrize("end", ["cancelled", "killed", "silent"])
def test_a_writer_waits_for_no_dead_one_before_it(tmp_path, expected_logs, end):
    expected_logs(".")

    async def story(at):
        owner, dead, waiter = at.nodes
        owner.lease.set_user(programs := Programs())
        await owner.lease.own()
        program = trio.CancelScope()

        async def wait_in_vain():
            with program:
                await dead.lease.own()

        async with trio.open_nursery() as nursery:
            with programs.call():
                await line_up(at, nursery, [wait_in_vain, waiter.lease.own])
                if end == "cancelled":
                    program.cancel()
                else:
                    at.cut_off(dead, is_noticed=end == "killed")
                await at.clock.sleep(1.3 if end == "silent" else 0.01)
            await at.until(lambda: waiter.lease.is_owned, within_s=0.1)
            program.cancel()

    play(tmp_path, story, nodes=3)


def lock_of(owner=1, *, exclusive=True):
    return Lock(LockKind.RANGE, owner, exclusive)


async def unlock(at, node, owner=1):
    if reported := node.locks.drop(at.inode, LockKind.RANGE, owner):
        await reported()


async def lock_once(at, node, served, owner=1, *, exclusive=True):
    await node.locks.take(at.inode, lock_of(owner, exclusive=exclusive), waits=True)
    served.append((node.name, owner))
    await at.clock.sleep(0.02)
    await unlock(at, node, owner)


def test_lock_waiters_keep_their_order_over_a_failover(tmp_path, expected_logs):
    expected_logs(".")

    async def story(at):
        holder, *others = at.nodes
        waiters = [(node, owner) for owner in (1, 2) for node in others]
        await holder.locks.take(at.inode, lock_of(), waits=False)
        served = []
        async with trio.open_nursery() as nursery:
            await line_up(at, nursery, [partial(lock_once, at, n, served, o) for n, o in waiters])
            await at.change_leader()
            await at.clock.sleep(2)
            await unlock(at, holder)
        assert served == [(node.name, owner) for node, owner in waiters]

    play(tmp_path, story, nodes=5)


def test_who_releases_a_lock_and_wants_it_again_goes_to_the_back(tmp_path):
    async def story(at):
        holder, distant = at.nodes
        await holder.locks.take(at.inode, lock_of(), waits=False)
        at.cluster.world.delay_link(distant.name, at.cluster.leader(), 0.2)
        served = []
        async with trio.open_nursery() as nursery:
            nursery.start_soon(lock_once, at, distant, served)
            await at.clock.sleep(0.5)
            holder.locks.drop(at.inode, LockKind.RANGE, 1)
            await lock_once(at, holder, served)
        assert served == [(distant.name, 1), (holder.name, 1)]

    play(tmp_path, story, nodes=2)


@pytest.mark.parametrize("end", ["killed", "silent"])
def test_a_lock_passes_a_dead_waiter(tmp_path, expected_logs, end):
    expected_logs(".")

    async def story(at):
        holder, dead, *waiters = at.nodes
        await holder.locks.take(at.inode, lock_of(), waits=False)
        served = []

        async def wait_in_vain():
            with suppress(Failure):
                await lock_once(at, dead, [])

        async with trio.open_nursery() as lost:
            await line_up(at, lost, [wait_in_vain])
            async with trio.open_nursery() as nursery:
                await line_up(at, nursery, [partial(lock_once, at, n, served) for n in waiters])
                at.cut_off(dead, is_noticed=end == "killed")
                began = at.clock.monotonic()
                await unlock(at, holder)
            assert at.clock.monotonic() - began < 0.3 + (PROMISE_S if end == "silent" else 0)
            at.cluster.world.heal()
            lost.cancel_scope.cancel()
        assert served == [(node.name, 1) for node in waiters]

    play(tmp_path, story, nodes=5)


def test_a_dead_holders_lock_is_passed_on_when_its_lease_ends(tmp_path, expected_logs):
    expected_logs(".")

    async def story(at):
        dead, waiter = at.nodes
        await dead.locks.take(at.inode, lock_of(), waits=False)
        await dead.client.shared.sessions.refresh()
        async with trio.open_nursery() as nursery:
            await line_up(at, nursery, [partial(lock_once, at, waiter, [])])
            at.cut_off(dead, is_noticed=True)
            began = at.clock.monotonic()
        assert at.clock.monotonic() - began < 5.5

    play(tmp_path, story, nodes=2)


@pytest.mark.parametrize("name", names_in("queues"))
@pytest.mark.long_except("line_up_anew_for_locks", "keep_places_for_ever")
def test_a_mutant_is_found(tmp_path, expected_logs, name):
    known = {"tmp_path": tmp_path, "expected_logs": expected_logs, "end": "silent"}
    test = globals()[DIRECTED[name].test]
    arguments = test.__code__.co_varnames[: test.__code__.co_argcount]
    check_fails(name, partial(test, *(known[one] for one in arguments)), expected_logs)
