"""Every master of a new cluster learns of its founding."""

from itertools import permutations
from random import Random

import pytest

from tests.master.raft.cluster import Cluster, name_of
from tests.master.raft.ledger import Add


@pytest.mark.seeds(93)
def test_a_cluster_is_founded_although_its_masters_dial_each_other_at_once(seed: int) -> None:
    """Of two connections between the same masters one is closed, with what was sent on it."""
    cluster, random = Cluster(seed), Random(seed)

    async def main() -> None:
        for one, other in permutations(cluster.ids, 2):
            cluster.world.delay_link(name_of(one), name_of(other), random.uniform(0.0, 0.1))
        await cluster.start(1)
        await cluster.world.clock.sleep(random.uniform(0.2, 0.4))  # until about its first dial
        await cluster.start(2, 3)
        await cluster.add(Add(1, 1, b"c", 1))
        await cluster.settled()
        assert all(cluster.ledgers[id].value(b"c") == 1 for id in cluster.ids)

    cluster.run(main, limit_s=30)


def test_the_others_go_on_if_the_founder_has_reached_only_one_of_them(expected_logs) -> None:
    expected_logs("has gone silent|cannot be reached|during the handshake")
    cluster = Cluster(seed=1)

    async def main() -> None:
        await cluster.start(1, 3)
        cluster.world.delay_link(name_of(1), name_of(2), 0.2)  # the link of 2 and 3 comes first
        await cluster.until(lambda: cluster.nodes[3].is_up(1))
        cluster.world.partition(name_of(1), name_of(3))
        await cluster.start(2)
        await cluster.until(lambda: cluster.nodes[2].state_of(2) == "follower")
        cluster.crash(1)
        assert await cluster.add(Add(1, 1, b"c", 1)) == 1

    cluster.run(main, limit_s=30)
