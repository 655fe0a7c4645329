"""The real sync process on a real directory, with a simulated cluster and its virtual clock.

Unlike those of `tests.drive.devices`, its engines know of each other.
"""

import os
from collections.abc import Awaitable, Callable
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio

from dfs.gateway.accounts.team_folders import open_to_group
from dfs.remote.drive.real import memory, process, renames, settings, shares, watcher
from dfs.remote.drive.real.machine import Limit
from dfs.remote.drive.real.settings import FolderSettings, Own
from dfs.remote.drive.status import Status
from tests.drive.devices import Drives, Link, with_drives
from tests.files.access_methods import stat as find
from tests.gateway.web.site import ANN, BOB, User
from tests.support.awkward_tree import TEAM, files_of

URL = "http://localhost"


class VirtualLaptop:
    """It syncs Ann's home. `after_batch` runs before the client gets the gateway's answer."""

    def __init__(self, drives: Drives, ann: User, folder: Path) -> None:
        self.drives, self.site, self.ann = drives, drives.site, ann
        self.after_batch: Callable[[], Awaitable[None]] = trio.lowlevel.checkpoint
        self.folders = {"ann": folder}
        self._own = Own(str(folder))
        self._own.path.mkdir(parents=True)
        self._own.write(FolderSettings(URL, drives.home, b"/ann"))
        self._process = trio.CancelScope()

    async def join_team(self, name: str) -> None:
        """Make the team folder `/name`, and accept it."""
        top = await self.site.folder(BOB, f"/{name}", 0o700)
        await open_to_group(files_of(self.site), await find(self.site, f"/{name}"), TEAM)
        await self.site.gateways[0].parts.teams.add(top, TEAM)
        offer = shares.Offer(f"/{name}", name, "", "edit", int(top), f"/{name}")
        self.folders[name] = Path(shares.accept(self._own, offer, None, []).folder)

    def local(self, path: str) -> Path:
        """Return where the device has a path of the cluster."""
        top, *names = path.strip("/").split("/")
        return self.folders[top].joinpath(*names)

    async def sync(self) -> dict[str, Status] | None:
        """Like `dfs drive run --once`. Returns None if it was killed."""
        with self.drives.clock.fail_after(120), trio.CancelScope() as self._process:
            return {name: await self._syncer(name).attempt(once=True) for name in self.folders}
        return None

    async def run(self, seconds: float) -> None:
        """Like `dfs drive run`, without events."""
        with self.drives.clock.move_on_after(seconds):
            async with trio.open_nursery() as nursery:
                for name in self.folders:
                    nursery.start_soon(self._syncer(name).run)

    def kill(self) -> None:
        self._process.cancel()

    def _syncer(self, name: str) -> process.Syncer:
        return process.Syncer(str(self.folders[name]), (Limit(), Limit()), lambda *_: None)


class _Connection(Link):
    def __init__(self, laptop: VirtualLaptop) -> None:
        super().__init__(laptop.site, laptop.ann, laptop.drives.nursery)
        self._laptop = laptop
        self.rest = SimpleNamespace(call=self._call, close=lambda: None)

    async def _call(self, method: str, route: str, _query: object):
        return await self.user.good(method, route.lstrip("/"))

    async def send(self, method: str, route: str, body: bytes) -> bytes:
        answer = await super().send(method, route, body)
        if route == "/sync/batch":
            await self._laptop.after_batch()
            await trio.lowlevel.checkpoint_if_cancelled()
        return answer


async def _inline(work, *arguments):
    await trio.lowlevel.checkpoint()
    return work(*arguments)


async def _nothing(*_, task_status=trio.TASK_STATUS_IGNORED) -> None:
    task_status.started()


def with_laptop(directory: Path, work: Callable[[VirtualLaptop], Awaitable[None]]) -> None:
    """Run a test on a new cluster, with the team folder `/team` accepted."""

    async def main(drives: Drives) -> None:
        laptop = VirtualLaptop(drives, await drives.site.user(ANN), directory / "Drive")
        env = drives.site.scene.world.env("laptop")
        machine = SimpleNamespace(clock=env.clock, random=env.random, run_blocking=_inline)
        machine.wall_ns, machine.monotonic = env.clock.wall_ns, env.clock.monotonic
        patch.setattr(process, "RealEnv", lambda: machine)
        patch.setattr(process, "Connection", lambda *_: _Connection(laptop))
        await laptop.join_team("team")
        await work(laptop)

    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_CONFIG_HOME", str(directory / "config"))
        patch.setattr(trio.to_thread, "run_sync", _inline)
        patch.setattr(watcher, "watch", _nothing)
        patch.setattr(memory, "trim_when_idle", _nothing)
        patch.setattr(renames, "sync_file_system", lambda _: None)
        with settings.changing_machine() as logins:
            logins.tokens[URL] = "unused"
        umask = os.umask(0o022)
        try:
            with_drives(directory, main)
        finally:
            os.umask(umask)
