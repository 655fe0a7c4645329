"""The checksums of S3, computed together over a body."""

import base64
import hashlib
import zlib
from collections.abc import Callable, Iterable
from typing import Any, Protocol

import xxhash
from awscrt import checksums as crt

from dfs.runtime import Buffer

HEADER = "x-amz-checksum-"


class _Hash(Protocol):
    def update(self, data: Any, /) -> None: ...

    def digest(self) -> bytes: ...


class _Crc:
    def __init__(self, function: Callable[[Any, int], int], length_bytes: int) -> None:
        self._function, self._length, self._value = function, length_bytes, 0

    def update(self, data: Any, /) -> None:
        self._value = self._function(data, self._value)

    def digest(self) -> bytes:
        return self._value.to_bytes(self._length)


_MAKERS: dict[str, Callable[[], _Hash]] = {
    "crc32": lambda: _Crc(zlib.crc32, 4),
    "crc32c": lambda: _Crc(crt.crc32c, 4),
    "crc64nvme": lambda: _Crc(crt.crc64nvme, 8),
    "sha1": lambda: hashlib.sha1(usedforsecurity=False),
    "sha256": hashlib.sha256,
    "sha512": hashlib.sha512,
    "md5": lambda: hashlib.md5(usedforsecurity=False),
    "xxhash64": xxhash.xxh64,
    "xxhash3": xxhash.xxh3_64,
    "xxhash128": xxhash.xxh3_128,
}
KINDS = tuple(_MAKERS)


class Sums:
    """Computes the MD5 and the checksums of these kinds."""

    def __init__(self, kinds: Iterable[str]) -> None:
        self._md5 = hashlib.md5(usedforsecurity=False)
        self._others = {kind: _MAKERS[kind]() for kind in kinds}

    def update(self, data: Buffer) -> None:
        """Add the next piece."""
        self._md5.update(data)
        for one in self._others.values():
            one.update(data)

    @property
    def md5(self) -> bytes:
        return self._md5.digest()

    def encoded(self) -> dict[str, str]:
        """Kind -> checksum, encoded as in headers."""
        return {k: base64.b64encode(one.digest()).decode() for k, one in self._others.items()}


def of(kind: str, data: Buffer) -> str:
    """The checksum of some bytes, encoded as in headers."""
    one = _MAKERS[kind]()
    one.update(data)
    return base64.b64encode(one.digest()).decode()


def decoded(value: str, length_bytes: int) -> bytes | None:
    """The bytes of a checksum in a header; None if it does not have that length."""
    try:
        found = base64.b64decode(value, validate=True)
    except ValueError:
        return None
    return found if len(found) == length_bytes else None


_COMBINE: dict[str, Callable[[int, int, int], int]] = {
    "crc32": crt.combine_crc32,
    "crc32c": crt.combine_crc32c,
    "crc64nvme": crt.combine_crc64nvme,
}
# Kinds for which the checksum of a whole follows from those of its parts.
COMBINED = tuple(_COMBINE)


def of_parts(kind: str, parts: Iterable[tuple[str, int]]) -> str:
    """The checksum of a whole, from the checksums and lengths of its parts. Only for CRCs."""
    total, width = 0, 0
    for value, length_bytes in parts:
        raw = base64.b64decode(value)
        total, width = _COMBINE[kind](total, int.from_bytes(raw), length_bytes), len(raw)
    return base64.b64encode(total.to_bytes(width)).decode()


def composite(kind: str, parts: Iterable[str]) -> str:
    """The checksum of the parts' checksums, followed by their number."""
    values = [base64.b64decode(value) for value in parts]
    return f"{of(kind, b''.join(values))}-{len(values)}"
