"""A simulated cluster with an operator: configuration and key files, clones, and `dfs status`."""

import copy
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import trio

from chunkserver.server import ChunkServer
from dfs.admin.health.assessment import judge
from dfs.admin.health.findings import Health, State
from dfs.client import open_client
from dfs.client.masters.direct_queries import ask_patiently
from dfs.config import Chunkserver, Client, Master
from dfs.config.key_file import Keyring
from dfs.errors import Failure, first_failure
from dfs.messages.common import ROOT
from dfs.messages.operations import MakeDirectory
from dfs.net.rpc.codec import Message
from dfs.runtime import Env
from master.server import MasterServer
from tests.simulation.cluster import PORT, SimCluster
from tests.simulation.world import World
from tests.support.scenarios import content, write_file

KEY, OTHER_KEY = b"0123456789abcdef" * 4, b"fedcba9876543210" * 4
IGNORED = trio.TASK_STATUS_IGNORED
DAY_S = 86_400.0
YEAR_S = 365 * DAY_S


class Site(SimCluster):
    """Each node has a key file of its own. `changes` are those of its configuration file."""

    def __init__(self, world: World, directory: Path, masters: int, chunkservers: int) -> None:
        super().__init__(world, directory, masters=masters, chunkservers=chunkservers)
        self.directory = directory
        self.changes: dict[str, dict[str, Any]] = {}
        self.last_words: dict[str, str] = {}  # of nodes that could not start
        self._names = 0

    def key_file(self, name: str) -> Path:
        path = self.directory / f"{name}.key"
        if not path.exists():
            path.write_bytes(KEY + b"\n")
        return path

    def _changed(self, config: Any, name: str) -> Any:
        return replace(config, key_file=str(self.key_file(name)), **self.changes.get(name, {}))

    def client_config(self) -> Client:
        return self._changed(super().client_config(), "client")

    async def _run_master(self, n: int, env: Env, task_status: Any = IGNORED) -> None:
        config: Master = self._changed(self._master_config(n), env.name)
        await self._run(env, lambda keys: MasterServer(env, config, keys), task_status)

    async def _run_chunkserver(self, n: int, env: Env, task_status: Any = IGNORED) -> None:
        config: Chunkserver = self._changed(self._chunkserver_config(n), env.name)
        await self._run(env, lambda keys: ChunkServer(env, config, keys), task_status)

    async def _run(self, env: Env, make: Callable[[Keyring], Any], task_status: Any) -> None:
        stop, ended = self._stops[env.name] = trio.Event(), trio.Event()
        try:
            server = make(Keyring.load(str(self.key_file(env.name))))
            (self.running if isinstance(server, MasterServer) else self.storing)[env.name] = server
            await server.run(stop, task_status=task_status)
        except* Failure as group:
            self.last_words[env.name] = first_failure(group).message
            self.world.crash(env.name, power_loss=False)
        ended.set()

    # -- what an operator does

    def restart(self, name: str, **changes: Any) -> None:
        self.changes[name] = changes
        self.world.restart(name)

    def copy_disk(self, name: str, to: str, prefix: str = "/") -> None:
        """Copy the files and directories whose paths begin so to another machine."""
        source, target = self.world.disk(name), self.world.disk(to)
        for there, here in zip(
            *((m._names, m._directories) for m in (source, target)), strict=True
        ):
            here.update({p: copy.deepcopy(v) for p, v in there.items() if p.startswith(prefix)})

    def clone(self, name: str, **changes: Any) -> None:
        """Start a copy of that machine, under the name `clone`."""
        role, _, number = name.partition("-")
        self.copy_disk(name, "clone")
        self.changes["clone"] = {"listen": f"clone:{PORT}", **changes}
        run = self._run_master if role == "master" else self._run_chunkserver
        self.world.spawn("clone", partial(run, int(number)))

    def unmount(self, name: str, path: str) -> None:
        """Take a disk from a machine. `mount` brings it back."""
        self.world.disk(name).lose_power()
        self.copy_disk(name, f"shelf of {name}", path)
        self.world.disk(name).wipe(path)

    def mount(self, name: str, path: str) -> None:
        self.copy_disk(f"shelf of {name}", name, path)

    def leave_free(self, name: str, free_bytes: int) -> None:
        media = self.world.disk(name)
        media.capacity_bytes += free_bytes - media.free_bytes()

    async def set_clocks(self, seconds: float, *, of_all: bool = True) -> None:
        for name in (*self.running, *(self.storing if of_all else ())):
            self.world.jump_wall(name, seconds)
        if len(self.running) > 1:
            await self.wait(1.6)  # until the masters have told each other

    def follower(self) -> str:
        return next(name for name in sorted(self.running, reverse=True) if name != self.leader())

    async def wait(self, seconds: float) -> None:
        await self.world.clock.sleep(seconds)

    async def call(self, message: Message) -> Any:
        async with self.client("operator") as client:
            return await client.cluster_call(message)

    # -- what an operator sees

    async def status(self) -> Health:
        return judge(await ask_patiently(self.world.env("operator"), self.client_config(), 3.0))

    async def until(self, holds: Callable[[Health], bool], within_s: float = 40.0) -> Health:
        until_s = self.world.clock.monotonic() + within_s
        while not holds(health := await self.status()):
            assert self.world.clock.monotonic() < until_s, health
            await self.wait(1.0)
        return health

    async def until_safe(self) -> None:
        await self.until(lambda health: health.state is State.SAFE, 120.0)

    async def until_complete(self) -> None:
        """Wait until all servers are there."""
        while not self.leader() or not self.is_redundant():
            await self.wait(0.2)
        await self.wait(1.5)

    async def takes_writes(self) -> bool:
        """Whether a new client can make a directory, and write and sync a file."""
        self._names += 1
        name, is_done = b"%d" % self._names, False
        env = self.world.env(f"user-{self._names}")
        try:
            with self.world.clock.move_on_after(6.0):
                async with open_client(env, self.client_config(), "user", sync=True) as client:
                    await client.perform(MakeDirectory(client.root_inode, b"d" + name, 0o755, ROOT))
                    await write_file(client, name, content(1, 70_000), sync=True)
                    is_done = True
        except* Failure:
            pass
        return is_done


def at_site(
    directory: Path,
    scenario: Callable[[Site], Awaitable[None]],
    *,
    masters: int = 3,
    chunkservers: int = 3,
    is_new: bool = False,
) -> None:
    """Run the scenario on a fresh cluster that is safe, or `is_new`: has just got its leader."""
    world = World(1, drift=0.0)

    async def main() -> None:
        site = Site(world, directory, masters, chunkservers)
        await site.start()
        await (site.until_leader() if is_new else site.until_complete())
        await scenario(site)

    world.run(main)
