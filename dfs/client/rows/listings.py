"""Listings of directories, page by page.

The client asks for the next page while a program looks at the last one. If a program reads the
directories of a tree in turn, the client asks for the first page of the next directory, too. These
pages come under leases, so they are as true as an answer to the program. While other clients change
the directory no lease is given, and no page is fetched ahead.

The client also remembers how far it has shown each directory. A name that no program has seen in a
listing is no part of a recursive removal, so the trash need not keep it if it is new.
"""

from array import array
from functools import partial

import trio

from dfs.client.rows.cache import HeldRows
from dfs.client.rows.leases import Leases
from dfs.client.rows.reader import RowReader, by_halves
from dfs.errors import Failure
from dfs.messages.metadata import DirectoryPage
from dfs.messages.rows import Wanted
from dfs.rules.namespace import queries

# The client asks for one entry more than a page has, to see whether any follow. That has to fit one
# answer of the leader (`max_directory_page`): without a lease two answers do not make a page.
PAGE_ENTRIES = 1024
FIRST_ENTRIES = 192  # of a directory that no program has asked for yet
SLOTS = (
    16_384  # directories share them, so a name may count as shown that was not, never the reverse
)


class Listings:
    """The listings of one client."""

    def __init__(self, rows: RowReader, leases: Leases, nursery: trio.Nursery) -> None:
        self._rows, self._leases, self._nursery = rows, leases, nursery
        self._ahead: dict[int, trio.Event] = {}  # directories of which a page is in flight
        self._shown = array("q", bytes(8 * SLOTS))

    async def page(self, inode: int, after_cookie: int, limit: int) -> DirectoryPage:
        """Entries after the cookie (0: from the start), at most `limit`."""
        limit = min(limit, PAGE_ENTRIES)
        if inode in self._ahead and self._goes_on(inode, after_cookie, limit + 1) is not None:
            await self._ahead[inode].wait()
        found = None
        if self._goes_on(inode, after_cookie, limit + 1) is None:
            await self._ask_ahead(inode, after_cookie, limit)
            found = self._rows.known(_read, inode, after_cookie, limit)
        if found is None:
            found = await by_halves(limit, partial(self._ask, inode, after_cookie))
            await self._ask_ahead(inode, after_cookie, limit)
        if found.entries:
            self.note_shown(inode, found.entries[-1].cookie)
        return found

    def note_shown(self, inode: int, cookie: int) -> None:
        """A program has seen the directory's names up to that cookie."""
        self._shown[inode % SLOTS] = max(self._shown[inode % SLOTS], cookie)

    def shown(self, inode: int) -> int:
        """Return a cookie after which no name of the directory has been shown."""
        return self._shown[inode % SLOTS]

    def entered(self, parent: int, name: bytes) -> None:
        """Prefetch the next directory of a tree walk, since a program has entered this one."""
        following = self._leases.held.next_directory(parent, name)
        if following and following not in self._ahead:
            self._ahead[following] = trio.Event()
            first = Wanted(following, listing=FIRST_ENTRIES, along=True)  # `along`: no recalls
            self._nursery.start_soon(self._fetch, first)

    async def fetch_beginning(self, inode: int) -> None:
        """Fetch the first names of a directory that no program has asked for, if none is known."""
        if inode in self._ahead:
            await self._ahead[inode].wait()
        elif not self._leases.held.has_names(inode):
            self._ahead[inode] = trio.Event()
            await self._fetch(Wanted(inode, listing=FIRST_ENTRIES, along=True))

    def _goes_on(self, inode: int, after_cookie: int, count: int) -> int | None:
        return self._leases.held.listing_goes_on(inode, after_cookie, count)

    async def _ask(self, inode: int, after_cookie: int, limit: int) -> DirectoryPage:
        question = partial(_read, inode=inode, after_cookie=after_cookie, limit=limit)
        begun = self._goes_on(inode, after_cookie, limit + 1) or 0
        return await self._rows.ask(question, _listing(inode, max(after_cookie, begun), limit))

    async def _ask_ahead(self, inode: int, after_cookie: int, limit: int) -> None:
        """Fetch the page that follows the one after that cookie, unless it is known or in flight.

        The request goes out before the program gets the next page: the leader needs about as long
        for a page as the program does.
        """
        listed_to = self._goes_on(inode, after_cookie, 2 * limit)
        if inode in self._ahead or not listed_to:
            return
        self._ahead[inode] = trio.Event()
        self._nursery.start_soon(self._fetch, _listing(inode, listed_to, limit))
        for _ in range(2):
            await trio.lowlevel.checkpoint()

    async def _fetch(self, page: Wanted) -> None:
        try:
            fetch = self._rows.fetch_along if page.along else self._rows.fetch
            await fetch((page,))
            # Decodes the entries while the program is busy with the page before.
            self._leases.held.page(page.inode, page.after_cookie, page.listing)
        except Failure:
            return  # a program that asks for that page gets the error
        finally:
            self._ahead.pop(page.inode).set()


def _read(held: HeldRows, inode: int, after_cookie: int, limit: int) -> DirectoryPage:
    """The answer of `queries.read_directory`, found faster where all names are known."""
    dots = max(0, queries.DOTDOT_COOKIE - after_cookie)
    behind = max(after_cookie, queries.DOTDOT_COOKIE)
    rest = held.page(inode, behind, limit - dots) if limit > dots else None
    if rest is None:
        return queries.read_directory(held, inode, after_cookie, limit)
    if not dots:
        return rest
    first = queries.read_directory(held, inode, after_cookie, dots)
    return DirectoryPage(first.entries + rest.entries, rest.complete, first.newer_cookie)


def _listing(inode: int, after_cookie: int, limit: int) -> Wanted:
    """Ask for one name more than fits a page, to see whether any follow."""
    return Wanted(inode, listing=limit + 1, after_cookie=after_cookie)
