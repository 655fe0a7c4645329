"""The query of an exact search, and its parts as text. Pure.

The command, the REST interface and the library all make a `SearchQuery`, so they have the same
limits and errors. Keys and values are bytes, and are never normalized.
"""

import errno
import re
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Literal, NamedTuple, get_args

from dfs.config.units import SIZE_END
from dfs.errors import Code, Failure

SearchKind = Literal["file", "folder", "link", "image", "video", "audio", "text", "pdf"]
KINDS: tuple[str, ...] = get_args(SearchKind)
PAGE_MAX = 1000
QUESTION_MAX = 1000  # letters of the words
CONDITIONS_MAX = 32
CONDITIONS_MAX_BYTES = 6000  # percent-encoded, they fit into the head of a request
EPOCH = datetime.fromtimestamp(0, UTC)

_CONDITION = re.compile(rb"((?:\\[\\=]|[^=])*+)(?:=(.*))?", re.DOTALL)


class QueryError(Failure):
    """A search cannot be done as it was asked. `cause` and `remedy` are for the user."""

    def __init__(
        self, cause: str, remedy: str, *, code: Code = Code.CONFIG, errno: int = errno.EINVAL
    ) -> None:
        super().__init__(code, f"{cause}: {remedy}", errno=errno)
        self.cause = cause
        self.remedy = remedy


class Condition(NamedTuple):
    """A tag or an item of metadata that a file must have. With `value` None, any value will do."""

    key: bytes
    value: bytes | None

    @classmethod
    def parse(cls, text: bytes) -> Condition:
        """Read `KEY` or `KEY=VALUE`. In the key, a backslash escapes `=` and itself."""
        found = _CONDITION.fullmatch(text)
        assert found is not None
        return cls(re.sub(rb"\\([\\=])", rb"\1", found[1]), found[2])

    def text(self) -> bytes:
        """The reverse of `parse`."""
        key = re.sub(rb"[\\=]", rb"\\\g<0>", self.key)
        return key if self.value is None else key + b"=" + self.value


@dataclass(frozen=True, kw_only=True)
class SearchQuery:
    """What a file must all have. Raises QueryError.

    Both sizes and `since_ns` are inclusive, and `before_ns` is not. Only regular files have a size.
    `owner` is a name or a uid.
    """

    words: str = ""
    tags: tuple[Condition, ...] = ()
    metadata: tuple[Condition, ...] = ()
    min_bytes: int | None = None
    max_bytes: int | None = None
    since_ns: int | None = None
    before_ns: int | None = None
    owner: str | None = None
    kind: str | None = None

    def __post_init__(self) -> None:
        if len(self.words) > QUESTION_MAX:
            raise QueryError("the words are too long", f"use {QUESTION_MAX} characters at most")
        if self.kind not in (None, *KINDS):
            raise QueryError("there is no such kind", f"use one of {', '.join(KINDS)}")
        self._check_conditions()
        self._check_ranges()

    def _check_conditions(self) -> None:
        conditions = self.tags + self.metadata
        size_bytes = sum(len(key) + len(value or b"") for key, value in conditions)
        if len(conditions) > CONDITIONS_MAX or size_bytes > CONDITIONS_MAX_BYTES:
            remedy = f"give {CONDITIONS_MAX} at most, with {CONDITIONS_MAX_BYTES} bytes in all"
            raise QueryError("the tags and metadata are too many or too long", remedy)
        if not all(one.key for one in conditions):
            raise QueryError("a key of a tag or of metadata is empty", "write KEY or KEY=VALUE")

    def _check_ranges(self) -> None:
        sizes = [one for one in (self.min_bytes, self.max_bytes) if one is not None]
        if not all(isinstance(one, int) and 0 <= one < SIZE_END for one in sizes):
            raise QueryError("no file has such a size", "give a whole number of bytes")
        if sizes != sorted(sizes):
            raise QueryError("the minimum size is above the maximum", "swap them")
        times = [one for one in (self.since_ns, self.before_ns) if one is not None]
        if times != sorted(times):
            raise QueryError("`since` is later than `before`", "swap them")


def nanoseconds_of(time: datetime) -> int:
    """Return a time that has a zone, without the rounding of floats."""
    return (time - EPOCH) // timedelta(microseconds=1) * 1000
