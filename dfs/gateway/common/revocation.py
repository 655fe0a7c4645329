"""Ends an upload or a download when the right ends by which it has begun.

A transfer can take hours. Its right is checked again between pieces, from cached documents.
"""

import errno
from collections.abc import Awaitable, Callable
from typing import Self

from dfs.errors import Failure, os_failure
from dfs.net.http.connection import PIECE_BYTES, Body, Pieces, Request, Response
from dfs.runtime import Buffer, Env

CHECK_EVERY_S = 0.05  # so most requests need no second check


class TransferGuard:
    """Guards the bodies of one request and its answer."""

    def __init__(self, env: Env, is_allowed: Callable[[], Awaitable[bool]]) -> None:
        self._clock = env.clock
        self._is_allowed = is_allowed
        self._checked_s = env.clock.monotonic()

    def guard_request(self, request: Request) -> None:
        if request.body.length_bytes != 0:
            request.body = _GuardedBody(request.body, self)

    def guard_response(self, response: Response) -> Response:
        if response.pieces is not None:
            response.pieces = _GuardedPieces(response.pieces, self)
        return response

    async def check(self) -> None:
        """Raise EACCES if the right has ended."""
        now_s = self._clock.monotonic()
        if now_s >= self._checked_s + CHECK_EVERY_S:
            if not await self._is_allowed():
                raise os_failure(errno.EACCES)
            self._checked_s = now_s


class _GuardedBody:
    def __init__(self, body: Body, guard: TransferGuard) -> None:
        self._body, self._guard = body, guard
        self.length_bytes = body.length_bytes

    async def read(self, most_bytes: int = PIECE_BYTES) -> Buffer:
        piece = await self._body.read(most_bytes)
        await self._guard.check()
        return piece


class _GuardedPieces:
    """The status is sent. Only a broken connection tells the client that bytes are missing."""

    def __init__(self, pieces: Pieces, guard: TransferGuard) -> None:
        self._pieces, self._guard = pieces, guard
        self._rest = aiter(pieces)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Buffer:
        piece = await anext(self._rest)
        try:
            await self._guard.check()
        except Failure as failure:
            raise ConnectionAbortedError(failure.message) from None
        return piece

    async def aclose(self) -> None:
        await self._pieces.aclose()
