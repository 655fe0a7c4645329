"""Small new files travel in batches, and arrive whole whatever happens to a batch."""

from pathlib import Path

import pytest

from dfs.client.chunks.write_batches import GATHER_S
from dfs.errors import Code, Failure
from dfs.messages.chunks import SyncChunk, WriteChunk
from dfs.messages.common import ROOT
from dfs.messages.new_chunks import CHUNKS_MAX, CreateChunks, FirstData
from dfs.rules.chunk.checksums import piece_checksums
from tests.client.scene import Scene, play
from tests.client.small_files import TAR_RECORD_BYTES, check, unpack
from tests.conftest import ExpectedLogs
from tests.support.sim_snapshots import take


def test_many_files_take_few_messages_and_survive_a_power_cut(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            files = await unpack(s, client, CHUNKS_MAX + 5)
            await client.sync_all()
        for server in s.servers:
            assert s.doors.count(CreateChunks, server) == 2
            assert s.doors.count(WriteChunk, server) == s.doors.count(SyncChunk, server) == 1
            assert s.cluster.storing[server].store.syncs.in_use_count <= 3
        assert sorted(s.stored(synced=True)) == sorted(files.values())
        expected_logs("")
        for server in s.servers:
            s.world.crash(server, power_loss=True)
        s.restart(s.servers)
        await check(s, files)

    play(tmp_path, scene)


def test_a_size_is_not_committed_before_its_batch_and_a_sync_sends_it(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            last, data = (await unpack(s, client, 3)).popitem()
            began = s.clock.monotonic()
            await client.commit()
            assert s.committed_bytes(last) == TAR_RECORD_BYTES
            again = await client.open_file(last.inode, ROOT, write=False)
            await again.sync()
            assert s.clock.monotonic() - began < 0.9 * GATHER_S
            assert s.committed_bytes(last) == len(data)
            assert data in s.stored(synced=True)

    play(tmp_path, scene)


@pytest.mark.parametrize("meanwhile", ["read", "overwrite", "snapshot"])
def test_a_waiting_file_can_be_used(tmp_path: Path, meanwhile: str) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            files = await unpack(s, client, 3)
            last = list(files)[-1]
            again = await client.open_file(last.inode, ROOT, write=True)
            assert bytes(await again.read(0, 1 << 20)) == files[last]
            if meanwhile == "snapshot":
                await take(client, b"before")
            if meanwhile != "read":
                await again.write(0, b"new")
                files[last] = b"new" + files[last][3:]
            await again.close()
            await check(s, files)
            assert s.doors.count(CreateChunks) == 3

    play(tmp_path, scene)


@pytest.mark.parametrize("server", ["chunkserver-1", "chunkserver-2", "chunkserver-3"])
@pytest.mark.parametrize("fault", ["killed", "silent", "refuses"])
def test_the_files_of_a_failed_batch_are_written_singly(
    tmp_path: Path, expected_logs: ExpectedLogs, server: str, fault: str
) -> None:
    def refuse(node: str, message: object) -> Failure | None:
        is_hit = node == server and isinstance(message, CreateChunks)
        return Failure(Code.UNAVAILABLE, "not now") if is_hit else None

    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            files = await unpack(s, client, 4)
            await s.clock.sleep(GATHER_S / 2)
            if fault == "killed":
                s.kill([server])
            elif fault == "silent":
                s.doors.stuck.append(server)
            else:
                s.doors.fault = refuse
            began = s.clock.monotonic()
            await client.sync_all()
            assert s.clock.monotonic() - began < 3  # C6
            await check(s, files)

    expected_logs("")
    play(tmp_path, scene)


def test_a_late_or_malformed_batch_changes_nothing(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            file, _ = (await unpack(s, client, 3)).popitem()
            await client.sync_all()
            before = s.stored()
            [chunk] = (await client.chunk_map(file.inode, 0, 1)).chunks
            checksums = piece_checksums(b"old", 0)
            new = FirstData(9999, 1, 3, checksums)
            for chunks, payload, code in [
                ((new, FirstData(chunk.handle, 1, 3, checksums)), b"oldold", Code.STALE_VERSION),
                ((new,), b"odd", Code.CORRUPT),
                ((new,), b"older", Code.BAD_MESSAGE),
                ((new, new), b"oldold", Code.BAD_MESSAGE),
                ((), b"", Code.BAD_MESSAGE),
            ]:
                message = CreateChunks(chunks, (), client.shared.sessions.id)
                address = chunk.replicas[0].address
                with pytest.raises(Failure) as refusal:
                    await client.shared.pool.call(address, message, [payload], timeout_s=1)
                assert refusal.value.code is code
            assert s.stored() == before

    play(tmp_path, scene)
