"""Which reference cycles a process with short pauses frees, and when."""

import gc
import sys
import weakref

import trio

from dfs.daemon import garbage
from tests.simulation.world import World


class Cycle:
    def __init__(self) -> None:
        self.itself = self


def test_young_cycles_go_at_once_and_old_ones_when_the_process_has_grown(monkeypatch):
    async def main(_stop: trio.Event) -> None:
        kept = Cycle()
        young, old = weakref.ref(Cycle()), weakref.ref(kept)
        await clock.sleep(1.5 * garbage.YOUNG_S)
        assert young() is None
        del kept
        await clock.sleep(look_s)
        assert old() is not None
        monkeypatch.setattr(garbage, "GROWTH", 1 + 50_000 / sys.getallocatedblocks())
        ballast = [object() for _ in range(100_000)]
        await clock.sleep(look_s)
        assert (old(), len(ballast)) == (None, 100_000)

    look_s, thresholds = garbage.STEPS * garbage.YOUNG_S, gc.get_threshold()
    world = World(1)
    clock = world.clock
    try:
        world.run(lambda: garbage.in_short_pauses(clock, main, trio.Event()))
    finally:
        gc.set_threshold(*thresholds)
