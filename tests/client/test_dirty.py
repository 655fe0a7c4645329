"""The buffer of unsent writes against a plain byte string."""

from dataclasses import dataclass
from random import Random

from hypothesis import given
from hypothesis import strategies as st

from dfs.client.chunks.packet import Grid, Packet
from dfs.client.file.dirty import PIECE_OVERHEAD_BYTES, DirtyBuffer
from dfs.layout import BLOCK_BYTES, CHUNK_BYTES
from dfs.rules.chunk.checksums import piece_checksums

GRID = Grid(2 * BLOCK_BYTES)


def put(buffer: DirtyBuffer, start: int, data: bytes) -> int:
    charge = 0
    for slot, low, high in GRID.pieces(start, start + len(data)):
        charge += buffer.put(slot, low, data[low - start : high - start])
    return charge


def send(buffer: DirtyBuffer) -> list[Packet]:
    return [packet for message in buffer.next_messages() for packet in message]


def test_scattered_writes_of_a_chunk_travel_together() -> None:
    buffer = DirtyBuffer(GRID)
    last, beyond = CHUNK_BYTES - 1, CHUNK_BYTES + 70
    for start in (beyond, last, 5 * BLOCK_BYTES, 0, 9):
        put(buffer, start, b"x")
    buffer.make_all_due()
    buffer.mark_syncs(7, most=4)
    messages = [buffer.next_messages(most=4) for _ in range(2)]
    starts = [[packet.start for packet in message] for (message,) in messages]
    assert starts == [[0, 9, 5 * BLOCK_BYTES, last], [beyond]]
    assert all(p.sync and p.sync_covers == 7 for (message,) in messages for p in message)
    for (message,) in messages:
        buffer.finished(message)
    assert not buffer


def payload(packet: Packet) -> bytes:
    return b"".join(bytes(b) for b in packet.buffers)


def test_slots_never_cross_a_chunk_and_cover_everything() -> None:
    grid = Grid(1_000_000)
    pieces = list(grid.pieces(CHUNK_BYTES - 1_500_000, CHUNK_BYTES + 1_500_000))
    assert sum(stop - start for _, start, stop in pieces) == 3_000_000
    for slot, start, stop in pieces:
        first, end = grid.bounds(slot)
        assert first <= start < stop <= end
        assert grid.slot_at(start) == grid.slot_at(stop - 1) == slot
        assert grid.chunk_of(slot) == start // CHUNK_BYTES == (stop - 1) // CHUNK_BYTES


def test_a_sequential_writer_sends_each_packet_as_it_leaves_it() -> None:
    buffer = DirtyBuffer(GRID)
    put(buffer, 100, b"x" * (BLOCK_BYTES - 100))
    assert not send(buffer)
    put(buffer, BLOCK_BYTES, b"y" * BLOCK_BYTES)
    (packet,) = send(buffer)
    assert (packet.start, packet.stop) == (100, 2 * BLOCK_BYTES)
    assert not send(buffer)


def test_newer_data_waits_for_the_slots_older_packet() -> None:
    buffer = DirtyBuffer(GRID)
    put(buffer, 0, b"old")
    buffer.make_all_due()
    (old,) = send(buffer)
    put(buffer, 1, b"EW")
    buffer.make_all_due()
    assert not send(buffer)
    assert [bytes(p.data) for p in buffer.overlay(0, 3)] == [b"old", b"EW"]
    buffer.finished([old])
    (new,) = send(buffer)
    assert payload(new) == b"EW"
    buffer.finished([new])
    assert not buffer


def test_large_bytes_are_sent_as_they_came() -> None:
    buffer = DirtyBuffer(GRID)
    whole = bytes(2 * BLOCK_BYTES)
    buffer.put(0, 0, whole)
    (packet,) = send(buffer)
    assert packet.buffers[0] is whole


