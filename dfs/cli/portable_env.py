"""The few parts of an `Env` that the file commands use with a gateway. `RealEnv` needs Linux."""

import os
from collections.abc import Callable

import trio


class PortableEnv:
    """Worker threads, `clock.sleep` and `random.token`."""

    def __init__(self) -> None:
        self.clock = self.random = self

    async def run_blocking[T](self, work: Callable[[], T], lane: str = "") -> T:
        return await trio.to_thread.run_sync(work)

    async def sleep(self, seconds: float) -> None:
        await trio.sleep(seconds)

    def token(self, length_bytes: int) -> bytes:
        return os.urandom(length_bytes)
