"""Calls on an open file that wait for the masters while its session is lost."""

import errno
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
import trio

from dfs.client import OpenFile
from dfs.errors import Failure
from dfs.messages.chunks import Clearing
from dfs.messages.common import ROOT
from dfs.messages.metadata import Answer
from dfs.messages.operations import Operation, SetAttributes
from tests.client.scene import Scene, create, pattern, play
from tests.conftest import ExpectedLogs
from tests.support.sim_leases import let_leader_decide

SIZE = 200_000


async def write(file: OpenFile) -> None:
    await file.write(2 * SIZE, b"behind a gap")


async def clear(file: OpenFile) -> None:
    await file.clear(0, 3 * SIZE, Clearing.ROOM, grows=True)


@pytest.mark.parametrize("change", [write, clear])
def test_a_lost_handle_changes_nothing_in_the_next_session(
    tmp_path: Path, expected_logs: ExpectedLogs, change: Callable[[OpenFile], Awaitable[None]]
) -> None:
    """The program is told, and the file does not count as open any more."""
    expected_logs("session|lost|silent|leader")

    async def scene(s: Scene) -> None:
        async with s.mount() as mount:
            file = await create(mount)
            await file.write(0, pattern(SIZE))
            await file.sync()
            for master in s.masters:
                s.world.partition("mount", master)
            await s.clock.sleep(20)
            failures: list[int | None] = []

            async def run() -> None:
                with pytest.raises(Failure) as failed:
                    await change(file)
                failures.append(failed.value.errno)

            async with trio.open_nursery() as nursery:
                nursery.start_soon(run)
                await s.clock.sleep(5)
                s.world.heal()
            assert failures == [errno.ESTALE]
            await file.close()
            assert file.inode not in mount.shared.sessions.current.opens
            assert await s.content(file) == pattern(SIZE)

    play(tmp_path, scene, masters=1)


def test_a_file_gets_no_zeros_for_what_a_lost_session_would_have_written(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """The session is lost while the leader is asked to make the file longer for a write."""
    expected_logs("session|lost|expired")

    async def scene(s: Scene) -> None:
        async with s.mount("one") as one, s.mount("two") as two:
            file = await create(one)
            await file.write(0, pattern(SIZE))
            await file.sync()
            await file.close()
            again, sessions = await two.open_file(file.inode, ROOT, write=True), two.shared.sessions
            let_leader_decide(two)
            original = sessions.perform

            async def perform(operation: Operation, **options: Any) -> Answer:
                if isinstance(operation, SetAttributes):
                    sessions.lose(sessions.current)
                return await original(operation, **options)

            sessions.perform = perform  # type: ignore[method-assign]
            with pytest.raises(Failure):
                await again.write(2 * SIZE, b"behind a gap")
            sessions.perform = original  # type: ignore[method-assign]
            with suppress(Failure):
                await again.close()
            assert await s.content(file) == pattern(SIZE)

    play(tmp_path, scene)
