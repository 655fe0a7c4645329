"""Runs a process for each mount of a node that has none, and clears up after those that have ended.

Two supervisors may run at once, as during an upgrade. The lock of a mount's directory decides whose
process serves it.
"""

import logging
import os
import shutil
import subprocess
import sys
import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import trio

from fuse.csi.controller import Connect
from fuse.csi.devices import Devices
from fuse.resuming import journal, writers
from fuse.resuming.state import Facts, try_lock, waiting_writes
from fuse.resuming.takeover import replay, save_aside

log = logging.getLogger(__name__)

STARTS_WITHIN_S, PAUSE_S = 60.0, 3.0  # until a process has the lock; after one has failed
# Not `-m`: without `dfs`, the name `fuse` may lead to fusepy.
RUN_MOUNT = "import dfs, runpy; runpy.run_module('fuse.resuming.process', run_name='__main__')"


@dataclass
class _Child:
    process: subprocess.Popen[bytes]
    begun_s: float
    is_starting: bool = True  # nobody has been seen with the lock since then

    def pause_s(self) -> float:
        """How long after its beginning another process may be started, if the lock is free.

        A killed process gives up the lock before it ends. But one that is slow to start must be
        awaited: further ones would slow it down more.
        """
        if (code := self.process.poll()) is None:
            return STARTS_WITHIN_S if self.is_starting else 0.0
        return PAUSE_S if code > 0 else 0.0


class Supervisor:
    def __init__(
        self, devices: Devices, config_path: str, connect: Connect, nursery: trio.Nursery
    ) -> None:
        self._devices, self._config_path = devices, config_path
        self._connect, self._nursery = connect, nursery
        self._children, self._all = dict[str, _Child](), list[subprocess.Popen[bytes]]()
        self._clearing = set[str]()

    def step(self) -> None:
        self._all = [process for process in self._all if process.poll() is None]
        with self._devices.guard:
            for name, device in list(self._devices.held.items()):
                with suppress(FileNotFoundError):
                    self._serve(name, device)
        for name in self._devices.ended - self._clearing:
            self._clearing.add(name)
            self._children.pop(name, None)
            self._nursery.start_soon(self._clear, name)

    def _serve(self, name: str, device: int) -> None:
        directory, last = self._devices.mounts / name, self._children.get(name)
        if (lock := try_lock(directory)) is None:
            if last is not None:
                last.is_starting = False
            return
        os.close(lock)
        if last is not None and time.monotonic() < last.begun_s + last.pause_s():
            return
        if last is not None and last.process.returncode != 0:
            text = "mount %s: its process has ended (%s): another one takes over"
            log.warning(text, name, last.process.returncode)
        command = sys.executable, "-c", RUN_MOUNT, self._config_path
        process = subprocess.Popen(
            (*command, directory, str(device)), stdin=subprocess.DEVNULL, pass_fds=(device,)
        )
        self._children[name] = _Child(process, time.monotonic())
        self._all.append(process)

    async def _clear(self, name: str) -> None:
        """Pass on the writes that the mount has left, as after a shutdown without network."""
        directory, lock = self._devices.mounts / name, None
        try:
            if (lock := try_lock(directory)) is not None:
                await self._replay(directory)
                shutil.rmtree(directory)
        except FileNotFoundError:
            pass
        except Exception as error:  # noqa: BLE001 -- the other mounts have to go on
            log.warning("mount %s: its last writes wait: %s", name, error)
            await trio.sleep(PAUSE_S)
        finally:
            self._clearing.discard(name)
            if lock is not None:
                os.close(lock)

    async def _replay(self, directory: Path) -> None:
        if wanted := waiting_writes(directory):
            async with self._connect() as volumes:
                shard = await volumes.client.client_of(wanted.inode)
                if other := await writers.successor(shard, wanted):
                    log.error(writers.REPLACED, wanted.path, other)
                    await save_aside(shard, directory, writers.TAKEN)
                    return
                await replay(shard, directory, Facts(directory))
        elif inodes := list(journal.segments(directory)):
            log.warning("inodes %s: what was not synced is lost with the machine's crash", inodes)

    async def end(self) -> None:
        """Have all processes pass on their data, and leave their mounts to the next supervisor."""
        for process in self._all:
            process.terminate()
        for process in self._all:
            await trio.to_thread.run_sync(process.wait)
