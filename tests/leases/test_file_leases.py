"""The lease on an open file, as a mount uses it for its kernel's pages and its programs' calls."""

import errno

import pytest
import trio
from msgspec.structs import replace

from dfs.errors import Code, Failure
from dfs.messages.common import ROOT
from dfs.messages.operations import SetAttributes, Unlink
from dfs.messages.snapshots import CreateSnapshot
from master.leases import size_recovery
from master.leases.leases import Leases as LeaderLeases
from master.leases.queued_requests import QueuedRequests
from tests.leases.sharing import Programs, play
from tests.simulation.cluster import Knobs
from tests.simulation.taps import Taps
from tests.support.scenarios import read_file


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
        one.lease.set_user(programs := Programs())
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
        owner.lease.set_user(programs := Programs())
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
                held = waiter.client.shared.leases.held
                for inode in list(held):
                    held.drop(inode)
                sessions.lose(sessions.current)
                assert waiter.total_invalidations > before
        assert not waiter.lease.is_held
        assert waiter.lease.valid_s() == 0

    play(tmp_path, story, nodes=2)


def test_one_request_serves_all_readers_and_all_writers_of_a_node(tmp_path):
    requests = []

    def count(original, leases, request):
        requests.append(request.message)
        return original(leases, request)

    async def story(at):
        one, two = at.nodes
        for wait in (two.lease.until_held, two.lease.own):
            await one.lease.own()
            requests.clear()
            async with trio.open_nursery() as nursery:
                for _ in range(20):
                    nursery.start_soon(wait)
            assert len(requests) == 1

    with Taps() as taps:
        taps.around(LeaderLeases, "_get_rows", count)
        play(tmp_path, story, nodes=2)


def test_a_reader_leaves_the_queue_when_its_node_becomes_the_owner(tmp_path):
    """The node's call needs the read, and the writer between them in the queue needs the call."""

    async def story(at):
        first, node, other = at.nodes
        first.lease.set_user(blocker := Programs())
        node.lease.set_user(programs := Programs())
        await first.lease.own()
        has_read = trio.Event()

        async def write():
            await node.lease.own()
            with programs.call():
                await has_read.wait()

        async def read():
            await node.lease.until_held()
            has_read.set()

        began = at.clock.monotonic()
        async with trio.open_nursery() as nursery:
            with blocker.call():
                for wait in (write, other.lease.own, read):
                    nursery.start_soon(wait)
                    await at.clock.sleep(0.05)
        assert at.clock.monotonic() - began < 0.5

    play(tmp_path, story, nodes=3)


def test_readers_get_a_turn_before_a_recall_invalidates(tmp_path):
    async def story(at):
        writer, reader = at.nodes
        await reader.lease.until_held()
        seen = []

        class Reading(Programs):
            def is_reading(self):
                return True

            async def until_read(self):
                await at.clock.sleep(0.1)
                seen.append((reader.lease.is_held, bytes(await reader.file.read(0, 4))))

        reader.lease.set_user(Reading())
        await writer.file.write(0, b"next")
        assert seen == [(True, b"data")]

    play(tmp_path, story, nodes=2)


def test_a_snapshot_has_no_half_call(tmp_path):
    async def story(at):
        node, other = at.nodes
        node.lease.set_user(programs := Programs())
        leases, sizes = node.client.shared.leases, []

        async def take():
            await other.client.cluster_call(CreateSnapshot(token=1, name=b"s"))

        async with trio.open_nursery() as nursery:
            await node.lease.own()
            with programs.call():
                await node.file.append(b"first")
                nursery.start_soon(take)
                while not leases.writes.are_held:
                    await at.clock.sleep(0.001)
                await at.clock.sleep(0.2)
                await node.file.append(b"second")
                sizes.append(other.client.shared.sessions.pause._snapshots)
            await at.clock.sleep(0.0001)
            assert not leases.writes.begin(at.inode)
        assert sizes == [0]

    play(tmp_path, story, nodes=2)


@pytest.mark.three_masters
def test_a_new_leader_recalls_a_file_whose_pages_were_being_dropped(tmp_path, expected_logs):
    expected_logs(".")

    async def story(at):
        writer, reader = at.nodes
        await reader.lease.until_held()
        begun, may_end = [], trio.Event()

        async def invalidate(changing):
            begun.append(changing)
            await may_end.wait()

        reader.invalidate = invalidate
        async with trio.open_nursery() as nursery:
            nursery.start_soon(writer.lease.own)
            await at.until(lambda: begun)
            await at.change_leader()
            begun.clear()
            await at.until(lambda: begun or writer.lease.is_owned)
            assert not writer.lease.is_owned
            may_end.set()

    play(tmp_path, story, nodes=2)


def test_a_nameless_file_stays_readable_with_a_leader_that_has_no_such_leases(tmp_path):
    requests = []

    def as_older_release(original, leases, request):
        requests.append(request.message)
        wanted = tuple(replace(one, waits=False) for one in request.message.wanted)
        request.message = replace(request.message, wanted=wanted)
        return original(leases, request)

    async def story(at):
        writer, reader = at.nodes
        await writer.client.perform(Unlink(writer.client.root_inode, b"f", ROOT))
        requests.clear()
        await reader.lease.until_held()
        assert len(requests) <= 3
        assert await reader.file.read(0, 4) == b"data"
        before = reader.invalidations
        await at.until(lambda: reader.invalidations > before, within_s=2)
        assert not reader.lease.is_held

    with Taps() as taps:
        taps.around(LeaderLeases, "_get_rows", as_older_release)
        taps.replace(QueuedRequests, "is_withheld", lambda *_: False)
        play(tmp_path, story, nodes=2)


@pytest.mark.three_masters
def test_a_file_whose_size_is_stuck_is_readable_until_it_is_recovered(tmp_path, expected_logs):
    expected_logs(".")
    is_stuck = True

    async def closing(original, recovery, *arguments):
        if is_stuck:
            raise Failure(Code.UNAVAILABLE, "the chunkservers are away")
        return await original(recovery, *arguments)

    async def story(at):
        nonlocal is_stuck
        dying, reader, writer = at.nodes
        for _ in range(4):
            await dying.file.append(b"more")
            await dying.file.sync()
        at.cut_off(dying, is_noticed=True)
        recovery = at.cluster.leadership().leases.size_recovery
        async with trio.open_nursery() as nursery:
            nursery.start_soon(writer.lease.own)  # it is first in the queue
            await at.until(recovery.stuck)
            await reader.lease.until_held()
            assert await reader.file.read(0, 4) == b"data"
            assert at.inode.to_bytes(8) not in reader.client.shared.leases.introducing()[0]
            reader.client.shared.leader.reset_introduction()
            reader.client.shared.leases._end_waivers = lambda: None  # only a recall ends it
            await reader.lease.until_held()
            is_stuck = False
            await at.until(lambda: at.inode not in recovery)
            assert not reader.lease.is_held
        assert await read_file(reader.client, b"f") == b"data" + 4 * b"more"

    with Taps() as taps:
        taps.replace(size_recovery, "STUCK_S", 1.0)
        taps.around(size_recovery.SizeRecovery, "_closing", closing)
        play(tmp_path, story, nodes=3, knobs=Knobs(small_files=False))
