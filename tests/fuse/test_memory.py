"""What a mount's process keeps of the memory that it needed."""

import ctypes
import os
from collections.abc import Callable
from pathlib import Path

import pytest
import trio

from tests.support.silent_mount import PATIENCE_S, Silent, mounted

pytestmark = pytest.mark.mount
WRITERS = 64
MIB = 1 << 20


def resident_mib() -> int:
    """Without what is free and only kept."""
    ctypes.CDLL(None).malloc_trim(0)
    return int(Path("/proc/self/statm").read_text().split()[1]) * 4096 // MIB


def test_many_large_writes_at_once_leave_nothing_behind(tmp_path: Path) -> None:
    """Each of them has a task of its own, and these stay for later requests."""

    async def body(client: Silent) -> None:
        place, many = tmp_path / "mounted", trio.CapacityLimiter(WRITERS)

        async def each(what: Callable[[int], object]) -> None:
            async with trio.open_nursery() as nursery:
                for number in range(WRITERS):
                    nursery.start_soon(
                        lambda n: trio.to_thread.run_sync(what, n, limiter=many), number
                    )

        await each(lambda number: (place / f"{number}").write_bytes(b"small"))
        before = resident_mib()
        client.silence.has_come = True
        data = bytes(MIB)

        def write(number: int) -> None:
            """In one request: past the kernel's cache."""
            file = os.open(place / f"{number}", os.O_WRONLY)
            os.write(file, data)
            os.close(file)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(each, write)
            try:
                with trio.fail_after(PATIENCE_S):
                    while client.silence.waiting < WRITERS:
                        await trio.lowlevel.checkpoint()
            finally:  # or these threads would never end
                client.silence.has_come = False
                client.silence.over.set()
        await each(lambda number: (place / f"{number}").unlink())
        assert resident_mib() - before < WRITERS // 4

    trio.run(mounted, tmp_path / "mounted", body)
