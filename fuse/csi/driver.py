"""One process of the driver, in the roles that it is given."""

import logging
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from pathlib import Path

import trio

from dfs import config
from dfs.client.shards.router import open_router
from dfs.config.key_file import refuse_credential
from dfs.errors import Code, Failure
from dfs.runtime.real import RealEnv
from fuse.csi import server
from fuse.csi.calls import Jobs
from fuse.csi.controller import Controller
from fuse.csi.devices import Devices
from fuse.csi.node import Node
from fuse.csi.supervisor import Supervisor
from fuse.csi.volumes import Volumes
from fuse.resuming import writers

log = logging.getLogger(__name__)

LOOK_S, PATIENCE_S = 0.1, 20.0


@dataclass(frozen=True)
class Wanted:
    """The options of `dfs csi run`."""

    config_path: str
    roles: tuple[str, ...]
    socket: str
    name: str
    node_id: str
    root: str
    state: Path
    ready_file: Path | None


async def run(settings: config.Client, wanted: Wanted, stop: trio.Event) -> None:
    """Run until `stop` is set. The cluster need not answer: each call has a client of its own."""
    env = RealEnv("csi")
    settings = replace(settings, limits=replace(settings.limits, retry_for_s=PATIENCE_S))

    @asynccontextmanager
    async def connect(claims: int = 0) -> AsyncIterator[Volumes]:
        about = f"{wanted.node_id} pid {os.getpid()} CSI driver"
        if claims:
            about = writers.labelled(about, wanted.node_id, claims)
        refuse_credential(settings.key_file, "the CSI driver")
        async with open_router(env, settings, about, sync=False, orders_removals=False) as client:
            yield Volumes(client, wanted.root)

    async with trio.open_nursery() as nursery:
        jobs, methods, supervisor = Jobs(nursery), server.identity(wanted.name), None
        if "controller" in wanted.roles:
            methods |= Controller(connect, wanted.root, jobs).methods()
        devices = _devices(wanted) if {"node", "mounts"} & {*wanted.roles} else None
        if devices and "node" in wanted.roles:
            methods |= Node(wanted.node_id, settings.cluster, devices, connect, jobs).methods()
        if devices and "mounts" in wanted.roles:
            supervisor = Supervisor(devices, wanted.config_path, connect, nursery)
        serving = server.start(wanted.socket, methods) if wanted.socket else None
        log.info("running as %s", ", ".join(wanted.roles))
        await _watch(devices, supervisor, wanted.ready_file, stop)
        if serving:
            serving.stop(0)
        if supervisor:
            await supervisor.end()
        nursery.cancel_scope.cancel()


def _devices(wanted: Wanted) -> Devices:
    if os.geteuid():
        raise Failure(
            Code.CONFIG, "only root can mount volumes: run this in a privileged container"
        )
    try:
        return Devices(wanted.state)
    except OSError as error:
        raise Failure(Code.CONFIG, f"--state {wanted.state}: {error.strerror}") from None


async def _watch(
    devices: Devices | None, supervisor: Supervisor | None, ready: Path | None, stop: trio.Event
) -> None:
    while not stop.is_set():
        if devices:
            await trio.to_thread.run_sync(devices.look)
        if supervisor:
            supervisor.step()
        if ready and (devices is None or devices.is_complete):
            await trio.Path(ready).touch()
            ready = None
        with trio.move_on_after(LOOK_S):
            await stop.wait()
