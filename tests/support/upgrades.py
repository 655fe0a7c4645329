"""The earlier releases that tests upgrade from, and the conditions of a finished upgrade."""

from __future__ import annotations

from dfs.upgrade.levels import AT_REST, HIGHEST
from tests.whole.earlier import Cluster

EARLIER, ITS_VERSION = "a64cc6b", "0.1"
LATER = "3aaf5fb"  # 0.2.0, the first release that knows levels


def has_risen(cluster: Cluster) -> bool:
    return bool(cluster.overview()["leader"]["level"] == HIGHEST)


def awaits_only_clients(cluster: Cluster) -> bool:
    """Whether the level is as high as it gets while an older client has a session."""
    told = cluster.overview()
    notes = [note for note in told["notes"] if note["code"] == "UPGRADE"]
    return told["leader"]["level"] == AT_REST - 1 and "waits for clients" in str(notes)


def masters_agree(cluster: Cluster) -> bool:
    """Whether all have applied the same; then their states must be equal, whatever they run."""
    told = [master["status"] for master in cluster.overview("--digest")["masters"]]
    if None in told or len({status["applied_index"] for status in told}) > 1:
        return False
    assert len({status["state_digest"] for status in told}) == 1
    return True
