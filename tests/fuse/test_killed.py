"""Programs on a mount whose cluster does not answer: they can be killed, and hold nobody up."""

from __future__ import annotations

import errno
import os
import signal
import subprocess
import sys
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

import pyfuse3
import pytest
import trio
import trio.testing

from dfs.config import Mount
from dfs.messages.chunks import Clearing
from dfs.messages.common import Attributes, Credentials
from dfs.messages.locks import ENDLESS, LockKind
from dfs.runtime import Clock
from dfs.runtime.network import Buffer
from dfs.runtime.real import RealEnv
from fuse import mountpoints
from fuse.killed_callers import OF_PYFUSE3, Waiting, killable
from fuse.mounting import Mounting, MountOptions
from tests.fuse.memory import MemoryClient, MemoryFile
from tests.fuse.memory_locks import MemoryLocking

pytestmark = pytest.mark.mount
PATIENCE_S = 60.0

CALLS = {
    "stat": "os.stat('new')",
    "list": "os.listdir('.')",
    "make": "os.mkdir('new')",
    "remove": "os.unlink('f')",
    "read": "os.read(f, 9)",
    "write": "os.write(f, bytes(1 << 20))",
    "fsync": "os.fsync(f)",
    "allocate": "os.posix_fallocate(f, 0, 1)",
    "space": "os.statvfs('.')",
    "unlock": "fcntl.flock(f, fcntl.LOCK_UN)",
}
PROGRAM = """
import fcntl, os, sys
os.chdir(sys.argv[1])
f = os.open("f", os.O_RDWR)
print(flush=True)
sys.stdin.read(1)
exec(sys.argv[2])
"""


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


async def mounted(place: Path, body: Callable[[Silent], Awaitable[None]]) -> None:
    """Mount in this very process; `body` must look at the mount from threads only."""
    env = RealEnv("test")
    client = Silent(env.clock)
    os.mkdir(place)
    config = Mount(stop_timeout_s=0.2, sync_timeout_s=0.2)
    mounting = Mounting(env, client, config, MountOptions(str(place), "memory", False))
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


async def begun(place: Path, name: str, silence: Silence) -> subprocess.Popen[bytes]:
    """A program in the midst of that call."""

    def start() -> subprocess.Popen[bytes]:
        words = [sys.executable, "-c", PROGRAM, str(place), CALLS[name]]
        return subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE)

    program = await trio.to_thread.run_sync(start)
    assert program.stdin is not None
    assert program.stdout is not None
    await trio.to_thread.run_sync(program.stdout.readline)
    silence.has_come, before = True, silence.waiting
    program.stdin.write(b"!")
    program.stdin.flush()
    with trio.fail_after(PATIENCE_S):
        while silence.waiting == before:
            await trio.lowlevel.checkpoint()
    return program


@pytest.mark.parametrize("name", CALLS)
def test_who_waits_for_the_cluster_can_be_killed(tmp_path: Path, name: str) -> None:
    async def body(client: Silent) -> None:
        program = await begun(tmp_path / "mounted", name, client.silence)
        program.kill()
        ended = await trio.to_thread.run_sync(partial(program.wait, timeout=PATIENCE_S))
        assert ended == -signal.SIGKILL

    trio.run(mounted, tmp_path / "mounted", body)


def test_many_who_wait_for_the_cluster_hold_nobody_up(tmp_path: Path) -> None:
    async def body(client: Silent) -> None:
        place, many = tmp_path / "mounted", trio.CapacityLimiter(64)
        client.silence.has_come = True
        async with trio.open_nursery() as nursery:
            for number in range(64):
                look = partial(trio.to_thread.run_sync, (place / f"{number}").exists, limiter=many)
                nursery.start_soon(look)
            try:
                with trio.fail_after(PATIENCE_S):
                    while client.silence.waiting < 64:
                        await trio.lowlevel.checkpoint()
                about = await trio.to_thread.run_sync(mountpoints.describe, str(place))
                assert about is not None
            finally:  # or these threads would never end
                client.silence.over.set()

    trio.run(mounted, tmp_path / "mounted", body)


def test_who_syncs_a_mount_is_told_what_he_waits_for_and_may_give_up(tmp_path: Path) -> None:
    async def body(client: Silent) -> None:
        place = str(tmp_path / "mounted")
        client.silence.has_come = True

        def sync() -> tuple[str, int]:
            words = [sys.executable, "-c", "from fuse.command import sync; sync()", place]
            with subprocess.Popen(words, stderr=subprocess.PIPE, text=True) as program:
                assert program.stderr is not None
                told = program.stderr.readline()
                program.send_signal(signal.SIGINT)
                return told, program.wait(timeout=PATIENCE_S)

        told, code = await trio.to_thread.run_sync(sync)
        assert "waiting for the cluster to take what was written" in told
        assert code == -signal.SIGINT

    trio.run(mounted, tmp_path / "mounted", body)


def test_a_request_that_is_answered_just_as_its_program_dies_harms_no_other() -> None:
    class Mount:
        def __init__(self) -> None:
            self.waiting = Waiting()

        @killable
        async def ask(self, *, late: bool) -> None:
            if late:  # the answer is there already
                request = self.waiting.scope_of(trio.lowlevel.current_task())
                assert request is not None
                self.waiting.give_up(request)
            else:
                await trio.lowlevel.checkpoint()

    async def requests(mount: Mount) -> None:
        for late in (False, True, False, True, False):
            await mount.ask(late=late)
            await trio.lowlevel.checkpoint()

    async def main() -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(requests, Mount(), name=f"{OF_PYFUSE3}01")

    trio.run(main)


def test_a_request_that_waits_in_several_tasks_is_given_up_whole() -> None:
    class Mount:
        def __init__(self) -> None:
            self.waiting = Waiting()

        @killable
        async def ask(self) -> None:
            async with trio.open_nursery() as nursery:
                for _ in range(2):
                    nursery.start_soon(trio.sleep_forever)

    async def requests(mount: Mount, told: list[int]) -> None:
        for _ in range(2):
            with pytest.raises(pyfuse3.FUSEError) as refused:
                await mount.ask()
            told.append(refused.value.errno)

    async def main() -> None:
        mount, told = Mount(), list[int]()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(requests, mount, told, name=f"{OF_PYFUSE3}01")
            for _ in range(2):
                await trio.testing.wait_all_tasks_blocked()
                for request in list(mount.waiting._asking):
                    request.cancel()
        assert told == [errno.EINTR] * 2

    trio.run(main)
