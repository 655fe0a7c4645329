"""Frames in the packs of a simulated cluster, small reads by digests (P15), and their mutants."""

from random import Random

import pytest

from chunkserver.packs import reader
from chunkserver.packs.reader import Item
from dfs.client.chunks.batched_reads import _decode
from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES
from dfs.messages.batched_reads import RangeData, ReadChunks
from dfs.messages.chunks import ReadChunk
from dfs.rules.chunk import segments
from dfs.rules.chunk.framing import Framer
from dfs.rules.chunk.recipes import Recipe
from tests.simulation.mutants.directed_runs import check_found, names_in
from tests.simulation.taps import Taps
from tests.support.sim_packs import Packs, simulate

XXH3, SHA256 = 8, 32  # the lengths of digests
SMALL_BYTES = 4096


def sample(seed: int) -> bytes:
    """Data for raw frames, and for compressed ones."""
    random = Random(seed)
    return random.randbytes(200_000) + random.randbytes(100_000).hex().encode()


def flipped(data: bytes, at: int) -> bytes:
    wrong = bytearray(data)
    wrong[at] ^= 1
    return bytes(wrong)


async def read(p: Packs, name: bytes, offset: int, length_bytes: int) -> RangeData | Code:
    """Ask as a lane does, and check the bytes. Returns the answer, or why there is none."""
    (chunk,) = (await p.client.chunk_map(await p.inode(name), 0, 1)).chunks
    assert chunk.recipe is not None
    asked = ReadChunk(chunk.handle, chunk.version, offset, length_bytes, chunk.recipe)
    request, address = ReadChunks((asked,), takes_digests=True), chunk.replicas[0].address
    received = await p.client.shared.pool.call(address, request, timeout_s=10, silence_s=10)
    (about,) = received.message.results
    if not isinstance(about, RangeData):
        return Code(about.code)
    try:
        fetched = _decode(address, asked, about, received.payload)
    except Failure as failure:
        return failure.code
    expected = p.files[name][offset : offset + length_bytes].ljust(length_bytes, b"\0")
    is_right = fetched.part(offset, length_bytes) == expected
    assert is_right
    if about.items:
        check_all_are_needed(about, received.payload)
    return about


def check_all_are_needed(about: RangeData, payload: memoryview) -> None:
    lengths = []
    for item_bytes in about.items:
        lengths.append(len(segments.decompress(payload[:item_bytes])))
        payload = payload[item_bytes:]
    assert about.skipped_bytes < lengths[0]
    assert sum(lengths[:-1]) < about.skipped_bytes + about.length_bytes


async def digests_of(p: Packs, name: bytes) -> set[int]:
    """Read all over a file. Returns the lengths of the digests that came."""
    found = set()
    for offset in range(0, len(p.files[name]) - 30_000, 30_000):
        about = await read(p, name, offset, 30_000)
        assert isinstance(about, RangeData)
        found.update(map(len, about.digests))
    return found


def test_frames_are_shared_and_rewritten_with_their_pack(tmp_path, expected_logs):
    async def scenario(p: Packs) -> None:
        await p.write(b"old", sample(1))
        await p.apply()
        old_bytes = p.on_disks(of_packs=True)

        await p.write(b"mixed", sample(1) + sample(2))
        await p.apply()
        assert await digests_of(p, b"mixed") == {XXH3}
        assert p.on_disks(of_packs=True) < 2.5 * old_bytes

        await p.change(k=2, m=2)
        await p.compact()
        assert all(pack.body.m for pack in p.packs())
        await p.check()
        assert await digests_of(p, b"mixed") == {XXH3}

    simulate(tmp_path, 4, scenario)


def test_encrypted_frames_are_read_from_a_bucket(tmp_path):
    async def scenario(p: Packs) -> None:
        p.put_key("key")
        await p.put_bucket("outside")
        await p.set_class((await p.create("far", key="key", bucket="outside")).number)
        await p.write(b"f", sample(1))
        await p.apply()
        assert all(pack.body.bucket for pack in p.packs())
        assert XXH3 in await digests_of(p, b"f")

    simulate(tmp_path, 3, scenario)


