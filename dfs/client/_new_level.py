"""Waits for the level of a new cluster, which rises a moment after its servers have started.

The wait is bounded, and ends at once if a node of an older release holds the level back.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING

from dfs.messages.cluster import ClusterStatus, GetClusterStatus
from dfs.runtime import Env

if TYPE_CHECKING:
    from dfs.client import Client

LOOKS, LOOK_S = 40, 0.25
Ask = Callable[[], Awaitable[ClusterStatus]]


def leader_status(client: Client) -> Ask:
    return partial(client.cluster_call, GetClusterStatus(), ClusterStatus)


async def wait_for_level(
    env: Env, ask: Ask, level: int, *, waits_for_absent: bool = False
) -> ClusterStatus:
    """Return the leader's last status, which may still have a lower level.

    With `waits_for_absent`, servers that are away are taken to be starting.
    """
    for _ in range(LOOKS):
        status = await ask()
        blocking = list(status.level_awaits)
        if waits_for_absent:
            blocking = [node for node in blocking if not node.endswith("(away)")]
        if status.level >= level or status.release.level < level or blocking:
            break
        await env.clock.sleep(LOOK_S)
    return status
