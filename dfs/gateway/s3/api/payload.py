"""Decodes and verifies the body of an upload while it streams to a file.

SDKs send bodies as `aws-chunked`. Each chunk begins with its length in hexadecimal, and may have a
signature. After the last one there are headers, mostly a checksum. What was announced about the
body (length, MD5, SHA-256, checksums) is checked when its last byte has arrived. So a file that the
body is written to may get its name only after `pieces` has ended.
"""

import hashlib
import re
from collections.abc import AsyncIterator
from functools import partial

from dfs.daemon import memory_budget
from dfs.gateway.s3 import checksums
from dfs.gateway.s3.auth import sigv4
from dfs.gateway.s3.auth.sigv4 import ChunkSigner
from dfs.gateway.s3.checksums import HEADER, KINDS, Sums
from dfs.gateway.s3.errors import S3Error
from dfs.net.http.connection import PIECE_BYTES, Body, Request
from dfs.runtime import Buffer, Env

INLINE_BYTES = 64 << 10  # pieces up to this size are hashed without a thread
LINE_MAX_BYTES = 1024
DECODED = 16  # how many times its length a document or a form takes at most when it is read
SCRAP_BYTES = 4096
TRAILER_LINES = 16
_LENGTH = re.compile(r"[0-9a-fA-F]{1,15}")


class Payload:
    """The body of one upload. After `pieces` has ended, `md5` and `sums` have its checksums."""

    def __init__(self, env: Env, request: Request, signer: ChunkSigner | None) -> None:
        self._env, self._headers = env, request.headers
        self._hash = request.headers.get("x-amz-content-sha256", sigv4.UNSIGNED)
        self._is_framed = self._hash in sigv4.STREAMING
        self._framing = _Framing(request.body, signer) if self._is_framed else None
        self.body = request.body
        if not self._is_framed and self._hash.startswith("STREAMING-"):
            raise S3Error("NotImplemented", f"bodies sent as {self._hash} are not known")
        self.length_bytes = self._length(request)
        self._promised = {
            kind: request.headers[HEADER + kind] for kind in KINDS if HEADER + kind in self._headers
        }
        self._kinds = self._wanted_kinds()
        self.md5 = b""
        self.sums: dict[str, str] = {}

    def _length(self, request: Request) -> int | None:
        """The announced length; None if the body ends with its last chunk."""
        value = request.headers.get("x-amz-decoded-content-length")
        if self._is_framed and value is not None and re.fullmatch("[0-9]{1,18}", value):
            return int(value)
        if self._is_framed:
            raise S3Error("MissingContentLength", "x-amz-decoded-content-length is missing")
        return request.body.length_bytes

    def _wanted_kinds(self) -> tuple[str, ...]:
        named = self._headers.get("x-amz-sdk-checksum-algorithm", "").lower()
        trailers = self._headers.get("x-amz-trailer", "").lower().split(",")
        found = [name.strip().removeprefix(HEADER) for name in trailers]
        found += [*self._promised, named]
        return tuple(kind for kind in KINDS if kind in found)

    @staticmethod
    def none(env: Env) -> Payload:
        """The payload of a request without a body."""
        return Payload(env, Request("GET", "/", {}, NoBody()), None)

    def ignore_sums(self) -> None:
        """Ignore checksums in the headers.

        They are those of the object that the request completes.
        """
        self._promised, self._kinds = {}, ()

    def want(self, kind: str) -> None:
        """Compute this checksum as well, even if the client has not sent it."""
        self._kinds = tuple(sorted({*self._kinds, kind}))

    async def pieces(self) -> AsyncIterator[Buffer]:
        """The object's bytes, in buffers of their own. Raises S3Error if a check fails."""
        sums = Sums(self._kinds)
        wants_hash = not self._is_framed and self._hash != sigv4.UNSIGNED
        whole, done = hashlib.sha256(), 0
        read = self.body.read if self._framing is None else self._framing.read

        def hash_piece(piece: Buffer) -> None:
            sums.update(piece)
            if wants_hash:
                whole.update(piece)

        while len(piece := await read()):
            if len(piece) <= INLINE_BYTES:
                hash_piece(piece)
            else:
                await self._env.run_blocking(partial(hash_piece, piece), "s3-hashes")
            done += len(piece)
            if self.length_bytes is not None and done > self.length_bytes:
                break
            yield piece
        if self.length_bytes not in (None, done):
            text = f"the body has {done} bytes, {self.length_bytes} were announced"
            raise S3Error("IncompleteBody", text)
        if wants_hash and not sigv4.is_same(whole.hexdigest(), self._hash.lower()):
            text = "the body is not the one whose x-amz-content-sha256 was signed"
            raise S3Error("XAmzContentSHA256Mismatch", text)
        self._compare(sums)

    def _compare(self, sums: Sums) -> None:
        """Compare the checksums with those that were announced. Raises S3Error BadDigest."""
        self.md5, self.sums = sums.md5, sums.encoded()
        promised = self._promised | ({} if self._framing is None else self._framing.trailing_sums())
        for kind, value in promised.items():
            if self.sums.get(kind) != value:
                raise S3Error("BadDigest", f"the {kind} of what came is {self.sums.get(kind)}")
        content_md5 = self._headers.get("content-md5")
        if content_md5 is not None:
            expected = checksums.decoded(content_md5, 16)
            if expected is None:
                raise S3Error("InvalidDigest", "Content-MD5 is no MD5 in base64")
            if expected != self.md5:
                raise S3Error("BadDigest", f"the MD5 of what came is {self.md5.hex()}")

    async def whole(self, most_bytes: int) -> bytes:
        """All bytes of a small body. Raises S3Error if a check fails or the body is too large."""
        found = bytearray()
        too_long = S3Error("MaxMessageLengthExceeded", f"{most_bytes} bytes are enough for this")
        if (self.length_bytes or 0) > most_bytes:
            raise too_long
        memory_budget.keep("whole", DECODED * (self.length_bytes or 0))
        async for piece in self.pieces():
            if len(found) + len(piece) > most_bytes:
                raise too_long
            memory_budget.keep("whole", DECODED * (len(found) + len(piece)))
            found += piece
        return bytes(found)


