"""What a request expects of a file: If-Match, If-None-Match, ranges (RFC 9110), conflicts. Pure."""

from __future__ import annotations

import errno
import re
from collections.abc import Mapping
from typing import Literal

import msgspec

from dfs.errors import os_failure
from dfs.messages.common import Attributes
from dfs.web.api.shapes import etag_of
from dfs.web.errors import WebError

OnConflict = Literal["fail", "replace", "keep_both"]

_RANGE = re.compile(r"bytes=([0-9]{0,19})-([0-9]{0,19})", re.IGNORECASE)


class Conditions(msgspec.Struct, frozen=True, omit_defaults=True):
    """What a request expects of the present file; "" for nothing."""

    match: str = ""
    none_match: str = ""

    @classmethod
    def of(cls, headers: Mapping[str, str]) -> Conditions:
        """Return the conditions of a request."""
        return cls(headers.get("if-match", ""), headers.get("if-none-match", ""))

    def check(self, present: Attributes | None) -> None:
        """Raise 412 unless the file may be changed. None: there is no file."""
        self.check_match(present)
        if self.is_known(present):
            raise WebError(412, "exists", "That file exists already.", "Choose another name.")

    def check_match(self, present: Attributes | None) -> None:
        """Raise ESTALE unless If-Match holds."""
        if self.match and not _names(self.match, present):
            raise os_failure(errno.ESTALE)

    def is_known(self, present: Attributes | None) -> bool:
        """Whether If-None-Match names the file."""
        return _names(self.none_match.replace("W/", ""), present)


class Wish(msgspec.Struct, frozen=True, omit_defaults=True):
    """How a new file is to be saved."""

    name: bytes
    on_conflict: OnConflict = "fail"
    modified_ns: int | None = None
    conditions: Conditions = Conditions()


def _names(header: str, file: Attributes | None) -> bool:
    tags = [tag.strip() for tag in header.split(",")]
    return file is not None and ("*" in tags or etag_of(file) in tags)


def range_of(headers: Mapping[str, str], file: Attributes) -> tuple[int, int] | None:
    """Return start and stop of the wanted bytes; None for all. Raises 416.

    Several ranges, and malformed ones, are answered with the whole file.
    """
    found, size = _RANGE.fullmatch(headers.get("range", "").strip()), file.size_bytes
    if found is None or headers.get("if-range", etag_of(file)) != etag_of(file):
        return None
    first, last = found.groups()
    if not (first or last) or (first and last and int(last) < int(first)):
        return None
    start = int(first) if first else max(0, size - int(last))
    if start >= size:
        told = {"Content-Range": f"bytes */{size}"}
        raise WebError(416, "range", f"The file has {size} bytes.", "Ask for less.", headers=told)
    return start, min(size, int(last) + 1) if first and last else size
