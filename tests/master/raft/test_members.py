"""Members that come and go while something fails."""

from collections.abc import Awaitable, Callable
from contextlib import suppress

import pytest
import trio

from dfs.errors import Failure
from master.raft import RaftNode
from tests.conftest import ExpectedLogs
from tests.master.raft.cluster import LIMITS, Cluster, address_of, changed, name_of
from tests.master.raft.ledger import Add


@pytest.mark.parametrize("place", [0, 1])
def test_a_removal_that_is_undone_shuts_nobody_out(place: int, expected_logs: ExpectedLogs) -> None:
    """The leader is cut off as it is asked; the others go on without it, and it comes back."""
    expected_logs("has gone silent")
    cluster = Cluster(seed=1)

    async def main() -> None:
        clock = cluster.world.clock
        await cluster.start()
        leader = await cluster.leader()
        await cluster.settled()
        member = [id for id in cluster.ids if id != leader.id][place]
        cluster.world.isolate(name_of(leader.id))
        async with trio.open_nursery() as nursery:

            async def remove() -> None:
                with suppress(Failure):
                    await leader.remove_master(member)

            nursery.start_soon(remove)
            await clock.sleep(6)
            cluster.world.heal(reset=True)
            await clock.sleep(20)
        await cluster.add(Add(1, 1, b"x", 1))
        cluster.crash((await cluster.leader()).id)  # two of three are alive
        await clock.sleep(10)
        await cluster.add(Add(1, 2, b"x", 1))

    cluster.run(main)


def test_a_master_whose_snapshot_takes_long_catches_up_while_others_write() -> None:
    limits = changed(LIMITS, snapshot_piece_bytes=64, compact_entries=60, keep_entries=20)
    cluster = Cluster(seed=1, limits=limits)

    async def main() -> None:
        clock = cluster.world.clock
        await cluster.start()
        leader = await cluster.leader()
        member = next(id for id in cluster.ids if id != leader.id)
        numbers = iter(range(1, 1 << 20))

        async def write_for(seconds: float) -> None:
            until = clock.monotonic() + seconds
            while clock.monotonic() < until:
                number = next(numbers)
                await cluster.add(Add(1, number, b"%d" % (number % 300) + bytes(300), 1))
                await clock.sleep(0.01)

        await write_for(1)
        cluster.crash(member)
        await write_for(2)
        await cluster.restart(member)
        await write_for(5)
        assert leader.commit_index - cluster.nodes[member].applied_index < 20

    cluster.run(main)


def test_the_removal_of_the_last_other_master_outlives_a_power_loss(
    expected_logs: ExpectedLogs,
) -> None:
    expected_logs("handshake")
    cluster = Cluster(seed=1, count=2)

    async def main() -> None:
        await cluster.start()
        leader = await cluster.leader()
        other = next(id for id in cluster.ids if id != leader.id)
        await cluster.settled()
        await leader.remove_master(other)
        cluster.crash(leader.id)
        cluster.crash(other)
        await cluster.restart(leader.id)
        await cluster.world.clock.sleep(10)
        assert cluster.nodes[leader.id].may_read()

    cluster.run(main)


async def with_a_slow_newcomer(
    cluster: Cluster, meanwhile: Callable[[], Awaitable[None]], entries: int = 400
) -> Failure | None:
    """A lone master with some state gets another, which takes seconds to fetch it; why not."""
    await cluster.start()
    leader = await cluster.leader()
    for number in range(1, entries):
        await cluster.add(Add(1, number, b"%d" % number + bytes(400), 1))
    await cluster.start(4)
    answers: list[Failure | None] = []

    async def add() -> None:
        for _ in range(20):
            try:
                await leader.add_master(4, address_of(4))
            except Failure as failure:
                answers.append(failure)
            else:
                answers.append(None)
                return

    async with trio.open_nursery() as nursery:
        nursery.start_soon(add)
        await cluster.world.clock.sleep(0.4)
        await meanwhile()
    return answers[-1]


def slow_to_fetch(piece_bytes: int = 512) -> Cluster:
    limits = changed(LIMITS, snapshot_piece_bytes=piece_bytes, compact_entries=60, keep_entries=20)
    cluster = Cluster(seed=1, count=1, limits=limits)
    cluster.world.delay_link(name_of(1), name_of(4), 0.008)  # for each of some hundred pieces
    return cluster


# A short log may go with a large state.
@pytest.mark.parametrize(("entries", "piece_bytes"), [(70, 64), (400, 512)])
def test_a_new_master_holds_nobody_up_while_it_fetches_the_state(
    entries: int, piece_bytes: int
) -> None:
    cluster = slow_to_fetch(piece_bytes)

    async def write() -> None:
        began = cluster.world.clock.monotonic()
        await cluster.add(Add(1, entries, b"x", 1))
        assert cluster.world.clock.monotonic() - began < 0.2
        assert sorted(cluster.nodes[1].members()) == [1]

    async def main() -> None:
        assert await with_a_slow_newcomer(cluster, write, entries) is None
        assert sorted(cluster.nodes[1].members()) == [1, 4]
        await cluster.settled(1, 4)

    cluster.run(main)


def test_what_a_new_master_had_on_another_disk_does_not_count(expected_logs: ExpectedLogs) -> None:
    """It was emptied before it was a member, and has everything to fetch again."""
    expected_logs("has gone silent|no snapshot")
    cluster = slow_to_fetch()

    async def exchange_its_disk() -> None:
        core = cluster.nodes[1]._core
        assert core is not None
        await cluster.until(lambda: core.match_index(4) > 350)
        cluster.crash(4)
        cluster.wipe(4)
        await cluster.restart(4)
        await cluster.until(lambda: cluster.nodes[1].is_reachable(4))

    async def main() -> None:
        await cluster.start()
        leader = await cluster.leader()
        for number in range(1, 400):
            await cluster.add(Add(1, number, b"%d" % number + bytes(400), 1))
        await cluster.start(4)
        for _ in range(2):
            with pytest.raises(Failure, match="still fetching"):
                await leader.add_master(4, address_of(4))
            await exchange_its_disk()

    cluster.run(main)


