"""Disturbs a cluster while a scene is played: one fault at a time, each repaired before the next.

Faults of mounts are added to the history, with intervals that include the real ones. No other fault
excuses anything.
"""

import os
import random
import signal
import subprocess
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from time import monotonic

from tests.coherence.cluster import Cluster
from tests.coherence.history import NEVER, Act, Call, History, Stop
from tests.coherence.mounts import CsiMount, Mount
from tests.waiting import pause, until

FAULTS = (
    "snapshot",
    "pack",
    "pause-mount",
    "kill-mount",
    "pause-chunkserver",
    "kill-chunkserver",
    "pause-leader",
    "kill-leader",
)
BETWEEN_S = 1.0
PAUSES_S = (0.5, 3.0, 6.0, 8.0)  # a lease lasts 5 s
DEAD_S = 2.0  # until a killed server is started again
WAKING_S = 1.0  # for a mount whose process runs again to drop its pages
KEPT_SNAPSHOTS = 2


class Faults:
    """Takes the faults of these names in turn, in a new order each time."""

    def __init__(self, cluster: Cluster, names: Sequence[str]) -> None:
        self.done = Counter[str]()
        self.diary: list[str] = []  # of the last scene
        self._cluster, self._names = cluster, _in_turn(names)
        self._snapshots: list[str] = []
        self._history = History()

    def disturb(self, history: History, seconds: float) -> None:
        self._history, self.diary, end = history, [], monotonic() + seconds
        pause(random.uniform(0, BETWEEN_S))
        while monotonic() < end:
            name, began = next(self._names), monotonic()
            try:
                getattr(self, "_" + name.replace("-", "_"))()
            except (AssertionError, subprocess.TimeoutExpired) as error:
                act = Act.STUCK if name.startswith("kill") else Act.ERROR  # it stays broken
                history.calls.append(Call(act, -1, name, began, monotonic(), note=str(error)))
                return
            finally:
                self.diary.append(f"{name} from {began:.4f} to {monotonic():.4f}")
            self.done[name] += 1
            pause(BETWEEN_S)

    def _snapshot(self) -> None:
        self._snapshots.append(f"number-{self.done['snapshot']}-{random.getrandbits(32)}")
        # It exits with 4 if a mount that was just killed does not answer.
        self._cluster.command("snapshot", "create", self._snapshots[-1], codes=(0, 4))
        if len(self._snapshots) > KEPT_SNAPSHOTS:
            self._cluster.command("snapshot", "remove", self._snapshots.pop(0))

    def _pack(self) -> None:
        self._cluster.command("class", "apply", "/")

    def _victim(self) -> Mount:
        """At most half of the mounts are killed in a scene, so that programs remain."""
        mounts, killed = self._cluster.mounts, list(self._history.losses)
        is_enough = len(killed) >= len(mounts) // 2
        return mounts[random.choice(killed)] if is_enough else random.choice(mounts)

    def _pause_mount(self) -> None:
        in_use = [m for m in self._cluster.mounts if m.number not in self._history.losses]
        mount, began = random.choice(in_use), monotonic()
        _pause(mount.signal)
        self._history.stops.append(Stop(mount.number, began, monotonic() + WAKING_S))

    def _kill_mount(self) -> None:
        mount, ended = self._victim(), NEVER
        mount.save_metrics()
        began = monotonic()
        self._history.losses.setdefault(mount.number, began)
        try:
            mount.signal(signal.SIGKILL)
            mount.replace()
            if isinstance(mount, CsiMount):  # its programs go on with the next process
                ended = monotonic() + WAKING_S
            else:
                self._history.deaths.setdefault(mount.number, monotonic())
        finally:
            self._history.stops.append(Stop(mount.number, began, ended))

    def _chunkserver(self) -> int:
        return random.choice([p["pid"] for p in self._cluster.servers("chunkserver") if p["alive"]])

    def _leader(self) -> int:
        [pid, *_] = until(
            lambda: [p["pid"] for p in self._cluster.servers("master") if p["leader"]]
        )
        return pid

    def _pause_chunkserver(self) -> None:
        pid = self._chunkserver()
        _pause(lambda number: os.kill(pid, number))

    def _pause_leader(self) -> None:
        pid = self._leader()
        _pause(lambda number: os.kill(pid, number))

    def _kill_chunkserver(self) -> None:
        self._restart(self._chunkserver())

    def _kill_leader(self) -> None:
        self._restart(self._leader())

    def _restart(self, pid: int) -> None:
        os.kill(pid, signal.SIGKILL)
        pause(DEAD_S)
        self._cluster.local.ok("up")


def _pause(send: Callable[[signal.Signals], None]) -> None:
    send(signal.SIGSTOP)
    try:
        pause(random.choice(PAUSES_S))
    finally:
        send(signal.SIGCONT)


def _in_turn(names: Sequence[str]) -> Iterator[str]:
    while True:
        yield from random.sample(names, len(names))
