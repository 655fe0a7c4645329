"""The environment of one node: clock, network, disk, random numbers and worker threads.

Several nodes may run in one process (in the simulator). So there are no module globals, and every
node gets its own `Env`.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import NoReturn, Protocol

from dfs.runtime.clock import Clock
from dfs.runtime.disk import Disk
from dfs.runtime.network import Network


class Random(Protocol):
    """Random numbers. The simulated ones are seeded."""

    def random(self) -> float:
        """Return a random number, uniform in [0, 1)."""
        ...

    def uniform(self, low: float, high: float) -> float: ...

    def randrange(self, stop: int) -> int: ...

    def shuffled[T](self, items: list[T]) -> list[T]:
        """Return a shuffled copy."""
        ...

    def token(self, length_bytes: int) -> bytes:
        """Return unpredictable bytes, suitable for nonces and keys."""
        ...


@dataclass(frozen=True, slots=True)
class Usage:
    """The resources that a process uses. All zeros if simulated nodes share one process."""

    resident_bytes: int = 0
    open_files: int = 0
    max_open_files: int = 0
    cpu_s: float = 0.0
    started_s: float = 0.0  # since 1970


class Env(Protocol):
    """The environment of one node."""

    has_spare_cores: bool  # whether it pays to move a few milliseconds of computing to a thread

    @property
    def name(self) -> str:
        """The node's name in log lines: `master-1`, `chunkserver-3`, `client`."""
        ...

    @property
    def clock(self) -> Clock: ...

    @property
    def network(self) -> Network: ...

    @property
    def disk(self) -> Disk: ...

    @property
    def random(self) -> Random: ...

    async def run_blocking[T](self, work: Callable[[], T], lane: str = "") -> T:
        """Run work that may wait for the disk, without blocking the event loop.

        The real environment uses a worker thread. The simulated one waits for a virtual delay and
        calls the work directly. At most `lane limit` calls of one lane run at a time (8 in the real
        environment). "" is a lane, too. The work cannot be cancelled once it has begun.
        """
        ...

    async def run_short[T](self, work: Callable[[], T], lane: str, *, block_s: float) -> T:
        """Like `run_blocking`, for work that is usually quick, but may hang.

        The event loop may wait up to `block_s` for it, which is cheaper than being woken. So this
        is not always a checkpoint. The work may begin at once, even if its lane is full.
        """
        ...

    async def run_abandonable[T](self, work: Callable[[], T], lane: str = "") -> T:
        """Like `run_blocking`, but a cancelled caller goes on at once, while the work may not end.

        The work keeps its place in the lane until it does.
        """
        ...

    async def run_beside(self, task: Callable[[], Awaitable[None]]) -> None:
        """Run an async function that blocking calls in this event loop do not delay.

        The real environment uses a thread with its own event loop, the simulated one a plain task.
        The function may share only plain values with this loop. This returns when the function
        does; cancelling it cancels the function.
        """
        ...

    def usage(self) -> Usage:
        """Return the resources that this node's process uses.

        Blocks for less than a millisecond.
        """
        ...

    def fatal(self, reason: str) -> NoReturn:
        """Log the reason and end this node at once. A process never ends itself in another way."""
        ...
