"""The process of a gateway: a client of the cluster, a server, and its metrics."""

from __future__ import annotations

import logging
import os
from dataclasses import dataclass, field

import trio

from dfs import config
from dfs.client import open_client
from dfs.http.proxies import Proxies
from dfs.http.tls import Certificate
from dfs.metrics.monitor import Monitor
from dfs.runtime import Env
from dfs.s3.documents import Documents
from dfs.s3.expiry import DAY_S, Expiry
from dfs.s3.gateway import Gateway
from dfs.s3.notices import Delivery
from dfs.s3.server import Server
from dfs.s3.turns import Holder

log = logging.getLogger(__name__)


@dataclass(frozen=True)
class Wanted:
    """The settings from the command line.

    `certificate` has the paths of the chain and of the key.
    """

    listen: str
    domains: tuple[str, ...] = ()
    certificate: tuple[str, str] | None = None
    metrics_listen: str = ""
    day_s: float = DAY_S  # length of a day in lifecycle rules
    proxies: Proxies = field(default_factory=Proxies)


async def run(
    env: Env,
    settings: config.Client,
    wanted: Wanted,
    stop: trio.Event,
    *,
    task_status: trio.TaskStatus[str] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Serve until `stop` is set. Raises Failure."""
    certificate = Certificate(*wanted.certificate) if wanted.certificate else None
    description = f"S3 gateway, pid {os.getpid()}, {wanted.listen}"
    async with open_client(env, settings, description, sync=False) as client:
        gateway = Gateway(env, client, wanted.domains)
        monitor = Monitor(
            env, wanted.metrics_listen, settings.metrics, (gateway.meter,), lambda: ()
        )
        async with trio.open_nursery() as nursery:
            nursery.start_soon(gateway.parts.buckets.keep_closed)
            server = Server(env, gateway, certificate, proxies=wanted.proxies)
            address = await nursery.start(server.run, wanted.listen)
            nursery.start_soon(monitor.run)
            holders = Documents(env, client, Holder, "state")
            nursery.start_soon(Expiry(gateway.parts, holders, wanted.day_s).run)
            nursery.start_soon(Delivery(env, gateway.parts.notices, holders).run)
            scheme = "https" if certificate else "http"
            log.info("%s: serving %s://%s", env.name, scheme, address)
            task_status.started(address)
            await stop.wait()
            nursery.cancel_scope.cancel()