def test_only_small_reads_of_data_get_digests(tmp_path):
    async def scenario(p: Packs) -> None:
        hole, behind = 2 * BLOCK_BYTES, 5 * BLOCK_BYTES
        await p.write(b"f", sample(1)[:hole])
        await p.overwrite(b"f", behind, sample(2))
        await p.apply()
        end = len(p.files[b"f"])
        border = (await read(p, b"f", behind + 100_000, 1)).offset
        for offset in (0, hole - SMALL_BYTES, behind, border - SMALL_BYTES, border):
            assert (await read(p, b"f", offset, SMALL_BYTES)).digests
        assert (await read(p, b"f", end - 1, 1)).digests
        for offset in (hole - 1, hole, behind - 1, end - 1, end):
            assert not (await read(p, b"f", offset, SMALL_BYTES)).digests
        for offset in range(behind, end, BLOCK_BYTES):
            assert (await read(p, b"f", offset, BLOCK_BYTES)).checksums

    simulate(tmp_path, 3, scenario)


def test_a_wrong_table_is_not_committed(tmp_path, expected_logs):
    expected_logs("")
    faults = []

    def compress_badly(original, framer, data):
        item = original(framer, data)
        has_table = segments.frames_of(memoryview(item))
        return flipped(item, faults.pop()) if faults and has_table else item

    async def scenario(p: Packs) -> None:
        for name, at in ((b"length", 9), (b"digest", 10)):
            faults.append(at)
            await p.write(name, sample(at))
            await p.apply()
            assert not faults
            assert XXH3 in await digests_of(p, name)

    with Taps() as taps:
        taps.around(Framer, "compress", compress_badly)
        simulate(tmp_path, 3, scenario)


def test_a_wrong_length_in_a_recipe_shifts_no_small_read(tmp_path, expected_logs):
    expected_logs("")
    faults = []

    def encode_badly(original, recipe):
        first, second, *rest = recipe.parts
        if faults:
            second = second._replace(length_bytes=second.length_bytes + faults.pop())
        return original(Recipe(recipe.handle, recipe.shape, [first, second, *rest]))

    async def pack_badly(p: Packs, name: bytes, seed: int) -> None:
        faults.append(1)
        await p.write(name, sample(seed))
        await p.apply()
        assert not faults

    async def scenario(p: Packs) -> None:
        await pack_badly(p, b"new", 1)
        assert XXH3 in await digests_of(p, b"new")
        with Taps() as older_release:
            older_release.replace(Recipe, "adds_up", True)
            older_release.replace(reader, "_check_parts", lambda *_: None)
            await pack_badly(p, b"old", 2)
        assert await read(p, b"old", 395_000, SMALL_BYTES) is Code.CORRUPT
        del p.files[b"old"]

    with Taps() as taps:
        taps.around(Recipe, "encode", encode_badly)
        simulate(tmp_path, 3, scenario)


def test_a_recipe_that_adds_up_is_still_compared_with_each_segment(tmp_path, expected_logs):
    expected_logs("")
    faults = []

    def move_border(first, second):
        longer = first._replace(length_bytes=first.length_bytes + 1)
        return longer, second._replace(length_bytes=second.length_bytes - 1)

    def change_fingerprint(first, second):
        return first, second._replace(fingerprint=flipped(second.fingerprint, 0))

    def encode_badly(original, recipe):
        parts = list(recipe.parts)
        if faults:
            parts[:2] = faults.pop()(*parts[:2])
        return original(Recipe(recipe.handle, recipe.shape, parts))

    async def scenario(p: Packs) -> None:
        for seed, fault in enumerate((move_border, change_fingerprint)):
            faults.append(fault)
            await p.write(name := fault.__name__.encode(), sample(seed))
            await p.apply()
            assert not faults
            assert await digests_of(p, name) == {SHA256}

    with Taps() as taps:
        # As in older packs, fingerprints are the digests.
        taps.replace(Framer, "compress", lambda _, data: segments.compress(data))
        taps.around(Recipe, "encode", encode_badly)
        simulate(tmp_path, 3, scenario)


def test_a_server_with_bad_memory_gives_no_wrong_small_read(tmp_path, expected_logs):
    async def scenario(p: Packs) -> None:
        await p.write(b"f", sample(2)[:100_000])
        await p.apply()
        assert (await read(p, b"f", 99_999, 1)).digests
        too_short = segments.compress_frames([b"x"], segments.zstd.ZstdCompressor())
        for plain in (lambda item: flipped(item.data, -1), lambda _: too_short):
            with Taps() as taps:
                taps.replace(Item, "plain", plain)
                assert await read(p, b"f", 99_999, 1) is Code.CORRUPT

    simulate(tmp_path, 3, scenario)


@pytest.mark.long
@pytest.mark.parametrize("name", names_in("frames"))
def test_a_directed_mutant_is_found(name, tmp_path, expected_logs):
    check_found(name, globals(), tmp_path, expected_logs)
