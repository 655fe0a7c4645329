"""The bytes of an encrypted file, in version 2 of gocryptfs's format. Pure.

    an empty file   has no bytes
    header          version (2, as two bytes, big-endian), and a random file id of 16 bytes
    each block      a random nonce of 16 bytes, 1 to 4096 bytes of AES-256-GCM, its tag of 16 bytes

The associated data is the block's number (eight bytes, big-endian) and the file id. Only the last
block may be short. A whole block of zeros is a hole, which gocryptfs writes and dfs only reads.
"""

from collections.abc import Callable

from dfs.errors import Code, Failure
from dfs.remote.crypt.marks import DOES_NOT_DECRYPT, UNDECRYPTABLE

Random = Callable[[int], bytes]  # returns so many unpredictable bytes

VERSION = b"\0\2"
FILE_ID_BYTES = NONCE_BYTES = TAG_BYTES = 16
HEADER_BYTES = len(VERSION) + FILE_ID_BYTES
PLAIN_BLOCK_BYTES = 4096
OVERHEAD_BYTES = NONCE_BYTES + TAG_BYTES
STORED_BLOCK_BYTES = PLAIN_BLOCK_BYTES + OVERHEAD_BYTES
_HOLE = bytes(STORED_BLOCK_BYTES)


def undecryptable(about: str = "") -> Failure:
    """Return the failure for bytes that the key has not written. Its errno is EIO."""
    text = f"{about}: {DOES_NOT_DECRYPT}" if about else DOES_NOT_DECRYPT
    return Failure(Code.ERRNO, text, detail=UNDECRYPTABLE)


def stored_size(plain_bytes: int) -> int:
    blocks = -(-plain_bytes // PLAIN_BLOCK_BYTES)
    return plain_bytes and HEADER_BYTES + plain_bytes + blocks * OVERHEAD_BYTES


def plain_size(stored_bytes: int) -> int:
    """A stump of a header or block counts as one byte, so that reading it fails."""
    if 0 < stored_bytes < HEADER_BYTES:
        return 1
    blocks, rest = divmod(max(0, stored_bytes - HEADER_BYTES), STORED_BLOCK_BYTES)
    return blocks * PLAIN_BLOCK_BYTES + (rest and max(1, rest - OVERHEAD_BYTES))


def stored_range(offset: int, length_bytes: int) -> tuple[int, int]:
    """Return offset and length of the whole blocks that have these plain bytes."""
    first, end = offset // PLAIN_BLOCK_BYTES, -(-(offset + length_bytes) // PLAIN_BLOCK_BYTES)
    return HEADER_BYTES + first * STORED_BLOCK_BYTES, (end - first) * STORED_BLOCK_BYTES


class Contents:
    """The key for contents. Decrypting raises `undecryptable`. Threads may share it."""

    def __init__(self, key: bytes) -> None:
        from cryptography.exceptions import InvalidTag
        from cryptography.hazmat.primitives.ciphers.aead import AESGCM

        self._aes, self._invalid_tag = AESGCM(key), InvalidTag

    def encrypt(self, plain: bytes, random: Random) -> bytes:
        """Return a whole file."""
        return Encryptor(self, random).add(plain, is_last=True)

    def decrypt(self, stored: bytes) -> bytes:
        """Return the bytes of a whole file."""
        return Decryptor(self).add(stored, is_last=True)

    def decrypt_range(self, header: bytes, blocks: bytes, offset: int, length_bytes: int) -> bytes:
        """Return plain bytes, given what `stored_range` names for them."""
        first, start = divmod(offset, PLAIN_BLOCK_BYTES)
        plain = self.decrypt_blocks(_file_id(header), first, memoryview(blocks))
        return plain[start : start + length_bytes]

    def encrypt_value(self, plain: bytes, random: Random) -> bytes:
        """Return a link's target, an attribute or a key as one block of any length."""
        nonce = random(NONCE_BYTES)
        return plain and nonce + self._aes.encrypt(nonce, plain, _associated(0, b""))

    def decrypt_value(self, stored: bytes) -> bytes:
        return stored and self._opened(memoryview(stored), _associated(0, b""))

    def encrypt_blocks(
        self, file_id: bytes, first: int, plain: memoryview, random: Random
    ) -> bytes:
        starts = range(0, len(plain), PLAIN_BLOCK_BYTES)
        nonces, parts = random(NONCE_BYTES * len(starts)), list[bytes]()
        for index, start in enumerate(starts):
            nonce = nonces[index * NONCE_BYTES : (index + 1) * NONCE_BYTES]
            block = plain[start : start + PLAIN_BLOCK_BYTES]
            parts += nonce, self._aes.encrypt(nonce, block, _associated(first + index, file_id))
        return b"".join(parts)

    def decrypt_blocks(self, file_id: bytes, first: int, stored: memoryview) -> bytes:
        starts = enumerate(range(0, len(stored), STORED_BLOCK_BYTES), first)
        return b"".join(
            [
                self._opened(stored[at : at + STORED_BLOCK_BYTES], _associated(number, file_id))
                for number, at in starts
            ]
        )

    def _opened(self, block: memoryview, associated: bytes) -> bytes:
        if len(block) <= OVERHEAD_BYTES:
            raise undecryptable()
        try:
            return self._aes.decrypt(block[:NONCE_BYTES], block[NONCE_BYTES:], associated)
        except self._invalid_tag:
            if bytes(block) == _HOLE:
                return bytes(PLAIN_BLOCK_BYTES)
            raise undecryptable() from None


def _associated(number: int, file_id: bytes) -> bytes:
    return number.to_bytes(8, "big") + file_id


def _file_id(header: bytes) -> bytes:
    if len(header) != HEADER_BYTES or not header.startswith(VERSION):
        raise undecryptable()
    return header[len(VERSION) :]


class Encryptor:
    """Encrypts one file from its start, in pieces of any length. Each has a new file id."""

    def __init__(self, contents: Contents, random: Random) -> None:
        self._contents, self._random = contents, random
        self.header = VERSION + random(FILE_ID_BYTES)
        self._blocks = 0
        self._rest = b""

    def add(self, plain: bytes, *, is_last: bool = False) -> bytes:
        """Return the next bytes to store. A part of a block waits for the next call."""
        data = memoryview(self._rest + plain)
        end = len(data) if is_last else len(data) - len(data) % PLAIN_BLOCK_BYTES
        first, self._rest = self._blocks, bytes(data[end:])
        self._blocks += end // PLAIN_BLOCK_BYTES
        file_id = _file_id(self.header)
        blocks = self._contents.encrypt_blocks(file_id, first, data[:end], self._random)
        return self.header + blocks if blocks and not first else blocks


class Decryptor:
    """Decrypts one file from its start, in pieces of any length."""

    def __init__(self, contents: Contents) -> None:
        self._contents = contents
        self._file_id = b""
        self._blocks = 0
        self._rest = b""

    def add(self, stored: bytes, *, is_last: bool = False) -> bytes:
        """Return the next plain bytes. A part of a block waits for the next call."""
        data = memoryview(self._rest + stored)
        if not self._file_id:
            if not data or (len(data) < HEADER_BYTES and not is_last):
                self._rest = bytes(data)
                return b""
            self._file_id, data = _file_id(bytes(data[:HEADER_BYTES])), data[HEADER_BYTES:]
        end = len(data) if is_last else len(data) - len(data) % STORED_BLOCK_BYTES
        first, self._rest = self._blocks, bytes(data[end:])
        self._blocks += end // STORED_BLOCK_BYTES
        return self._contents.decrypt_blocks(self._file_id, first, data[:end])
