"""Encrypts a replica's file with AES-256-XTS, below all code that uses it.

    the start  the first 4096 bytes have the replica's header, and stay plain
    the tweak  the offset in the file divided by 64 KiB, as 16 bytes, little-endian
    holes      a sector of 512 zero bytes in the file stands for 512 zeros
    the end    the file is 512 bytes longer than its contents, so its size tells their exact length,
               and their last sector is whole. What lies behind the contents has no meaning.

XTS encrypts each 16 bytes by themselves. So after an interrupted write every sector is old or new,
as in a plain file, and a chunkserver recovers both alike. It does not authenticate: the checksums
find damage. Tags would have to change atomically with each overwritten sector, and counter mode
would reuse its key stream. The checksum table is encrypted too, since a checksum would give away a
short secret.
"""

from collections.abc import Callable, Iterator, Sequence

from cryptography.hazmat.primitives.ciphers import Cipher, CipherContext, algorithms, modes

from dfs.layout import BLOCK_BYTES
from dfs.runtime import Buffer, File

PLAIN_BYTES = 4096
PADDING_BYTES = SECTOR_BYTES = 512
_HOLE = bytes(SECTOR_BYTES)


class EncryptedFile:
    """A `File` for the offsets from `PLAIN_BYTES` on. Only whole blocks are punched or zeroed.

    `key` returns 64 bytes, and is called for each read and write.
    """

    def __init__(self, stored: File, key: Callable[[], bytes]) -> None:
        self._stored, self._key = stored, key

    def size(self) -> int:
        return max(0, self._stored.size() - PADDING_BYTES)

    # -- reading

    def pread_into(self, buffer: memoryview, offset: int) -> int:
        return self._read(self._stored.pread_into, buffer, offset) or 0

    def pread_cached(self, buffer: memoryview, offset: int) -> int | None:
        return self._read(self._stored.pread_cached, buffer, offset)

    def pread_uncached(self, buffer: memoryview, offset: int) -> int:
        return self._read(self._stored.pread_uncached, buffer, offset) or 0

    def _read(
        self, read: Callable[[memoryview, int], int | None], buffer: memoryview, offset: int
    ) -> int | None:
        assert offset >= PLAIN_BYTES
        aes, end = algorithms.AES(self._key()), min(offset + len(buffer), self.size())
        if end <= offset:
            return 0
        start, stop = _sector_of(offset), _next_sector(end)
        is_in_place = start == offset and stop - start <= len(buffer)
        sectors = buffer[: stop - start] if is_in_place else memoryview(bytearray(stop - start))
        got = read(sectors, start)
        if got is None:
            return None
        holes = list(_holes(sectors))
        _transform(aes, Cipher.decryptor, sectors, start, sectors)
        for at in holes:
            sectors[at : at + SECTOR_BYTES] = _HOLE
        if not is_in_place:
            buffer[: end - offset] = sectors[offset - start : end - start]
        elif stop > end:
            sectors[end - start :] = bytes(stop - end)
        return max(0, min(end, start + _sector_of(got)) - offset)

    # -- writing

    def pwrite(self, buffers: Sequence[Buffer], offset: int) -> None:
        data = memoryview(buffers[0] if len(buffers) == 1 else b"".join(buffers))
        size = self.size()
        if _sector_of(offset) > size:
            self._clear_padding(size)
        self._write(data, offset, size)

    def _write(self, data: memoryview, offset: int, size: int) -> None:
        assert offset >= PLAIN_BYTES
        end = offset + len(data)
        start, stop = _sector_of(offset), _next_sector(end)
        stored_stop = end + PADDING_BYTES if end >= size else stop
        stored = memoryview(bytearray(stored_stop - start))
        sectors = stored[: stop - start]
        if (start, stop) != (offset, end):
            if start < offset:
                self.pread_into(sectors[:SECTOR_BYTES], start)
            if end < min(stop, size) and not start < offset <= end <= start + SECTOR_BYTES:
                self.pread_into(sectors[-SECTOR_BYTES:], stop - SECTOR_BYTES)
            sectors[offset - start : end - start] = data
            data = sectors
        _transform(algorithms.AES(self._key()), Cipher.encryptor, data, start, sectors)
        self._stored.pwrite([stored], start)

    def _clear_padding(self, size: int) -> None:
        """Remove what a truncation or a power loss has left behind the end: it could return."""
        if size > PLAIN_BYTES:
            self._write(memoryview(b""), size, size)

    def truncate(self, length_bytes: int) -> None:
        size = self.size()
        if length_bytes > size:
            self._clear_padding(size)
        self._stored.truncate(length_bytes + PADDING_BYTES)
        if length_bytes <= size:
            self._clear_padding(length_bytes)

    def put_zeros(self, offset: int, length_bytes: int) -> None:
        if offset > (size := self.size()):
            self._clear_padding(size)
        padding_bytes = PADDING_BYTES if offset + length_bytes > size else 0
        self._stored.put_zeros(offset, length_bytes + padding_bytes)

    def punch(self, offset: int, length_bytes: int) -> None:
        self._stored.punch(offset, length_bytes)

    # -- the same as without encryption

    def load(self, offset: int, length_bytes: int) -> None:
        self._stored.load(offset, length_bytes)

    def forget(self, offset: int, length_bytes: int) -> None:
        self._stored.forget(offset, length_bytes)

    def datasync(self) -> None:
        self._stored.datasync()

    def write_out(self, offset: int = 0, *, wait: bool) -> None:
        self._stored.write_out(offset, wait=wait)

    def close(self) -> None:
        self._stored.close()


def _sector_of(offset: int) -> int:
    return offset - offset % SECTOR_BYTES


def _next_sector(offset: int) -> int:
    return offset + -offset % SECTOR_BYTES


def _holes(sectors: memoryview) -> Iterator[int]:
    """Yield the offsets of the sectors of zeros. Their first words rule out nearly all others."""
    if bytes(8) in sectors.cast("Q")[:: SECTOR_BYTES // 8].tobytes():
        data = bytes(sectors)
        yield from (at for at in range(0, len(data), SECTOR_BYTES) if data.startswith(_HOLE, at))


def _transform(
    aes: algorithms.AES,
    begin: Callable[[Cipher[modes.XTS]], CipherContext],
    source: memoryview,
    offset: int,
    target: memoryview,
) -> None:
    """Encrypt or decrypt whole sectors, which are at that offset of the file."""
    at = 0
    while at < len(source):
        unit, within = divmod(offset + at, BLOCK_BYTES)
        part = slice(at, at + BLOCK_BYTES - within)
        context = begin(Cipher(aes, modes.XTS(unit.to_bytes(16, "little"))))
        if within or source is target:  # the library can neither begin there nor work in place
            done = context.update(bytes(within) + source[part] if within else source[part])
            target[part] = memoryview(done)[within:]
        else:
            context.update_into(source[part], target[part])
        at = part.stop
