"""Readers use buffers again, and never see what these held before."""

from dataclasses import replace
from random import Random

import pytest

from dfs.client.file.reader import ReadAhead
from dfs.config import ClientLimits
from dfs.messages.chunks import ReadChunk
from dfs.messages.common import ROOT
from dfs.messages.operations import SetAttributes
from dfs.net.rpc.buffers import BufferPool
from tests.client.scene import MIB, Scene, create, play
from tests.simulation.taps import Taps

PACKET = MIB // 4
LIMITS = ClientLimits(local_replicas=0, packet_bytes=PACKET, read_ahead_bytes=2 * PACKET)
DATA = Random(1).randbytes(3 * MIB + 100).ljust(4 * MIB, b"\0")


async def stream(s: Scene, opened) -> int:
    """Read a file that is longer than its replicas. Returns the bytes left in the cache."""
    async with s.command("writer") as writer:
        file = await create(writer)
        await file.write(0, DATA.rstrip(b"\0"))
        await file.close()
        await writer.perform(SetAttributes(file.inode, ROOT, size_bytes=len(DATA)))
        file = await writer.open_file(file.inode, ROOT, write=True)
        await file.write(0, DATA[:1])  # after this no truncation is pending
        await file.close()
    async with opened("reader", LIMITS) as client:
        again = await client.open_file(file.inode, ROOT, write=False)
        kept = await again.read(0, PACKET)
        rest = [bytes(await again.read(at, PACKET)) for at in range(PACKET, len(DATA), PACKET)]
        is_right = b"".join([kept, *rest]) == DATA
        assert is_right, "wrong bytes"
        await again.close()
        return client.shared.cache.used_bytes


async def mount_streams(s: Scene) -> None:
    assert await stream(s, s.mount) <= 2 * PACKET


def test_a_mount_drops_what_a_stream_has_passed(tmp_path) -> None:
    play(tmp_path, mount_streams)


def test_a_client_without_a_kernel_keeps_a_file_that_fits(tmp_path) -> None:
    async def main(s: Scene) -> None:
        assert await stream(s, s.command) == len(DATA)

    play(tmp_path, main)


def test_reads_of_many_packets_fetch_each_once(tmp_path) -> None:
    async def main(s: Scene) -> None:
        async with s.mount(limits=replace(LIMITS, read_ahead_bytes=MIB)) as client:
            file = await create(client)
            await file.write(0, DATA)
            await file.flush()
            for at in range(0, len(DATA), MIB):
                await file.read(at, MIB)
                await s.clock.sleep(0.1)
            assert s.doors.count(ReadChunk) == len(DATA) // PACKET
            await file.close()

    play(tmp_path, main)


def test_a_database_that_rewrites_its_pages_does_not_fetch_them_again(tmp_path) -> None:
    async def main(s: Scene) -> None:
        async with s.mount(limits=LIMITS) as client:
            file = await create(client)
            await file.write(0, DATA[:PACKET])
            await file.flush()
            assert await file.read(0, 16_384) == DATA[:16_384]
            for number in range(20):
                page = bytes([number]) * 4096
                await file.write(0, page)
                await file.write(PACKET - 4096, page)
                await file.sync(only_data=True)
                assert await file.read(0, 16_384) == page + DATA[4096:16_384]
            assert s.doors.count(ReadChunk) == 1
            await file.close()

    play(tmp_path, main)


@pytest.mark.parametrize(
    ("pages", "reads_ahead"),
    [
        ((0, 1), [True, True]),
        ((900, 901, 903, 902), [False, True, True, True]),
        ((900, 950, 5000, 4960, 4990), [False] * 5),
        ((900, 920, 940, 960, 980), [False, False, False, True, True]),
    ],
    ids=["from the start", "out of order", "near by chance", "strided"],
)
def test_only_streams_are_read_ahead(pages, reads_ahead) -> None:
    ahead = ReadAhead(LIMITS)
    assert [ahead.note(page * 4096, (page + 1) * 4096) > 0 for page in pages] == reads_ahead


def lend_for_ever(pool: BufferPool, length_bytes: int) -> memoryview:
    pool.give_back(buffer := pool.take(length_bytes))
    return memoryview(buffer)[:length_bytes]


def test_a_pooled_buffer_that_is_used_again_too_early_is_noticed(tmp_path, expected_logs) -> None:
    expected_logs("checksum mismatch")

    async def main(s: Scene) -> None:
        with pytest.RaisesGroup(
            pytest.RaisesExc(AssertionError, match="wrong bytes"),
            flatten_subgroups=True,
            allow_unwrapped=True,
        ):
            await mount_streams(s)

    with Taps() as taps:
        taps.replace(BufferPool, "lend", lend_for_ever)
        play(tmp_path, main)
