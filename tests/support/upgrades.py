"""Upgrading a cluster after a stop, and the conditions of a finished upgrade."""

from dfs.rules.levels import HIGHEST
from tests.whole.earlier import Cluster


def stop_and_upgrade(cluster: Cluster) -> None:
    """Stop all processes, start them with this release, and wait for its level."""
    cluster.ok("down")
    cluster.source = None
    cluster.ok("up")
    cluster.until(lambda: has_risen(cluster))


def has_risen(cluster: Cluster) -> bool:
    return bool(cluster.overview()["leader"]["level"] == HIGHEST)


def masters_agree(cluster: Cluster) -> bool:
    """Whether all have applied the same; then their states must be equal, whatever they run."""
    told = [master["status"] for master in cluster.overview("--digest")["masters"]]
    if None in told or len({status["applied_index"] for status in told}) > 1:
        return False
    assert len({status["state_digest"] for status in told}) == 1
    return True
