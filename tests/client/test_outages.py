"""What was written waits for servers that are away, however long that takes (mounts).

`tests/leases/test_outages.py` has the outages in which chunkservers end.
"""

import errno
import logging
from collections.abc import Callable
from pathlib import Path

import pytest
import trio

from dfs.client import OpenFile
from dfs.config import ClientLimits, Rpc
from dfs.errors import Failure
from tests.client.scene import Scene, create, pattern, play
from tests.conftest import ExpectedLogs
from tests.support.short_waits import short_retries, with_defaults

OUTAGE_S = 30.0  # longer than any request waits
SYNCED = pattern(100_000)
WRITTEN = pattern(512 << 10, salt=5)


def masters_end(s: Scene) -> Callable[[], None]:
    s.kill(s.masters)
    return lambda: s.restart(s.masters)


def chunkservers_stop(s: Scene) -> Callable[[], None]:
    for server in s.servers:
        s.world.pause(server)

    def go_on() -> None:
        for server in s.servers:
            s.world.resume(server)

    return go_on


def no_master_knows_a_server(s: Scene) -> Callable[[], None]:
    for server in s.servers:
        for master in s.masters:
            s.world.partition(server, master)
    return s.world.heal


@short_retries
@pytest.mark.three_masters
@pytest.mark.long_except("masters_end")
@pytest.mark.parametrize("leave", [masters_end, chunkservers_stop, no_master_knows_a_server])
def test_nothing_is_lost_and_no_error_told_while_servers_are_away(
    tmp_path: Path, expected_logs: ExpectedLogs, leave: Callable[[Scene], Callable[[], None]]
) -> None:
    expected_logs("")

    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            old, new = await create(client, b"old"), await create(client, b"new")
            await old.write(0, SYNCED)
            await old.sync()
            come_back = leave(s)

            async def write(file: OpenFile, offset: int) -> None:
                await s.clock.sleep(10)
                await file.write(offset, WRITTEN)
                await file.sync()

            async with trio.open_nursery() as nursery:
                nursery.start_soon(write, old, len(SYNCED))
                nursery.start_soon(write, new, 0)
                await s.clock.sleep(OUTAGE_S)
                assert len(nursery.child_tasks) == 2
                came_at = s.clock.monotonic()
                come_back()
            assert s.clock.monotonic() - came_at < 5
            assert await s.content(old, "a") == SYNCED + WRITTEN
            assert await s.content(new, "b") == WRITTEN
            await old.close()
            await new.close()
            assert client.shared.dirty_budget.taken_bytes == 0
            assert client.shared.meter.write_errors == 0

    play(tmp_path, scene)


def test_the_log_tells_when_writing_stalls_and_when_it_goes_on(
    tmp_path: Path, expected_logs: ExpectedLogs, caplog: pytest.LogCaptureFixture
) -> None:
    expected_logs("")

    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            file = await create(client)
            await file.write(0, WRITTEN)
            await file.flush()
            s.kill(s.servers)
            await file.write(0, WRITTEN)
            await s.clock.sleep(50)
            s.restart(s.servers)
            await file.sync()
            await file.close()

    play(tmp_path, scene)
    told = [r.getMessage() for r in caplog.records if r.name == "dfs.client.chunks.stalls"]
    assert len(told) == 4  # after 10, 20 and 40 s, and at the end
    assert all("0.5 MiB written here cannot go out" in line for line in told[:3])
    assert "chunkserver-" in told[0]
    assert "goes out again" in told[3]


@with_defaults(Rpc, retry_first_s=0.5)  # the pause before a postponed operation is sent again
def test_the_log_tells_when_a_new_chunk_finds_too_few_servers(
    tmp_path: Path, expected_logs: ExpectedLogs, caplog: pytest.LogCaptureFixture
) -> None:
    expected_logs("")
    caplog.set_level(logging.INFO, "dfs.client")

    async def scene(s: Scene) -> None:
        impatient = ClientLimits(retry_for_s=15)
        async with s.mount() as client, s.command(limits=impatient) as command:
            s.kill(s.servers[1:])
            await s.clock.sleep(30)
            file = await create(client)
            await file.write(0, WRITTEN)
            await s.clock.sleep(20)
            [told] = [line for line in caplog.messages if "has postponed a request" in line]
            assert "(1 alive): start or add a chunkserver" in told

            with pytest.raises(Failure, match=r"^the leader postponed .* cannot write out"):
                await command.attributes(file.inode)
            await s.clock.sleep(40)
            assert 70 < client.shared.stalls.seconds < 80
            s.restart(s.servers[1:])
            await file.sync()
            assert await s.content(file, "a") == WRITTEN
            await file.close()

    play(tmp_path, scene)


def test_a_command_gives_up_in_time(tmp_path: Path, expected_logs: ExpectedLogs) -> None:
    expected_logs("chunk")

    async def scene(s: Scene) -> None:
        async with s.command(limits=ClientLimits(retry_for_s=5)) as client:
            file = await create(client)
            s.kill(s.servers)
            await file.write(0, WRITTEN)
            with pytest.raises(Failure) as caught:
                await file.sync()
            assert caught.value.errno == errno.EIO
            await file.close()

    play(tmp_path, scene)
