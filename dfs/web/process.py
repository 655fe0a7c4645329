"""The process of a web gateway: a client of the cluster, and a server."""

from __future__ import annotations

import logging
import os
from dataclasses import dataclass, field

import trio

from dfs import config
from dfs.client import open_client
from dfs.http.proxies import Proxies
from dfs.http.tls import Certificate
from dfs.people.machine import Machine
from dfs.runtime import Env
from dfs.web.gateway import Gateway, Server

log = logging.getLogger(__name__)


@dataclass(frozen=True)
class Wanted:
    """The settings from the command line. `certificate` has the paths of chain and key."""

    listen: str
    certificate: tuple[str, str] | None = None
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
    description = f"web gateway, pid {os.getpid()}, {wanted.listen}"
    async with open_client(env, settings, description, sync=False) as client:
        gateway = Gateway(env, client, Machine(env, rules=settings.people == "system"))
        async with trio.open_nursery() as nursery:
            server = Server(env, gateway, certificate, wanted.proxies)
            address = await nursery.start(server.run, wanted.listen)
            log.info("%s: serving %s://%s", env.name, "https" if certificate else "http", address)
            nursery.start_soon(gateway.parts.uploads.run)
            nursery.start_soon(gateway.parts.loans.heirs.run)
            task_status.started(address)
            await stop.wait()
            nursery.cancel_scope.cancel()
