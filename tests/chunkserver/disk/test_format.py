"""The replica file's header: round trips, and whatever is not a header is seen."""

from hypothesis import given
from hypothesis import strategies as st

from chunkserver.disk import format as layout
from chunkserver.disk.format import Header
from dfs.layout import BLOCK_BYTES, BLOCKS_PER_CHUNK, CHUNK_BYTES
from dfs.messages.chunks import ReplicaState
from dfs.rules.chunk.checksums import checksum

numbers = st.integers(0, 2**64 - 1)
headers = st.builds(
    Header,
    sequence=numbers,
    handle=numbers,
    version=numbers,
    generation=numbers,
    length_bytes=st.integers(0, CHUNK_BYTES),
    intent=st.integers(0, 2**BLOCKS_PER_CHUNK - 1),
    cutting=st.booleans(),
    state=st.sampled_from(ReplicaState),
    boot=numbers,
)


@given(headers)
def test_header_survives_packing(header: Header) -> None:
    slot = layout.pack_header(header)
    assert len(slot) == layout.SLOT_BYTES
    assert layout.unpack_header(slot) == header


@given(headers, st.integers(0, 191), st.integers(1, 255))
def test_one_damaged_byte_is_seen(header: Header, position: int, flip: int) -> None:
    slot = bytearray(layout.pack_header(header))
    slot[position] ^= flip
    assert layout.unpack_header(bytes(slot)) is None


@given(st.binary(max_size=layout.SLOT_BYTES))
def test_random_bytes_are_no_header(slot: bytes) -> None:
    assert layout.unpack_header(slot) is None


@given(headers, st.integers(0, 190))
def test_torn_header_is_seen(header: Header, kept: int) -> None:
    slot = layout.pack_header(header)
    torn = slot[:kept].ljust(layout.SLOT_BYTES, b"\0")
    assert layout.unpack_header(torn) is None or torn == slot


def test_newest_of_three_slots_counts_and_damaged_ones_do_not() -> None:
    slots = [layout.pack_header(Header(s, 1, s, 0, 0)) for s in (4, 6, 5)]
    assert [h.sequence for h, _ in layout.valid_headers(b"".join(slots))] == [6, 5, 4]
    slots[1] = bytes(layout.SLOT_BYTES)
    assert [i for _, i in layout.valid_headers(b"".join(slots))] == [2, 0]


def test_future_format_version_is_not_read_as_ours() -> None:
    slot = bytearray(layout.pack_header(Header(1, 1, 1, 0, 0)))
    slot[11] = layout.FORMAT_VERSION + 1
    assert layout.unpack_header(bytes(slot)) is None


def other(number: int, fields: int, sequence: int = 1) -> bytes:
    """A slot of another format: so many bytes of fields, and the checksum behind them."""
    head = layout.MAGIC + number.to_bytes(4, "big") + sequence.to_bytes(8, "big")
    content = head + bytes(range(1, 250))[: fields - len(head)]
    return (content + checksum(content).to_bytes(8, "big")).ljust(layout.SLOT_BYTES, b"\0")


@given(st.integers(0, 9), st.integers(24, 200), st.integers(0, 2), headers)
def test_a_whole_slot_of_another_format_is_told_from_damage(
    number: int, fields: int, at: int, header: Header
) -> None:
    """Also beside older ones of this format: whoever read those would read what is out of date."""
    slots = [layout.pack_header(header)] * layout.SLOTS
    assert not layout.is_of_unknown_format(b"".join(slots))
    slots[at] = other(number, fields)
    assert layout.is_of_unknown_format(b"".join(slots))


@given(headers, st.data())
def test_damage_is_no_format(header: Header, data: st.DataObject) -> None:
    """Whatever befalls each slot by itself, the format's number included."""
    slots = bytearray()
    places = data.draw(st.permutations(range(192)))[: layout.SLOTS]
    for place in places:
        slot = bytearray(layout.pack_header(header))
        slot[place] ^= data.draw(st.integers(1, 255))
        slots += slot
    assert not layout.is_of_unknown_format(bytes(slots))


def test_slots_that_agree_on_an_unknown_number_are_of_that_format() -> None:
    """However that format ends: two sectors do not decay alike."""
    slot = bytearray(layout.pack_header(Header(1, 1, 1, 0, 0)))
    slot[11] = 9
    assert layout.is_of_unknown_format(bytes(slot) * 2)
    assert not layout.is_of_unknown_format(bytes(slot))


def test_blocks_of_a_length() -> None:
    assert [layout.block_count(n) for n in (0, 1, BLOCK_BYTES, BLOCK_BYTES + 1)] == [0, 1, 1, 2]
    assert [layout.extent(1, n) for n in (0, BLOCK_BYTES + 5, 9 * BLOCK_BYTES)] == [
        0,
        5,
        BLOCK_BYTES,
    ]
    assert layout.block_bits(1, 4) == 0b1110
    assert layout.zeros_checksum(BLOCK_BYTES) == layout.ZERO_BLOCK_CHECKSUM
