"""Buffers one file's dirty data until it is committed. Pure bookkeeping without I/O.

`DirtyBuffer` has the data that is not on its replicas yet, and `Uncommitted` the packets between
their answer and a commit. Every write has a number, so a flush can wait for all writes before it.

Data is kept per slot of the packet grid, as sorted pieces that do not overlap: a later write
replaces what it covers. `next_messages` turns a slot's pieces into packets, which then are in
flight and never change. While a slot has packets in flight its newer pieces stay, so an older
packet can never land after a newer one. Packets of one chunk travel together where they fit into
one message. Large `bytes` are kept as they came, without a copy. Small writes are gathered in a
buffer that grows.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import islice

from dfs.client.chunks.packet import Grid, Packet
from dfs.layout import BLOCK_BYTES
from dfs.runtime.network import Buffer

PIECE_OVERHEAD_BYTES = 256  # what a piece costs besides its data
UNKNOWN_WRITE = 1 << 62  # above the number of any write
FOLD = 1024  # answered packets, after which those are merged that may be committed together


@dataclass(slots=True)
class Piece:
    """Bytes [start, stop) of the file. Only a bytearray may still grow."""

    start: int
    stop: int
    data: Buffer


@dataclass(slots=True)
class _Slot:
    oldest: int  # number of its first write
    newest: int = 0
    pieces: list[Piece] = field(default_factory=list)
    covered_bytes: int = 0


@dataclass(slots=True)
class _Load:
    """How much of a chunk is to travel."""

    packets: int = 0
    length_bytes: int = 0

    def add(self, slot: _Slot) -> None:
        self.packets += sum(1 for _ in _runs(slot.pieces))
        self.length_bytes += slot.covered_bytes

    def fits(self, most: int, capacity_bytes: int) -> bool:
        """Whether one message takes it."""
        return self.packets <= most and self.length_bytes <= capacity_bytes


class DirtyBuffer:
    """The dirty data of one file."""

    def __init__(self, grid: Grid) -> None:
        self._grid = grid
        self._slots: dict[int, _Slot] = {}  # unsent, in the order first written
        self.due: dict[int, None] = {}  # slots that shall go out
        self._in_flight: dict[int, list[Packet]] = {}  # by slot
        self._syncs: dict[int, int] = {}  # `sync_covers` of chunks with one message to go
        self.writes = 0  # number of the newest write
        self.in_flight_bytes = 0
        self.in_flight_messages = 0

    def __bool__(self) -> bool:
        return bool(self._slots or self._in_flight)

    def put(self, slot_number: int, start: int, data: Buffer) -> int:
        """Take data lying within one slot. Returns how many bytes of charge that adds."""
        stop = start + len(data)
        self.writes += 1
        slot = self._slots.get(slot_number)
        if slot is None:
            slot = self._slots[slot_number] = _Slot(self.writes)
        slot.newest = self.writes
        before = _charge(slot)
        _insert(slot, start, stop, data)
        first, end = self._grid.bounds(slot_number)
        if stop == end or slot.covered_bytes == end - first:
            self.due[slot_number] = None  # a sequential writer is done with the slot
        return _charge(slot) - before

    def make_all_due(self) -> None:
        """Let everything that was written go out."""
        self.due |= dict.fromkeys(self._slots)

    def mark_syncs(self, covers: int, most: int = 1) -> bool:
        """Have chunks with one message to go, and none in flight, synced along with it.

        `covers` is kept with its packets (`Packet.sync_covers`). `most` is as in `next_messages`.
        Returns whether that is the only message which is left at all.
        """
        unsent: dict[int, _Load] = {}
        for number, slot in self._slots.items():
            unsent.setdefault(self._grid.chunk_of(number), _Load()).add(slot)
        is_only = len(unsent) == 1 and not self._in_flight
        for number in self._in_flight:
            unsent.pop(self._grid.chunk_of(number), None)
        capacity = self._grid.packet_bytes
        self._syncs = {index: covers for index, load in unsent.items() if load.fits(most, capacity)}
        return is_only and len(self._syncs) == 1

    def next_messages(self, most: int = 1) -> list[list[Packet]]:
        """Return the packets of the next due slot, which are in flight then; none without one.

        Each list travels in one message, and has up to `most` packets. Other due slots of the same
        chunk go along as far as they fit in.
        """
        first = next((slot for slot in self.due if slot not in self._in_flight), None)
        if first is None:
            return []
        packets = [p for slot in self._together(first, most) for p in self._seal(slot)]
        packets.sort(key=lambda packet: packet.start)
        messages = [packets[at : at + most] for at in range(0, len(packets), most)]
        index = packets[0].index
        if len(messages) == 1 and index in self._syncs:
            covers = self._syncs.pop(index)
            for packet in packets:
                packet.sync, packet.sync_covers = True, covers
        self.in_flight_bytes += sum(p.length_bytes for p in packets)
        self.in_flight_messages += len(messages)
        return messages

    def _together(self, first: int, most: int) -> list[int]:
        """Return the slots that go out with the due slot `first`, and that one."""
        if len(self.due) == 1:
            return [first]
        slots, load, capacity = [first], _Load(), self._grid.packet_bytes
        load.add(self._slots[first])
        if most == 1 or not load.fits(most, capacity - 1):
            return slots
        for number in self._grid.slots_beside(first):
            if number in self.due and number not in self._in_flight:
                load.add(self._slots[number])
                if not load.fits(most, capacity):
                    break
                slots.append(number)
        return slots

    def divided(self, count: int) -> None:
        """A message in flight travels as so many. Each is `finished` by itself."""
        self.in_flight_messages += count - 1

    @property
    def has_one_message(self) -> bool:
        """Whether one message is in flight, and nothing else is left."""
        return self.in_flight_messages == 1 and not self._slots

    def finished(self, message: Sequence[Packet]) -> None:
        """These packets are on their replicas, or have failed for good: drop them."""
        for packet in message:
            others = self._in_flight[packet.slot]
            others.remove(packet)
            if not others:
                del self._in_flight[packet.slot]
            self.in_flight_bytes -= packet.length_bytes
        self.in_flight_messages -= 1

    def discard_unsent(self) -> int:
        """Drop what has not been sent. Returns the charge that frees."""
        charge = sum(_charge(slot) for slot in self._slots.values())
        self._slots.clear()
        self.due.clear()
        return charge

    def oldest(self) -> int:
        """Return the number of the oldest unfinished write; beyond the newest when all are."""
        if not (self._slots or self._in_flight):
            return self.writes + 1
        oldest = [p.oldest for packets in self._in_flight.values() for p in packets]
        oldest += [slot.oldest for slot in islice(self._slots.values(), 1)]  # in their order
        return min(oldest)

    def chunks(self) -> list[int]:
        """Return the indexes of the chunks with data held here."""
        return list(dict.fromkeys(map(self._grid.chunk_of, (*self._slots, *self._in_flight))))

    def end(self) -> int:
        """Return the end of the furthest byte held here, 0 for none."""
        ends = [s.pieces[-1].stop for s in self._slots.values() if s.pieces]
        ends += [p.stop for packets in self._in_flight.values() for p in packets]
        return max(ends, default=0)

    def overlay(self, start: int, stop: int) -> list[Piece]:
        """Return what lies over the replicas' data there, clipped, older pieces first.

        The pieces never change.
        """
        if not self:
            return []
        found: list[Piece] = []
        for number, low, high in self._grid.pieces(start, stop):
            for packet in self._in_flight.get(number, ()):
                at = packet.start
                for buffer in packet.buffers:
                    _clip(found, at, buffer, low, high)
                    at += len(buffer)
            slot = self._slots.get(number)
            if slot is not None:
                for piece in slot.pieces:
                    _clip(found, piece.start, piece.data, low, high)
        return found

    def _seal(self, number: int) -> list[Packet]:
        slot = self._slots.pop(number)
        del self.due[number]
        index = self._grid.chunk_of(number)
        packets = [_packet(number, index, slot, run) for run in _runs(slot.pieces)]
        self._in_flight[number] = list(packets)
        return packets


class Uncommitted:
    """Packets of one file that are on their replicas and not yet part of the file.

    Packets are answered in any order. A commit takes those that no unfinished write precedes. So no
    write makes the file longer while an earlier one may still be lost with the client (C4).
    """

    def __init__(self, unfinished: Callable[[], int]) -> None:
        self._unfinished = unfinished  # returns the number of the oldest unfinished write
        # Numbers of the oldest and the newest write, and end in the file.
        self._packets: list[tuple[int, int, int]] = []

    def __bool__(self) -> bool:
        return bool(self._packets)

    def add(self, oldest: int, end_bytes: int, newest: int = UNKNOWN_WRITE) -> None:
        """A packet is on its replicas."""
        self._packets.append((oldest, newest, end_bytes))
        if not len(self._packets) % FOLD:
            end = self.take()
            if end is not None:
                self.put_back(end)

    def take(self, told: int = 0) -> int | None:
        """Remove what may be committed now. Returns where it ends in the file; None for nothing.

        Writes up to number `told` need no commit any more.
        """
        before = self._unfinished()
        ends = [end for oldest, newest, end in self._packets if oldest < before and newest > told]
        self._packets = [p for p in self._packets if p[0] >= before]
        return max(ends, default=None)

    def put_back(self, end_bytes: int) -> None:
        """What was taken was perhaps not committed: the next commit tries again."""
        self._packets.append((0, UNKNOWN_WRITE, end_bytes))

    def end(self) -> int:
        """Return the end of the furthest byte, 0 for none."""
        return max((end for *_, end in self._packets), default=0)

    def truncate(self, size_bytes: int) -> None:
        self._packets = [(o, n, min(end, size_bytes)) for o, n, end in self._packets]

    def clear(self) -> None:
        self._packets.clear()


def _charge(slot: _Slot) -> int:
    return slot.covered_bytes + PIECE_OVERHEAD_BYTES * len(slot.pieces)


def _insert(slot: _Slot, start: int, stop: int, data: Buffer) -> None:
    pieces = slot.pieces
    if not pieces or start >= pieces[-1].stop:
        slot.covered_bytes += stop - start
        if not (pieces and _gathered(pieces[-1], start, data)):
            pieces.append(Piece(start, stop, _own(data)))
        return
    low = bisect_right(pieces, start, key=lambda p: p.stop)
    high = bisect_left(pieces, stop, key=lambda p: p.start)
    before: list[Piece] = []
    after: list[Piece] = []
    for piece in pieces[low:high]:
        slot.covered_bytes -= min(piece.stop, stop) - max(piece.start, start)  # counted again below
        before += _slice(piece, piece.start, start)
        after += _slice(piece, stop, piece.stop)
    slot.covered_bytes += stop - start
    pieces[low:high] = [*before, Piece(start, stop, _own(data)), *after]


def _gathered(last: Piece, start: int, data: Buffer) -> bool:
    """Append to a piece that gathers small writes, if that is what comes."""
    if last.stop != start or type(last.data) is not bytearray or len(data) >= BLOCK_BYTES:
        return False
    last.data += data
    last.stop += len(data)
    return True


def _own(data: Buffer) -> Buffer:
    """Return the data in a form that no caller changes; small data in one that may grow."""
    if len(data) < BLOCK_BYTES:
        return bytearray(data)
    return data if type(data) is bytes else bytes(data)


def _slice(piece: Piece, start: int, stop: int) -> list[Piece]:
    """Return what lies in [start, stop) of a piece, without keeping a much larger buffer alive."""
    if start >= stop:
        return []
    part = memoryview(piece.data)[start - piece.start : stop - piece.start]
    is_copied = type(piece.data) is bytearray or 2 * len(part) < len(piece.data)
    return [Piece(start, stop, bytearray(part) if is_copied else part)]


def _runs(pieces: list[Piece]) -> Iterator[list[Piece]]:
    run: list[Piece] = []
    for piece in pieces:
        if run and run[-1].stop != piece.start:
            yield run
            run = []
        run.append(piece)
    if run:
        yield run


def _packet(number: int, index: int, slot: _Slot, run: list[Piece]) -> Packet:
    length = run[-1].stop - run[0].start
    buffers = (run[0].data,) if len(run) == 1 else tuple(_in_whole_blocks(run))
    charge = length + PIECE_OVERHEAD_BYTES * len(run)
    start, newest = run[0].start, slot.newest
    return Packet(number, index, start, length, buffers, slot.oldest, charge, newest=newest)


def _in_whole_blocks(run: list[Piece]) -> Iterator[Buffer]:
    """Yield the data so that each checksummed block lies in one buffer.

    Only blocks that several pieces share are copied. There mostly is one: the kernel splits a write
    of 1 MiB unless the program's memory begins with a page.
    """
    edges: list[memoryview] = []
    for piece in run:
        view = memoryview(piece.data)
        first, last = -piece.start % BLOCK_BYTES, len(view) - piece.stop % BLOCK_BYTES
        if first >= last:
            edges.append(view)
            continue
        if joined := b"".join([*edges, view[:first]]):
            yield joined
        yield view[first:last]
        edges = [view[last:]]
    if joined := b"".join(edges):
        yield joined


def _clip(found: list[Piece], at: int, data: Buffer, low: int, high: int) -> None:
    start, stop = max(at, low), min(at + len(data), high)
    if start >= stop:
        return
    # A bytearray may grow, which an exported view forbids: hand out a copy of it.
    view = memoryview(data)[start - at : stop - at]
    found.append(Piece(start, stop, bytes(view) if type(data) is bytearray else view))
