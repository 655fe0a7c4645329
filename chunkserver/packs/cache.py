"""A cache with a limit in bytes. What was used least recently goes first."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Awaitable, Callable, Hashable
from typing import Any, TypeVar

import trio

T = TypeVar("T")

ENTRY_BYTES = 256  # what an entry costs besides its value


class Cache:
    """Values of any kind, by keys that tell the kinds apart."""

    def __init__(self, limit_bytes: int) -> None:
        self._limit_bytes, self._bytes = limit_bytes, 0
        self._entries: OrderedDict[Hashable, tuple[Any, int]] = OrderedDict()
        self._loading: dict[Hashable, trio.Event] = {}

    def get(self, key: Hashable) -> Any:
        """Return the value, or None."""
        entry = self._entries.get(key)
        if entry is None:
            return None
        self._entries.move_to_end(key)
        return entry[0]

    def put(self, key: Hashable, value: object, size_bytes: int) -> None:
        self._bytes += size_bytes + ENTRY_BYTES - self._entries.pop(key, (None, 0))[1]
        self._entries[key] = value, size_bytes + ENTRY_BYTES
        while self._bytes > self._limit_bytes:
            self._bytes -= self._entries.popitem(last=False)[1][1]

    async def load(self, key: Hashable, make: Callable[[], Awaitable[tuple[T, int]]]) -> T:
        """Return the value. If it is missing, one of the callers makes it, with its size."""
        if key in self._loading:
            await self._loading[key].wait()
        value: T | None = self.get(key)
        if value is None:
            done = self._loading[key] = trio.Event()
            try:
                value, size_bytes = await make()
                self.put(key, value, size_bytes)
            finally:
                self._loading.pop(key, None)
                done.set()
        return value

    def clear(self) -> None:
        self._entries.clear()
        self._bytes = 0
