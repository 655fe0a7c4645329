"""Chunks that have no replicas yet, while their sets change and their writer has an old one."""

import errno

import pytest

from dfs.config import ChunkserverLimits
from dfs.errors import Code, Failure
from dfs.messages.chunks import ReplicaState
from dfs.messages.cluster import ServerMode, SetServerMode
from master.chunks.repair_steps import RepairSteps
from master.state import queries
from tests.client.scene import create
from tests.simulation.taps import Taps
from tests.support.scenarios import content
from tests.support.sim_packs import Packs, simulate
from tests.support.sim_replicas import kinds, store_of

DATA = content(1, 100_000)


async def fresh_file(p: Packs):
    """Return an open file, and the location of its first chunk, which is not written yet."""
    file = await create(p.client)
    location = await file.state.locations.for_write(0)
    await p.client.commit()
    return file, location


async def drain(p: Packs, location, member: int = 0) -> None:
    first = location.replicas[member].server
    await p.client.cluster_call(SetServerMode(first, int(ServerMode.DRAINING)))
    await p.until(lambda: first not in queries.chunk_by_handle(p.tables, location.handle).servers)
    await p.world.clock.sleep(1.0)


def stored(p: Packs, handle: int) -> list[tuple[int, int]]:
    """Return length and state of each member's replica, if it has the chunk's version."""
    chunk = queries.chunk_by_handle(p.tables, handle)
    reports = (r for server in chunk.servers for r in store_of(p.cluster, server).reports([handle]))
    return [(one.length_bytes, one.state) for one in reports if one.version == chunk.version]


async def is_stored(p: Packs, file, handle: int) -> None:
    await file.sync()
    assert stored(p, handle) == [(len(DATA), ReplicaState.SETTLED)] * 3
    await file.close()


@pytest.mark.parametrize("restarts", [False, True])
def test_the_old_set_takes_no_write_once_repair_has_changed_it(tmp_path, restarts, expected_logs):
    expected_logs("")

    async def scenario(p: Packs) -> None:
        file, location = await fresh_file(p)
        await drain(p, location)
        assert kinds(await p.cluster.fsck(p.client)) == []
        for name in list(p.cluster.storing) if restarts else ():
            p.world.restart(name)
            await p.world.clock.sleep(2.0)
        await file.write(0, DATA)
        await is_stored(p, file, location.handle)

    simulate(tmp_path, 4, scenario)


def test_full_disks_are_fenced_since_they_may_have_space_again(tmp_path, expected_logs):
    expected_logs("")

    async def scenario(p: Packs) -> None:
        file, location = await fresh_file(p)
        disks = [p.world.disk(f"chunkserver-{one.server}") for one in location.replicas]
        for disk in disks:
            disk.capacity_bytes -= disk.free_bytes() - ChunkserverLimits().reserve_bytes
        await p.world.clock.sleep(2.0)
        await drain(p, location)
        for disk in disks:
            disk.capacity_bytes += 1 << 30
        await file.write(0, DATA)
        await is_stored(p, file, location.handle)

    simulate(tmp_path, 4, scenario)


def test_a_write_before_the_fence_is_copied_before_a_member_leaves(tmp_path, expected_logs):
    expected_logs("")

    async def scenario(p: Packs) -> None:
        file, location = await fresh_file(p)

        async def write_first(original, steps, chunk):
            if not file.size_bytes:
                await file.write(0, DATA)
                await file.sync()
            return await original(steps, chunk)

        with Taps() as taps:
            taps.around(RepairSteps, "_is_behind", write_first)
            await drain(p, location)
        await is_stored(p, file, location.handle)

    simulate(tmp_path, 4, scenario)


