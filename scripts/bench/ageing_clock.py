"""The wall clock that `ageing.py` sets forward, in every process of its cluster.

dfs has no switch for this. `SteppedClock` copies this file into a directory as `sitecustomize.py`,
so each Python that has the directory on its path runs `install` before anything else.

The processes map a file with two numbers, both in nanoseconds:
- How far the wall clock is ahead. Monotonic clocks stay real, so no session or lease ends.
- How much of that time the background jobs have been told of. A job's pause ends once that has
  risen by the length of the pause. It rises later than the wall clock, when the masters agree on
  the new time. Otherwise a job would find nothing due, and pause again.
"""

import mmap
import os
import shutil
import struct
import sys
import time
from collections.abc import Awaitable
from pathlib import Path
from weakref import WeakKeyDictionary

import trio

from dfs.runtime.real.clock import RealClock

NS = 10**9
FILE = "clock"
LOOK_S = 0.1
# The pauses of these modules end early. Shorter ones than a second are part of a job's work.
JOBS = (
    "dfs.tasks.periodic",
    "dfs.daemon.allocator",
    "dfs.daemon.garbage",
    "master.history.snapshots.service",
    "master.backup.dumps",
    "chunkserver.scrub.walk",
)
PAUSE_LEAST_S = 1.0
# These count hours by their pauses, so a step of a day ends 24 pauses in a row.
COUNTERS = ("chunkserver.packs.busy",)
# These decide by the monotonic clock whether their work is due, and use it for nothing else.
MONOTONIC_SCHEDULES = (
    "master.history.audit",
    "chunkserver.disk.subdirectories",
    "dfs.gateway.web.sharing.shared_file_replacement",
)

_NUMBER = struct.Struct("q")
_WALL_AT, _JOBS_AT = 0, _NUMBER.size


class SteppedClock:
    """The benchmark's side."""

    def __init__(self, directory: Path) -> None:
        directory.mkdir()
        shutil.copy(__file__, directory / "sitecustomize.py")
        with open(directory / FILE, "w+b") as file:
            file.truncate(2 * _NUMBER.size)
            self._shared = mmap.mmap(file.fileno(), 0)
        self._ahead_ns = 0
        path = os.pathsep.join(filter(None, (str(directory), os.environ.get("PYTHONPATH"))))
        self.environment = os.environ | {"PYTHONPATH": path}

    def now_s(self) -> float:
        return time.time() + self._ahead_ns / NS

    def set(self, time_s: float) -> None:
        self._ahead_ns = max(self._ahead_ns, int((time_s - time.time()) * NS))
        _NUMBER.pack_into(self._shared, _WALL_AT, self._ahead_ns)

    def tell_jobs(self, passed_s: float) -> None:
        (told_ns,) = _NUMBER.unpack_from(self._shared, _JOBS_AT)
        _NUMBER.pack_into(self._shared, _JOBS_AT, told_ns + int(passed_s * NS))


class _Pauses:
    """The pauses of one process's jobs."""

    def __init__(self, shared: mmap.mmap) -> None:
        self._shared = shared
        self._ends_s: dict[trio.CancelScope, float] = {}
        self._last_end_s = WeakKeyDictionary[trio.lowlevel.Task, float]()
        self._is_watching = False

    def told_s(self) -> float:
        return float(_NUMBER.unpack_from(self._shared, _JOBS_AT)[0] / NS)

    async def wait(self, event: trio.Event, seconds: float, *, catches_up: bool = False) -> bool:
        if not self._is_watching:
            self._is_watching = True
            trio.lowlevel.spawn_system_task(self._watch)
        task = trio.lowlevel.current_task()
        end_s = self._last_end_s.get(task, self.told_s()) + seconds  # a step during a pass counts
        with trio.move_on_after(seconds if end_s > self.told_s() else 0) as scope:
            self._ends_s[scope] = end_s
            try:
                await event.wait()
            finally:
                del self._ends_s[scope]
        self._last_end_s[task] = min(end_s, self.told_s()) if catches_up else self.told_s()
        return event.is_set()

    async def _watch(self) -> None:
        while True:
            await trio.sleep(LOOK_S)
            told_s = self.told_s()
            for scope, end_s in self._ends_s.items():
                if end_s <= told_s:
                    scope.cancel()


def _caller() -> str:
    """The module that has called the function which calls this."""
    return str(sys._getframe(2).f_globals["__name__"])


def install(path: Path) -> None:
    with open(path, "rb") as file:
        shared = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)
    pauses = _Pauses(shared)
    real_ns, real_sleep, real_wait = time.time_ns, RealClock.sleep, RealClock.wait

    def wall_ns() -> int:
        return real_ns() + int(_NUMBER.unpack_from(shared, _WALL_AT)[0])

    def monotonic() -> float:
        return time.monotonic() + (pauses.told_s() if _caller() in MONOTONIC_SCHEDULES else 0)

    def sleep(clock: RealClock, seconds: float) -> Awaitable[object]:
        module = _caller()
        if seconds >= PAUSE_LEAST_S and module in (*JOBS, *COUNTERS):
            return pauses.wait(trio.Event(), seconds, catches_up=module in COUNTERS)
        return real_sleep(clock, seconds)

    def wait(clock: RealClock, event: trio.Event, seconds: float) -> Awaitable[bool]:
        if seconds >= PAUSE_LEAST_S and _caller() in JOBS:
            return pauses.wait(event, seconds)
        return real_wait(clock, event, seconds)

    time.time_ns = wall_ns
    time.time = lambda: wall_ns() / NS
    RealClock.monotonic = staticmethod(monotonic)
    RealClock.sleep = sleep
    RealClock.wait = wait


if __name__ == "sitecustomize":
    install(Path(__file__).with_name(FILE))
