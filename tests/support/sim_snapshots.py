"""Taking and scheduling snapshots on a simulated cluster."""

from dfs.client import Client, snapshots
from dfs.client import snapshots as managing
from dfs.messages.snapshots import Schedule, SetSchedule, Snapshot
from tests.client.scene import Scene
from tests.simulation.cluster import Knobs

SLOW = Knobs(raft_pace=5.0)  # fewer heartbeats, so minutes pass faster


async def intervals(client: Client) -> list[int]:
    """The schedule of each snapshot, the oldest first."""
    return [one.every_s for one in reversed((await snapshots.listed(client)).snapshots)]


async def overdue(s: Scene, client: Client, every_s: int, keep: int) -> None:
    """Set a schedule that has been due for ten intervals."""
    due_ns = s.cluster.leading().raft.clock.now_ns() - 10 * every_s * 10**9
    await client.cluster_call(SetSchedule(Schedule(every_s, keep, due_ns)))


async def take(client: Client, name: bytes) -> Snapshot:
    taken = (await managing.create(client, name)).snapshot
    assert taken is not None
    return taken
