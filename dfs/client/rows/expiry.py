"""Has a client's caches invalidated when its leases run out, as when it is cut off from the leader.

Rows and a kernel's attributes expire by themselves, but mapped pages do not. The leader waits
longer than the client counts (`SAFE_PART`), which leaves the time to drop them.
"""

from dfs.client.rows.leases import Leases
from dfs.runtime import Clock

AGAIN_S = 0.1  # polling interval while there is no session
LEAST_S = 0.001


async def invalidate_on_expiry(clock: Clock, leases: Leases) -> None:
    """Run until cancelled."""
    while True:
        await leases.until_valid()
        if not leases.valid():
            await clock.sleep(AGAIN_S)
            continue
        while left_s := leases.left_s():
            await clock.sleep(max(left_s, LEAST_S))
        leases.caches.invalidate_all()
