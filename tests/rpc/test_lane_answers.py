"""`fuse/lanes/answers.c` returns the right bytes or none, whatever happens to an answer (C5)."""

import hashlib
import os
from itertools import pairwise
from random import Random
from typing import NamedTuple

import msgspec
import pytest
from msgspec.structs import replace
from xxhash import xxh3_64_digest

from dfs.client.chunks.batched_reads import _decode
from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES
from dfs.messages.batched_reads import ChunkRanges, RangeData
from dfs.messages.chunks import ReadChunk
from dfs.net.rpc import codec
from dfs.net.rpc.problem import to_problem
from dfs.rules.chunk import segments
from dfs.rules.chunk.checksums import piece_checksums
from tests.rpc.probe_build import ANSWERS, build_probe

FUZZ_SEEDS = int(os.environ.get("DFS_FUZZ_SEEDS", "300"))
FORMS = "replica", "blocks", "xxh3", "sha256"
CHUNK = Random(1).randbytes(150_000) + Random(2).randbytes(75_000).hex().encode()
BORDERS = [0, *sorted(Random(3).sample(range(1, len(CHUNK)), 20)), len(CHUNK)]
ITEMS = {(start, stop): segments.compress(CHUNK[start:stop]) for start, stop in pairwise(BORDERS)}


class Answer(NamedTuple):
    about: RangeData
    payload: bytes

    @property
    def header(self):
        return codec.encode(ChunkRanges((self.about,)))


def answer_to(form, start, stop):
    if form == "blocks":
        start -= start % BLOCK_BYTES
        stop = min(stop + -stop % BLOCK_BYTES, len(CHUNK))
    about = RangeData(start, stop - start, piece_checksums(CHUNK[start:stop], start))
    if form == "replica":
        return Answer(about, CHUNK[start:stop])
    covering = [(low, high) for low, high in ITEMS if low < stop and start < high]
    items = [ITEMS[bounds] for bounds in covering]
    first = covering[0][0]
    about = replace(about, items=tuple(map(len, items)), skipped_bytes=start - first)
    if form != "blocks":
        digest = xxh3_64_digest if form == "xxh3" else lambda data: hashlib.sha256(data).digest()
        digests = tuple(digest(CHUNK[low:high]) for low, high in covering)
        about = replace(about, offset=first, checksums=b"", digests=digests)
    return Answer(about, b"".join(items))


def damaged(data, random):
    at = random.randrange(len(data))
    noise = random.randbytes(random.choice((1, 1, 2, 9)))
    rest = random.choice((data[at + len(noise) :], data[at:], b""))
    return data[:at] + noise + rest


def wrong_answers(good, form, start, stop, random):
    """Yield headers and payloads."""
    for _ in range(20):
        yield damaged(good.header, random), good.payload
    yield good.header, damaged(good.payload, random)
    for field in ("offset", "length_bytes", "skipped_bytes"):
        step = random.choice((1, -1, BLOCK_BYTES, 1 << 32, 1 << 63))
        about = replace(good.about, **{field: getattr(good.about, field) + step})
        yield good._replace(about=about).header, good.payload
    fewer = replace(good.about, items=good.about.items[:-1], digests=good.about.digests[:-1])
    yield good._replace(about=fewer).header, good.payload
    for other in (answer_to(form, start, start + 1), answer_to(form, 0, stop - start)):
        yield other.header, other.payload


