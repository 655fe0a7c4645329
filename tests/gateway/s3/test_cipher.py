"""Encrypted objects, without a cluster: whatever the parts and the ranges, the bytes come back."""

from collections.abc import AsyncGenerator, Iterator

import trio
from hypothesis import given, settings
from hypothesis import strategies as st

from dfs.gateway.s3.store.cipher import OURS, Run, Sealed, Sealer, in_runs
from dfs.runtime import Buffer

SECRET = b"s" * 32
PARTS = st.lists(
    st.tuples(st.integers(0, 3), st.sampled_from([0, 7]), st.binary(max_size=70)),
    min_size=1,
    max_size=6,
)


def numbered(parts: list[tuple[int, int, bytes]]) -> Iterator[tuple[Run, bytes]]:
    """Parts with rising numbers, some of them left out."""
    number = 0
    for gap, salt, data in parts:
        number += 1 + gap
        yield Run(number, salt, len(data)), data


async def cut(data: bytes, piece_bytes: int) -> AsyncGenerator[Buffer]:
    for start in range(0, len(data), piece_bytes):
        yield data[start : start + piece_bytes]


@settings(max_examples=200, deadline=None)
@given(PARTS, st.integers(1, 50), st.integers(0, 400), st.integers(0, 400))
def test_any_range_of_any_parts_comes_back(
    parts: list[tuple[int, int, bytes]], piece_bytes: int, start: int, stop: int
) -> None:
    sealer = Sealer(Sealed(OURS, "ab" * 16), SECRET)
    given_parts = list(numbered(parts))
    written = b"".join(sealer.stream(run.number, run.salt)(data) for run, data in given_parts)
    plain = b"".join(data for _, data in given_parts)
    runs = in_runs(run for run, _ in given_parts)
    assert sum(run.size_bytes * run.count for run in runs) == len(plain)
    opener = Sealer(Sealed(OURS, "ab" * 16, parts=runs), SECRET)
    read = bytearray()

    async def work() -> None:
        async for piece in opener.open(cut(written[start:stop], piece_bytes), start):
            read.extend(piece)

    trio.run(work)
    assert bytes(read) == plain[start:stop]


def test_no_two_parts_are_encrypted_alike() -> None:
    sealer, other = (Sealer(Sealed(OURS, nonce * 16), SECRET) for nonce in ("ab", "ac"))
    zeros = bytes(64)
    written = [
        sealer.stream(1)(zeros),
        sealer.stream(2)(zeros),
        sealer.stream(1, salt=1)(zeros),
        other.stream(1)(zeros),
    ]
    assert len({*written, zeros}) == 5


def test_equal_parts_in_turn_are_one_run() -> None:
    parts = [Run(n, 0, 5) for n in range(1, 1001)]
    assert in_runs([*parts, Run(1001, 0, 3)]) == (Run(1, 0, 5, 1000), Run(1001, 0, 3))
