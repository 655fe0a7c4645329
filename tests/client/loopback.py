"""A cluster in this process, in real time: one master and three chunkservers on loopback.

The servers are those of `SimCluster`, which asks its world for a clock and for nodes. Here each
node is a `RealEnv`.
"""

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import trio

from dfs.config import Chunkserver, Master
from dfs.local.state import HOST
from dfs.runtime.current import activate
from dfs.runtime.real import RealEnv
from tests.local.ports import base_port
from tests.simulation.cluster import Knobs, SimCluster

# Its tests look at replicas and let chunkservers fail, so no data stays at the master.
KNOBS = Knobs(raft_pace=0.1, session_ttl_s=30.0, small_files=False)


class _Loopback:
    """What a cluster needs of a world."""

    def __init__(self, nursery: trio.Nursery) -> None:
        self._nursery = nursery
        self.clock = RealEnv("observer").clock

    async def start(self, name: str, main: Callable[..., Any]) -> Any:
        async def run(task_status: trio.TaskStatus[str]) -> None:
            env = RealEnv(name)
            activate(env)
            await main(env, task_status=task_status)

        return await self._nursery.start(run)

    def is_alive(self, name: str) -> bool:
        return True


class LoopbackCluster(SimCluster):
    """Its disks are in the directory."""

    def __init__(self, nursery: trio.Nursery, directory: Path) -> None:
        world: Any = _Loopback(nursery)
        super().__init__(world, directory, masters=1, knobs=KNOBS)
        ports = iter(range(base_port(), 1 << 16))
        self.masters = {n: f"{HOST}:{next(ports)}" for n in self.masters}
        self.chunkservers = {n: f"{HOST}:{next(ports)}" for n in self.chunkservers}
        self._directory = directory

    def disk(self, name: str) -> Path:
        """Where that node has its data."""
        return self._directory / name

    async def start(self) -> None:
        """Returns when there is a leader that knows all chunkservers."""
        await super().start()
        assert await self.until_redundant(60)

    def _master_config(self, n: int) -> Master:
        return replace(super()._master_config(n), data_dir=str(self.disk(f"master-{n}")))

    def _chunkserver_config(self, n: int) -> Chunkserver:
        directory = str(self.disk(f"chunkserver-{n}"))
        return replace(super()._chunkserver_config(n), keys_dir="", data_dirs=(directory,))
