"""What a request expects of a file: preconditions and ranges (RFC 9110), and conflicts. Pure."""

import errno
import re
import stat
from collections.abc import Mapping
from datetime import UTC
from email.utils import parsedate_to_datetime
from typing import Literal

import msgspec

from dfs.errors import os_failure
from dfs.gateway.web.api.schemas import etag_of
from dfs.gateway.web.errors import WebError
from dfs.messages.common import Attributes
from dfs.net.http.ranges import byte_range

OnConflict = Literal["fail", "replace", "keep_both"]

_OF_FOLDER = re.compile(r'"([0-9a-f]{1,16})-([0-9a-f]{1,16})(?:-([0-9a-f]{1,16}))?"')


class Conditions(msgspec.Struct, frozen=True, omit_defaults=True):
    """What a request expects of the present file; "" for nothing."""

    match: str = ""
    none_match: str = ""
    unmodified_ns: int | None = None  # the end of the second in If-Unmodified-Since
    promotions: int = 0  # of the site, for the tags

    @classmethod
    def of(cls, headers: Mapping[str, str], promotions: int = 0) -> Conditions:
        """Return the conditions of a request. If-Match overrides If-Unmodified-Since."""
        match = headers.get("if-match", "")
        since_ns = None if match else _end_of_second(headers.get("if-unmodified-since", ""))
        none_match = headers.get("if-none-match", "")
        return cls(match, none_match, since_ns, promotions if match or none_match else 0)

    @property
    def is_of_version(self) -> bool:
        """Whether the request means the file only with the bytes that it has when it is checked."""
        return self.unmodified_ns is not None or self.match.strip() not in ("", "*")

    def seen_ns(self, folder: Attributes) -> int:
        """Return since when nothing in a folder may have changed. Raises ESTALE if its names have.

        Only for a request that `is_of_version`.
        """
        if self.unmodified_ns is not None:
            return self.unmodified_ns
        for inode, ctime_ns, seen_ns in _folder_tags(self.match):
            if (inode, ctime_ns) == (folder.inode, max(0, folder.ctime_ns)):
                return seen_ns
        raise os_failure(errno.ESTALE)

    def check(self, present: Attributes | None) -> None:
        """Raise 412 unless the file may be changed. None: there is no file."""
        self.check_match(present)
        if self.is_known(present):
            raise WebError(412, "exists", "That file exists already.", "Choose another name.")

    def check_match(self, present: Attributes | None) -> None:
        """Raise ESTALE unless If-Match and If-Unmodified-Since hold."""
        if self.match and not _names(self.match, present, self.promotions):
            raise os_failure(errno.ESTALE)
        if self.unmodified_ns is not None and present and present.mtime_ns > self.unmodified_ns:
            raise os_failure(errno.ESTALE)

    def is_known(self, present: Attributes | None) -> bool:
        """Whether If-None-Match names the file."""
        return _names(self.none_match.replace("W/", ""), present, self.promotions)


Privacy = Literal["false", "group", "true"]  # `group`: for the owner and the group
UMASKS: Mapping[Privacy, int] = {"false": 0, "group": 0o007, "true": 0o077}


class SaveOptions(msgspec.Struct, frozen=True, omit_defaults=True):
    """How a new file is to be saved."""

    name: bytes
    on_conflict: OnConflict = "fail"
    modified_ns: int | None = None
    conditions: Conditions = Conditions()
    umask: int = 0  # the permissions that it must not get, unless it replaces a file


def _names(header: str, file: Attributes | None, promotions: int) -> bool:
    tags = [tag.strip() for tag in header.split(",")]
    if file is None or "*" in tags:
        return file is not None
    if stat.S_ISDIR(file.mode):
        return any(inode == file.inode for inode, _, _ in _folder_tags(header))
    return etag_of(file, promotions=promotions) in tags


def _folder_tags(header: str) -> list[tuple[int, int, int]]:
    """Return inode, ctime and time of each tag. The time may be missing."""
    found = (_OF_FOLDER.fullmatch(tag.strip()) for tag in header.split(","))
    return [(int(one[1], 16), int(one[2], 16), int(one[3] or "0", 16)) for one in found if one]


def _end_of_second(date: str) -> int | None:
    """What is no date is ignored (RFC 9110, 13.1.4)."""
    try:
        time = parsedate_to_datetime(date)
    except ValueError, OverflowError:
        return None
    seconds = int(time.replace(tzinfo=time.tzinfo or UTC).timestamp())
    return max(-(2**63), min((seconds + 1) * 10**9, 2**63) - 1)


def range_of(
    headers: Mapping[str, str], file: Attributes, promotions: int = 0
) -> tuple[int, int] | None:
    """Return start and stop of the wanted bytes; None for all. Raises 416.

    Several ranges, and malformed ones, are answered with the whole file.
    """
    etag = etag_of(file, promotions=promotions)
    if headers.get("if-range", etag) != etag:
        return None
    found = byte_range(headers.get("range", ""), size := file.size_bytes)
    if found is not None and found[0] >= size:
        fields = {"Content-Range": f"bytes */{size}"}
        raise WebError(416, "range", f"The file has {size} bytes.", "Ask for less.", headers=fields)
    return found
