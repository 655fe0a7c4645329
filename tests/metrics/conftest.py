"""Fixtures: both worlds for a test, and what the processes of a cluster tell."""

from pathlib import Path

import pytest
from prometheus_client import generate_latest

from dfs.gateway.common.metrics import Meter
from dfs.gateway.s3.meter import GatewayMeter
from dfs.gateway.search.embedded import Embedded
from dfs.gateway.search.service import Service
from dfs.gateway.web.gateway import METRICS
from tests.metrics.cluster import WatchedCluster, watch
from tests.metrics.scraping import Scrape
from tests.rpc.stage import Stage, real_stage, simulated_stage


@pytest.fixture(params=["real", "simulated"])
def stage(request: pytest.FixtureRequest) -> Stage:
    return real_stage() if request.param == "real" else simulated_stage()


@pytest.fixture(scope="package")
def scrapes(tmp_path_factory: pytest.TempPathFactory) -> list[Scrape]:
    """What a leader, a chunkserver, a client and a search process tell."""
    made: list[Scrape] = []

    async def scenario(cluster: WatchedCluster) -> None:
        async with cluster.watched_client() as client:
            await cluster.until_registered(client, 3)
            for node in (cluster.leader(), "chunkserver-1", "client"):
                made.append(await cluster.scrape(node))
            made.append(Scrape(generate_latest(Service(client, Embedded("unopened"))).decode()))

    watch(Path(tmp_path_factory.mktemp("cluster")), scenario)
    return made


@pytest.fixture(scope="package")
def exposed(scrapes: list[Scrape]) -> list[str]:
    """The names that the processes of a cluster tell, and its gateways."""
    meters = GatewayMeter(), Meter(METRICS)
    told = [*scrapes, *(Scrape(generate_latest(meter).decode()) for meter in meters)]
    return sorted(dict.fromkeys(name for scrape in told for name in scrape.names()))
