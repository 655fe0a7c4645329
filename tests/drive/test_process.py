"""The client's process: it reports a sync's end at once, follows limits, and returns its memory."""

from pathlib import Path
from types import SimpleNamespace

import pytest
import trio

from dfs.remote.drive.real import memory, process, settings
from dfs.remote.drive.real.machine import Limit
from dfs.remote.drive.status import Status
from tests.simulation.world import World


@pytest.mark.parametrize(
    ("phase", "is_shown"), [("syncing", False), ("synced", True), ("incomplete", True)]
)
def test_a_slow_status_delays_the_next_one_unless_the_sync_has_ended(tmp_path, phase, is_shown):
    world, engine, shown = World(0), SimpleNamespace(phase="syncing"), []

    def slow() -> Status:
        world.timeline.now_s += 2
        return Status("syncing")

    async def main():
        syncer = process.Syncer(str(tmp_path), (Limit(), Limit()), lambda _, s: shown.append(s))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(syncer._keep_publishing, engine)
            syncer._changed(slow)
            await world.clock.sleep(10)
            engine.phase = phase
            syncer._changed(lambda: Status(phase))
            await world.clock.sleep(1)
            assert len(shown) == 1 + is_shown
            await world.clock.sleep(100)
            assert [status.phase for status in shown] == ["syncing", phase]
            nursery.cancel_scope.cancel()

    world.run(main)


def test_a_new_limit_holds_for_the_very_next_request(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    syncer = process.Syncer(str(tmp_path), limits := (Limit(), Limit()), lambda *_: None)
    with settings.changing_machine():
        pass
    marks = syncer._marks()
    with settings.changing_machine() as machine:
        machine.up, machine.down = 10_000, 20_000
    assert syncer._marks() == marks  # what a connection asks before each request
    assert [limit.bytes_per_s for limit in limits] == [10_000, 20_000]


def test_memory_is_returned_once_the_work_is_over(monkeypatch):
    def resident_mib() -> int:
        return int(Path("/proc/self/statm").read_text().split()[1]) * 4096 >> 20

    async def main():
        async with trio.open_nursery() as nursery:
            cached = [b"x" * (20_000 + number) for number in range(3000)]
            kept = cached[99::100]  # so the free memory is not at the end of the heap
            nursery.start_soon(memory.trim_when_idle, cached.clear)
            before = resident_mib()
            await world.clock.sleep(busy_s)
            assert resident_mib() > before - 20
            await world.clock.sleep(3 * memory.LOOK_S)
            assert resident_mib() < before - 40
            kept.clear()
            nursery.cancel_scope.cancel()

    busy_s, world = 60, World(0)
    processor = SimpleNamespace(process_time=lambda: min(trio.current_time(), busy_s))
    monkeypatch.setattr(memory, "time", processor)
    world.run(main)
