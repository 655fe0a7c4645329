"""A write to a frozen or shared chunk copies only what it must, and no reader can tell."""

import errno
import os
import random
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest
import trio
from msgspec import structs

from dfs.client import Client, OpenFile
from dfs.client.chunks.locations import ChunkLocations
from dfs.client.chunks.overlays import choose_bases
from dfs.client.chunks.reader import ChunkReader
from dfs.client.chunks.tables import block_table
from dfs.config import ClientLimits
from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES
from dfs.messages.batched_reads import ReadChunks
from dfs.messages.chunks import Clearing, DataMap, GetDataMap, ReadChunk, SyncChunk
from dfs.messages.common import ROOT
from dfs.messages.metadata import Borrowed, ChunkLocation
from dfs.messages.operations import CommitWrite, ReplaceChunk, SetAttributes, Unlink
from dfs.messages.snapshots import RemoveSnapshot
from dfs.rules.chunk import bitmaps
from dfs.rules.chunk.checksums import piece_checksums, unpack_checksums
from dfs.rules.namespace.records import key
from dfs.runtime import Env
from master.scanning.findings import Kind
from master.state.commands import MendRecords, RecordChange
from master.tables import CHUNKS
from tests.client.scene import Scene, create, play
from tests.conftest import ExpectedLogs
from tests.support import sim_recovery
from tests.support.sim_replicas import chunks, lose_replica, mend
from tests.support.sim_snapshots import take

B = BLOCK_BYTES
OLD = random.Random(1).randbytes(8 * B)
Body = Callable[[Scene, Client, OpenFile], Awaitable[None]]


async def freeze(client: Client) -> None:
    await client.cluster_call(RemoveSnapshot((await take(client, b"gone")).number))


async def frozen_file(s: Scene, client: Client) -> OpenFile:
    file = await create(client)
    await file.write(0, OLD)
    await freeze(client)
    return file


def with_frozen_file(directory: Path, body: Body) -> None:
    async def main(s: Scene) -> None:
        async with s.mount() as client:
            file = await frozen_file(s, client)
            await body(s, client, file)
            await file.close()
        s.cluster.check_invariants()

    play(directory, main)


async def located(client: Client, file: OpenFile) -> ChunkLocation:
    await file.sync()
    return (await client.chunk_map(file.inode, 0, 1)).chunks[0]


def patched(data: bytes, at: int, new: bytes) -> bytes:
    return data[:at].ljust(at, b"\0") + new + data[at + len(new) :]


def test_a_small_write_stores_one_block_and_the_base_goes_with_its_last_block(
    tmp_path: Path,
) -> None:
    async def body(s: Scene, client: Client, file: OpenFile) -> None:
        await file.write(B + 5, b"new")
        chunk = await located(client, file)
        assert [bitmaps.decode(one.blocks) for one in chunk.bases] == [0b1111_1101]
        assert chunk.blocks == 8
        assert await file.seek(0, os.SEEK_HOLE) == 8 * B
        assert (client.shared.meter.copied_bytes, client.shared.meter.borrowed_bytes) == (B, 7 * B)
        assert await s.content(file) == patched(OLD, B + 5, b"new")
        await file.write(0, OLD[::-1])
        assert (await located(client, file)).bases == ()
        await s.clock.sleep(5.0)
        assert [one.handle for one in chunks(s.cluster)] == [chunk.handle]

    with_frozen_file(tmp_path, body)


def test_random_changes_between_snapshots_and_clones(tmp_path: Path) -> None:
    async def body(s: Scene, client: Client, file: OpenFile) -> None:
        chance, data = random.Random(2), OLD
        copy, copied = await create(client, b"copy"), b""
        for step in range(120):
            what, at = chance.random(), chance.randrange(10 * B)
            length = chance.choice((1, 4096, 4096, 2 * B))
            if what < 0.5:
                new = chance.randbytes(length)
                await file.write(at, new)
                data = patched(data, at, new)
            elif what < 0.6:
                clearing = chance.choice(list(Clearing))
                await file.clear(at, length, clearing)
                if clearing is not Clearing.ROOM:
                    data = patched(data, at, bytes(length))[: len(data)]
            elif what < 0.7:
                await client.set_attributes(SetAttributes(file.inode, ROOT, size_bytes=at + 4 * B))
                data = data[: at + 4 * B].ljust(at + 4 * B, b"\0")
            elif what < 0.75 and len(data) >= len(copied):
                assert await copy.clone(file, 0, 0, len(data)) == len(data)
                copied = data
            else:
                await freeze(client)
            assert await file.read(0, 20 * B) == data, step
            if step % 10 == 9:
                await file.flush()
                locations = ChunkLocations(client.shared, file.inode, len(data))
                table = await block_table(client.shared, locations, 0, len(data))
                assert table.checksums == unpack_checksums(piece_checksums(data, 0))
                assert (await s.content(file), await s.content(copy)) == (data, copied)
        await copy.close()

    with_frozen_file(tmp_path, body)


