"""The cache of a chunkserver's packs. Readers that miss the same key load it only once."""

from collections.abc import Awaitable, Callable, Hashable
from typing import Any

import trio

from dfs.caches.lru import LruCache

ENTRY_BYTES = 256  # what an entry costs besides its value


class Cache(LruCache[Hashable, Any]):
    """Values of any kind, by keys that tell the kinds apart."""

    def __init__(self, limit_bytes: int) -> None:
        super().__init__(most_bytes=limit_bytes)
        self._loading: dict[Hashable, trio.Event] = {}
        self.on_cleared: Callable[[], None] = lambda: None

    def clear(self) -> None:
        super().clear()
        self.on_cleared()

    def put(self, key: Hashable, value: object, size_bytes: int = 0) -> None:
        super().put(key, value, size_bytes + ENTRY_BYTES)

    async def load[T](self, key: Hashable, make: Callable[[], Awaitable[tuple[T, int]]]) -> T:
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
