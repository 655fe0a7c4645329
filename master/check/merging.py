"""Merges the ordered lists of several sources page by page, without having any list in memory.

`Pages` has the items of one source that are not merged yet. `merged` yields rows as long as every
source has items. Then the starved sources need their next page.
"""

from collections import deque
from collections.abc import Iterator, Mapping, Sequence


class Pages[T]:
    """The items of one source that have arrived, in the order of their handles."""

    def __init__(self) -> None:
        self._items: deque[tuple[int, T]] = deque()
        self.after = 0  # everything up to this handle has arrived
        self.complete = False  # nothing follows

    @property
    def starved(self) -> bool:
        """Whether the next page is needed before merging can go on."""
        return not self._items and not self.complete

    def add(self, page: Sequence[tuple[int, T]], *, complete: bool) -> None:
        """Add the next page. Raises ValueError if the order is wrong."""
        for handle, item in page:
            if handle <= self.after:
                raise ValueError(f"handle {handle:x} after {self.after:x}")
            self.after = handle
            self._items.append((handle, item))
        if not page and not complete:
            raise ValueError("an empty page that is not the last")
        self.complete = complete

    def give_up(self) -> None:
        """The source can return nothing more."""
        self.complete = True

    def next_handle(self) -> int | None:
        return self._items[0][0] if self._items else None

    def take(self, handle: int) -> T | None:
        """Take the item with that handle, if it is the next one."""
        if self._items and self._items[0][0] == handle:
            return self._items.popleft()[1]
        return None


def merged[K, T](sources: Mapping[K, Pages[T]]) -> Iterator[tuple[int, dict[K, T]]]:
    """Yield (handle, the item of each source that has one) in order, until a source is starved."""
    while not any(pages.starved for pages in sources.values()):
        heads = [h for p in sources.values() if (h := p.next_handle()) is not None]
        if not heads:
            return
        handle = min(heads)
        row = {}
        for source, pages in sources.items():
            item = pages.take(handle)
            if item is not None:
                row[source] = item
        yield handle, row
