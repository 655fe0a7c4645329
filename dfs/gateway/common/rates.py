"""Rate limits in gateways: requests and bytes a second, for accounts, S3 keys and links.

Each gateway process counts by itself, with the token buckets of `dfs.net.rpc.throttle`. Transfers
are slowed down, and never broken off. A request waits for its turn, so a client that sends one
after another gets no errors. One that would wait too long is refused at once, and is not counted.

`rate-limits/UID` has the `Rates` of an account as JSON, and `rate-limits/UID-KEY` those of an S3
key. Only administrators write them. A link's rates are among its terms.
"""

import math
from collections.abc import Sequence
from typing import NamedTuple, Self

import msgspec

from dfs.caches.lru import LruCache
from dfs.client import Client
from dfs.errors import Code, Failure
from dfs.files.documents import Documents
from dfs.net.http.connection import PIECE_BYTES, Body, Pieces, Request, Response
from dfs.net.rpc.throttle import Throttle
from dfs.runtime import Buffer, Env
from dfs.runtime.clock import Clock

BURST_S = 1.0  # after a pause, the allowance of so much time may be used at once
REQUEST_WAIT_MAX_S = 2.0
TRANSFER_WAIT_MAX_S = 10.0  # between two slices, far below the timeouts of clients and proxies
SLICES_PER_S = 10
BYTES_PER_S_MIN = 10 << 10
LIMIT_MAX = 2**53  # JavaScript's numbers are exact up to here
STORED_MAX = 10_000  # each gateway keeps all limits of accounts and keys in memory
BUCKETS_MAX = 30_000


class Rates(msgspec.Struct, frozen=True, omit_defaults=True):
    """0 is no limit. Uploads and downloads share `bytes_per_s`."""

    requests_per_s: int = 0
    bytes_per_s: int = 0


UNLIMITED = Rates()


class Limit(NamedTuple):
    """Requests with the same `subject` and `id` share the rates. Errors name the subject."""

    subject: str
    id: str
    rates: Rates


class RateLimitError(Failure):
    """A request was refused before it had any effect."""

    def __init__(self, subject: str, rate: str, wait_s: float) -> None:
        super().__init__(Code.OVERLOADED, f"The rate limit of {subject} is {rate} a second")
        self.headers = {"Retry-After": str(math.ceil(wait_s))}


def name_of(uid: int, access_key: str = "") -> str:
    """Return the name of the document for an account, or for one of its keys."""
    return f"{uid}-{access_key}" if access_key else str(uid)


class RateLimiter:
    """The stored limits, and what has been used of them in this process."""

    def __init__(self, env: Env, client: Client) -> None:
        self._clock = env.clock
        self.documents = Documents(env, client, Rates, "rate-limits")
        self._buckets: LruCache[tuple[str, str, str], Throttle] = LruCache(most_entries=BUCKETS_MAX)

    async def limits_of(self, uid: int, access_key: str = "") -> list[Limit]:
        """Return the limits of an account, and of one of its keys."""
        stored = await self.documents.all()
        if not stored:
            return []
        subjects = {name_of(uid, access_key): "this key"} if access_key else {}
        subjects[name_of(uid)] = "this account"
        return [Limit(who, name, stored[name]) for name, who in subjects.items() if name in stored]

    async def admit(self, limits: Sequence[Limit], pace: Pace) -> None:
        """Wait for a request's turn, and set the pace of its bodies. Raises RateLimitError."""
        if not limits:
            return
        of_requests, of_bytes = list[Throttle](), list[Throttle]()
        for limit in limits:
            if rate := limit.rates.requests_per_s:
                of_requests.append(self._bucket(limit, rate, "requests", REQUEST_WAIT_MAX_S))
            if rate := limit.rates.bytes_per_s:
                of_bytes.append(self._bucket(limit, rate, "bytes", TRANSFER_WAIT_MAX_S))
        pace.follow(self._clock, of_bytes)
        await _take(self._clock, of_requests, 1)

    def _bucket(self, limit: Limit, rate: int, unit: str, wait_max_s: float) -> Throttle:
        """Raises RateLimitError if too many requests wait for the bucket already."""
        key = limit.subject, limit.id, unit
        bucket = self._buckets.get(key)
        if bucket is None or bucket.rate != rate:  # a lower rate must not inherit the debt
            bucket = Throttle(self._clock)
            bucket.rate = rate
            self._buckets.put(key, bucket)
        wait_s = bucket.owed_s() - BURST_S
        if wait_s > wait_max_s:
            raise RateLimitError(limit.subject, f"{rate} {unit}", wait_s)
        return bucket


async def _take(clock: Clock, buckets: Sequence[Throttle], cost: int) -> None:
    owed_s = max((bucket.charge(cost) for bucket in buckets), default=0.0)
    if owed_s > BURST_S:
        await clock.sleep(owed_s - BURST_S)


class Pace:
    """Slows down the bodies of one request and its answer, once it has buckets to follow."""

    def __init__(self) -> None:
        self._following: tuple[Clock, Sequence[Throttle]] | None = None
        self.slice_bytes = PIECE_BYTES

    def follow(self, clock: Clock, buckets: Sequence[Throttle]) -> None:
        if buckets:
            self._following = clock, buckets
            slowest = min(bucket.rate for bucket in buckets)
            self.slice_bytes = min(PIECE_BYTES, math.ceil(slowest / SLICES_PER_S))

    async def take(self, size_bytes: int) -> None:
        if self._following is not None and size_bytes:
            await _take(*self._following, size_bytes)

    def apply_to_request(self, request: Request) -> None:
        """May come before `follow`, since a form names its sender in its body."""
        if request.body.length_bytes != 0:
            request.body = _PacedBody(request.body, self)

    def apply_to_response(self, response: Response) -> Response:
        if self._following is None:
            return response
        if response.pieces is not None:
            response.pieces = _PacedPieces(b"", response.pieces, self)
        elif response.body:
            response.pieces = _PacedPieces(response.body, None, self)
            response.length_bytes = len(response.body)
            response.body = b""
        return response


class _PacedBody:
    def __init__(self, body: Body, pace: Pace) -> None:
        self._body, self._pace = body, pace
        self.length_bytes = body.length_bytes

    async def read(self, most_bytes: int = PIECE_BYTES) -> Buffer:
        piece = await self._body.read(min(most_bytes, self._pace.slice_bytes))
        await self._pace.take(len(piece))
        return piece


class _PacedPieces:
    """Yields `first`, and then the pieces, in slices."""

    def __init__(self, first: bytes, pieces: Pieces | None, pace: Pace) -> None:
        self._unsent = memoryview(first)
        self._pieces, self._pace = pieces, pace
        self._rest = None if pieces is None else aiter(pieces)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Buffer:
        if not self._unsent:
            if self._rest is None:
                raise StopAsyncIteration
            self._unsent = memoryview(await anext(self._rest))
        piece = self._unsent[: self._pace.slice_bytes]
        self._unsent = self._unsent[len(piece) :]
        await self._pace.take(len(piece))
        return piece

    async def aclose(self) -> None:
        if self._pieces is not None:
            await self._pieces.aclose()
