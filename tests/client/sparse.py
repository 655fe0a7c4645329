"""Bytes with holes: what a file should hold."""

PIECE = 64 * 1024


class SparseBytes:
    """Like a bytearray that costs only what is written; equal by content."""

    def __init__(self) -> None:
        self._pieces: dict[int, bytes] = {}
        self.size = 0

    def write(self, offset: int, data: bytes) -> None:
        at, stop = offset, offset + len(data)
        while at < stop:
            piece, within = divmod(at, PIECE)
            count = min(PIECE - within, stop - at)
            old = self._pieces.get(piece, bytes(PIECE))
            part = data[at - offset : at - offset + count]
            self._pieces[piece] = old[:within] + part + old[within + count :]
            at += count
        if data:
            self.size = max(self.size, stop)

    def truncate(self, size: int) -> None:
        if size < self.size:
            piece, within = divmod(size, PIECE)
            self._pieces = {p: d for p, d in self._pieces.items() if p <= piece}
            if piece in self._pieces:
                self._pieces[piece] = self._pieces[piece][:within] + bytes(PIECE - within)
        self.size = size

    def read(self, offset: int, length: int) -> bytes:
        """Fewer bytes than asked where it ends."""
        stop = min(offset + length, self.size)
        if stop <= offset:
            return b""
        first, last = offset // PIECE, (stop - 1) // PIECE
        whole = b"".join(self._pieces.get(p, bytes(PIECE)) for p in range(first, last + 1))
        return whole[offset - first * PIECE : stop - first * PIECE]

    def __repr__(self) -> str:
        return f"SparseBytes({self.size} bytes, {len(self._pieces)} pieces)"