def test_fuzzed_answers_give_the_right_bytes_or_none(probe):
    other = answer_to("xxh3", 10_000, 70_000)
    for seed in range(FUZZ_SEEDS // 3):
        random = Random(seed)
        form = random.choice(FORMS)
        start = random.randrange(len(CHUNK))
        longest = len(CHUNK) if form in ("replica", "blocks") else BLOCK_BYTES - 1
        stop = min(start + random.choice((1, 4096, longest)), len(CHUNK))
        good, right = answer_to(form, start, stop), CHUNK[start:stop]
        assert probe.verified(good.header, good.payload, start, len(right)) == right, seed
        for header, payload in wrong_answers(good, form, start, stop, random):
            if payload is good.payload and len(header) < len(good.header):
                probe.verified(other.header, other.payload, 10_000, 60_000)  # leaves its bytes
            is_right = probe.verified(header, payload, start, len(right)) in (right, None)
            assert is_right, seed


def decoded_in_python(answer, start, length_bytes):
    """Like `probe.verified`. An answer that ends early gives None."""
    read = ReadChunk(1, 1, start, length_bytes)
    try:
        fetched = _decode("server", read, answer.about, memoryview(answer.payload))
    except Failure:
        return None
    data = fetched.data[start - fetched.offset :][:length_bytes]
    return bytes(data) if len(data) == length_bytes else None


@pytest.mark.parametrize("form", FORMS)
def test_python_accepts_and_refuses_the_same_answers(probe, form):
    for start, length_bytes in ((0, 1), (60_000, 40_000), (200_000, 4096), (1, BLOCK_BYTES)):
        about, payload = good = answer_to(form, start, start + length_bytes)
        changes = [
            {field: getattr(about, field) + step}
            for field in ("offset", "length_bytes", "skipped_bytes")
            for step in (1, -1, BLOCK_BYTES)
        ]
        changes += [
            {"items": about.items[:-1], "digests": about.digests[:-1]},
            {"digests": about.digests[1:]},
            {"digests": tuple(digest[::-1] for digest in about.digests)},
            {"digests": tuple(digest[1:] for digest in about.digests)},
            {"checksums": about.checksums[::-1]},
        ]
        answers = [good, Answer(about, payload[:-1]), Answer(about, b"\2" + payload[1:])]
        answers += [Answer(replace(about, **change), payload) for change in changes]
        for answer in answers:
            in_c = probe.verified(answer.header, answer.payload, start, length_bytes)
            is_same = decoded_in_python(answer, start, length_bytes) == in_c
            assert is_same, answer.about


@pytest.mark.parametrize("more", [[], [[], "a field of a later release"]], ids=["older", "newer"])
def test_answers_of_other_releases_are_understood(probe, more):
    good = answer_to("blocks", 200_000, 204_096)
    wire_id, [fields] = msgspec.msgpack.decode(good.header)
    header = msgspec.msgpack.encode([wire_id, [fields[:6] + more]])
    assert probe.verified(header, good.payload, 200_000, 4096) == CHUNK[200_000:204_096]


def test_a_large_read_needs_the_writers_checksums(probe):
    answer = answer_to("xxh3", 0, BLOCK_BYTES)
    assert probe.verified(answer.header, answer.payload, 0, BLOCK_BYTES) is None


def test_a_refusal_gives_no_bytes(probe):
    header = codec.encode(ChunkRanges((to_problem(Failure(Code.CORRUPT, "damaged")),)))
    assert probe.verified(header, b"x", 0, 1) is None


@pytest.mark.parametrize("pack", [segments.compress, b"\0".__add__], ids=["zstd", "raw"])
def test_items_that_unpack_beyond_the_limit_are_refused(probe, pack):
    data = bytes(1 << 20)
    item = pack(data)
    about = RangeData(0, 1, b"", (len(item),) * 3, digests=(xxh3_64_digest(data),) * 3)
    assert probe.verified(Answer(about, b"").header, item * 3, 0, 1) is None
    assert decoded_in_python(Answer(about, item * 3), 0, 1) is None


MUTANTS = {
    "has_checksums(data, &range)": "true",
    "== checksum_of(data, length)": "|| true",
    "!memcmp(fingerprint, digest.data, FINGERPRINT_BYTES)": "true",
    "range.offset + range.skipped == offset": "true",
    "range.length == length": "true",
    "range.offset != offset - before": "false",
    "range.length < before + length": "false",
    "range->skipped + range->length <= filled": "true",
}


@pytest.mark.long
@pytest.mark.parametrize("rule", MUTANTS)
def test_a_mutant_is_found(rule, tmp_path):
    source, mutant = ANSWERS.read_text(), tmp_path / "answers.c"
    assert source.count(rule) == 1
    mutant.write_text(source.replace(rule, MUTANTS[rule]))
    probe = build_probe(tmp_path, mutant)
    with pytest.raises(AssertionError):
        test_fuzzed_answers_give_the_right_bytes_or_none(probe)