class NoBody:
    """An empty body."""

    length_bytes = 0

    async def read(self, most_bytes: int = PIECE_BYTES) -> Buffer:
        return b""


class _Framing:
    """Decodes `aws-chunked`."""

    def __init__(self, body: Body, signer: ChunkSigner | None) -> None:
        self._body, self._signer = body, signer
        self._buffer: Buffer = b""
        self._left = 0  # bytes left of the present chunk
        self._signature = ""  # signature of the present chunk
        self._hash = hashlib.sha256()
        self._begun = self._ended = False
        self._trailers: dict[str, str] = {}

    async def read(self) -> Buffer:
        """The next bytes of the object; empty at the end."""
        if self._ended:
            return b""
        if not self._left:
            await self._next_chunk()
            if not self._left:
                await self._end()
                return b""
        if not len(self._buffer):
            self._buffer = await self._body.read(PIECE_BYTES)
            if not len(self._buffer):
                raise _truncated()
        view = memoryview(self._buffer)
        piece, self._buffer = view[: self._left], view[self._left :]
        self._left -= len(piece)
        if self._signer is not None:
            self._hash.update(piece)
        # A small piece that waits to be written must not keep its whole buffer alive.
        return bytes(piece) if len(piece) < SCRAP_BYTES else piece

    async def _next_chunk(self) -> None:
        if self._begun:
            self._check_signature()
            if await self._line():
                raise S3Error("InvalidRequest", "a chunk is longer than it says")
        self._begun = True
        size, _, extension = (await self._line()).partition(";")
        if not _LENGTH.fullmatch(size):
            raise S3Error("InvalidRequest", f"{size[:20]!r} is no length of a chunk")
        self._left = int(size, 16)
        self._signature = extension.partition("chunk-signature=")[2].strip()

    def _check_signature(self) -> None:
        if self._signer is not None:
            self._signer.check_chunk(self._hash.hexdigest(), self._signature)
            self._hash = hashlib.sha256()

    async def _end(self) -> None:
        """Read the headers after the last chunk, and check their signature if there is one."""
        self._check_signature()
        self._ended, lines, signature = True, "", ""
        for _ in range(TRAILER_LINES):
            line = await self._line(at_end=True)
            if not line:
                break
            name, _, value = line.partition(":")
            name, value = name.strip().lower(), value.strip()
            if name == "x-amz-trailer-signature":
                signature = value
            else:
                self._trailers[name] = value
                lines += f"{name}:{value}\n"
        if self._signer is not None and lines:
            self._signer.check_trailer(lines, signature)

    def trailing_sums(self) -> dict[str, str]:
        """The checksums that were sent after the body."""
        found = ((kind, self._trailers.get(HEADER + kind)) for kind in KINDS)
        return {kind: value for kind, value in found if value is not None}

    async def _line(self, *, at_end: bool = False) -> str:
        collected = b""
        while True:
            here = bytes(self._buffer[:LINE_MAX_BYTES])
            line, found, _ = (collected + here).partition(b"\r\n")
            if found:
                self._buffer = memoryview(self._buffer)[len(line) + 2 - len(collected) :]
                return line.decode("latin-1")
            collected += here
            if len(collected) >= LINE_MAX_BYTES:
                raise S3Error("InvalidRequest", "a line between two chunks does not end")
            self._buffer = await self._body.read(PIECE_BYTES)
            if not len(self._buffer):
                if at_end:
                    return collected.decode("latin-1").strip()
                raise _truncated()


def _truncated() -> S3Error:
    return S3Error("IncompleteBody", "the body ends in the middle of a chunk")
