"""Races of turns at contended inodes."""

import errno

import pytest
import trio

from dfs.client.rows.dependent_caches import NoCaches
from dfs.errors import Code, Failure, os_failure
from dfs.messages.common import ROOT
from dfs.messages.operations import SetAttributes
from dfs.messages.rows import GetRows, Rows, Wanted
from master.leases import size_recovery
from tests.leases.contention import (
    PIECE,
    append,
    create,
    in_turns,
    interleave,
    shared_directory,
)
from tests.leases.sharing import Programs, play
from tests.simulation.cluster import Knobs
from tests.simulation.taps import Taps
from tests.support.scenarios import content
from tests.support.sim_files import exists, make

NAMES_EXPIRE_S = 2.0


def test_a_grant_at_the_end_of_a_give_back_loses_no_append(tmp_path):
    """The answer to a look-up is read right after the release ends, and a write waits for that."""

    async def story(at):
        one, other = at.nodes
        shared = one.client.shared
        leases, commit = shared.leases, shared.leases.commit
        end_release = leases._states.end_release
        await one.file.append(content(1, 100_000))  # so the file is in chunks

        async def race(nursery):
            answers, is_written = [], trio.Event()

            async def write():
                await one.file.append(b"A")
                is_written.set()

            async def commit_beside_a_look_up(inodes):
                leases.commit = commit
                nursery.start_soon(write)
                await commit(inodes)
                message = GetRows(one.client.session, (Wanted(one.client.root_inode, (b"f",)),))
                await shared.leader.ask(
                    lambda: message, Rows, arrived=lambda *answer: answers.append(answer)
                )

            def end_and_read_answer(inode, released):
                end_release(inode, released)
                if answers:
                    leases.arrived(*answers.pop())

            await append(at, one)
            leases.commit, leases._states.end_release = commit_beside_a_look_up, end_and_read_answer
            with at.clock.move_on_after(1):
                await is_written.wait()
            assert is_written.is_set(), "no give-back"
            await at.clock.sleep(0.003)
            await other.file.append(b"B")

        for _ in range(12):
            await in_turns(at, append, 3)
            before = await one.lease.size()
            async with trio.open_nursery() as nursery:
                await race(nursery)
            await one.file.sync()
            await other.file.sync()
            assert bytes(await other.file.read(before, 10)) == b"xAB"

    play(tmp_path, story, nodes=2)


class LockedNames(NoCaches):
    """A kernel that caches names of a directory, and needs its lock to invalidate them."""

    def __init__(self, clock, directory):
        self.clock, self.directory, self.has_names = clock, directory, True
        self.is_invalidating, self.is_unlocked = trio.Event(), trio.Event()

    def holds(self, inode):
        return inode == self.directory and self.has_names

    async def invalidate(self, changing):
        self.is_invalidating.set()
        await self.clock.wait(self.is_unlocked, NAMES_EXPIRE_S)
        self.has_names = False


def test_a_getattr_under_the_directorys_lock_does_not_wait_for_its_recall(tmp_path):
    async def story(at):
        await shared_directory(at)
        await in_turns(at, create, 4)
        one, other = at.nodes
        await create(at, one)
        one.client.shared.leases.caches = kernel = LockedNames(at.clock, at.directory)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(create, at, other)
            await kernel.is_invalidating.wait()
            await at.clock.sleep(0.002)  # the look-up before the check of permissions
            began = at.clock.monotonic()
            await one.client.attributes(at.directory)
            took_s = at.clock.monotonic() - began
            kernel.is_unlocked.set()
        assert took_s < 0.1

    play(tmp_path, story, nodes=2)


def test_a_guess_ends_when_the_kernel_has_to_invalidate_the_inode(tmp_path):
    """Its thread may keep a page from being dropped, as in a truncation."""

    async def story(at):
        await in_turns(at, append, 3)
        one, other = at.nodes
        shared = one.client.shared
        await one.lease.until_held()
        one.client.shared.kernel_caches, has_looked = True, trio.Event()
        shared.leases.held.invalidate(at.inode)

        async def invalidate(_):
            await has_looked.wait()

        one.invalidate = invalidate
        async with trio.open_nursery() as nursery:
            nursery.start_soon(append, at, other)
            await at.until(lambda: at.inode in at.cluster.leadership().leases._busy, step_s=1e-5)
            assert shared.leases.turns.expects_change(at.inode)
            began = at.clock.monotonic()
            await one.client.attributes(at.inode)
            assert at.clock.monotonic() - began < 0.1
            has_looked.set()

    play(tmp_path, story, nodes=2)


