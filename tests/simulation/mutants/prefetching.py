"""Broken read-ahead across files: bytes that are used although their file has changed."""

from dfs.client.prefetch.prefetcher import Prefetcher
from tests.simulation.mutants.kinds import mutant
from tests.simulation.taps import Taps


@mutant("folders", "files hold", seeds=4)
def keep_prefetched_after_recall(taps: Taps) -> None:
    """Prefetched bytes stay valid when another client changes their file."""
    taps.replace(Prefetcher, "_is_valid", lambda prefetcher, file: True)
