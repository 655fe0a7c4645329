"""Broken read-ahead across files: bytes that are used although their file has changed."""

from __future__ import annotations

from dfs.client.prefetch import whole_chunks
from dfs.client.prefetch.prefetcher import Prefetcher
from tests.simulation.mutants.kinds import mutant
from tests.simulation.taps import Taps


@mutant("folders", "files hold", seeds=4)
def keep_prefetched_after_recall(taps: Taps) -> None:
    """Prefetched bytes stay valid when another client changes their file."""
    taps.replace(Prefetcher, "_is_valid", lambda prefetcher, file: True)


@mutant("folders", "files hold", seeds=8)
def prefetch_overlays_as_plain(taps: Taps) -> None:
    """A prefetch ignores the bases of an overlay, and pending truncations."""
    taps.replace(whole_chunks, "is_plain", lambda location, size_bytes: True)
