"""Changes that the masters do not know yet go to them in few batches, or when somebody waits."""

import math
from collections.abc import Awaitable, Callable

import trio

from dfs.client.masters.commit_queue import CommitQueue, Loss
from dfs.config import ClientLimits
from dfs.messages.common import ROOT
from dfs.messages.metadata import Numbered
from dfs.messages.operations import Unlink
from dfs.runtime import Env
from tests.simulation.world import World

CHANGE = Numbered(0, Unlink(1, b"name", ROOT))
LIMITS = ClientLimits()


class Masters:
    """They take a while, and count."""

    patience_s = math.inf

    def __init__(self, env: Env) -> None:
        self._env = env
        self.batches: list[int] = []

    async def submit_done(self, operations: tuple[Numbered, ...]) -> None:
        self.batches.append(len(operations))
        await self._env.clock.sleep(0.01)


def play(scene: Callable[[Env, Masters, CommitQueue], Awaitable[None]]) -> None:
    world = World(1)

    async def main() -> None:
        env = world.env("client")
        masters = Masters(env)
        behind = CommitQueue(env, LIMITS, masters, lambda _: None, Loss())
        async with trio.open_nursery() as nursery:
            nursery.start_soon(behind.run)
            await scene(env, masters, behind)
            nursery.cancel_scope.cancel()

    world.run(main)


def test_a_steady_stream_of_changes_goes_out_in_few_batches() -> None:
    async def scene(env: Env, masters: Masters, behind: CommitQueue) -> None:
        for _ in range(600):
            behind.add(CHANGE, (1,))
            await env.clock.sleep(0.001)
        await behind.flush()
        assert sum(masters.batches) == 600
        assert len(masters.batches) <= 1 + 0.6 / LIMITS.gather_s

    play(scene)


def test_who_waits_for_changes_does_not_wait_for_more_of_them() -> None:
    async def scene(env: Env, masters: Masters, behind: CommitQueue) -> None:
        for _ in range(20):
            behind.add(CHANGE, (1,))
            began = env.clock.monotonic()
            await behind.flush()
            assert env.clock.monotonic() - began < 0.015

    play(scene)


def test_a_full_batch_waits_for_nothing() -> None:
    async def scene(env: Env, masters: Masters, behind: CommitQueue) -> None:
        for _ in range(LIMITS.behind_at_once):
            behind.add(CHANGE, (1,))
        await env.clock.sleep(0.001)
        assert masters.batches == [LIMITS.behind_at_once]

    play(scene)
