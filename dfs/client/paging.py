"""Reads a long answer page by page: a directory, or any list that a server sends in parts."""

from collections.abc import AsyncGenerator, Awaitable, Callable
from functools import partial
from typing import Protocol, Self

from dfs.messages.metadata import DirectoryEntry, DirectoryPage

PAGE_ENTRIES = 1024


class Pages[R, P]:
    """The answers of `ask`. `following` returns the request after a page; None after the last."""

    def __init__(
        self, ask: Callable[[R], Awaitable[P]], first: R, following: Callable[[R, P], R | None]
    ) -> None:
        self._ask, self._following = ask, following
        self._request: R | None = first

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> P:
        if self._request is None:
            raise StopAsyncIteration
        page = await self._ask(self._request)
        self._request = self._following(self._request, page)
        return page


class _Lister(Protocol):
    """A part of `Client`."""

    async def read_directory(self, inode: int, cookie: int, /, limit: int) -> DirectoryPage: ...


async def entries_of(
    client: _Lister, directory: int, after_cookie: int = 0
) -> AsyncGenerator[DirectoryEntry]:
    """Yield a directory's entries but `.` and `..`, in its own order. No permission is checked."""
    read = partial(client.read_directory, directory, limit=PAGE_ENTRIES)
    async for page in Pages(read, after_cookie, _next_cookie):
        for entry in page.entries:
            if entry.name not in (b".", b".."):
                yield entry


def _next_cookie(cookie: int, page: DirectoryPage) -> int | None:
    if page.complete:
        return None
    return page.entries[-1].cookie if page.entries else cookie
