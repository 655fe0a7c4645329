"""A cache in memory with bounds on its entries and bytes. The least recently used goes first.

Invariant: it is within its bounds after every call, so a value above them is not kept at all.
"""

import math
from collections import OrderedDict
from collections.abc import Hashable, Iterator


class LruCache[K: Hashable, V]:
    """Lookups return None for a missing key. Callers say how many bytes each value takes."""

    def __init__(self, *, most_entries: float = math.inf, most_bytes: float = math.inf) -> None:
        self._most_entries = most_entries
        self._most_bytes = most_bytes
        self._entries: OrderedDict[K, tuple[V, int]] = OrderedDict()
        self._bytes = 0

    @property
    def is_empty(self) -> bool:
        return not self._entries

    def get(self, key: K) -> V | None:
        """Return the value, which counts as its use."""
        entry = self._entries.get(key)
        if entry is None:
            return None
        self._entries.move_to_end(key)
        return entry[0]

    def put(self, key: K, value: V, size_bytes: int = 0) -> None:
        self.pop(key)
        if size_bytes > self._most_bytes:
            return
        self._entries[key] = value, size_bytes
        self._bytes += size_bytes
        while self._bytes > self._most_bytes or len(self._entries) > self._most_entries:
            _, (_, freed_bytes) = self._entries.popitem(last=False)
            self._bytes -= freed_bytes

    def pop(self, key: K) -> V | None:
        value, size_bytes = self._entries.pop(key, (None, 0))
        self._bytes -= size_bytes
        return value

    def newest_first(self) -> Iterator[tuple[K, V]]:
        """Yield keys and values, which does not count as their use."""
        return ((key, value) for key, (value, _) in reversed(self._entries.items()))

    def clear(self) -> None:
        self._entries.clear()
        self._bytes = 0
