"""Reads a form with one file (multipart/form-data, RFC 7578) without holding the file in memory.

The file has to be the form's last part.
"""

from __future__ import annotations

import re

from dfs.gateway.web.errors import WebError, invalid
from dfs.http.connection import PIECE_BYTES, Body
from dfs.runtime import Buffer

FIELDS_MAX = 16
FIELD_MAX_BYTES = 8 << 10  # of a field's value, and of a part's head
_BOUNDARY = re.compile(r'multipart/form-data\s*;.*?\bboundary="?([ !#-:<-~]{1,70})', re.IGNORECASE)
_PARAMETER = re.compile(r';\s*(name|filename)="([^"\r\n]*)"', re.IGNORECASE)


class Form:
    """After `begin` this is the body of the form's file."""

    length_bytes: int | None = None

    def __init__(self, body: Body, content_type: str) -> None:
        found = _BOUNDARY.match(content_type)
        if found is None:
            raise _malformed()
        self._body, self._mark = body, b"\r\n--" + found[1].rstrip().encode()
        self._held, self._has_ended = bytearray(b"\r\n"), False

    async def begin(self) -> dict[str, str]:
        """Return the fields before the file. `file_name` is the file's own by default."""
        fields: dict[str, str] = {}
        await self._until(self._mark)
        for _ in range(FIELDS_MAX):
            head = _PARAMETER.findall(await self._until(b"\r\n\r\n"))
            told = {name.lower(): value for name, value in head}
            if "filename" in told:
                return {"file_name": told["filename"]} | fields
            fields[told.get("name", "")] = await self._until(self._mark)
        raise _malformed()

    async def read(self, most_bytes: int = PIECE_BYTES) -> Buffer:
        """Return the file's next piece; empty at its end. Raises 400."""
        while not self._has_ended:
            at = self._held.find(self._mark)
            certain = min(most_bytes, len(self._held) - len(self._mark) if at < 0 else at)
            if certain > 0:
                return self._take(certain)
            await (self._more() if at < 0 else self._end())
        return b""

    async def _end(self) -> None:
        while len(self._held) < len(self._mark) + 2:
            await self._more()
        if not self._held.startswith(self._mark + b"--"):
            raise _malformed()
        self._has_ended = True

    async def _until(self, mark: bytes) -> str:
        while (at := self._held.find(mark, 0, FIELD_MAX_BYTES)) < 0:
            if len(self._held) >= FIELD_MAX_BYTES:
                raise _malformed()
            await self._more()
        return self._take(at + len(mark))[:at].decode(errors="surrogateescape")

    def _take(self, length: int) -> bytearray:
        taken = self._held[:length]
        del self._held[:length]
        return taken

    async def _more(self) -> None:
        piece = await self._body.read()
        if not len(piece):
            raise _malformed()
        self._held += piece


def _malformed() -> WebError:
    return invalid("The form cannot be read.", "Send one file, as the form's last part.")
