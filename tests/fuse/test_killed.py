"""Programs on a mount whose cluster does not answer: they can be killed, and hold nobody up."""

import errno
import signal
import subprocess
import sys
from functools import partial
from pathlib import Path

import pyfuse3
import pytest
import trio
import trio.testing

from dfs.config import Mount
from fuse.callers.killed_callers import OF_PYFUSE3, Waiting, killable
from fuse.lifecycle import mountpoints
from tests.support.silent_mount import (
    PATIENCE_S,
    Silence,
    Silent,
    mounted,
)

pytestmark = pytest.mark.mount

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


@pytest.mark.long_except("remove")
@pytest.mark.parametrize("name", CALLS)
def test_who_waits_for_the_cluster_can_be_killed(tmp_path: Path, name: str, expected_logs) -> None:
    expected_logs("is in use")  # the kernel may release the dead program's files a moment later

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
            words = [sys.executable, "-c", "from fuse.unmounting import sync; sync()", place]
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
