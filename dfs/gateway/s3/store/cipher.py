"""How objects are encrypted: AES-256 in counter mode, with a separate key for each part.

The file in the cluster has exactly as many encrypted bytes as plain ones. So ranges, parts and
copies of files work as usual. The cluster's own checksums detect changed bytes. Pure.
    object key = HMAC-SHA256(secret, nonce)
    part key   = HMAC-SHA256(object key, number of the part, salt), with a counter that begins at 0

A part that is sent again gets another salt. So no key ever encrypts two different texts.
"""

import hashlib
import hmac
import struct
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from dataclasses import dataclass, field

import msgspec
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

from dfs.net.http.connection import Pieces
from dfs.runtime import Buffer

BLOCK_BYTES = 16
ENDLESS = 1 << 62
CUSTOMER, OURS, NAMED = "customer", "AES256", "aws:kms"
NAMELESS = "aws/s3"  # the key's name if the client gives none

Stream = Callable[[Buffer], bytes]


class Run(msgspec.Struct, frozen=True, array_like=True):
    """`count` parts of one size and salt, with consecutive numbers from `number` on."""

    number: int
    salt: int
    size_bytes: int
    count: int = 1


class Sealed(msgspec.Struct, frozen=True, omit_defaults=True):
    """The data to store with an encrypted object. The secret is not part of it."""

    kind: str  # where the secret comes from: CUSTOMER, OURS or NAMED
    nonce: str
    key_id: str = ""  # the key's name, for NAMED
    # Identifies the right secret: a digest, after "NAME:" if the secret is that data key.
    check: str = ""
    parts: tuple[Run, ...] = ()  # the parts of a multipart upload
    begin: bytes = b""  # the first encrypted bytes; a file that begins differently was written anew

    @property
    def data_key(self) -> str:
        """The name of its data key; "" if it has none."""
        return self.check.rpartition(":")[0]


class Secret(msgspec.Struct):
    """The cluster's secret, for all objects without a key from the client.

    If it is lost, so are these objects.
    """

    value: str


@dataclass(frozen=True, slots=True)
class Sealer:
    """Encrypts and decrypts one object, or the parts of one upload."""

    sealed: Sealed
    secret: bytes = field(repr=False)

    def stream(self, number: int = 1, salt: int = 0, offset: int = 0) -> Stream:
        """A function that encrypts the bytes of a part from `offset` on. It also decrypts them."""
        nonce = bytes.fromhex(self.sealed.nonce)
        key = hmac.digest(self.secret, nonce, hashlib.sha256)
        key = hmac.digest(key, struct.pack(">IQ", number, salt), hashlib.sha256)
        counter = (offset // BLOCK_BYTES).to_bytes(BLOCK_BYTES, "big")
        context = Cipher(algorithms.AES(key), modes.CTR(counter)).encryptor()
        context.update(bytes(offset % BLOCK_BYTES))
        return context.update

    async def seal(self, pieces: AsyncIterator[Buffer]) -> AsyncIterator[Buffer]:
        """Encrypt an object that arrives in one piece."""
        stream = self.stream()
        async for piece in pieces:
            yield stream(piece)

    def open(self, pieces: Pieces, start: int) -> Opened:
        """Decrypt pieces that are read from `start` on."""
        return Opened(pieces, self._streams(start))

    def _streams(self, start: int) -> Iterator[tuple[Stream, int]]:
        """For each part from there on: its function, and the number of bytes that this is for."""
        for run in self.sealed.parts or (Run(1, 0, ENDLESS),):
            skipped = min(start // run.size_bytes, run.count) if run.size_bytes else run.count
            start -= skipped * run.size_bytes
            for number in range(run.number + skipped, run.number + run.count):
                yield self.stream(number, run.salt, start), run.size_bytes - start
                start = 0


class Opened:
    """Decrypts pieces across the borders of parts."""

    def __init__(self, pieces: Pieces, streams: Iterator[tuple[Stream, int]]) -> None:
        self._pieces, self._streams = pieces, streams
        self._stream: Stream = bytes
        self._left = 0  # bytes that the present function is for

    def __aiter__(self) -> Opened:
        return self

    async def __anext__(self) -> Buffer:
        rest, done = memoryview(await anext(self._pieces)), list[bytes]()
        while len(rest):
            while not self._left:
                self._stream, self._left = next(self._streams)
            now, rest = rest[: self._left], rest[self._left :]
            self._left -= len(now)
            done.append(self._stream(now))
        return done[0] if len(done) == 1 else b"".join(done)

    async def aclose(self) -> None:
        await self._pieces.aclose()


def in_runs(parts: Iterable[Run]) -> tuple[Run, ...]:
    """Combine single parts, in their order, into as few runs as possible."""
    runs: list[Run] = []
    for part in parts:
        last = runs[-1] if runs else None
        if last is not None and part == Run(last.number + last.count, last.salt, last.size_bytes):
            runs[-1] = msgspec.structs.replace(last, count=last.count + 1)
        else:
            runs.append(part)
    return tuple(runs)
