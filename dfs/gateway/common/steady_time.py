"""The time by which gateways remove what nobody can recreate.

It is the time by which the masters empty the trash: the cluster's, without the forward jumps of the
last `clock_doubt_s`. It is never ahead of the gateway's own clock. So wrong clocks may have
requests refused, but all records are still there when the clocks have been corrected.
"""

from dfs.client import Client
from dfs.messages.cluster import ClusterStatus, GetClusterStatus


class SteadyTime:
    """For one pass of a job. The masters are asked once, and only if something seems due."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._now_ns: int | None = None

    async def now_ns(self) -> int:
        if self._now_ns is None:
            time = (await self._client.cluster_call(GetClusterStatus(), ClusterStatus)).time
            assert time is not None
            trusted_ns = time.clock_ns - round(time.doubted_s * 1e9)
            self._now_ns = min(self._client.env.clock.wall_ns(), trusted_ns)
        return self._now_ns

    async def has_passed(self, time_ns: float) -> bool:
        return time_ns <= self._client.env.clock.wall_ns() and time_ns <= await self.now_ns()
