"""Widens writes to whole blocks, with the old bytes around them. Pure functions.

So old and new bytes travel in one message, under one checksum of the writer (C5). The caller has
verified the old bytes, and ensures that nobody changes them meanwhile (`first_writes`).
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from dfs.client.chunks.packet import Packet
from dfs.layout import BLOCK_BYTES
from dfs.rules.chunk import bitmaps
from dfs.rules.chunk.checksums import piece_checksums
from dfs.runtime.network import Buffer

FILLED_MAX = 32  # blocks that are filled by one message; its last packet may add one


def touched_by(packet: Packet) -> int:
    """Return the blocks of which the packet changes any byte."""
    return bitmaps.touched(packet.chunk_offset, packet.chunk_offset + packet.length_bytes)


def divided(packets: Sequence[Packet], borrowed: int) -> list[list[Packet]]:
    """Divide a message's packets into messages that each fill few of the `borrowed` blocks."""
    messages: list[list[Packet]] = [[]]
    filled = 0
    for packet in packets:
        blocks = touched_by(packet) & borrowed
        if blocks & ~filled and filled.bit_count() >= FILLED_MAX:
            messages.append([])
            filled = 0
        messages[-1].append(packet)
        filled |= blocks
    return messages


def widened(
    packets: Sequence[Packet], old: Mapping[int, Buffer]
) -> tuple[dict[str, Any], list[Buffer]]:
    """Return the ranges and the payload of a `WriteChunk` that has all bytes of the `old` blocks.

    Each of these must be touched by a packet, so there are no more runs than packets.
    """
    whole = {block: bytearray(data) for block, data in old.items()}
    pieces: dict[int, Buffer] = {block * BLOCK_BYTES: data for block, data in whole.items()}
    for packet in packets:
        for offset, data in _by_block(packet):
            block, within = divmod(offset, BLOCK_BYTES)
            if block in whole:
                whole[block][within : within + len(data)] = data
            else:
                pieces[offset] = data
    offsets = sorted(pieces)
    runs: list[int] = []
    end = None
    for offset in offsets:
        # Within a run, each block has only one checksum.
        if offset != end or offset % BLOCK_BYTES:
            runs += (offset, 0)
        runs[-1] += len(pieces[offset])
        end = offset + len(pieces[offset])
    checksums = b"".join(piece_checksums(pieces[offset], offset) for offset in offsets)
    ranges = {"offset": offsets[0], "checksums": checksums, "runs": tuple(runs)}
    return ranges, [pieces[offset] for offset in offsets]


def patched(old: Buffer, offset: int, packet: Packet) -> Buffer:
    """Return whole blocks from that offset of the chunk on, as they are after the packet."""
    blocks = bytearray(old)
    for at, data in _by_block(packet):
        if 0 <= (start := at - offset) < len(blocks):
            blocks[start : start + len(data)] = data
    return blocks


def _by_block(packet: Packet) -> Iterator[tuple[int, memoryview]]:
    """Yield the packet's data, cut at the borders of blocks, with its offsets in the chunk."""
    offset = packet.chunk_offset
    for buffer in packet.buffers:
        rest = memoryview(buffer)
        while rest:
            piece = rest[: BLOCK_BYTES - offset % BLOCK_BYTES]
            yield offset, piece
            offset += len(piece)
            rest = rest[len(piece) :]