def test_a_new_master_that_dies_before_it_counts_leaves_the_others_alone(
    expected_logs: ExpectedLogs,
) -> None:
    expected_logs("has gone silent")
    cluster = slow_to_fetch()

    async def die() -> None:
        cluster.crash(4)
        await cluster.world.clock.sleep(10)
        await cluster.add(Add(1, 400, b"x", 1))

    async def main() -> None:
        assert await with_a_slow_newcomer(cluster, die) is not None
        assert sorted(cluster.nodes[1].members()) == [1]

    cluster.run(main)


def test_a_master_that_was_away_votes_for_one_that_has_come_meanwhile(
    expected_logs: ExpectedLogs,
) -> None:
    """It does not know the other as a member, and can hear of it from the next leader only."""
    expected_logs("has gone silent")
    cluster = Cluster(seed=1)

    async def main() -> None:
        await cluster.start()
        leader = await cluster.leader()
        await cluster.settled()
        away, leaving = (id for id in cluster.ids if id != leader.id)
        cluster.crash(away)
        await cluster.start(4)
        await leader.add_master(4, address_of(4))
        await leader.remove_master(leaving)
        await cluster.add(Add(1, 1, b"x", 1))
        cluster.crash(leaving)
        cluster.crash(leader.id)
        await cluster.restart(away)  # two of three are alive
        assert (await cluster.leader(10)).id == 4
        assert await cluster.add(Add(1, 2, b"x", 1)) == 2
        await cluster.settled(4, away)

    cluster.run(main)


def test_a_new_master_votes_before_it_knows_that_it_counts(expected_logs: ExpectedLogs) -> None:
    expected_logs("has gone silent")
    cluster = Cluster(seed=1)

    async def main() -> None:
        await cluster.start()
        leader = await cluster.leader()
        await cluster.start(4)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(leader.add_master, 4, address_of(4))
            await cluster.until(lambda: leader.is_reachable(4))
            cluster.world.delay_link(name_of(leader.id), name_of(4), 0.02)
            await cluster.until(lambda: 4 in leader.members())
            cluster.crash(4)
        assert 4 not in cluster.nodes[4].members()
        cluster.crash(leader.id)
        await cluster.restart(4)  # three of four are alive, and all are needed
        await cluster.leader(10)
        assert await cluster.add(Add(1, 1, b"x", 1)) == 1

    cluster.run(main)


def test_an_emptied_disk_is_found_out_by_a_master_that_hears_of_it_later(
    expected_logs: ExpectedLogs,
) -> None:
    expected_logs("has gone silent|is not the one the cluster knows")
    cluster = Cluster(seed=1)

    async def main() -> None:
        await cluster.start()
        leader = await cluster.leader()
        away, other = (id for id in cluster.ids if id != leader.id)
        cluster.crash(away)
        await cluster.start(4)
        await leader.add_master(4, address_of(4))
        cluster.crash(4)
        cluster.wipe(4)
        for id in (leader.id, other):
            cluster.world.partition(name_of(id), name_of(4))
            cluster.world.partition(name_of(id), name_of(away))
        await cluster.restart(away)
        await cluster.restart(4)
        await cluster.until(lambda: cluster.nodes[away].is_reachable(4))
        cluster.world.heal_between(name_of(leader.id), name_of(away))
        assert "is not the one the cluster knows" in await cluster.ends(4)

    cluster.run(main)


def test_nobody_is_told_that_a_master_was_added_before_that_is_committed(
    expected_logs: ExpectedLogs,
) -> None:
    """The answer to the first request was lost, and then the leader its followers."""
    expected_logs("has gone silent|during the handshake")
    cluster = Cluster(seed=1)

    async def main() -> None:
        await cluster.start()
        leader = await cluster.leader()
        others = [id for id in cluster.ids if id != leader.id]
        await cluster.start(4)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_unanswered, leader)
            await cluster.until(lambda: leader.is_reachable(4))
            for id in others:
                cluster.world.delay_link(name_of(leader.id), name_of(id), 0.03)
            await cluster.until(lambda: 4 in leader.members())
            assert leader._core is not None
            assert leader._core.change_pending()
            for id in others:
                cluster.crash(id)
            with pytest.raises(Failure):
                await leader.add_master(4, address_of(4))
        for id in others:
            await cluster.restart(id)
        await cluster.leader()

    cluster.run(main)


async def _unanswered(leader: RaftNode) -> None:
    with suppress(Failure):
        await leader.add_master(4, address_of(4))


def test_a_removal_is_answered_by_the_next_leader_as_well(expected_logs: ExpectedLogs) -> None:
    """The first answer was lost with the leader."""
    expected_logs("has gone silent")
    cluster = Cluster(seed=1, count=5)

    async def main() -> None:
        await cluster.start()
        leader = await cluster.leader()
        member = next(id for id in cluster.ids if id != leader.id)
        await leader.remove_master(member)
        await cluster.settled(*(id for id in cluster.ids if id != member))
        cluster.crash(leader.id)
        await (await cluster.leader()).remove_master(member)
        with pytest.raises(Failure, match="no master has the id 9"):
            await (await cluster.leader()).remove_master(9)

    cluster.run(main)