@pytest.mark.parametrize("size_bytes", [3, 9 * PIECE - 100])
def test_a_tail_that_is_passed_on_amid_a_truncation_is_clean(tmp_path, size_bytes):
    async def story(at):
        expected = await interleave(at, 2)
        one, other = at.nodes
        await one.file.write(0, b"data")

        async def slowly(*_):
            await at.clock.sleep(5)

        one.file.state.writes.finish_truncations = slowly
        await one.client.set_attributes(SetAttributes(at.inode, ROOT, size_bytes=size_bytes))
        await other.file.write(len(expected), b"end")
        found = await other.file.read(0, 1 << 22)
        assert found == expected[:size_bytes].ljust(len(expected), b"\0") + b"end"

    play(tmp_path, story, nodes=2)


@pytest.mark.three_masters
def test_stat_answers_while_a_contended_files_size_is_stuck(tmp_path, expected_logs):
    expected_logs(".")

    async def closing(*_):
        raise Failure(Code.UNAVAILABLE, "the chunkservers are away")

    async def story(at):
        dying, looking = at.nodes
        looking.client.shared.kernel_caches = True
        await in_turns(at, append, 3)
        dying.lease.set_user(programs := Programs())
        with programs.call(), at.clock.move_on_after(15) as scope:
            for _ in range(4):
                await dying.file.append(b"more")
                await dying.file.sync()
            at.cut_off(dying, is_noticed=True)
            await looking.client.attributes(at.inode)
        assert at.inode in at.cluster.leadership().leases.size_recovery
        assert not scope.cancelled_caught, "stat hangs"

    with Taps() as taps:
        taps.replace(size_recovery, "STUCK_S", 1.0)
        taps.around(size_recovery.SizeRecovery, "_closing", closing)
        play(tmp_path, story, nodes=2, knobs=Knobs(small_files=False))


def test_a_look_up_does_not_wait_for_a_sibling_that_is_being_written(tmp_path):
    async def story(at):
        await shared_directory(at)
        writer, looking = (node.client for node in at.nodes)
        names = [b"old 1", b"old 2", b"old 3", b"finished", b"streamed"]
        inodes = [await make(writer, name, at.directory) for name in names[:3]]
        await at.clock.sleep(10)  # they are not owned any more
        inodes += [await make(writer, name, at.directory) for name in names[3:]]
        file = await writer.open_file(inodes[-1], ROOT, write=True)
        await file.write(0, content(1, 100_000))
        flush = file.state.flush

        async def flush_to_slow_disks():
            await at.clock.sleep(0.8)
            await flush()

        file.state.flush = flush_to_slow_disks
        began = at.clock.monotonic()
        for name in names[1:4]:
            assert await exists(looking, name, at.directory)
        assert at.clock.monotonic() - began < 0.1

    play(tmp_path, story, nodes=2)


@pytest.mark.three_masters
@pytest.mark.parametrize("invalidation_s", [0, 0.2])
def test_a_slow_give_back_does_not_vouch_for_a_later_turn(tmp_path, expected_logs, invalidation_s):
    expected_logs(".")

    async def story(at):
        expected = await interleave(at, 3)
        losing, following = at.nodes
        await following.file.write(0, b"data")
        await losing.file.write(0, b"data")
        delays, is_invalidating = [invalidation_s], trio.Event()

        async def invalidate(_):
            is_invalidating.set()
            await at.clock.sleep(delays.pop() if delays else 0)

        losing.invalidate = invalidate
        await is_invalidating.wait()
        losing.lease.set_user(programs := Programs())
        with programs.call():
            await losing.file.write(len(expected), b"never committed")
            writes = losing.file.state.writes
            await writes._drain()
            writes._uncommitted.clear()
            writes._failed(os_failure(errno.EIO, "a write has failed"))
        await at.clock.sleep(0.4)
        await following.file.write(len(expected) + 2 * PIECE, b"end")
        found = bytes(await following.file.read(len(expected), 1 << 22))
        assert found.strip(b"\0") == b"end"

    play(tmp_path, story, nodes=2)
