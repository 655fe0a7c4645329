"""A slow client holds up no other writer for long, and a dead one's file prevents no snapshot."""

from pathlib import Path

import pytest
import trio

from dfs.client import Client, OpenFile, snapshots
from dfs.messages.common import ROOT
from dfs.messages.snapshots import Snapshot
from master.history.snapshots.taking import AT_REST_S
from tests.client.scene import MIB, Scene, create, pattern, play
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import CHUNKS
from tests.support.deferred_sizes import FIRST, Log
from tests.support.sim_snapshots import SLOW


async def content(client: Client, snapshot: Snapshot, name: bytes) -> bytes:
    found = await client.lookup(snapshot.root, name)
    file = await client.open_file(found.inode, ROOT, write=False)
    data = bytes(await file.read(0, MIB))
    await file.close()
    return data


@pytest.mark.three_masters
@pytest.mark.parametrize("is_foreseen", [True, False], ids=["slow before", "slow in the pause"])
def test_a_slow_client_holds_up_others_for_under_a_second(
    tmp_path: Path, is_foreseen: bool
) -> None:
    block, steps_s = pattern(100_000), list[float]()

    async def write_often(s: Scene, file: OpenFile) -> None:
        while True:
            began = s.clock.monotonic()
            await file.write(0, b"x")
            steps_s.append(s.clock.monotonic() - began)
            await s.clock.sleep(0.1)

    async def fill_buffers(s: Scene, client: Client, file: OpenFile) -> None:
        """Write again after each hand-over. Writing that out takes over a second."""
        pause = client.shared.sessions.pause
        hand_over = pause._hand_over

        async def and_write_on() -> bool:
            is_clean = await hand_over()
            if not client.shared.leases.writes.are_held:
                await file.write(0, block)
            return is_clean

        pause._hand_over = and_write_on
        for server in s.servers:
            s.world.delay_link("slow", server, 1.2)
        if is_foreseen:
            await file.write(0, block)

    async def main(s: Scene) -> None:
        async with s.mount("slow") as slow, s.mount() as fast, s.command() as operator:
            files = await create(slow, b"slow"), await create(fast, b"fast")
            await files[0].write(0, pattern(len(block), 1))
            await files[0].sync()
            await fill_buffers(s, slow, files[0])
            async with trio.open_nursery() as nursery:
                nursery.start_soon(write_often, s, files[1])
                taken = (await snapshots.create(operator)).snapshot
                await s.clock.sleep(0.2)
                nursery.cancel_scope.cancel()
            assert sum(steps_s) < (0.2 if is_foreseen else 1.0)
            assert taken is not None
            assert await content(operator, taken, b"slow") == block

    play(tmp_path, main, knobs=CHUNKS)


def test_a_file_whose_end_nobody_knows_is_named_and_stays_as_committed(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("")

    async def main(s: Scene) -> None:
        log = Log(s.cluster, 20)
        await s.world.start("writer", log.write)
        s.kill(["writer", *s.servers])
        await s.clock.sleep(AT_REST_S + 10)
        async with s.command() as operator:
            made = await snapshots.create(operator)
            assert made.snapshot is not None
            size = (await operator.lookup(made.snapshot.root, b"log")).size_bytes
            assert FIRST <= size < log.synced
            s.restart(s.servers)
            while s.cluster.leadership().leases.size_recovery.count:
                await s.clock.sleep(0.5)
            await log.check(operator)
            assert made.unended == ((await operator.lookup(operator.root_inode, b"log")).inode,)
            assert await content(operator, made.snapshot, b"log") == log.written[:size]

    play(tmp_path, main, knobs=SLOW)
