"""A client's LRU cache of clean, verified file data.

The cache keeps pieces per inode and slot of the packet grid. A piece never changes: a write evicts
the range that it covers. Pure bookkeeping without I/O.
"""

from __future__ import annotations

from collections import OrderedDict

from dfs.runtime.network import Buffer

PIECES_PER_SLOT = 64  # a slot that is fragmented more finely is dropped

Piece = tuple[int, memoryview]  # where it begins in the file, and its data


class ReadCache:
    """Clean data of all files, at most `limit_bytes`."""

    def __init__(self, limit_bytes: int) -> None:
        self._limit_bytes = limit_bytes
        self._slots: OrderedDict[tuple[int, int], list[Piece]] = OrderedDict()
        self._held: dict[tuple[int, int], int] = {}  # bytes of the buffers under each slot
        self._by_inode: dict[int, dict[int, None]] = {}
        self.used_bytes = 0
        self._reserved_bytes = 0

    def reserve(self, size_bytes: int) -> bool:
        """Reserve space for data that is to be fetched. False when too much is being fetched."""
        if self._reserved_bytes + size_bytes > self._limit_bytes:
            return False
        self._reserved_bytes += size_bytes
        self._free_up_space()
        return True

    def unreserve(self, size_bytes: int) -> None:
        """The data has come (`put` it now), or it will not."""
        self._reserved_bytes -= size_bytes

    def get(self, inode: int, slot: int, start: int, stop: int) -> memoryview | None:
        """Return bytes [start, stop) of the file, if one piece has them all."""
        for begin, data in self._slots.get((inode, slot), ()):
            if begin <= start and stop <= begin + len(data):
                self._slots.move_to_end((inode, slot))
                return data[start - begin : stop - begin]
        return None

    def put(self, inode: int, slot: int, start: int, data: Buffer) -> None:
        """Keep data that begins at `start`, in place of what the slot had."""
        self._remove((inode, slot))
        if len(data) <= self._limit_bytes:
            self._slots[inode, slot], self._held[inode, slot] = [], 0
            self._by_inode.setdefault(inode, {})[slot] = None
            self.add(inode, slot, start, data)

    def add(self, inode: int, slot: int, start: int, data: Buffer) -> None:
        """Keep data beside what the slot has, none of which may be older."""
        pieces = self._slots.get((inode, slot))
        if pieces is None or len(pieces) >= PIECES_PER_SLOT:
            self.put(inode, slot, start, data)
            return
        pieces.append((start, memoryview(data)))
        self._held[inode, slot] += len(data)
        self.used_bytes += len(data)
        self._free_up_space()

    def evict(self, inode: int, slot: int, start: int, stop: int) -> None:
        """Evict bytes [start, stop), which have been overwritten."""
        pieces = self._slots.get((inode, slot))
        if pieces is None:
            return
        left: list[Piece] = []
        for piece in pieces:
            begin, data = piece
            if stop <= begin or begin + len(data) <= start:
                left.append(piece)
                continue
            if begin < start:
                left.append((begin, data[: start - begin]))
            if stop < begin + len(data):
                left.append((max(begin, stop), data[max(stop - begin, 0) :]))
        if left and len(left) <= PIECES_PER_SLOT:
            self._slots[inode, slot] = left
        else:
            self._remove((inode, slot))

    def drop_slot(self, inode: int, slot: int) -> None:
        self._remove((inode, slot))

    def drop(self, inode: int) -> None:
        for slot in list(self._by_inode.get(inode, ())):
            self._remove((inode, slot))

    def _free_up_space(self) -> None:
        while self._slots and self.used_bytes > self._limit_bytes - self._reserved_bytes:
            self._remove(next(iter(self._slots)))

    def _remove(self, key: tuple[int, int]) -> None:
        if self._slots.pop(key, None) is None:
            return
        self.used_bytes -= self._held.pop(key)
        slots = self._by_inode[key[0]]
        del slots[key[1]]
        if not slots:
            del self._by_inode[key[0]]
