"""The lease on an open file, as a mount uses it for its kernel's pages and its programs' calls."""

from __future__ import annotations

import errno

import pytest
import trio

from dfs.errors import Failure
from dfs.messages.common import ROOT
from dfs.messages.operations import SetAttributes, Unlink
from tests.leases.sharing import Programs, play
from tests.simulation.cluster import Knobs


@pytest.mark.parametrize("case", ["plain", "nameless", "crowded"])
def test_a_lease_lasts_until_caches_are_invalidated_for_a_write(tmp_path, case):
    async def story(at):
        writer, reader = at.nodes
        if case == "nameless":
            await writer.client.perform(Unlink(writer.client.root_inode, b"f", ROOT))
        for data in (b"one!", b"two!"):
            await reader.lease.until_held()
            before = reader.invalidations
            await writer.file.write(0, data)
            assert not reader.lease.is_held
            assert reader.invalidations > before
            await reader.lease.until_held()
            assert not writer.lease.is_owned
            assert await reader.file.read(0, 4) == data

    play(tmp_path, story, nodes=2, knobs=Knobs(max_leases=1 if case == "crowded" else 1000))


def test_a_lease_outlasts_a_change_that_the_leader_makes_for_its_holder(tmp_path):
    async def story(at):
        node = at.nodes[1]
        await node.lease.until_held()
        await node.client.shared.sessions.perform(SetAttributes(at.inode, ROOT, mode=0o600))
        assert not node.client.shared.leases.knows(at.inode)
        assert node.lease.is_held

    play(tmp_path, story, nodes=2)


def test_a_file_changes_hands_only_between_calls(tmp_path):
    async def story(at):
        one, two = at.nodes
        programs = one.lease.user = Programs()
        await one.lease.own()
        async with trio.open_nursery() as nursery:
            with programs.call():
                nursery.start_soon(two.file.append, b"other")
                for part in (b"a", b"b", b"c"):
                    await one.file.append(part)
                    await at.clock.sleep(0.9)  # longer than the leader waits, in all
        assert await one.file.read(4, 100) == b"abcother"

    play(tmp_path, story, nodes=2)


def test_a_lost_session_ends_the_lease_and_the_wait_for_it(tmp_path, expected_logs):
    expected_logs("has expired")

    async def story(at):
        owner, waiter = at.nodes
        programs = owner.lease.user = Programs()
        await owner.lease.own()

        async def wait():
            with pytest.raises(Failure) as raised:
                await waiter.lease.until_held()
            assert raised.value.errno == errno.ESTALE

        with programs.call():
            async with trio.open_nursery() as nursery:
                nursery.start_soon(wait)
                await at.clock.sleep(0.1)
                before, sessions = waiter.total_invalidations, waiter.client.shared.sessions
                waiter.client.shared.leases.held.drop(waiter.client.root_inode)
                sessions.lose(sessions.current)
                assert waiter.total_invalidations > before
        assert not waiter.lease.is_held
        assert waiter.lease.valid_s() == 0

    play(tmp_path, story, nodes=2)
