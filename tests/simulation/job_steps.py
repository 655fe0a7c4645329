"""Lets faults aim at the jobs on packs: it tells their steps, holds them up, and flips their bits.

The steps are "write" (a new body or piece is being written), "verify" (its read-back begins) and
"commit". A job is over in milliseconds, so few faults would hit one by chance.
"""

import random
from collections import defaultdict
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from chunkserver.packs.stored import StoredBodies
from dfs.net.rpc import Request
from dfs.rules.chunk import codes
from dfs.rules.chunk.bodies import BodyBuilder
from dfs.runtime.broadcast import Broadcast
from master.packs.jobs import Job, Jobs
from tests.simulation.taps import Taps

STEPS = ("write", "verify", "commit")
MEMORIES = ("item", "parity", "decoded")


class JobSteps:
    """The jobs of one run."""

    def __init__(self) -> None:
        self.begins: defaultdict[str, Broadcast] = defaultdict(Broadcast)  # by step
        self.written = ""  # the server that has last got a part of a body
        self.delays_s: dict[str, float] = {}  # before "verify" and "commit"
        self.bad_memory: dict[str, random.Random] = {}  # the next of these gets a wrong bit

    def attach(self, taps: Taps) -> None:
        taps.around(StoredBodies, "_write", self._write)
        taps.around(Jobs, "verify", partial(self._step, "verify"))
        taps.around(Jobs, "commit", partial(self._step, "commit"))
        taps.around(BodyBuilder, "add", self._add)
        parity, rebuild = codes.parity, codes.rebuild
        taps.replace(codes, "parity", lambda *a: [self._kept("parity", p) for p in parity(*a)])
        taps.replace(codes, "rebuild", lambda *a: self._kept("decoded", rebuild(*a)))

    def calm(self) -> None:
        self.delays_s.clear()
        self.bad_memory.clear()

    def _write(self, original: Callable[..., Any], stored: StoredBodies, request: Request) -> Any:
        self.written = stored._store._env.name
        self.begins["write"].notify_all()
        return original(stored, request)

    async def _step(
        self, step: str, original: Callable[..., Awaitable[Any]], jobs: Jobs, *arguments: Job
    ) -> Any:
        self.begins[step].notify_all()
        if step in self.delays_s:
            await jobs._env.clock.sleep(self.delays_s[step])
        return await original(jobs, *arguments)

    def _add(
        self, original: Callable[..., None], builder: BodyBuilder, number: int, item: bytes
    ) -> None:
        original(builder, number, self._kept("item", item))

    def _kept(self, memory: str, data: bytes) -> bytes:
        """Return the data as that memory gives it back."""
        if memory not in self.bad_memory or not len(data):
            return data
        wrong = bytearray(data)
        wrong[self.bad_memory.pop(memory).randrange(len(wrong))] ^= 1
        return bytes(wrong)
