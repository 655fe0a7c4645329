"""The clock, the threads and the connection of a real machine (`dfs.remote.drive.seams`)."""

import errno
import os
import time
from collections.abc import AsyncGenerator, Callable
from contextlib import AbstractContextManager, closing
from functools import partial
from threading import Lock
from unicodedata import normalize

import trio

from dfs.errors import Failure
from dfs.remote.drive.real import settings
from dfs.remote.rest import RestClient

RETRY_FOR_S = 10.0
BURST_S, WAIT_MAX_S = 0.25, 45.0  # a gateway ends a connection that is silent for much longer
STALE_S = 1.0


class RealEnv:
    """It is its own clock and source of random numbers."""

    def __init__(self) -> None:
        self.clock = self.random = self

    def monotonic(self) -> float:
        return time.monotonic()

    def wall_ns(self) -> int:
        return time.time_ns()

    async def sleep(self, seconds: float) -> None:
        await trio.sleep(seconds)

    def move_on_after(self, seconds: float) -> AbstractContextManager[trio.CancelScope]:
        return trio.move_on_after(seconds)

    def token(self, length_bytes: int) -> bytes:
        return os.urandom(length_bytes)

    async def run_blocking[T](self, work: Callable[[], T]) -> T:
        return await trio.to_thread.run_sync(work)


class Limit:
    """Slows down all threads that pass bytes in one direction. `bytes_per_s` 0: no limit."""

    def __init__(self) -> None:
        self.bytes_per_s = 0
        self._lock, self._free_s = Lock(), 0.0

    def __call__(self, length_bytes: int) -> None:
        if not (rate := self.bytes_per_s):
            return
        with self._lock:
            now = time.monotonic()
            self._free_s = max(self._free_s, now - BURST_S) + length_bytes / rate
            self._free_s = min(self._free_s, now + WAIT_MAX_S)
            wait_s = self._free_s - now
        time.sleep(max(0.0, wait_s))


class Connection:
    """The requests of one folder to its gateway. None leaves while `is_current` says no."""

    def __init__(self, url: str, token: str, up: Limit, down: Limit) -> None:
        self.rest, self._limits = RestClient(url, token, RETRY_FOR_S), (up, down)
        self.is_current: Callable[[], bool] = lambda: True
        self._in_flight: dict[object, list[int]] = {}  # for each request, the lengths of its blocks

    async def send(self, method: str, route: str, body: bytes) -> bytes:
        await self._until_current()
        blocks = self._in_flight[request := object()] = []

        def pace(limit: Limit, length_bytes: int) -> None:
            limit(length_bytes)
            blocks.append(length_bytes)

        try:
            paces = (partial(pace, limit) for limit in self._limits)
            return await self.rest.send(method, route, body, *paces)
        finally:
            del self._in_flight[request]

    async def lines(self, route: str, body: bytes) -> AsyncGenerator[bytes]:
        await self._until_current()
        with closing(await self.rest.stream(route, body)) as answer:
            while line := await answer.read_line():
                yield line

    async def _until_current(self) -> None:
        while not self.is_current():  # noqa: ASYNC110 -- a new rule may ignore what is to be sent
            await trio.sleep(STALE_S)

    def in_flight_bytes(self) -> int:
        return sum(map(sum, self._in_flight.values()))

    async def find(self, path: bytes) -> list[int]:
        """Return the id of the folder at a path, or those of the shares with that name."""
        if not path.startswith(b"/"):
            return list(await self.shared_folders(os.fsdecode(path)))
        try:
            file = await self.rest.call("GET", "/files", {"path": path})
        except Failure as failure:
            if failure.errno not in (errno.ENOENT, errno.ENOTDIR):
                raise
            return []
        return [int(file["file_id"])] if file["kind"] == "folder" else []

    async def shared_folders(self, name: str) -> dict[int, str]:
        """Return ids and names of the received shares with that name, `MAKER/NAME`, or share id."""
        found = {}
        for one in (await self.rest.call("GET", "/shares", {"received": "true"}))["received"]:
            own = one["file"]["file_name"]
            names = own, one["file"]["path"], f"{one['maker']}/{own}", one["share_id"]
            is_meant = normalize("NFC", name) in (normalize("NFC", other) for other in names)
            if is_meant and one["file"]["kind"] == "folder":
                found[int(one["file"]["file_id"])] = own
        return found


def logged_in(url: str) -> closing[RestClient]:
    """A context with a client that has this machine's login. Raises Failure CONFIG."""
    return closing(RestClient(url, settings.read_machine().token_for(url), RETRY_FOR_S))
