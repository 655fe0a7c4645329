"""Real masters on slow and hung disks, behind bad links, and under overload."""

import pytest

from tests.hardware.links import JUMBO_MTU
from tests.hardware.programs import Programs, write_synced
from tests.waiting import until

pytestmark = [
    pytest.mark.long(covered_by="simulation/test_sick_masters.py"),
    pytest.mark.mount,
    pytest.mark.alone,
    pytest.mark.timeout(600),
]

PATIENCE_S = 120.0
MASTERS = ("m1", "m2", "m3")
# The MTU that each fault needs, and how it strikes a host.
FAULTS = {
    "slow-disk": (0, lambda cluster, host: cluster.disks[host][0].spin(100)),
    "hung-disk": (0, lambda cluster, host: cluster.disks[host][0].hang()),
    "lossy-link": (1500, lambda cluster, host: cluster.links.lose(host, 5)),
    "small-frames": (JUMBO_MTU, lambda cluster, host: cluster.links.drop_jumbo_frames(host)),
}


def writer(cluster, size: int):
    return lambda number: write_synced(cluster.mount / str(number), size)


@pytest.mark.parametrize("fault", FAULTS)
def test_a_sick_leader_is_replaced_named_and_taken_back(start_cluster, fault: str) -> None:
    mtu, strike = FAULTS[fault]
    cluster = start_cluster(masters=3, modelled=("m",) if "disk" in fault else (), mtu=mtu)
    sick = cluster.leader()
    if "disk" in fault:
        cluster.disks[sick][0].spin(5)  # so that it is flushed in a thread
    with Programs(writer(cluster, 4000), writer(cluster, 100_000), pause_s=0.1) as programs:
        programs.advance(10)
        strike(cluster, sick)
        until(lambda: cluster.leader() not in (None, sick), PATIENCE_S)
        programs.advance(10)
        until(lambda: cluster.endpoint(sick) in str(cluster.findings()), PATIENCE_S)
        assert "SERVER_DEAD" not in dict(cluster.findings())
        cluster.heal()
        until(cluster.is_safe, PATIENCE_S)


def test_overloaded_spinning_disks_start_no_election(start_cluster) -> None:
    """The small files fill the masters' write-ahead logs several times."""
    cluster = start_cluster(masters=3, modelled=("m",))
    for host in MASTERS:
        cluster.disks[host][0].spin(8)
    term = cluster.status()["leader"]["term"]
    with Programs(*[writer(cluster, 12_000)] * 16) as programs:
        programs.advance(150, patience_s=400.0)
    assert cluster.status()["leader"]["term"] == term
    assert not [host for host in MASTERS if "is suspect" in cluster.log(host)]
