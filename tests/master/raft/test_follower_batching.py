"""What a commit costs: who is sent an entry at once, and what is written before the answer."""

import pytest

from master.raft import RaftNode, formats
from master.store import META
from tests.master.raft.cluster import LIMITS, Cluster, changed, name_of
from tests.master.raft.ledger import Add

# With the second, flushes stay in the event loop, and so steps are taken without waking the loop.
DISKS = pytest.mark.parametrize("inline_s", [0.0, 1.0], ids=["slow disks", "quick disks"])


async def additions(leader: RaftNode, numbers: range) -> None:
    for number in numbers:
        await leader.propose_at_once(Add(1, number, b"c", 1), lambda: None)


def followers_by_flushes(cluster: Cluster, leader: RaftNode) -> list[int]:
    """The follower that has flushed least comes first."""
    followers = (id for id in cluster.ids if id != leader.id)
    return sorted(followers, key=lambda id: cluster.stores[id].flushes)


@DISKS
@pytest.mark.parametrize("count", [3, 5])
def test_followers_beyond_a_majority_get_entries_together(count: int, inline_s: float) -> None:
    cluster = Cluster(1, count, changed(LIMITS, inline_flush_below_s=inline_s, together_s=0.1))

    async def main() -> None:
        await cluster.start()
        leader = await cluster.leader()
        await additions(leader, range(1, 151))
        flushes = sum(cluster.stores[id].flushes for id in followers_by_flushes(cluster, leader))
        assert flushes < 150 * (count // 2) * 1.3
        await cluster.settled()
        assert [cluster.ledgers[id].value(b"c") for id in cluster.ids] == [150] * count

    cluster.run(main)


@DISKS
def test_a_follower_that_stalls_delays_one_commit_briefly(inline_s: float) -> None:
    cluster = Cluster(2, 3, changed(LIMITS, inline_flush_below_s=inline_s))

    async def main() -> None:
        await cluster.start()
        leader, clock = await cluster.leader(), cluster.world.clock
        await additions(leader, range(1, 51))
        assert leader._core is not None
        (spare,) = leader._core.batching.spare
        (needed,) = (id for id in cluster.ids if id not in (leader.id, spare))
        cluster.world.pause(name_of(needed))
        taken_s = []
        for number in range(51, 101):
            began = clock.monotonic()
            await additions(leader, range(number, number + 1))
            taken_s.append(clock.monotonic() - began)
        assert taken_s[0] < 1.5 * LIMITS.together_s
        assert max(taken_s[1:]) < LIMITS.together_s / 2

    cluster.run(main)


@DISKS
def test_entries_are_durable_before_the_state_and_bring_it_back(inline_s: float) -> None:
    cluster = Cluster(3, 3, changed(LIMITS, inline_flush_below_s=inline_s, apply_flush_s=60.0))

    async def main() -> None:
        await cluster.start()
        leader = await cluster.leader()
        await additions(leader, range(1, 31))
        applied = cluster.monitors.durable(name_of(leader.id), META, b"applied") or bytes(8)
        assert formats.unpack_u64(applied) < leader.applied_index - 20
        for id in cluster.ids:
            cluster.crash(id)
        for id in cluster.ids:
            await cluster.restart(id)
        await cluster.leader()
        await cluster.settled()
        assert [cluster.ledgers[id].value(b"c") for id in cluster.ids] == [30, 30, 30]

    cluster.run(main)
