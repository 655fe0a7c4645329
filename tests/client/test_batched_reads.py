"""Bad requests and bad answers of `ReadChunks`."""

import pytest

from dfs.client.chunks.batched_reads import read_chunks
from dfs.errors import Code, Failure
from dfs.messages.batched_reads import READS_MAX, ChunkRanges, RangeData, ReadChunks
from dfs.messages.chunks import ReadChunk
from dfs.messages.common import Done
from dfs.net.rpc import Reply
from dfs.rules.chunk import segments
from tests.client.scene import MIB, Scene, create, pattern, play

DATA = pattern(20_000)


def with_chunk(tmp_path, body) -> None:
    """`body` gets a function that sends reads, and the read of a whole chunk."""

    async def main(s: Scene) -> None:
        async with s.command() as client:
            file = await create(client)
            await file.write(0, DATA)
            await file.sync()
            await file.close()
            (chunk,) = (await client.chunk_map(file.inode, 0, 1)).chunks

            async def ask(*reads):
                address = chunk.replicas[0].address
                return await read_chunks(client.shared, address, ReadChunks(reads), silence_s=2)

            await body(s, ask, ReadChunk(chunk.handle, chunk.version, 0, len(DATA)))

    play(tmp_path, main)


def test_each_read_has_its_own_result(tmp_path) -> None:
    async def body(s, ask, good) -> None:
        missing = ReadChunk(1 << 40, 1, 0, 10)
        without_pack = ReadChunk(good.handle, good.version, 0, 10, recipe=(77, 1))
        first, second, third, repeated = await ask(missing, good, without_pack, good)
        assert (first.code, third.code) == (Code.NO_REPLICA, Code.STALE_VERSION)
        assert second.data == repeated.data == DATA

    with_chunk(tmp_path, body)


def test_a_request_beyond_the_limits_is_refused(tmp_path) -> None:
    async def body(s, ask, good) -> None:
        negative = ReadChunk(good.handle, good.version, -1, 10)
        large = ReadChunk(good.handle, good.version, 0, 5 * MIB)
        for reads in ([negative], [large, large], [good] * (READS_MAX + 1)):
            with pytest.raises(Failure, match="at most"):
                await ask(*reads)

    with_chunk(tmp_path, body)


def test_a_malformed_answer_is_a_failure(tmp_path) -> None:
    async def body(s, ask, good) -> None:
        def answer_with(answer) -> None:
            s.doors.fault = lambda _, message: answer if isinstance(message, ReadChunks) else None

        for answer in (ChunkRanges(()), Done()):
            answer_with(answer)
            with pytest.raises(Failure, match="has not answered each read"):
                await ask(good)
        answer_with(ChunkRanges((RangeData(0, len(DATA), b"", (1,), digests=(bytes(8),)),)))
        with pytest.raises(Failure, match="has not sent the writer's checksums"):
            await ask(good)
        for item, length_bytes, code in (
            (segments.compress(bytes(MIB)), MIB, Code.BAD_MESSAGE),
            (segments.compress(DATA)[:20], len(DATA), Code.CORRUPT),
            (b"\1no zstd frame", len(DATA), Code.CORRUPT),
        ):
            about = RangeData(0, length_bytes, bytes(8), items=(len(item),))
            answer_with(Reply(ChunkRanges((about,)), [item]))
            (result,) = await ask(good)
            assert result.code is code

    with_chunk(tmp_path, body)
