"""Two real mounts race, and nobody is told anything old or wrong; see `races`."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from tests.leases.mounts import races
from tests.leases.mounts.dealt import deal
from tests.leases.mounts.disturbance import disturbed
from tests.leases.mounts.pace import HANG_S, Pace
from tests.local.driver import Local

pytestmark = pytest.mark.mount

QUIET_S = 2.0  # for these rounds of a race, on a quiet machine
ROUNDS: dict[races.Race, int] = {
    races.write_then_read: 100,
    races.write_then_read_chunks: 60,
    races.append: 4000,
    races.create_exclusively: 60,
    races.create_or_open: 60,
    races.change_beside: 60,
    races.rename: 100,
    races.replace: 60,
    races.truncate: 100,
    races.absent_then_made: 100,
    races.attributes: 60,
    races.unlink_while_reading: 40,
    races.mapped_reader: 100,
    races.one_page: 60,
    races.list_in_a_storm: 80,
    races.git_in_turn: 6,
    deal: 500,
}
LONG_ROUNDS = {race: 60 * rounds for race, rounds in ROUNDS.items()} | {deal: 100_000}
RACES = [pytest.param(race, id=race.__name__) for race in ROUNDS]
DISTURBED_S = 30.0


@pytest.mark.long_except("attributes", "create_exclusively")
@pytest.mark.parametrize("race", RACES)
def test_race(sides: tuple[Path, Path], race: races.Race) -> None:
    race(*sides, Pace(ROUNDS[race], HANG_S))


def test_one_mount_alone_behaves_as_a_local_directory(sides: tuple[Path, Path]) -> None:
    deal(sides[0], sides[0], Pace(300, HANG_S))


@pytest.mark.long
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("race", RACES)
def test_long_race(sides: tuple[Path, Path], race: races.Race) -> None:
    """Each pass is twice as long as the last. A busy machine can take twenty times as long for a
    round, so the passes also end after about the time that a quiet machine needs for all."""
    rounds = ROUNDS[race]
    left = LONG_ROUNDS[race]
    last_start_s = time.monotonic() + QUIET_S * left / rounds / 2
    while left > 0 and time.monotonic() < last_start_s:
        a, b = (side / str(rounds) for side in sides)
        a.mkdir()
        race(a, b, Pace(rounds, HANG_S))
        left -= rounds
        rounds *= 2


@pytest.mark.long
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("race", RACES)
def test_race_while_servers_are_killed(
    cluster: Local, sides: tuple[Path, Path], race: races.Race
) -> None:
    with disturbed(cluster):
        race(*sides, Pace(ROUNDS[race] * 10, DISTURBED_S))
