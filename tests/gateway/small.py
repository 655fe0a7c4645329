"""Simulated clusters with few chunkservers."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from dfs.config import MasterLimits
from tests.simulation.cluster import Knobs
from tests.support.scenarios import Scenario, simulate
from tests.support.short_waits import with_defaults


def simulate_small(
    directory: Path,
    scenario: Scenario,
    seed: int = 1,
    knobs: Knobs | None = None,
    chunkservers: int = 1,
    masters: int | None = 1,
) -> None:
    """Like `simulate`, but chunks need no more replicas than there are servers."""
    knobs = knobs or Knobs()
    knobs = replace(knobs, chunk_replicas=min(knobs.chunk_replicas, chunkservers))
    with with_defaults(MasterLimits, min_replicas=min(MasterLimits().min_replicas, chunkservers)):
        simulate(directory, scenario, seed, knobs, chunkservers, masters)
