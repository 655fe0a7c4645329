"""Shorter waits for simulated tests. An idle virtual second costs 10 to 35 ms of processor time.

The patches work as decorators of tests, and as context managers.
"""

from functools import partialmethod
from unittest.mock import patch

from dfs.client import classes
from dfs.config import ClientLimits
from tests.simulation.world.timeline import NodeClock

COMMITTED_S = 1.0  # until clients have committed their changes
HEARTBEAT_S = 2.0  # until they know the leader's time
RETRY_FOR_S = 10.0  # longer than a lease or a failover


async def advance_wall_time(clock: NodeClock, seconds: float) -> None:
    """Make all timestamps so much older. Timeouts and periodic jobs see only three seconds."""
    await clock.sleep(COMMITTED_S)
    clock.jump_all_wall_clocks(seconds - COMMITTED_S - HEARTBEAT_S)
    await clock.sleep(HEARTBEAT_S)


def with_defaults(settings: type, **defaults: float):
    """Patch the defaults of a class of settings. What a rig passes itself still wins."""
    return patch.object(settings, "__init__", partialmethod(settings.__init__, **defaults))


short_retries = with_defaults(ClientLimits, retry_for_s=RETRY_FOR_S)
short_wait_for_packing = patch.object(classes, "STUCK_S", 10.0)
