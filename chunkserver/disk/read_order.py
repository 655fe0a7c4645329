"""Keeps the reads of a sequential reader in order on a spinning disk.

A client reads ahead with several requests. In threads of their own they would overtake each other,
cost a seek each, and defeat the kernel's read-ahead. So a read waits for the one that ends where it
begins. A disk without an arm is faster with concurrent reads, and is left alone.
"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio

from chunkserver.disk.entries import ReplicaEntry


class ReadOrder:
    """The reads that wait for the disks of one server."""

    def __init__(self) -> None:
        self._done: dict[tuple[int, int], trio.Event] = {}  # by handle and end of the range

    @asynccontextmanager
    async def after_preceding(
        self, entry: ReplicaEntry, offset: int, length_bytes: int
    ) -> AsyncIterator[None]:
        """Surround a read of that range."""
        end = entry.handle, offset + length_bytes
        if not entry.directory.seems_to_spin or end in self._done:
            yield
            return
        preceding = self._done.get((entry.handle, offset))
        self._done[end] = trio.Event()
        try:
            if preceding is not None:
                await preceding.wait()
            yield
        finally:
            self._done.pop(end).set()
