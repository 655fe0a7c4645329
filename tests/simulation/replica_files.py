"""Reads the data of a replica's file on a simulated disk, and decrypts it by its format."""

import hmac
from contextlib import suppress

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

from chunkserver.disk.format import DATA_OFFSET, valid_headers
from dfs.rules.chunk.segments import key_digest
from tests.simulation.world.disk import Media
from tests.simulation.world.inode import PAGE_BYTES, Inode

KEYS_DIR = "/keys"  # on each chunkserver
_UNIT_BYTES, _SECTOR_BYTES = 65536, 512
_ZERO_PAGE = bytes(PAGE_BYTES)


def data_at(media: Media, file: Inode, offset: int, length: int, *, durable: bool = False) -> bytes:
    """Return a range of the data: as the page cache has it, or as a power cut would leave it."""
    pages = file._stable_pages if durable else file._pages
    key = _key_of(media, file)
    start = DATA_OFFSET + offset
    first = start - start % (_UNIT_BYTES if key else PAGE_BYTES)
    numbers = range(first // PAGE_BYTES, (start + length) // PAGE_BYTES + 1)
    data = b"".join(pages.get(number, _ZERO_PAGE) for number in numbers)
    if key:
        units = range(0, len(data), _UNIT_BYTES)
        data = b"".join(_decrypted(key, data[at : at + _UNIT_BYTES], first + at) for at in units)
    return data[start - first :][:length]


def pages_of(media: Media, file: Inode, length: int) -> dict[int, bytes]:
    """Return the pages of the data that are not zeros."""
    stored = file.content(DATA_OFFSET, DATA_OFFSET + length)
    if not _key_of(media, file):
        return stored
    offsets = {page: page * PAGE_BYTES - DATA_OFFSET for page in stored}
    plain = {page: data_at(media, file, offsets[page], len(stored[page])) for page in stored}
    return {page: data for page, data in plain.items() if data.strip(b"\0")}


def _key_of(media: Media, file: Inode) -> bytes:
    """Return b"" for a plain replica, and if the server lacks the plain key."""
    for header, _ in valid_headers(file._pages.get(0, b""))[:1]:
        for path in media.files(KEYS_DIR) if header.key_digest else ():
            with suppress(ValueError):
                key = bytes.fromhex(media.inode(path).read_all().decode())
                if key_digest(key) == header.key_digest:
                    return hmac.digest(key, b"dfs replica" + header.handle.to_bytes(8), "sha512")
    return b""


def _decrypted(key: bytes, unit: bytes, offset: int) -> bytes:
    tweak = (offset // _UNIT_BYTES).to_bytes(16, "little")
    plain = bytearray(Cipher(algorithms.AES(key), modes.XTS(tweak)).decryptor().update(unit))
    hole = bytes(_SECTOR_BYTES)
    for at in range(0, len(unit), _SECTOR_BYTES):
        if unit.startswith(hole, at):
            plain[at : at + _SECTOR_BYTES] = hole
    return bytes(plain)
