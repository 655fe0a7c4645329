"""Searches real files for a marker: as it is, encoded, and within whatever dfs compresses."""

import base64
import io
import re
import zlib
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from dfs.errors import Failure
from dfs.rules.chunk.segments import zstd
from master.backup.format import Reader

GZIP, ZSTD = re.compile(b"\x1f\x8b\x08"), re.compile(rb"\x28\xb5\x2f\xfd")
FRAME_BYTES = 16 << 20
AUDIT = " (audit trail)"


def spellings(marker: bytes) -> list[bytes]:
    """Documents have names in base64 and in hex."""
    shifted = (
        base64.b64encode(bytes(shift) + marker)[4 if shift else 0 : -4] for shift in range(3)
    )
    return [marker, marker.hex().encode(), *shifted]


def layers(data: bytes) -> Iterator[bytes]:
    """Yield the bytes, and all that can be decompressed from them."""
    yield data
    if data.startswith(b"DFSMCHNG"):
        yield from layers(data[18:])
    if data.startswith(b"DFSMDUMP"):
        found_rows = []
        with suppress(Failure):  # a master may be writing it
            for _, rows in Reader(io.BytesIO(data).read, "a dump").batches():
                found_rows += [at + value for at, value in rows]
        yield from layers(b"\0".join(found_rows))
    view = memoryview(data)
    for magic, decompressor in (
        (GZIP, lambda: zlib.decompressobj(31)),
        (ZSTD, zstd.ZstdDecompressor),
    ):
        for found in magic.finditer(data):
            with suppress(zlib.error, zstd.ZstdError):
                if inner := decompressor().decompress(view[found.start() :][:FRAME_BYTES]):
                    yield from layers(inner)


def holders(marker: bytes, *directories: Path) -> set[str]:
    """Return the files that have the marker. Those with it only in the audit trail end in AUDIT."""
    found, wanted = set(), spellings(marker)
    for path in (one for directory in directories for one in directory.rglob("*")):
        with suppress(FileNotFoundError):
            for data in layers(path.read_bytes()) if path.is_file() else ():
                if any(one in data for one in wanted):
                    found.add(f"{path}{AUDIT * (b'dfs-audit' in data[:40])}")
    return found
