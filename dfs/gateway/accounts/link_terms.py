"""The limits of public links, how long they may be cached, and the count of their downloads.

`link-terms/ID` has a link's `Terms` as JSON. They are not in the share's document: each count would
break off the link's running transfers.

A link with a download limit stores each download before it begins, so all gateways together keep
the limit. Other downloads are added every `FLUSH_S`; a gateway that stops loses those of that time.
"""

from collections import Counter
from collections.abc import Awaitable, Callable
from functools import partial
from weakref import WeakValueDictionary

import msgspec
import trio
from msgspec.structs import replace

from dfs.client import Client
from dfs.files.documents import Documents
from dfs.gateway.common.mirror import is_mirror, must_be_source
from dfs.gateway.common.rates import UNLIMITED, Rates
from dfs.runtime import Env
from dfs.tasks.periodic import Periodic

FLUSH_S = 2.0
PENDING_MAX = 10_000  # links with downloads that are not stored yet
RESUME_NS = 6 * 3600 * 10**9
RESUMABLE_MAX = 100


class Terms(msgspec.Struct, frozen=True, omit_defaults=True):
    """0 is no limit, or no caching.

    `resumable` has the latest downloads that have counted against the limit: a keyed hash of the
    visitor and the file, and the time until which the download may be resumed.
    """

    downloads: int = 0
    max_downloads: int = 0
    cache_s: int = 0
    requests_per_s: int = 0
    bytes_per_s: int = 0
    resumable: tuple[tuple[str, int], ...] = ()

    @property
    def rates(self) -> Rates:
        return Rates(self.requests_per_s, self.bytes_per_s)

    @property
    def has_limit(self) -> bool:
        return bool(self.max_downloads) or self.rates != UNLIMITED

    @property
    def is_exhausted(self) -> bool:
        return 0 < self.max_downloads <= self.downloads

    @property
    def count_text(self) -> str:
        return (
            f"{self.downloads}/{self.max_downloads}" if self.max_downloads else str(self.downloads)
        )

    def as_json(self) -> dict[str, int]:
        fields = msgspec.structs.asdict(self)
        del fields["resumable"]
        return fields


class ExhaustedError(Exception):
    """The link has reached its download limit."""


class LinkTerms:
    """The terms of all links. `find_link` returns None for a link that has ended."""

    def __init__(
        self, env: Env, client: Client, find_link: Callable[[str], Awaitable[object]]
    ) -> None:
        self._client, self._find_link = client, find_link
        self.documents = Documents(env, client, Terms, "link-terms")
        self._pending: Counter[str] = Counter()
        self._locks: WeakValueDictionary[str, trio.Lock] = WeakValueDictionary()
        self.job = Periodic(env, "link-downloads", self.flush, lambda: FLUSH_S)

    async def of(self, id: str) -> Terms:
        return await self.documents.read(id) or Terms()

    async def to_show(self, id: str) -> Terms:
        """Like `of`, with the downloads that this gateway has not stored yet."""
        async with self._lock(id):
            return _with_more(self._pending[id], await self.of(id))

    async def set(self, id: str, **fields: int) -> None:
        async with self._lock(id):
            await self._store_pending(id)
            await self.documents.put(id, lambda old: replace(old or Terms(), **fields))

    def count(self, id: str) -> None:
        """Count a download of a link that has no download limit."""
        may_store = not is_mirror(self._client)
        if may_store and (id in self._pending or len(self._pending) < PENDING_MAX):
            self._pending[id] += 1

    async def flush(self) -> None:
        for id in list(self._pending):
            async with self._lock(id):
                await self._store_pending(id)

    async def _store_pending(self, id: str) -> None:
        count = self._pending.pop(id, 0)  # a failed write may have worked, so it is not repeated
        if count:
            await self.documents.put(id, partial(_with_more, count))
            if await self._find_link(id) is None:
                await self.documents.remove(id)

    async def reserve(self, id: str, visit: str, *, is_partial: bool) -> None:
        """Count a download against the limit, unless it continues the one with that `visit`.

        Raises ExhaustedError, and MirrorError at a site that cannot count.
        """
        must_be_source(self._client)
        now_ns = self._client.now_ns()

        def counted(old: Terms) -> Terms:
            if old.is_exhausted:
                raise ExhaustedError
            others = [one for one in old.resumable if one[1] > now_ns and one[0] != visit]
            resumable = (*others, (visit, now_ns + RESUME_NS))[-RESUMABLE_MAX:]
            return replace(old, downloads=old.downloads + 1, resumable=resumable)

        async with self._lock(id):
            await self._store_pending(id)
            ends_ns = dict((await self.of(id)).resumable).get(visit, 0)
            if is_partial and ends_ns > now_ns:
                return
            if await self.documents.change(id, counted) is None:  # the link is being removed
                raise ExhaustedError

    def _lock(self, id: str) -> trio.Lock:
        """Without it, a gateway's requests would make each other's changes fail."""
        return self._locks.setdefault(id, trio.Lock())


def _with_more(downloads: int, terms: Terms | None) -> Terms:
    terms = terms or Terms()
    return replace(terms, downloads=terms.downloads + downloads)