def test_a_log_copies_little_and_has_few_bases() -> None:
    bases, copied = dict[int, int](), 0
    for block in range(1000):
        offered = {**bases, block: bitmaps.span(0, block + 1) & ~sum(bases.values())}
        bases = choose_bases(offered, {h: some.bit_count() for h, some in offered.items()})
        copied += block + 1 - sum(bases.values()).bit_count()
        assert len(bases) <= bitmaps.BASES_MAX
    assert copied * B / 1000 < 1 << 19


def test_a_base_that_is_mostly_overwritten_is_given_up() -> None:
    assert choose_bases({1: 0b0011, 2: 0b0100}, {1: 4, 2: 3}) == {1: 0b0011}


def test_a_chunk_that_cannot_be_synced_is_copied(tmp_path: Path) -> None:
    async def body(s: Scene, client: Client, file: OpenFile) -> None:
        [base] = chunks(s.cluster)
        busy = Failure(Code.OVERLOADED, "busy")
        answers = {SyncChunk: busy, GetDataMap: DataMap(b"\xff", len(OLD), is_durable=False)}
        s.doors.fault = lambda _, m: (
            answers[type(m)] if type(m) in answers and m.handle == base.handle else None
        )
        await file.write(5, b"new")
        assert (await located(client, file)).bases == ()
        assert await s.content(file) == patched(OLD, 5, b"new")

    with_frozen_file(tmp_path, body)


def test_packets_that_share_a_borrowed_block_keep_each_others_bytes(tmp_path: Path) -> None:
    async def main(s: Scene) -> None:
        async with s.mount(limits=ClientLimits(packet_bytes=48_000)) as client:
            file = await frozen_file(s, client)
            await file.write(0, OLD[::-1])
            await file.close()
            assert await s.content(file) == OLD[::-1]

    play(tmp_path, main)


