"""The search process: a client of the cluster, an indexer, and a server for questions."""

import logging
import os
from dataclasses import dataclass, replace
from functools import partial

import trio

from dfs import config
from dfs.client import services
from dfs.client.masters.direct_queries import endpoint_of
from dfs.client.shards.router import open_router
from dfs.config.key_file import refuse_credential
from dfs.daemon.metrics.jobs import JobMetrics
from dfs.daemon.metrics.monitor import Monitor
from dfs.errors import Code, Failure
from dfs.gateway.search.engine import Engine
from dfs.gateway.search.exclusions import Exclusions
from dfs.gateway.search.service import Service
from dfs.net.rpc import serve
from dfs.runtime import Env

log = logging.getLogger(__name__)


@dataclass(frozen=True)
class Wanted:
    """The options of `dfs search run`. Others connect to `advertise`, or else to `listen`."""

    engine: Engine
    listen: str
    advertise: str = ""
    metrics_listen: str = ""
    shard: int | None = None  # None: that of the configuration


async def run(
    env: Env,
    settings: config.Client,
    wanted: Wanted,
    stop: trio.Event,
    *,
    task_status: trio.TaskStatus[str] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Run until `stop` is set. `task_status` gets the address. Raises Failure."""
    refuse_credential(settings.key_file, "the search process")
    description = f"search, pid {os.getpid()}"
    async with (
        # It reads each file once, which would only fill the disk cache.
        open_router(env, replace(settings, cache_dir=""), description, sync=False) as whole,
        trio.open_nursery() as nursery,
    ):
        client = await whole.client_in(whole.shard if wanted.shard is None else wanted.shard)
        exclusions = None if client is whole.first_client else Exclusions(whole, client.shard)
        service = Service(client, wanted.engine, exclusions)
        try:
            await service.indexer.open()
        except Failure as failure:
            if failure.code in (Code.CONFIG, Code.DISK):  # others may pass, and are reported
                raise
        jobs = service.indexer.job, service.job
        meters = service, JobMetrics(jobs)
        monitor = Monitor(env, wanted.metrics_listen, settings.metrics, meters, lambda: ())
        await nursery.start(monitor.run)
        try:
            listening = partial(
                serve,
                endpoint_of(env, services.own_config(client)),
                wanted.listen,
                service.handlers(),
            )
            address: str = await nursery.start(listening)
        except OSError as error:
            raise Failure(Code.CONFIG, f"{error.strerror}: give another --listen") from None
        service.address = wanted.advertise or address
        for job in jobs:
            nursery.start_soon(job.run)
        log.info("%s: serving on %s, with %s", env.name, address, wanted.engine.name)
        task_status.started(address)
        await stop.wait()
        nursery.cancel_scope.cancel()
