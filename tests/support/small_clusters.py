"""Simulated clusters with a single chunkserver, which cost half as much as those with three."""

from dataclasses import replace
from functools import partial

from dfs.config import Master
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import simulate


class SmallCluster(SimCluster):
    """Like one of `dfs local`, it asks for no more replicas than it has chunkservers."""

    def _master_config(self, n: int) -> Master:
        config, servers = super()._master_config(n), len(self.chunkservers)
        limits = replace(
            config.limits,
            chunk_replicas=min(config.limits.chunk_replicas, servers),
            min_replicas=min(config.limits.min_replicas, servers),
        )
        return replace(config, limits=limits)


simulate_small = partial(simulate, chunkservers=1, masters=1, kind=SmallCluster)