def test_only_the_block_that_two_writes_share_is_copied() -> None:
    buffer, most = DirtyBuffer(GRID), bytes(2 * BLOCK_BYTES - 48)
    buffer.put(0, 0, most)
    buffer.put(0, len(most), bytes(48))
    (packet,) = send(buffer)
    assert [memoryview(part).obj is most for part in packet.buffers] == [True, False]


@given(st.lists(st.sampled_from([1, 48, BLOCK_BYTES - 1, BLOCK_BYTES, 150_000]), min_size=2))
def test_checksums_do_not_depend_on_how_the_data_was_written(lengths: list[int]) -> None:
    buffer, start, whole = DirtyBuffer(Grid(CHUNK_BYTES)), lengths[0], b""
    for number, length in enumerate(lengths[1:]):
        data = Random(number).randbytes(length)
        buffer.put(0, start + len(whole), data)
        whole += data
    buffer.make_all_due()
    (packet,) = send(buffer)
    assert payload(packet) == whole
    assert packet.checksums() == piece_checksums(whole, start)


def test_a_reader_of_unsent_data_does_not_stop_the_writer() -> None:
    buffer = DirtyBuffer(GRID)
    put(buffer, 0, b"a")
    held = buffer.overlay(0, 1)
    put(buffer, 1, b"b")  # would raise BufferError if the view exported the growing buffer
    assert bytes(held[0].data) == b"a"


def test_small_rests_of_overwritten_data_do_not_keep_it_alive() -> None:
    buffer = DirtyBuffer(GRID)
    put(buffer, 0, bytes(BLOCK_BYTES + 10))
    put(buffer, 0, bytes(BLOCK_BYTES))
    pieces = buffer.overlay(0, 2 * BLOCK_BYTES)
    assert [len(p.data) for p in pieces] == [BLOCK_BYTES, 10]
    assert isinstance(pieces[1].data, bytes)  # a copy of its own, not a view of the whole


@dataclass(frozen=True)
class Put:
    start: int
    length: int


EVENTS = st.one_of(
    st.builds(Put, st.integers(0, 5 * BLOCK_BYTES), st.integers(1, 3 * BLOCK_BYTES)),
    st.builds(Put, st.integers(0, 5 * BLOCK_BYTES), st.integers(1, 200)),
    st.sampled_from(["due", "send", "finish"]),
)


@given(st.lists(EVENTS, max_size=40), st.sampled_from([1, 3, 100]))
def test_what_is_held_and_what_was_sent_make_up_what_was_written(
    events: list[Put | str], most: int
) -> None:
    buffer, written, stored = (
        DirtyBuffer(GRID),
        bytearray(9 * BLOCK_BYTES),
        bytearray(9 * BLOCK_BYTES),
    )
    flying: list[list[Packet]] = []
    charge = 0

    def finish(message: list[Packet]) -> int:
        assert len(message) <= most
        for packet in message:
            stored[packet.start : packet.stop] = payload(packet)
        buffer.finished(message)
        return sum(packet.charge_bytes for packet in message)

    for number, event in enumerate(events):
        if isinstance(event, Put):
            data = bytes([number + 1]) * event.length
            written[event.start : event.start + event.length] = data
            charge += put(buffer, event.start, data)
        elif event == "due":
            buffer.make_all_due()
        elif event == "send":
            flying += buffer.next_messages(most)
        elif flying:
            charge -= finish(flying.pop(number % len(flying)))
        seen = bytearray(stored)
        for piece in buffer.overlay(0, len(seen)):
            seen[piece.start : piece.stop] = piece.data
        assert seen == written
        assert buffer.in_flight_bytes == sum(p.length_bytes for m in flying for p in m)
        assert buffer.in_flight_messages == len(flying)
        assert charge >= 0
    buffer.make_all_due()
    while buffer:
        flying += buffer.next_messages(most)
        charge -= finish(flying.pop())
    assert stored == written
    assert charge == 0
    assert buffer.oldest() == buffer.writes + 1
    assert PIECE_OVERHEAD_BYTES > 0
