"""The pure parts of packs. The vectors pin what is stored, whatever the libraries' versions."""

from itertools import combinations
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dfs.errors import Failure
from dfs.layout import BLOCK_BYTES
from dfs.messages.packs import Body, PackedChunk, Trailer
from dfs.rules.chunk import bodies, codes, item_sets, segments
from dfs.rules.chunk.recipes import Part, Recipe, Shape

KEY = bytes(range(32))


@pytest.mark.parametrize(
    ("k", "parity"),
    [(2, "8d0379f1"), (4, "1a7a5a3d 9afada3c"), (6, "7997cdef 0ce2b8d6 f3c82ada")],
)
def test_the_parity_is_that_of_the_stored_format(k: int, parity: str) -> None:
    data = [bytes(range(4 * n + 1, 4 * n + 5)) for n in range(k)]
    assert [piece.hex() for piece in codes.parity(data, len(parity.split()))] == parity.split()


@pytest.mark.parametrize(("k", "m"), [(2, 3), (4, 2), (6, 3)])
def test_any_k_pieces_give_any_range_of_the_others(k: int, m: int) -> None:
    random = Random(k)
    pieces = [random.randbytes(BLOCK_BYTES + 999) for _ in range(k)]
    pieces += codes.parity(pieces, m)
    for known in combinations(range(k + m), k):
        start, stop = sorted(random.sample(range(len(pieces[0]) + 1), 2))
        for wanted in sorted(set(range(k + m)) - set(known)):
            found = codes.rebuild(k, m, {n: pieces[n][start:stop] for n in known}, wanted)
            assert found == pieces[wanted][start:stop]


def test_segments_have_the_borders_of_earlier_packs_and_others_with_a_key() -> None:
    data = Random(1).randbytes(400_000)
    plain, keyed = ([len(s.data) for s in segments.cut(data, key)] for key in (b"", KEY))
    assert plain == [33258, 78308, 80973, 39403, 28737, 67810, 71511]
    assert keyed == [83076, 106872, 105510, 91899, 12643]
    marks = [segment.fingerprint for segment in segments.cut(data)]
    assert not set(segments.probes(marks)) & set(segments.probes(marks, KEY))


def test_an_encrypted_item_opens_only_with_its_key_salt_and_number() -> None:
    sealed = segments.Cipher(KEY, bytes(16)).encrypt(7, b"\0plain")
    assert sealed.hex() == "b5c8e3e694ae14157b27b4261c0d1395124d4bf1af3f"
    assert segments.key_digest(KEY).hex() == "ca35e42e23acfa320d405ec4720b594d"
    assert segments.decompress(segments.Cipher(KEY, bytes(16)).decrypt(7, sealed)) == b"plain"
    for key, salt, number in ((KEY[::-1], bytes(16), 7), (KEY, KEY[:16], 7), (KEY, bytes(16), 8)):
        with pytest.raises(Failure, match="not authentic"):
            segments.Cipher(key, salt).decrypt(number, sealed)


@given(st.sets(st.integers(0, item_sets.ITEMS_MAX - 1)))
def test_a_set_of_items_survives_its_encoding(numbers: set[int]) -> None:
    items = sum(1 << number for number in numbers)
    assert item_sets.decode(item_sets.encode(items)) == items


def test_a_recipe_finds_the_segments_of_a_range_across_holes() -> None:
    shape = Shape(3 * BLOCK_BYTES + 10, 0b1101, bytes(32))
    lengths = BLOCK_BYTES + 5, BLOCK_BYTES, 5
    parts = [Part(bytes([n]) * 32, size, 90 + n % 2, n) for n, size in enumerate(lengths)]
    recipe = Recipe.decode(Recipe(4, shape, parts).encode())
    assert (recipe.handle, recipe.shape, recipe.parts) == (4, shape, parts)
    assert recipe.uses() == {90: 0b101, 91: 0b10}
    assert recipe.covering(BLOCK_BYTES, 2 * BLOCK_BYTES) == ((), 0)
    assert recipe.covering(2 * BLOCK_BYTES, 3 * BLOCK_BYTES) == (parts[:2], BLOCK_BYTES)
    assert recipe.covering(3 * BLOCK_BYTES, shape.length_bytes) == (parts[1:], BLOCK_BYTES - 5)
    with pytest.raises(Failure, match="malformed"):
        Recipe.decode(recipe.encode()[:-1])


def test_no_changed_byte_of_a_body_or_label_goes_unnoticed() -> None:
    items = {0: b"first", 3: b"", 9: b"last one"}
    trailer = Trailer(2, (PackedChunk(5, 1, 77, 9, 100, (b"hook",), ((77, b"\0\0\0\0"),)),))
    builder = bodies.BodyBuilder(77, bodies.NO_KEY, bytes(16))
    for number, item in items.items():
        builder.add(number, item)
    body = bytes(builder.finish(trailer))

    def read(data: bytes):
        index = bodies.Index(77, data)
        found = index.split(0, len(index.numbers), data)
        start, stop = index.trailer_range
        return dict(zip(index.numbers, map(bytes, found), strict=True)), index.trailer(
            data[start:stop]
        )

    assert read(body) == (items, trailer)
    for at in range(len(body)):
        with pytest.raises(Failure):
            read(flipped(body, at))
    described = Body(77, 78, len(body), 2, 1, (1, 2, 3))
    label = bodies.label(described, 2)
    assert bodies.read_label(label) == (described, 2)
    assert not any(bodies.read_label(flipped(label, at)) for at in range(len(label)))


def flipped(data: bytes, at: int) -> bytes:
    return data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :]
