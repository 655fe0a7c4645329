"""A short run of `scripts/crash`, and that each planted fault makes it fail."""

import re
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.crash import faults, power
from tests.crash.cluster import Cluster, Unmet
from tests.crash.rounds import Rounds

pytestmark = [pytest.mark.mount, pytest.mark.timeout(600)]

ROUNDS_TO_NOTICE = 12
Make = Callable[[Cluster], Cluster]
needs_disks = pytest.mark.skipif(not power.available(), reason="needs root and loop devices")


@pytest.fixture
def made() -> Iterator[Make]:
    """Bring a cluster up that is taken down at the end of the test."""
    clusters: list[Cluster] = []

    def make(cluster: Cluster) -> Cluster:
        clusters.append(cluster)
        cluster.up()
        return cluster

    yield make
    for cluster in clusters:
        cluster.end()


@pytest.mark.parametrize(
    ("targets", "seeds"),
    [
        pytest.param(["client", "chunkserver", "leader"], (1, 2), marks=pytest.mark.long),
        pytest.param(["masters", "chunkservers"], (11, 12), marks=pytest.mark.long),
        pytest.param(["everything"], (21,), id="everything-once"),
    ],
    ids=lambda value: "-".join(value) if isinstance(value, list) else "",
)
def test_what_was_acknowledged_survives_kills_and_stops(
    made: Make, tmp_path: Path, targets: list[str], seeds: tuple[int, ...]
) -> None:
    rounds = Rounds(made(Cluster(tmp_path)), targets)
    for seed in seeds:
        outcome = rounds.run(seed)
        assert not outcome.facts, str(outcome)
        assert outcome.operations, "the writers did nothing"


@needs_disks
@pytest.mark.parametrize("count", [1, pytest.param(2, marks=pytest.mark.long)])
def test_what_was_synced_survives_power_loss(made: Make, tmp_path: Path, count: int) -> None:
    rounds = Rounds(made(Cluster(tmp_path, disks=True)), ["power"])
    for number in range(count):
        outcome = rounds.run(31 + number)
        assert not outcome.facts, str(outcome)


REFUSED = re.compile(
    "would delete|is truncated|differs from the one applied|have no valid header"
    "|has lost its replica"
)


def noticed(made: Make, base: Path, fault: str) -> bool:
    """Whether rounds on a cluster with that fault report a loss before long."""
    rounds = Rounds(made(faults.faulty_cluster(base, fault)), faults.ALL[fault], replicas=False)
    outcomes = (rounds.run(seed) for seed in range(ROUNDS_TO_NOTICE))
    try:
        return any(outcome.has_loss for outcome in outcomes)
    except Unmet:  # servers that notice the loss themselves stay down, or keep writers waiting
        return any(REFUSED.search(log.read_text()) for log in base.glob("root/logs/*.log"))


@pytest.mark.long(covered_by="test_what_was_acknowledged_survives_kills_and_stops")
@pytest.mark.parametrize("fault", faults.SHOWN_BY_KILLS)
def test_broken_durability_is_noticed(made: Make, tmp_path: Path, fault: str) -> None:
    assert noticed(made, tmp_path, fault)


@needs_disks
@pytest.mark.long(covered_by="test_what_was_synced_survives_power_loss")
@pytest.mark.parametrize("fault", faults.SHOWN_BY_POWER_CUTS)
def test_a_missing_fsync_is_noticed_when_power_is_lost(
    made: Make, tmp_path: Path, fault: str
) -> None:
    assert noticed(made, tmp_path, fault)
