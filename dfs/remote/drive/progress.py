"""How much of a plan's bytes is left, and for how long. It decides nothing.

A large file stays in the plan until it has its name. Its finished pieces count before that, and so
do the bytes of requests that are under way: on a slow link one piece takes many seconds.
"""

from collections.abc import Callable, Sequence

from dfs.remote.drive.executor import size_of
from dfs.remote.drive.steps import At, Step
from dfs.remote.sync_protocol.messages import SMALL_BYTES

ESTIMATE_AFTER_S = 1.0
IN_FLIGHT_MIN_BYTES = 4096  # less is no file's data, but a request that waits for the feed


class Progress:
    """`changed` is called when a step has got further."""

    def __init__(self, changed: Callable[[], None]) -> None:
        self._changed = changed
        self._reached: dict[At, int] = {}  # the offset up to which a file is finished
        self._began_s: float | None = None
        self.done_bytes = 0

    def follow(self, planned: Sequence[Step], now_s: float) -> None:
        """Take a new plan. Small steps are over by then, or begin again."""
        if self._began_s is None and any(map(size_of, planned)):
            self._began_s = now_s
        if reached := self._reached:
            large = (step.at for step in planned if size_of(step) >= SMALL_BYTES)
            self._reached = {at: reached[at] for at in large if at in reached}

    def advance(self, step: Step, offset: int, length_bytes: int) -> None:
        """Note that a step has finished its file up to the end of that range."""
        if length_bytes:
            self._reached[step.at] = offset + length_bytes
            self.done_bytes += length_bytes
            self._changed()

    def restart(self) -> None:
        """Measure the speed anew, after a rest or a lost connection."""
        self.done_bytes, self._began_s = 0, None

    def left(
        self, due: Sequence[Step], in_flight_bytes: int, now_s: float
    ) -> tuple[int, float | None]:
        """Return the bytes that these steps have left, and the seconds if they can be estimated."""
        in_flight_bytes *= in_flight_bytes >= IN_FLIGHT_MIN_BYTES
        left = sum(max(0, size_of(step) - self._reached.get(step.at, 0)) for step in due)
        left, done = max(0, left - in_flight_bytes), self.done_bytes + in_flight_bytes
        took_s = 0.0 if self._began_s is None else now_s - self._began_s
        return left, left * took_s / done if left and done and took_s > ESTIMATE_AFTER_S else None
