"""A mount in the test's own process, whose cluster stops answering on demand."""

import os
from collections.abc import Awaitable, Callable
from pathlib import Path

import trio
import trio.testing

from dfs.config import Mount
from dfs.messages.chunks import Clearing
from dfs.messages.common import Attributes, Credentials
from dfs.messages.locks import ENDLESS, LockKind
from dfs.runtime import Clock
from dfs.runtime.network import Buffer
from dfs.runtime.real import RealEnv
from fuse.lifecycle.mounting import Mounting, MountOptions
from tests.fuse.memory import MemoryClient, MemoryFile
from tests.fuse.memory_locks import MemoryLocking

PATIENCE_S = 60.0


class Silence:
    """Whoever asks the cluster for anything waits from when it has come until it is over."""

    def __init__(self) -> None:
        self.has_come = False
        self.over = trio.Event()
        self.waiting = 0

    async def wait(self) -> None:
        if self.has_come:
            self.waiting += 1
            await self.over.wait()


class SilentFile(MemoryFile):
    """Whose data is elsewhere."""

    silence: Silence

    async def read(self, offset: int, length_bytes: int) -> bytes | memoryview:
        await self.silence.wait()
        return await super().read(offset, length_bytes)

    async def write(self, offset: int, data: Buffer, caller: Credentials | None = None) -> None:
        await self.silence.wait()
        await super().write(offset, data, caller)

    async def clear(
        self,
        offset: int,
        length_bytes: int,
        clearing: Clearing,
        caller: Credentials | None = None,
        *,
        grows: bool = False,
    ) -> None:
        await self.silence.wait()

    async def sync(self, *, only_data: bool = False) -> None:
        await self.silence.wait()


class SilentLocking(MemoryLocking):
    """Others hear of an unlock when the cluster does."""

    def __init__(self, silence: Silence) -> None:
        super().__init__()
        self._silence = silence

    def drop(  # type: ignore[override]
        self, inode: int, kind: LockKind, owner: int, start: int = 0, end: int = ENDLESS
    ) -> Callable[[], Awaitable[None]]:
        return self._silence.wait


class Silent(MemoryClient):
    """A client whose cluster falls silent."""

    def __init__(self, clock: Clock) -> None:
        self.silence = Silence()
        super().__init__(clock)
        self.locking = SilentLocking(self.silence)

    async def _ask(self, what: str) -> None:
        await self.silence.wait()
        await super()._ask(what)

    async def sync_all(self) -> None:
        await self.silence.wait()

    def _open(self, attributes: Attributes, caller: Credentials) -> MemoryFile:
        file = super()._open(attributes, caller)
        file.__class__ = SilentFile
        assert isinstance(file, SilentFile)
        file.silence = self.silence
        return file


async def mounted(
    place: Path, body: Callable[[Silent], Awaitable[None]], *, allow_other: bool = False
) -> None:
    """Mount in this very process; `body` must look at the mount from threads only."""
    env = RealEnv("test")
    client = Silent(env.clock)
    os.mkdir(place)
    config = Mount(stop_timeout_s=0.2, sync_timeout_s=0.2)
    mounting = Mounting(env, client, config, MountOptions(str(place), "memory", allow_other))
    client.kernel_cache = mounting.kernel_cache
    ready, stop = trio.Event(), trio.Event()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(mounting.serve, stop, ready.set)
        await ready.wait()
        await trio.to_thread.run_sync((place / "f").write_bytes, b"12345")
        try:
            await body(client)
        finally:
            client.silence.over.set()
            stop.set()