def test_a_base_is_asked_for_by_its_recipe_and_found_again_when_that_is_old(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("old recipe")

    async def body(s: Scene, client: Client, file: OpenFile) -> None:
        await file.write(0, b"new")
        chunk = await located(client, file)
        [lent] = chunk.bases
        packed = Borrowed(lent.blocks, structs.replace(lent.base, recipe=(7, 1)))
        locations = ChunkLocations(client.shared, file.inode, len(OLD))
        locations._known[0] = structs.replace(chunk, bases=(packed,))
        old = Failure(Code.STALE_VERSION, "old recipe")
        s.doors.fault = lambda _, message: old if isinstance(message, ReadChunks) else None
        s.doors.asked.clear()
        assert await ChunkReader(client.shared, locations).read(0, B, 7 * B) == OLD[B:]
        asked = [m.reads[0] if isinstance(m, ReadChunks) else m for _, m in s.doors.asked]
        recipes = [m.recipe for m in asked if isinstance(m, ReadChunk)]
        assert recipes == [(7, 1)] * 3 + [None]

    with_frozen_file(tmp_path, body)


def test_appends_with_a_deferred_size_survive_their_writer(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("")

    async def write(s: Scene, _: Env, task_status: trio.TaskStatus[OpenFile]) -> None:
        async with s.mount("writer") as client:
            file = await frozen_file(s, client)
            for number in range(20):
                await file.write(8 * B + number, b"+")
                if number == 10:
                    await file.write(7 * B, b"borrowed")
                await file.sync(only_data=True)
            task_status.started(file)
            await trio.sleep_forever()

    async def main(s: Scene) -> None:
        file = await s.world.start("writer", partial(write, s))
        assert s.committed_bytes(file) < 8 * B + 20
        s.world.crash("writer")
        assert await s.content(file) == patched(OLD, 7 * B, b"borrowed") + b"+" * 20
        async with s.command() as other:
            assert (await other.chunk_map(file.inode, 0, 1)).chunks[0].blocks == 9

    play(tmp_path, main)


def test_the_masters_keep_the_map_of_a_frozen_overlay_and_refuse_bad_maps(tmp_path: Path) -> None:
    async def body(s: Scene, client: Client, file: OpenFile) -> None:
        await file.write(0, b"new")
        await freeze(client)
        chunk, perform = await located(client, file), client.shared.sessions.perform
        await perform(CommitWrite(file.inode, 0, ROOT, taken=((0, chunk.handle, b"\xff"),)))
        assert await located(client, file) == chunk
        replacing = file.inode, 0, chunk.handle, chunk.generation, 0, (1, 2, 3), 3, 0
        await perform(ReplaceChunk(*replacing, ((12345, b"\x01"),)))  # its base is gone
        assert await located(client, file) == chunk
        for bases in (((1, b""),), ((1, b"\x03"), (2, b"\x01")), ((1, b"\x01" * 129),)):
            with pytest.raises(Failure) as raised:
                await perform(ReplaceChunk(*replacing, bases))
            assert raised.value.errno == errno.EINVAL

    with_frozen_file(tmp_path, body)


@pytest.mark.three_masters
def test_fsck_repairs_borrowers_and_names_all_files_of_a_lost_base(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("")

    async def body(s: Scene, client: Client, file: OpenFile) -> None:
        for name in (b"one", b"two"):
            copy = await create(client, name)
            await copy.clone(file, 0, 0, len(OLD))
            await copy.write(0, name)
            await copy.sync()
            await copy.close()
        await client.perform(Unlink(client.root_inode, b"file", ROOT))
        await s.clock.sleep(5.0)
        base = chunks(s.cluster)[0]
        wrong = RecordChange(
            CHUNKS, key(base.handle), base.encode(), replace(base, borrowers=1).encode()
        )
        await s.cluster.leading().raft.propose(MendRecords((wrong,)))
        checked = await s.cluster.fsck(client)
        assert [found.kind for found in checked.findings] == [Kind.REFERENCE_COUNT]
        await mend(s.cluster, client, checked)
        assert chunks(s.cluster)[0].borrowers == 2
        for server in base.servers:
            await lose_replica(s.cluster, server, base.handle)
        for inode, paths in ((0, {b"/one", b"/two"}), (copy.inode, {b"/two"})):
            findings = (await s.cluster.fsck(client, inode=inode)).findings
            assert {found.path for found in findings if "borrows 7" in found.text} == paths

    with_frozen_file(tmp_path, body)


@pytest.mark.parametrize("loses_base", [False, True])
def test_a_recovery_finds_later_writes_and_freezes_all_chunks(
    tmp_path: Path, loses_base: bool, expected_logs: ExpectedLogs
) -> None:
    expected_logs("")

    async def main(s: Scene) -> None:
        async with s.mount() as client:
            file = await frozen_file(s, client)
            await file.write(5, b"before")
            overlay = await located(client, file)
            dump = await sim_recovery.make_dump(s.cluster)
            await file.write(3 * B + 5, b"after")
            await file.sync()
            await file.close()
        await sim_recovery.lose_masters(s.cluster, 1, disks=True)
        for server in (1, 2, 3) if loses_base else ():
            await lose_replica(s.cluster, server, overlay.bases[0].base.handle)
        await sim_recovery.load(s.cluster, 1, dump)
        async with s.command("operator") as client:
            status = await sim_recovery.until_reported(s.cluster, client, 3)
            assert ((file.inode, 0, overlay.handle) in status.missing) == loses_base
            if not loses_base:
                expected = patched(patched(OLD, 5, b"before"), 3 * B + 5, b"after")
                assert await s.content(file) == expected
            await sim_recovery.recovery(client, finish=True)
            assert (await client.chunk_map(file.inode, 0, 1)).chunks[0].shared
        s.cluster.check_invariants()

    play(tmp_path, main, masters=1)
