"""The process of a gateway of either kind: a client of the cluster, a server, and its metrics."""

import logging
import os
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field

import trio

from dfs import config
from dfs.client import Client, services
from dfs.client.shards.router import open_router
from dfs.config.key_file import refuse_credential
from dfs.daemon.metrics.families import Collector
from dfs.daemon.metrics.jobs import JobMetrics
from dfs.daemon.metrics.monitor import Monitor
from dfs.gateway.common.metrics import Meter
from dfs.gateway.common.mirror import unless_mirror
from dfs.net.http.proxies import Proxies
from dfs.net.http.server import Server
from dfs.net.http.tls import Certificate
from dfs.runtime import Env
from dfs.tasks.periodic import Periodic

log = logging.getLogger(__name__)

# A cached document is current while its decoded row is kept. Each waiting device needs about three.
DECODED_ROWS = 65_536


@dataclass(frozen=True)
class Listening:
    """Where and how a gateway listens. `certificate` has the paths of the chain and of the key."""

    listen: str
    certificate: tuple[str, str] | None = None
    metrics_listen: str = ""
    proxies: Proxies = field(default_factory=Proxies)


@dataclass(frozen=True)
class Service:
    """What a kind of gateway runs. `jobs` and other `chores` run beside it, except at a mirror.

    `reading_jobs` also run there. `collectors` have further metrics.
    """

    server: Server
    meter: Meter
    chores: Sequence[Callable[[], Awaitable[object]]] = ()
    jobs: Sequence[Periodic] = ()
    reading_jobs: Sequence[Periodic] = ()
    collectors: Sequence[Collector] = ()


async def serve(
    env: Env,
    settings: config.Client,
    kind: str,
    listening: Listening,
    make: Callable[[Client, Certificate | None], Service],
    stop: trio.Event,
    task_status: trio.TaskStatus[str],
) -> None:
    """Serve until `stop` is set. `task_status` gets the address. Raises Failure."""
    certificate = Certificate(*listening.certificate) if listening.certificate else None
    description = f"{kind} gateway, pid {os.getpid()}, {listening.listen}"
    refuse_credential(settings.key_file, "a gateway")
    async with open_router(env, settings, description, sync=False, orders_removals=False) as client:
        service = make(client, certificate)
        service.server.budget.limit_bytes = settings.gateway.memory_bytes
        services.limit_row_cache(
            client, size_bytes=settings.gateway.names_bytes, decoded_rows=DECODED_ROWS
        )
        job_metrics = JobMetrics((*service.jobs, *service.reading_jobs))
        meters: list[Collector] = [service.meter, job_metrics, *service.collectors]
        chores = [*service.chores, *(job.run for job in service.jobs)]
        monitor = Monitor(env, listening.metrics_listen, settings.metrics, meters, lambda: ())
        async with trio.open_nursery() as nursery:
            await nursery.start(monitor.run)  # first: whoever can connect finds it, too
            nursery.start_soon(unless_mirror, client, chores)
            for job in service.reading_jobs:
                nursery.start_soon(job.run)
            address = await nursery.start(service.server.run, listening.listen)
            log.info("%s: serving %s://%s", env.name, "https" if certificate else "http", address)
            task_status.started(address)
            await stop.wait()
            nursery.cancel_scope.cancel()
