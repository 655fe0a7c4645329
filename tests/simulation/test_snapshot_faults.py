"""Snapshots and the present stay whole when faults meet a snapshot at a bad moment."""

import errno
from pathlib import Path

import pytest
import trio

from chunkserver.disk.format import DATA_OFFSET
from dfs.client import Client, OpenFile, open_client, snapshots
from dfs.errors import Code, Failure
from dfs.messages.common import ROOT
from dfs.messages.metadata import Submit
from dfs.messages.snapshots import Snapshot
from dfs.runtime import Env
from tests.client.scene import Scene, create, pattern, play
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import SYNC

OLD, NEW = pattern(100_000), pattern(100_000, 1)


async def take(s: Scene) -> Snapshot:
    async with s.command("operator") as operator:
        taken = (await snapshots.create(operator)).snapshot
    assert taken is not None
    return taken


async def content(s: Scene, snapshot: Snapshot) -> bytes:
    async with s.command("reader") as client:
        found = await client.lookup(snapshot.root, b"file")
        file = await client.open_file(found.inode, ROOT, write=False)
        data = bytes(await file.read(0, len(OLD)))
        await file.close()
    return data


async def written(client: Client) -> OpenFile:
    file = await create(client)
    await file.write(0, OLD)
    await file.sync()
    return file


def first_replica(s: Scene, server: str) -> bytes:
    media = s.world.disk(server)
    [path] = [path for path in media.files("/disk-") if "/replicas/" in path]
    return media.inode(path).read_all()[DATA_OFFSET:]


@pytest.mark.parametrize("is_reset", [False, True], ids=["packet arrives late", "packet is lost"])
def test_a_write_that_only_a_cut_off_primary_has_changes_no_snapshot(
    tmp_path: Path, expected_logs: ExpectedLogs, is_reset: bool
) -> None:
    expected_logs("")

    async def main(s: Scene) -> None:
        chain: list[str] = []
        has_written = trio.Event()

        async def write(env: Env) -> None:
            async with open_client(env, s.cluster.client_config(), "writer", sync=False) as client:
                file = await written(client)
                chain.extend(await s.chain(client, file))
                for other in (*s.masters, *chain[1:]):
                    s.world.partition(chain[0], other)
                await file.write(0, NEW[:1000])
                await file.leave()
                await s.clock.sleep(0.1)
                has_written.set()
                await trio.sleep_forever()

        s.world.spawn("writer", write)
        await has_written.wait()
        s.world.crash("writer")
        assert first_replica(s, chain[0]) != OLD
        snapshot = await take(s)
        if is_reset:
            s.world.reset_links(chain[0], chain[1])
        s.world.heal()
        await s.clock.sleep(10.0)
        assert await s.cluster.until_redundant(30.0)
        assert await content(s, snapshot) == OLD
        assert s.stored() == [OLD]

    play(tmp_path, main, masters=1)


def test_fsync_tells_of_data_that_a_chunk_had_lost_before_it_was_copied(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("")

    async def main(s: Scene) -> None:
        async with s.mount() as client:
            file = await written(client)
            await file.write(0, NEW)
            await file.flush()
            for server in s.servers:
                s.world.crash(server, power_loss=True)
            s.restart(s.servers)
            await s.clock.sleep(3.0)
            await take(s)
            await file.write(len(NEW), b"more")
            with pytest.raises(Failure) as raised:
                await file.sync()
            assert raised.value.errno == errno.EIO
            await file.close()

    play(tmp_path, main)


def test_a_copy_keeps_its_holes_though_the_chunk_has_a_new_version(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("")

    async def main(s: Scene) -> None:
        async with s.mount() as client:
            file = await written(client)
            await take(s)
            await s.clock.sleep(0.1)
            await file.state.locations.for_read(0)  # as a reader does
            [chunk] = (await client.chunk_map(file.inode, 0, 1)).chunks
            s.cluster.leadership().resync.doubt(chunk.handle, chunk.version)
            await s.clock.sleep(1.0)
            await file.write(0, b"x")
            await file.sync()
            [copy] = (await client.chunk_map(file.inode, 0, 1)).chunks
            assert copy.blocks == chunk.blocks
            await file.close()

    play(tmp_path, main)


@pytest.mark.three_masters
def test_a_location_that_was_told_before_a_snapshot_is_not_believed_after_it(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """A failed sync has replicas dropped, also during the pause. That answer may come late."""
    expected_logs("")

    async def main(s: Scene) -> None:
        async with s.mount() as client:
            file = await written(client)
            locations, not_now = file.state.locations, Failure(Code.UNAVAILABLE, "not now")
            location = await locations.for_read(0)
            assert location is not None
            async with trio.open_nursery() as nursery:
                s.doors.lost.append(not_now)
                nursery.start_soon(locations.drop, location, (1, 2, 3))
                while s.doors.lost:
                    await s.clock.sleep(0.001)
                s.doors.refuse(not_now, Submit)
                snapshot = await take(s)
                await s.clock.sleep(0.1)
                await locations.for_read(0)
                s.doors.refuse(not_now)
            await file.write(0, NEW)
            await file.sync()
            await file.close()
        assert await content(s, snapshot) == OLD

    play(tmp_path, main)


def test_no_snapshot_is_taken_while_nobody_can_sync_a_chunk(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("")

    async def main(s: Scene) -> None:
        async with s.command() as client:
            file = await create(client)
            await file.write(0, OLD)
            await file.close()
        for server in s.servers:
            s.world.isolate(server)
        await s.clock.sleep(9.0)
        async with s.command() as operator:
            with pytest.raises(Failure, match="all servers of a chunk"):
                await snapshots.create(operator)

    play(tmp_path, main, knobs=SYNC)


@pytest.mark.three_masters
def test_a_leader_ends_while_it_commits_a_change_of_the_snapshots(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("")

    async def main(s: Scene) -> None:
        async with s.mount() as client, trio.open_nursery() as nursery:
            await written(client)
            snapshot, proposals = await take(s), s.cluster.leading().raft.proposals
            nursery.start_soon(snapshots.remove, client, snapshot)
            while not (proposals.in_flight and s.cluster.leadership().leases.closed_slots.total()):
                await s.clock.sleep(0.0001)
            s.world.crash(s.cluster.leader())
        async with s.command() as operator:
            assert (await snapshots.listed(operator)).snapshots == ()

    play(tmp_path, main)
