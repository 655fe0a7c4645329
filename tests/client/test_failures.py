"""Masters and chunkservers that fail under the client: stalls, never errors, while any is left."""

import errno
import logging
from itertools import cycle
from pathlib import Path

import pytest
import trio

from dfs.client import OpenFile
from dfs.client.chunks.locations import ChunkLocations
from dfs.config import ClientLimits
from dfs.errors import Code, Failure
from dfs.layout import CHUNK_BYTES
from dfs.messages.chunks import CheckBlocks, ReadChunk, WriteChunk
from dfs.messages.common import ROOT, Attributes
from dfs.messages.operations import SetAttributes, Unlink
from tests.client.scene import MIB, Scene, create, damage, pattern, play
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import CHUNKS, SYNC, SYNC_CHUNKS
from tests.simulation.world.disk import CAPACITY_BYTES


@pytest.fixture(autouse=True)
def _failures_are_logged(expected_logs: ExpectedLogs) -> None:
    expected_logs("chunk|master-|is silent|session|lost|peer was silent")


async def stream(file: OpenFile, data: bytes, start: int = 0) -> None:
    for at in range(start, len(data), 256 << 10):
        await file.write(at, data[at : at + (256 << 10)])


# -- masters


@pytest.mark.three_masters
def test_a_new_leader_is_found_and_told_what_is_open(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            file = await create(client)
            await file.write(0, b"before")
            await s.change_leader()
            await file.write(6, b" after")
            await file.sync()
            assert s.is_open(file)
            await s.change_leader()
            await file.close()
            assert await s.content(file) == b"before after"

    play(tmp_path, scene)


@pytest.mark.three_masters
def test_the_log_tells_once_that_nobody_leads_and_once_who_does(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO, "dfs.client.masters.leader")

    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            for _ in range(50):
                client.shared.leader.reset_introduction()
                await client.shared.leader.ready()
            s.kill(s.masters)
            await s.clock.sleep(15)
            s.restart(s.masters)
            await client.shared.leader.ready()

    play(tmp_path, scene)
    lines = [r.getMessage() for r in caplog.records if r.name == "dfs.client.masters.leader"]
    leads, silence, back = lines
    assert "the leading master is" in leads
    assert "no master has led for 10 s" in silence
    assert "the leading master is" in back


@pytest.mark.three_masters
def test_what_may_be_old_is_answered_while_no_master_leads(tmp_path: Path) -> None:
    """And as it is now when one does, however long that takes."""

    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            found = await client.unless_silent(client.stat_fs, None)
            s.kill(s.masters)
            begun = s.clock.monotonic()
            assert await client.unless_silent(client.stat_fs, found) is found
            assert s.clock.monotonic() - begun < 5
            s.restart(s.masters)
            await s.cluster.until_leader()
            assert await client.unless_silent(client.stat_fs, found) is not found

            async def slow() -> str:
                await s.clock.sleep(10)
                return "new"

            assert await client.unless_silent(slow, "old") == "new"

    play(tmp_path, scene)


@pytest.mark.parametrize("lost", [Failure(Code.OUTCOME_UNKNOWN, "stepped down"), None])
def test_a_change_whose_answer_is_lost_happens_once(tmp_path: Path, lost: Failure | None) -> None:
    async def scene(s: Scene) -> None:
        async with s.command() as client:
            s.doors.lost.append(lost)
            await (await create(client, b"lock", exclusive=True)).close()  # no EEXIST
            s.doors.lost.append(lost)
            await client.perform(Unlink(client.root_inode, b"lock", ROOT))  # no ENOENT
            assert not s.doors.lost

    play(tmp_path, scene, knobs=SYNC)


def test_masters_that_name_each_other_are_not_asked_in_a_tight_loop(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.command(limits=ClientLimits(retry_for_s=3)) as client:
            others = cycle(s.cluster.masters.values())
            s.doors.asked.clear()
            s.doors.fault = lambda node, message: (
                Failure(Code.NOT_LEADER, "another one leads", detail=next(others))
                if type(message).__module__ == "dfs.messages.metadata"
                else None
            )
            with pytest.raises(Failure) as caught:
                await create(client)
            assert caught.value.errno == errno.EIO
            refused = [m for _, m in s.doors.asked if s.doors.fault("", m)]
            assert 3 < len(refused) < 100
            s.doors.refuse(Failure(Code.NOT_LEADER, ""))

    play(tmp_path, scene, knobs=SYNC)


def test_a_refusal_for_now_is_only_a_stall(tmp_path: Path) -> None:
    """Too few chunkservers are known."""

    async def scene(s: Scene) -> None:
        async with s.command() as client:
            s.kill(s.servers)
            while s.cluster.leadership().chunkservers.connected(1):
                await s.clock.sleep(0.1)
            file = await create(client)
            await file.write(0, b"data")
            assert (await client.attributes(file.inode)).size_bytes == 4  # others do not wait
            async with trio.open_nursery() as nursery:
                nursery.start_soon(file.close)
                await s.clock.sleep(5)
                assert client.is_open(file.inode)
                s.restart(s.servers)
            numbers = client.shared.sessions.current.sequence
            assert numbers.answered_below() == numbers.following
        assert await s.content(file) == b"data"

    play(tmp_path, scene, knobs=SYNC_CHUNKS)


@pytest.mark.three_masters
def test_a_silent_leader_is_left(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.command() as client:
            await (await create(client)).close()
            s.world.isolate(s.cluster.leader())
            begun = s.clock.monotonic()
            await (await create(client, b"other")).close()
            assert s.clock.monotonic() - begun < 3
            s.world.heal()

    play(tmp_path, scene, knobs=SYNC)


def test_an_expired_session_loses_its_files_and_nothing_else(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            old = await create(client)
            await client.commit()
            await old.write(0, b"unflushed")
            first = client.session
            s.world.isolate("mount")
            await s.clock.sleep(2 * s.cluster.knobs.session_ttl_s)
            s.world.heal()
            file = await create(client, b"new")  # under the new session
            assert client.session != first
            await file.write(0, b"fine")
            for attempt in (old.read(0, 1), old.write(0, b"x"), old.flush(), old.sync()):
                with pytest.raises(Failure) as caught:
                    await attempt
                assert caught.value.errno == errno.ESTALE
            with pytest.raises(Failure):
                await old.close()
            await file.close()
            again = await client.open_file(old.inode, ROOT, write=True)
            await again.write(0, b"again")
            await again.close()
            await client.flush_all()
            assert client.shared.dirty_budget.taken_bytes == 0

    play(tmp_path, scene, knobs=CHUNKS)


def test_a_read_that_outlasts_its_session_and_file_fails_with_estale(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client, s.command() as other:
            written = await create(other)
            await written.write(0, pattern(4 * MIB))
            await written.close()
            file = await client.open_file(written.inode, ROOT, write=False)
            s.world.isolate("mount")

            async def read() -> None:
                with pytest.raises(Failure) as caught:
                    await file.read(3 * MIB, 1)
                assert caught.value.errno == errno.ESTALE

            async with trio.open_nursery() as nursery:
                nursery.start_soon(read)
                await other.perform(Unlink(other.root_inode, b"file", ROOT))
                await s.clock.sleep(15)
                s.world.heal()

    play(tmp_path, scene, knobs=CHUNKS)


def test_the_session_outlives_idle_times(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            file, session = await create(client), client.session
            await s.clock.sleep(3 * s.cluster.knobs.session_ttl_s)
            assert client.session == session
            await file.close()

    play(tmp_path, scene)


# -- chunkservers while writing


@pytest.mark.long_except("hang-0")
@pytest.mark.parametrize("victim", [0, 1, 2])
@pytest.mark.parametrize("how", ["hang", "partition"])
def test_a_server_that_falls_silent_in_a_stream_costs_a_stall_only(
    tmp_path: Path, victim: int, how: str
) -> None:
    data = pattern(6 * MIB)

    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            file = await create(client)
            await stream(file, data[: 3 * MIB])
            await file.flush()
            silent = (await s.chain(client, file))[victim]
            begun = s.clock.monotonic()
            if how == "hang":
                s.doors.stuck.append(silent)
            else:
                s.world.isolate(silent)
            await stream(file, data, 3 * MIB)
            await file.flush()
            assert s.clock.monotonic() - begun < 4
            await file.close()
            s.servers.remove(silent)
            assert s.stored() == [data]
            assert await s.content(file) == data
            s.world.heal()

    play(tmp_path, scene)


def test_a_new_chunk_whose_server_is_dead_is_written_to_the_others(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            s.world.crash("chunkserver-1")
            file = await create(client)
            await file.write(0, b"data")
            await file.sync()
            await file.close()
            assert await s.content(file) == b"data"

    play(tmp_path, scene, knobs=CHUNKS)


def test_servers_that_return_are_found_again_by_a_command(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.command() as client, trio.open_nursery() as nursery:
            file = await create(client)
            await file.write(0, b"data")
            await file.flush()
            s.kill(s.servers)
            await file.write(4, b" more")
            nursery.start_soon(file.close)
            await s.clock.sleep(10)
            s.restart(s.servers)
        assert await s.content(file) == b"data more"

    play(tmp_path, scene, knobs=CHUNKS)


def test_a_sync_does_not_count_on_a_server_that_was_away(tmp_path: Path) -> None:
    """It may have lost what it had only in memory."""

    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            file = await create(client)
            await file.write(0, b"data")
            await file.flush()
            primary, *_ = await s.chain(client, file)
            s.world.crash(primary)
            s.world.restart(primary)
            await file.sync()
            s.servers = await s.chain(client, file)
            assert s.stored(synced=True) == [b"data"]
            await file.close()

    play(tmp_path, scene, knobs=CHUNKS)


def test_an_old_map_is_fetched_anew(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount("one") as one, s.mount("two") as two:
            file = await create(one)
            await file.write(0, b"0123456789")
            theirs = await two.open_file(file.inode, ROOT, write=True)
            await theirs.write(0, b"a")
            await theirs.flush()  # its map is warm
            s.kill(["chunkserver-2"])
            await file.write(1, b"b")
            await file.flush()  # drops the server, raises the version
            await theirs.write(2, b"c")
            await theirs.close()
            await file.close()
            assert await s.content(file) == b"abc3456789"

    play(tmp_path, scene, knobs=CHUNKS)


@pytest.mark.parametrize(("operation", "code"), [("write", errno.ENOSPC), ("sync", errno.EIO)])
def test_a_server_whose_disks_refuse_is_left_out(tmp_path: Path, operation: str, code: int) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            file = await create(client)
            await file.write(0, b"data")
            await file.flush()
            _, victim, _ = await s.chain(client, file)
            s.world.disk(victim).fail("/disk-", code, operation)
            await file.write(4, b" more")
            await file.sync()
            s.servers = await s.chain(client, file)
            assert victim not in s.servers
            assert s.stored(synced=True) == [b"data more"]
            await file.close()

    play(tmp_path, scene, knobs=CHUNKS)


@pytest.mark.parametrize("position", range(3))
def test_a_full_server_reports_its_replica_before_the_writer_drops_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, position: int
) -> None:
    """The resync cannot give it the bytes that the others have taken, so it must be the source."""

    async def scene(s: Scene) -> None:
        drop = ChunkLocations.drop

        async def drop_late(*arguments):
            await s.clock.sleep(1.5)  # a new replica is reported after a second
            return await drop(*arguments)

        monkeypatch.setattr(ChunkLocations, "drop", drop_late)
        async with s.mount() as client:
            file, data = await create(client), pattern(200_000)
            await file.write(0, data[:4096])
            await file.sync()
            chain = list(await s.chain(client, file))
            disk = s.world.disk(chain.pop(position))
            disk.capacity_bytes -= disk.free_bytes()
            await file.write(4096, data[4096:])
            await file.sync()
            assert sorted(await s.chain(client, file)) == sorted(chain)
            await file.close()
            assert await s.content(file) == data

    play(tmp_path, scene, knobs=CHUNKS)


def test_full_servers_give_enospc_to_each_writer_and_once_to_its_fsync(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            file = await create(client)
            await file.write(0, b"kept")
            await file.sync()
            second = await client.open_file(file.inode, ROOT, write=True)
            media = [s.world.disk(server) for server in s.servers]
            for disk in media:
                disk.capacity_bytes -= disk.free_bytes()
            await file.write(4, b"lost" * 10_000)
            for handle in (file, second):
                with pytest.raises(Failure) as caught:
                    await handle.flush()
                assert caught.value.errno == errno.ENOSPC
                with pytest.raises(Failure):
                    await handle.sync()
                await handle.flush()
                await handle.sync()
            for disk in media:
                disk.capacity_bytes = CAPACITY_BYTES
            assert (await client.attributes(file.inode)).size_bytes == 4
            await file.write(4, b" again")
            await file.sync()
            await file.close()
            await second.close()
            assert client.shared.dirty_budget.taken_bytes == 0
            assert await s.content(file) == b"kept again"

    play(tmp_path, scene, knobs=CHUNKS)


@pytest.mark.parametrize(
    ("first", "last", "reported"),
    [
        (errno.ENOSPC, Code.STALE_VERSION, errno.ENOSPC),
        (errno.EIO, Code.STALE_VERSION, errno.EIO),
        (errno.ENOSPC, Code.OVERLOADED, errno.EIO),
    ],
)
def test_a_write_that_times_out_during_a_repair_reports_the_cause(
    tmp_path: Path, first: int, last: Code, reported: int
) -> None:
    """Replacing a replica on a full disk raises the version, so the last attempt may be stale."""

    async def scene(s: Scene) -> None:
        async with s.command(limits=ClientLimits(retry_for_s=1)) as client:
            file = await create(client)
            await file.write(0, b"kept")
            await file.sync()

            def refuse(node, message):
                if not isinstance(message, WriteChunk):
                    return None
                s.doors.refuse(Failure(last, "not now"), WriteChunk)
                return Failure(Code.DISK, "the disk refuses", errno=first)

            s.doors.fault = refuse
            await file.write(4, b"lost")
            with pytest.raises(Failure, match="could not be written for 1 s") as caught:
                await file.sync()
            assert caught.value.errno == reported
            await file.close()

    play(tmp_path, scene, knobs=CHUNKS)


def test_no_room_for_a_chunk_is_enospc_at_close(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        for server in s.servers:
            s.world.disk(server).capacity_bytes = 100 << 10
        await s.clock.sleep(3)  # until the leader has heard of it
        async with s.command() as client:
            file = await create(client)
            await file.write(0, b"data")
            with pytest.raises(Failure) as caught:
                await file.close()
            assert caught.value.errno == errno.ENOSPC
            assert not client.is_open(file.inode)

    play(tmp_path, scene, knobs=SYNC_CHUNKS)


def test_disks_that_stall_for_a_moment_are_not_full(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            known = s.cluster.leadership().chunkservers
            for server in s.cluster.chunkservers:  # until their next signs of life
                known.registered(server).stalled_s = 1.5
            file = await create(client)
            await file.write(0, b"data")
            await file.sync()
            await file.close()

    play(tmp_path, scene, knobs=CHUNKS)


def test_one_dead_server_costs_one_timeout_over_all_chunks(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            files = [await create(client, b"%d" % i) for i in range(4)]
            for file in files:
                await file.write(0, b"x" * 100)
                await file.write(CHUNK_BYTES, b"y" * 100)
                await file.flush()
            s.doors.stuck.append("chunkserver-2")
            begun = s.clock.monotonic()
            for file in files:
                await file.write(50, b"z")
                await file.sync()
            assert s.clock.monotonic() - begun < 5  # the others cost a short probe each
            for file in files:
                await file.close()

    play(tmp_path, scene, knobs=CHUNKS)


@pytest.mark.parametrize("victim", [0, 1, 2])
def test_a_server_that_dies_before_a_cut_is_carried_out(tmp_path: Path, victim: int) -> None:
    limits = ClientLimits(packet_bytes=64 << 10)

    async def scene(s: Scene) -> None:
        async with s.mount(limits=limits) as client:
            file = await create(client)
            await file.write(0, pattern(MIB))
            await file.flush()
            s.doors.stuck.append((await s.chain(client, file))[victim])
            await client.set_attributes(SetAttributes(file.inode, ROOT, size_bytes=1000))
            begun = s.clock.monotonic()
            for at in range(0, MIB, 128 << 10):
                await file.write(at, b"x")
            await file.flush()
            assert s.clock.monotonic() - begun < 3
            await file.close()
            found = await s.content(file)
            assert found[:1000] == b"x" + pattern(MIB)[1:1000]
            assert found[1000 : 128 << 10] == bytes((128 << 10) - 1000)

    play(tmp_path, scene)


@pytest.mark.parametrize("behind", [0, 1, 2])
def test_a_slow_chain_is_not_taken_for_a_dead_one(tmp_path: Path, behind: int) -> None:
    """Every packet takes long to come through, but they do come through."""

    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            file = await create(client)
            await file.write(0, b"x")
            await file.flush()
            links = ["mount", *(await s.chain(client, file))][behind:]
            s.world.limit_link(links[0], links[1], MIB)
            begun = s.clock.monotonic()
            await stream(file, pattern(16 * MIB))
            await file.flush()
            assert s.clock.monotonic() - begun < 20  # nothing was sent twice
            assert len(await s.chain(client, file)) == 3
            await file.close()

    play(tmp_path, scene, knobs=CHUNKS)


@pytest.mark.long_except("1")
@pytest.mark.parametrize("behind", [0, 1, 2])
def test_many_files_that_share_a_slow_link_keep_all_their_replicas(
    tmp_path: Path, behind: int
) -> None:
    """What one chain waits for is mostly the data of others."""

    async def scene(s: Scene) -> None:
        async with s.mount() as client, s.mount("other") as other:
            files = [await create((client, other)[i % 2], b"%d" % i) for i in range(6)]
            for file in files:
                await file.write(0, b"x")
                await file.flush()
            links = ["mount", *(await s.chain(client, files[0]))][behind:]
            s.world.limit_link(links[0], links[1], MIB)
            async with trio.open_nursery() as nursery:
                for file in files:
                    nursery.start_soon(stream, file, pattern(8 * MIB))
            for file in files:
                await file.flush()
            for file in files:
                assert len(await s.chain(client, file)) == 3
                await file.close()
            assert client.shared.meter.failed_writes + other.shared.meter.failed_writes == 0

    play(tmp_path, scene, knobs=CHUNKS)


@pytest.mark.parametrize("victim", [0, 1, 2])
def test_the_right_server_is_blamed_when_the_chain_is_too_late_to_say(
    tmp_path: Path, victim: int
) -> None:
    limits = ClientLimits(data_timeout_s=1.0)  # less than the links give each other

    async def scene(s: Scene) -> None:
        async with s.mount(limits=limits) as client:
            file = await create(client)
            await file.write(0, b"before")
            await file.flush()
            left = await s.chain(client, file)
            s.doors.stuck.append(left.pop(victim))
            await file.write(6, b" after")
            await file.flush()
            assert sorted(await s.chain(client, file)) == sorted(left)
            await file.close()

    play(tmp_path, scene, knobs=CHUNKS)


# -- chunkservers while reading


def test_a_corrupt_replica_is_never_returned(tmp_path: Path) -> None:
    data = pattern(3 * MIB)

    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            file = await create(client)
            await stream(file, data)
            await file.sync()
            damage(s, s.servers[1:])
            while not s.doors.count(CheckBlocks):  # a server hears of what was read in vain
                assert await s.content(file) == data
            await file.close()

    play(tmp_path, scene)


def test_without_a_good_replica_a_read_is_eio(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client, s.command() as reader:
            file = await create(client)
            await file.write(0, b"data")
            await file.sync()
            theirs = await reader.open_file(file.inode, ROOT, write=False)
            s.doors.refuse(Failure(Code.NO_REPLICA, "none here"), ReadChunk)
            for _ in range(2):
                with pytest.raises(Failure) as caught:
                    await theirs.read(0, 4)
                assert caught.value.errno == errno.EIO
                s.doors.refuse(Failure(Code.NO_REPLICA, ""))
                damage(s, s.servers)
            await theirs.close()
            await file.close()

    play(tmp_path, scene, knobs=CHUNKS)


@pytest.mark.parametrize("how", ["crash", "hang"])
def test_a_reader_goes_on_when_servers_die(tmp_path: Path, how: str) -> None:
    data = pattern(4 * MIB)

    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            file = await create(client)
            await stream(file, data)
            await file.sync()
            if how == "crash":
                s.kill(s.servers[:2])
            else:
                s.doors.stuck += s.servers[:2]
            begun = s.clock.monotonic()
            assert await s.content(file) == data
            assert s.clock.monotonic() - begun < 4
            await file.close()

    play(tmp_path, scene)


def test_reads_are_spread_over_the_replicas(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client, s.command() as reader:
            for i in range(12):
                file = await create(client, b"%d" % i)
                await file.write(0, b"data")
                await file.close()
                theirs = await reader.open_file(file.inode, ROOT, write=False)
                assert bytes(await theirs.read(0, 4)) == b"data"
                await theirs.close()
        assert all(s.doors.count(ReadChunk, server) for server in s.servers)

    play(tmp_path, scene, knobs=CHUNKS)


# -- cancellation


def test_a_cancelled_close_still_writes_and_lets_go(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.command() as client:
            file = await create(client)
            await file.write(0, b"data")
            with trio.CancelScope() as scope:
                scope.cancel()
                await file.close()
            await s.clock.sleep(3)
            assert not client.is_open(file.inode)
            assert s.committed_bytes(file) == 4
            assert not s.is_open(file)

    play(tmp_path, scene, knobs=SYNC_CHUNKS)


def test_a_writer_cancelled_while_it_waits_for_room_leaves_no_trace(tmp_path: Path) -> None:
    limits = ClientLimits(dirty_bytes=1 << 20)

    async def scene(s: Scene) -> None:
        async with s.mount(limits=limits) as client:
            file = await create(client)
            s.doors.stuck += s.servers
            await file.write(0, pattern(MIB - 4096))
            with s.clock.move_on_after(1) as scope:
                await file.write(MIB, pattern(MIB))
            assert scope.cancelled_caught
            s.doors.stuck.clear()
            await file.flush()
            assert (await client.attributes(file.inode)).size_bytes == MIB - 4096
            await file.close()
            assert client.shared.dirty_budget.taken_bytes == 0

    play(tmp_path, scene)


@pytest.mark.three_masters
def test_a_cancelled_create_is_not_left_open(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.command() as client:
            with trio.CancelScope() as scope:
                scope.cancel()
                await create(client)
            s.world.delay_link("command", s.cluster.leader(), 0.5)
            with s.clock.move_on_after(0.1):
                await create(client, b"sent")
            await s.clock.sleep(3)
            found = await client.lookup(client.root_inode, b"sent")
            assert isinstance(found, Attributes)
            assert not s.cluster.leadership().sessions.is_open(found.inode)
            with pytest.raises(Failure):
                await client.lookup(client.root_inode, b"file")

    play(tmp_path, scene, knobs=SYNC)


# -- beginning and end


def test_what_the_users_block_raises_is_not_wrapped(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.command() as client:
            await client.lookup(client.root_inode, b"absent")

    with pytest.raises(Failure) as caught:
        play(tmp_path, scene)
    assert caught.value.errno == errno.ENOENT


@pytest.mark.three_masters
def test_without_masters_opening_fails_in_time(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        s.kill(s.masters)
        with pytest.raises(Failure) as caught:
            async with s.command(limits=ClientLimits(retry_for_s=5)):
                pytest.fail("there is no leader")
        assert caught.value.errno == errno.EIO

    play(tmp_path, scene)
