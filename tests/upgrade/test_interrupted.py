"""Conversions that end at any step, by a signal or by a power loss: each goes on, or goes back."""

from collections.abc import Iterator

import pytest

from dfs.migrate import directories
from dfs.runtime import Env
from tests.simulation.world import World
from tests.simulation.world.env import NodeEnded
from tests.upgrade.worlds import SERVERS, Files, Work, convert, files, world_with


def undo(env: Env) -> None:
    found = directories.claimed(env, SERVERS)
    assert not directories.check_can_undo(found)
    directories.undo(found, lambda _: None)


def ended_at_each_step(begin: Files, work: Work, *, power_loss: bool) -> Iterator[World]:
    """A world for each operation on the disk before which `work` was ended."""
    for nth in range(1, 1000):
        world = world_with(begin)
        world.disk("node").crash_at_operation(nth, power_loss=power_loss)
        try:
            work(world.env("node"))
        except NodeEnded:
            world.disk("node").crash_at_operation(0)
            yield world
        else:
            assert nth > 50
            return


@pytest.mark.long_except("then convert-undo-without power")
@pytest.mark.parametrize("power_loss", [False, True], ids=["killed", "without power"])
@pytest.mark.parametrize("first", [convert, undo], ids=["convert", "undo"])
@pytest.mark.parametrize("then", [convert, undo], ids=["then convert", "then undo"])
def test_what_was_interrupted_goes_on_or_back(
    old: Files, first: Work, then: Work, power_loss: bool
) -> None:
    world = world_with(old)
    convert(world.env("node"))
    new = files(world)
    begin, end = (old if first is convert else new), (new if then is convert else old)
    for world in ended_at_each_step(begin, first, power_loss=power_loss):
        then(world.env("node"))
        assert files(world) == end
