"""A seed always gives the same run, whatever ran before and whatever Python's hash seed is."""

import math
import os
import subprocess
import sys
from contextlib import nullcontext

import pytest
import trio

from tests.conftest import ExpectedLogs
from tests.simulation.profiles import PROFILES
from tests.simulation.runner import Job, run_here
from tests.simulation.world import World

SECONDS = 3.0
SEED = 1
EARLIER = Job("double-losses", SEED + 1, 2.0)


@pytest.fixture(scope="module")
def earlier_run():
    return run_here(EARLIER)


@pytest.mark.usefixtures("earlier_run")
@pytest.mark.seeds(SEED, weight=8)
def test_a_seed_is_replayed_exactly(seed: int, expected_logs: ExpectedLogs) -> None:
    """Here, where others ran before, and in a process of its own that hashes in its own way.

    Fresh seeds take the profiles in turn.
    """
    expected_logs("")
    profile = EARLIER.profile if seed == SEED else sorted(PROFILES)[seed % len(PROFILES)]
    here = run_here(Job(profile, seed, SECONDS))
    command = [sys.executable, "-m", "tests.simulation.simulate", "--seed", str(seed)]
    command += ["--profile", profile, "--seconds", str(SECONDS), "--no-shrink"]
    hashing = {**os.environ, "PYTHONHASHSEED": "1"}
    done = subprocess.run(command, env=hashing, capture_output=True, text=True, check=False)
    printed = done.stdout.splitlines()
    assert printed[0] == here.line
    reached = ", ".join(f"{name} {here.reach[name]}" for name in sorted(here.reach))
    assert f"reached: {reached}" in printed


def test_the_shortcuts_around_trio_change_no_run(earlier_run, monkeypatch, expected_logs) -> None:
    expected_logs("")
    monkeypatch.setattr("tests.simulation.world.world.shortcuts", nullcontext)
    assert run_here(EARLIER).trace_hash == earlier_run.trace_hash


@pytest.mark.parametrize("by", ["one scope", "nested scopes", "equal deadlines"])
def test_the_order_of_cancellations_does_not_depend_on_addresses(by: str) -> None:
    """A cancellation has effects before its task runs: a cancelled call tells its peer."""
    began: list[int] = []
    cancelled: list[int] = []

    async def wait(number: int) -> None:
        def abort(_: object) -> trio.lowlevel.Abort:
            cancelled.append(number)
            return trio.lowlevel.Abort.SUCCEEDED

        began.append(number)
        await trio.lowlevel.wait_task_rescheduled(abort)

    async def wait_in_scope(number: int) -> None:
        with trio.move_on_at(1.0 if by == "equal deadlines" else math.inf):
            await wait(number)

    async def main() -> None:
        with trio.move_on_at(2.0):
            async with trio.open_nursery() as nursery:
                for number in range(200):
                    nursery.start_soon(wait if by == "one scope" else wait_in_scope, number)

    World(SEED).run(main)
    expected = {"one scope": sorted(began), "nested scopes": began[::-1], "equal deadlines": began}
    assert cancelled == expected[by]
