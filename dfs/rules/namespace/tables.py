"""The ordered key-value tables that hold rows.

`Readable` is all that the rules need of a storage. Keys are ordered as bytes. The store provides
atomicity, durability and snapshots. `dfs.rules.namespace.records` describes keys and values. A
storage that has only some rows may raise an error for the others.
"""

from collections.abc import Iterator
from typing import Protocol

INODES = "inodes"
DENTRIES = "dentries"
DIRINDEX = "dirindex"
XATTRS = "xattrs"
SYMLINKS = "symlinks"
EXTENTS = "extents"
CONTENTS = "contents"

ROW_TABLES = (INODES, DENTRIES, DIRINDEX, XATTRS, SYMLINKS, EXTENTS, CONTENTS)


class Readable(Protocol):
    """Ordered tables of bytes, by name, for reading."""

    def get(self, table: str, key: bytes) -> bytes | None:
        """The value, or None."""
        ...

    def scan(
        self, table: str, start: bytes = b"", end: bytes | None = None
    ) -> Iterator[tuple[bytes, bytes]]:
        """Pairs with start <= key < end, in the order of keys. Do not write while it is open."""
        ...


class Tables(Readable, Protocol):
    """Ordered tables that can be changed as well."""

    def put(self, table: str, key: bytes, value: bytes) -> None:
        """Add or replace a row."""
        ...

    def delete(self, table: str, key: bytes) -> None:
        """Remove a row, if it exists."""
        ...