def test_a_server_that_returns_without_a_copy_brings_no_old_replica(tmp_path, expected_logs):
    """It would count as complete, and as a source undo what was written while it was away."""
    expected_logs("")

    async def scenario(p: Packs) -> None:
        file, location = await fresh_file(p)
        away, brought = location.replicas[0].server, []

        async def send(start: int, stop: int) -> None:
            await file.write(start, DATA[start:stop])
            file.state.send_all()  # without a commit, so the chunk stays fresh
            await p.world.clock.sleep(0.2)

        async def note(original, steps, chunk, servers):
            brought.append(store_of(p.cluster, away).has(chunk.handle))
            return await original(steps, chunk, servers)

        await send(0, 50_000)
        await file.state.locations.drop(location, (away,))
        await send(50_000, len(DATA))
        with Taps() as taps:
            taps.around(RepairSteps, "_commit", note)
            await p.cluster.leadership().repair._steps._join(location.handle, away, has_copy=False)
        assert brought == [False]
        await is_stored(p, file, location.handle)

    simulate(tmp_path, 3, scenario)


def test_a_fenced_chunk_keeps_its_version_and_can_be_moved_again(tmp_path, expected_logs):
    expected_logs("has no (complete )?replica|no source")

    async def scenario(p: Packs) -> None:
        file, location = await fresh_file(p)
        for member in (0, 1):
            await drain(p, location, member)
        version = queries.chunk_by_handle(p.tables, location.handle).version
        await p.world.clock.sleep(4 * p.cluster.knobs.unknown_grace_s)
        assert queries.chunk_by_handle(p.tables, location.handle).version == version
        assert await p.cluster.until_redundant(5)
        await file.close()

    simulate(tmp_path, 5, scenario)


def test_no_member_leaves_after_a_missed_fence(tmp_path, expected_logs):
    expected_logs("")

    async def scenario(p: Packs) -> None:
        file, location = await fresh_file(p)
        leaving, missed = location.replicas[0].server, []

        async def miss_once(original, steps, chunk):
            if missed:
                assert leaving in chunk.servers or stored(p, chunk.handle)
                return await original(steps, chunk)
            missed.append(chunk)
            await file.write(0, DATA)  # to the old set; its commit is yet to come
            file.state.send_all()
            await p.world.clock.sleep(0.1)
            raise Failure(Code.TIMEOUT, "no answer")

        with Taps() as taps:
            taps.around(RepairSteps, "_is_behind", miss_once)
            await drain(p, location)
        await is_stored(p, file, location.handle)

    simulate(tmp_path, 4, scenario)


@pytest.mark.long_except("0-full")
@pytest.mark.parametrize("fault", ["full", "dies"])
@pytest.mark.parametrize("member", [0, 1, 2])
def test_a_member_fails_during_the_fence(tmp_path, fault, member, expected_logs):
    expected_logs("")

    async def scenario(p: Packs) -> None:
        file, location = await fresh_file(p)
        name, struck = f"chunkserver-{location.replicas[member].server}", []

        async def strike_once(original, steps, chunk):
            if not struck:
                struck.append(chunk)
                if fault == "full":
                    p.world.disk(name).fail("/", errno.ENOSPC, "write")
                else:
                    p.world.disk(name).crash_at_operation(1)
            return await original(steps, chunk)

        with Taps() as taps:
            taps.around(RepairSteps, "_is_behind", strike_once)
            first = location.replicas[0].server
            await p.client.cluster_call(SetServerMode(first, int(ServerMode.DRAINING)))
            await p.until(lambda: struck)
            await p.world.clock.sleep(3.0)
        assert p.world.is_alive(name) == (fault == "full")
        p.world.disk(name).repair()
        if fault == "dies":
            p.world.restart(name)
        await file.write(0, DATA)
        await file.sync()
        await p.until(
            lambda: first not in queries.chunk_by_handle(p.tables, location.handle).servers
        )
        assert await p.cluster.until_redundant(120)
        await is_stored(p, file, location.handle)

    simulate(tmp_path, 5, scenario)


def test_the_old_set_would_take_a_write_without_the_fence(tmp_path, expected_logs):
    async def never(*_):
        return False

    with Taps() as taps:
        taps.replace(RepairSteps, "_is_behind", never)
        with pytest.raises((AssertionError, ExceptionGroup)):
            test_the_old_set_takes_no_write_once_repair_has_changed_it(
                tmp_path, False, expected_logs
            )
