"""Reads a form with one file (multipart/form-data, RFC 7578) without holding the file in memory.

python-multipart parses. This module bounds what is held, and lets the file be read like a body.
"""

from collections import deque
from collections.abc import Awaitable, Callable

from python_multipart.multipart import MultipartParser, parse_options_header

from dfs.daemon import memory_budget
from dfs.net.http.connection import PIECE_BYTES
from dfs.runtime import Buffer

HEAD_MAX_BYTES = 8 << 10  # of one part
MALFORMED = "MalformedPOSTRequest"


class FormReader:
    """One form. Call `read_fields`, then `read`. A subclass sets the limits and the errors."""

    field_max_bytes: int
    form_max_bytes: int  # for all that precedes the file
    memory_factor: int  # how many times its length that takes in memory
    length_bytes: int | None = None

    def __init__(self, receive: Callable[[], Awaitable[Buffer]], content_type: str) -> None:
        self._receive, self._seen_bytes = receive, 0
        self._fields: dict[bytes, bytes] = {}
        self._filename: bytes | None = None  # set when the file begins
        self._pieces, self.has_ended = deque[bytes](), False
        self._on_part()
        try:
            kind, options = parse_options_header(content_type)
            if kind.lower() != b"multipart/form-data" or not options.get(b"boundary"):
                raise ValueError(kind)
            self._parser = MultipartParser(
                options[b"boundary"],
                {
                    "on_part_begin": self._on_part,
                    "on_header_field": lambda data, i, j: self._on_head(0, data[i:j]),
                    "on_header_value": lambda data, i, j: self._on_head(1, data[i:j]),
                    "on_header_end": self._on_header_end,
                    "on_headers_finished": self._on_headers_end,
                    "on_part_data": self._on_data,
                    "on_part_end": self._on_part_end,
                },
            )
        except ValueError:
            raise self._refusal(MALFORMED, "a form is sent as multipart/form-data") from None

    def _is_file(self, options: dict[bytes, bytes]) -> bool:
        """Whether the part with these options in its Content-Disposition is the file."""
        raise NotImplementedError

    def _refusal(self, code: str, message: str) -> Exception:
        """Return the error for a bad form. The codes are those of S3."""
        raise NotImplementedError

    async def read_fields(self) -> tuple[dict[bytes, bytes], bytes]:
        """Return the fields that precede the file, and the file's name."""
        while self._filename is None:
            if self._seen_bytes > self.form_max_bytes:
                raise self._refusal(MALFORMED, "the fields before the file are too long")
            if not await self._feed():
                text = "POST requires exactly one file upload per request"
                raise self._refusal("InvalidArgument", text)
        return self._fields, self._filename

    async def read(self, most_bytes: int = PIECE_BYTES) -> Buffer:
        """Return the file's next piece; empty once the whole form is read."""
        while not self._pieces:
            if not await self._feed():
                if self.has_ended:
                    return b""
                raise self._refusal("IncompleteBody", "the form ends in the middle of its file")
        piece = self._pieces.popleft()
        if len(piece) > most_bytes:
            self._pieces.appendleft(piece[most_bytes:])
        return piece[:most_bytes]

    async def _feed(self) -> bool:
        """Parse the body's next piece. Returns False at its end."""
        if not (piece := bytes(await self._receive())):
            return False
        self._seen_bytes += len(piece)
        if self._filename is None:
            memory_budget.keep("fields", self.memory_factor * self._seen_bytes)
        try:
            self._parser.write(piece)
        except ValueError as error:
            raise self._refusal(MALFORMED, f"the form cannot be read: {error}") from None
        return True

    def _on_part(self) -> None:
        self._header, self._head_bytes = [b"", b""], 0  # the present header's name and value
        self._disposition = self._name = self._data = b""

    def _on_head(self, index: int, data: bytes) -> None:
        self._header[index] += data
        self._head_bytes += len(data)
        if self._head_bytes > HEAD_MAX_BYTES:  # the only limit for parts after the file
            raise self._refusal(MALFORMED, "the head of a part is too long")

    def _on_header_end(self) -> None:
        if self._header[0].lower() == b"content-disposition":
            self._disposition = self._header[1]
        self._header = [b"", b""]

    def _on_headers_end(self) -> None:
        _, options = parse_options_header(self._disposition)
        self._name = options.get(b"name", b"")
        if self._filename is None and self._is_file(options):
            self._filename = options.get(b"filename", b"")

    def _on_data(self, data: bytes, start: int, end: int) -> None:
        if self._filename is None:
            self._data += data[start:end]
            if len(self._data) > self.field_max_bytes:
                raise self._refusal(MALFORMED, "a field is too long")
        elif not self.has_ended and start < end:
            self._pieces.append(data[start:end])

    def _on_part_end(self) -> None:
        if self._filename is None:
            self._fields[self._name] = self._data
        else:
            self.has_ended = True
