"""Notices streams that wait for disks or buckets. They need the client's longer read-ahead.

The mount's own processor time does not count as waiting: a stream that is slow for lack of it would
be slower still without lanes.
"""

import math

from dfs.runtime import Env

SAMPLE_S = 0.5  # over which the speed of streams is measured
GAP_MAX_S = 0.1  # a longer time without large reads counts as this
SLOW_S = 5.0  # for which slow streams stay off the lanes


class StreamSpeed:
    """Of all large reads on a mount's lanes."""

    def __init__(self, env: Env, least_bytes_per_s: int) -> None:
        self._env = env
        self._least_bytes_per_s = least_bytes_per_s
        self._noted_at = -math.inf
        self._noted_bytes = 0
        self._cpu_s = 0.0  # when the sample began
        self.slow_until_s = -math.inf
        self._begin_sample(self._read_cpu_s())

    def note(self, total_bytes: int) -> None:
        """So much has been read since the mount began."""
        if total_bytes == self._noted_bytes:
            return
        now_s = self._env.clock.boottime()
        self._sampled_s += min(now_s - self._noted_at, GAP_MAX_S)
        self._noted_at, self._noted_bytes = now_s, total_bytes
        if self._sampled_s < SAMPLE_S:
            return
        cpu_s = self._read_cpu_s()
        waited_s = self._sampled_s - (cpu_s - self._cpu_s)
        if total_bytes - self._first_bytes < waited_s * self._least_bytes_per_s:
            self.slow_until_s = now_s + SLOW_S
        self._begin_sample(cpu_s)

    def _read_cpu_s(self) -> float:
        try:
            return self._env.usage().cpu_s
        except OSError:  # it needs a free descriptor
            return self._cpu_s

    def _begin_sample(self, cpu_s: float) -> None:
        self._sampled_s = 0.0
        self._first_bytes = self._noted_bytes
        self._cpu_s = cpu_s
