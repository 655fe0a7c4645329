"""Commands to submit to a simulated Raft cluster."""

from tests.master.raft.cluster import Cluster
from tests.master.raft.ledger import Add


async def additions(cluster: Cluster, count: int, client: int = 1) -> None:
    for number in range(1, count + 1):
        await cluster.add(Add(client, number, b"c%d" % client, 1))
