"""Two real mounts race, and nobody is told anything old or wrong; see `races`.

`DFS_RACE_FACTOR=60` multiplies the rounds, to hunt a rare race. Add `--timeout 0` then.
"""

import os
from itertools import count
from pathlib import Path

import pytest

from tests.leases.mounts import races
from tests.leases.mounts.dealt import deal
from tests.leases.mounts.disturbance import disturbed
from tests.leases.mounts.pace import HANG_S, Pace
from tests.local.driver import Local

pytestmark = pytest.mark.mount

FACTOR = int(os.environ.get("DFS_RACE_FACTOR", "1"))
ROUNDS: dict[races.Race, int] = {
    races.write_then_read: 100,
    races.write_then_read_chunks: 60,
    races.append: 1000,
    races.create_exclusively: 60,
    races.claim_by_rename: 60,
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
RACES = [pytest.param(race, id=race.__name__) for race in ROUNDS]
DISTURBED_S = 30.0


@pytest.mark.parametrize(
    "race", [races.attributes, races.create_exclusively, races.claim_by_rename]
)
def test_race(sides: tuple[Path, Path], race: races.Race) -> None:
    race(*sides, Pace(ROUNDS[race] * FACTOR, HANG_S))


def test_one_mount_alone_behaves_as_a_local_directory(sides: tuple[Path, Path]) -> None:
    deal(sides[0], sides[0], Pace(300, HANG_S))


@pytest.mark.long(covered_by="test_race")
@pytest.mark.timeout(900)
@pytest.mark.parametrize("race", RACES)
def test_race_while_servers_are_killed(
    cluster: Local, sides: tuple[Path, Path], race: races.Race
) -> None:
    """The race is repeated until a server has died and come back."""
    with disturbed(cluster) as is_back:
        for number in count():
            a, b = (side / str(number) for side in sides)
            a.mkdir()
            race(a, b, Pace(ROUNDS[race] * FACTOR, DISTURBED_S))
            if is_back.is_set():
                break
