"""Items of kind 2: their format, the sizes of their frames, and damage to them."""

import sysconfig
from pathlib import Path
from random import Random

import pytest

from dfs.errors import Code, Failure
from dfs.rules.chunk import segments
from dfs.rules.chunk.framing import Framer

KIB = 1 << 10
TABLE_BYTES = 18  # of one frame
PIECES = b"raw", b"zstd" * 20
STORED = bytes.fromhex(
    "02 02"
    "00000004 00000003 1dddc59c28b3ac7e"
    "00000014 00000050 0414407c9b6fbb7b"
    "00 726177"
    "01 28b52ffd2050550000207a737464010039ea88"
)
NOISE = Random(1).randbytes(segments.SEGMENT_MAX_BYTES)
FRAME_COUNTS = {
    "short": (NOISE[: 47 * KIB], 1),
    "uneven": (NOISE[: 100 * KIB], 3),
    "longest": (NOISE, 8),
    "digits": (NOISE[: 32 * KIB].hex().encode(), 2),
    "zeros": (bytes(len(NOISE)), 1),
    "repeats at a distance": (NOISE[: 60 * KIB] * 4, 1),
}


def test_the_stored_format_is_read():
    assert segments.decompress(STORED) == b"".join(PIECES)
    frames = segments.frames_of(memoryview(STORED))
    assert tuple(segments.decompress(STORED[one.start : one.stop]) for one in frames) == PIECES


def test_any_damage_to_the_table_and_any_wrong_end_is_noticed():
    table_bytes = segments.frames_of(memoryview(STORED))[0].start
    items = [STORED[:at] + bytes([STORED[at] ^ 1]) + STORED[at + 1 :] for at in range(table_bytes)]
    items += [STORED[:at] for at in range(len(STORED))]
    whole = segments.compress(PIECES[1])
    for item in (*items, STORED + b"x", b"\2\0", whole[:-1], whole + b"x"):
        with pytest.raises(Failure) as caught:
            segments.decompress(item)
        assert caught.value.code is Code.CORRUPT


@pytest.mark.parametrize("name", FRAME_COUNTS)
def test_a_segment_is_split_unless_that_costs_too_much_space(name):
    data, count = FRAME_COUNTS[name]
    item = Framer().compress(memoryview(data))
    assert len(segments.frames_of(memoryview(item))) == count
    assert len(item) <= 1.1 * len(segments.compress(data)) + TABLE_BYTES
    assert segments.decompress(item) == data


def test_the_longest_segment_is_verified_by_its_fingerprint():
    (segment,) = segments.cut(bytes(segments.SEGMENT_MAX_BYTES))
    item = memoryview(segments.compress(segment.data))
    assert segments.verified(item, segment.fingerprint) == segment.data


def test_source_code_grows_by_less_than_a_tenth():
    paths = sorted(Path(sysconfig.get_paths()["stdlib"]).glob("[a-i]*.py"))
    cut = [segment.data for segment in segments.cut(b"".join(map(Path.read_bytes, paths)))]
    whole_bytes = sum(map(len, map(segments.compress, cut)))
    assert whole_bytes < sum(map(len, map(Framer().compress, cut))) < 1.1 * whole_bytes
