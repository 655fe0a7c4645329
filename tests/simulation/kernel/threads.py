"""The threads of one simulated kernel, and what they wait for.

A thread may lose its processor at each `step`. Nothing else lets time pass, but waits and requests.
"""

import random
from collections.abc import Awaitable, Callable
from contextvars import ContextVar, copy_context
from dataclasses import dataclass
from itertools import count

import trio

from dfs.runtime import Clock

FIRST_PID = 5_000_000  # above Linux's limit, so the mount finds none of them in /proc
BRIEF_SHARE, BRIEF_S = 0.25, 0.0002  # of all steps
PREEMPTED_S = 0.0005, 0.03
DELICATE = 5  # the weight of a step at which a preemption is known to matter

Condition = Callable[[], bool]


@dataclass(eq=False)
class Thread:
    pid: int
    is_blocked: bool = False  # it sleeps uninterruptibly, as on a lock
    is_runnable: bool = True
    stalled_s: float = 0.0  # in all, up to `stalled_until`
    stalled_until: float = 0.0

    def processor_s(self, now: float) -> float:
        """It grows while the thread is not stalled. So a program's pause counts as work."""
        return max(now, self.stalled_until) - self.stalled_s


current: ContextVar[Thread] = ContextVar("kernel thread")


class Scheduler:
    """`preempted_share` of all steps take milliseconds."""

    def __init__(
        self, clock: Clock, nursery: trio.Nursery, chance: random.Random, preempted_share: float
    ) -> None:
        self.clock, self.chance = clock, chance
        self._nursery, self._preempted_share = nursery, preempted_share
        self._of_node = copy_context()
        self._pids = count(FIRST_PID)
        self.threads: dict[int, Thread] = {}

    def spawn(self, work: Callable[..., Awaitable[object]], *arguments: object) -> Thread:
        thread = Thread(next(self._pids))
        self.threads[thread.pid] = thread

        async def run() -> None:
            current.set(thread)
            await work(*arguments)
            del self.threads[thread.pid]

        self._of_node.copy().run(self._nursery.start_soon, run)
        return thread

    def delay_s(self, weight: float = 1) -> float:
        drawn = self.chance.random()
        if drawn < self._preempted_share * weight:
            least_s, most_s = PREEMPTED_S
            return least_s * (most_s / least_s) ** self.chance.random()
        return self.chance.uniform(0, BRIEF_S) if drawn > 1 - BRIEF_SHARE else 0.0

    async def step(self, weight: float = 1) -> None:
        """A preemption is `weight` times as likely as elsewhere."""
        await self.stall(self.delay_s(weight))

    async def stall(self, seconds: float) -> None:
        if seconds:
            thread = current.get()
            thread.stalled_s += seconds
            thread.stalled_until = self.clock.monotonic() + seconds
            await self.clock.sleep(seconds)


class WaitQueue:
    """A woken thread looks at its condition again when it runs, so others may overtake it."""

    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler
        self._sleeping: dict[Thread, tuple[Condition, trio.Event]] = {}

    async def until(self, condition: Condition) -> None:
        while not condition():
            thread, woken = current.get(), trio.Event()
            thread.is_blocked, thread.is_runnable = True, False
            self._sleeping[thread] = condition, woken
            await woken.wait()
            await self._scheduler.step()

    def wake(self) -> None:
        for thread, (condition, woken) in list(self._sleeping.items()):
            if condition():
                del self._sleeping[thread]
                thread.is_blocked, thread.is_runnable = False, True
                woken.set()


class Lock:
    """Of a page or an inode. Any thread may release it."""

    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler, self._queue = scheduler, WaitQueue(scheduler)
        self.is_held = False

    async def acquire(self) -> None:
        await self._scheduler.step()
        await self._queue.until(lambda: not self.is_held)
        self.is_held = True

    def release(self) -> None:
        self.is_held = False
        self._queue.wake()

    async def __aenter__(self) -> None:
        await self.acquire()

    async def __aexit__(self, *error: object) -> None:
        self.release()
