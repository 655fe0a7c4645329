"""Who may lead: a master that others cannot connect to at its registered address does not."""

import pytest

from dfs.errors import Code, Failure
from master.raft import RaftNode, formats
from master.raft.formats import Message
from tests.conftest import ExpectedLogs
from tests.master.raft.cluster import Cluster, address_of, name_of
from tests.master.raft.ledger import Add
from tests.master.raft.rig import Rig

ELSEWHERE = "master-3:7999"  # what master 3 listens on after its `listen` was changed


@pytest.fixture(autouse=True)
def _lines_are_expected(expected_logs: ExpectedLogs) -> None:
    expected_logs("cannot be reached where it is registered|it hands over|has gone silent")


async def write(cluster: Cluster, client: int, count: int = 5) -> None:
    for number in range(1, count + 1):
        await cluster.add(Add(client, number, b"c", 1))


async def led_by(cluster: Cluster, id: int) -> RaftNode:
    """Have that one lead."""
    leader = await cluster.leader()
    if leader.id != id:
        await cluster.until(lambda: cluster.serving() == [leader.id])
        await leader.transfer(id)
        await cluster.until(cluster.nodes[id].may_read)
    return cluster.nodes[id]


async def move_third(cluster: Cluster) -> None:
    """Restart master 3 with another port in `listen`."""
    cluster.crash(3)
    cluster.listens[3] = ELSEWHERE
    await cluster.restart(3)
    await cluster.until(lambda: cluster.nodes[1].is_up(3) and cluster.nodes[2].is_up(3))


def test_a_master_that_listens_elsewhere_is_listed_as_not_reachable_and_gets_no_lead() -> None:
    cluster = Cluster(seed=1)

    async def main() -> None:
        await cluster.start()
        leader = await led_by(cluster, 1)
        assert leader.is_reachable(3)
        await move_third(cluster)
        await cluster.until(lambda: leader._reach.problem(3) is not None)
        with pytest.raises(Failure, match=r"master 3 cannot lead.*master-3:7000") as caught:
            await leader.transfer(3)
        assert caught.value.code is Code.CONFIG
        await cluster.until(lambda: not leader.is_reachable(3))
        assert leader.state_of(3) == "follower"
        await write(cluster, 1)
        await cluster.settled()  # it follows as ever
        assert cluster.nodes[3].out_of_reach(3)  # and knows

        cluster.crash(3)
        del cluster.listens[3]
        await cluster.restart(3)
        await cluster.until(lambda: leader._reach.problem(3) == "")
        await write(cluster, 2)
        await cluster.settled()
        await leader.transfer(3)
        await cluster.until(cluster.nodes[3].may_read)

    cluster.run(main)


@pytest.mark.parametrize("seed", range(6))
def test_when_the_leader_dies_the_one_that_clients_find_takes_over(seed: int) -> None:
    cluster = Cluster(seed)

    async def main() -> None:
        await cluster.start()
        await led_by(cluster, 1)
        await move_third(cluster)
        await cluster.until(lambda: not cluster.nodes[2].is_reachable(3))
        await write(cluster, 1)
        cluster.crash(1)
        assert await cluster.until(cluster.nodes[2].may_read) < 3.0
        await write(cluster, 2)
        assert cluster.nodes[2].is_leader()

    cluster.run(main)


def test_a_leader_that_nobody_can_connect_to_any_more_hands_over_in_seconds() -> None:
    """A firewall drops new connections; those of the other masters go on."""
    cluster = Cluster(seed=2)

    async def main() -> None:
        await cluster.start()
        old = await cluster.leader()
        await write(cluster, 1)
        cluster.world.shut(name_of(old.id))
        assert await cluster.until(lambda: not old.may_read()) < 5.0
        assert await cluster.until(lambda: bool(cluster.serving())) < 0.2
        assert cluster.serving() != [old.id]
        cluster.world.reopen(name_of(old.id))
        await cluster.until(lambda: cluster.nodes[cluster.serving()[0]].is_reachable(old.id))

    cluster.run(main)


def test_who_alone_has_the_newest_entries_leads_until_another_has_them() -> None:
    cluster = Cluster(seed=3)

    async def main() -> None:
        await cluster.start()
        await led_by(cluster, 1)
        await move_third(cluster)
        cluster.world.isolate(name_of(2))
        await write(cluster, 1, 20)
        cluster.crash(1)
        cluster.world.heal()
        await cluster.until(cluster.nodes[2].may_read)
        assert cluster.nodes[3].meter.leaderships == 1
        assert cluster.ledgers[2].value(b"c") == 20
        await write(cluster, 2)
        assert cluster.serving() == [2]

    cluster.run(main)


def test_where_nobody_can_connect_to_anybody_the_leader_stays() -> None:
    cluster = Cluster(seed=4)

    async def main() -> None:
        await cluster.start()
        leader = await cluster.leader()
        await write(cluster, 1)
        term = leader.term
        for id in cluster.ids:
            cluster.world.shut(name_of(id))
        await cluster.until(lambda: leader.out_of_reach(leader.id))
        for _ in range(200):
            await cluster.world.clock.sleep(0.1)
            assert leader.may_read()
        assert leader.term == term

    cluster.run(main)


def test_two_that_cannot_connect_to_each_other_still_elect_one_of_them() -> None:
    cluster = Cluster(seed=5)

    async def main() -> None:
        await cluster.start()
        await led_by(cluster, 1)
        for id in cluster.ids:
            cluster.world.shut(name_of(id))
        await cluster.until(lambda: cluster.nodes[2].out_of_reach(3))
        await cluster.until(lambda: cluster.nodes[3].out_of_reach(2))
        cluster.crash(1)
        await cluster.until(lambda: bool(cluster.serving()), 8.0)
        await write(cluster, 1)

    cluster.run(main)


def test_one_voice_out_of_three_changes_nothing() -> None:
    cluster = Cluster(seed=6)

    async def main() -> None:
        await cluster.start()
        leader = await led_by(cluster, 3)
        term = leader.term
        cluster.nodes[1]._reach._problems[3] = "a test that failed by chance"
        cluster.nodes[1]._reach_changed()
        await cluster.until(lambda: 3 in leader._reach._reported.get(1, ()))
        assert not leader.out_of_reach(3)
        await write(cluster, 1)
        assert leader.term == term

    cluster.run(main)


def test_a_new_master_is_not_added_at_an_address_where_it_does_not_answer() -> None:
    cluster = Cluster(seed=7)

    async def main() -> None:
        await cluster.start()
        leader = await cluster.leader()
        await cluster.start(4)
        with pytest.raises(Failure, match=r"master 4 at master-4:7999: .*refused"):
            await leader.add_master(4, "master-4:7999")
        assert sorted(leader.members()) == [1, 2, 3]
        await leader.add_master(4, address_of(4))
        assert sorted(leader.members()) == [1, 2, 3, 4]

    cluster.run(main)


def test_what_an_alive_may_say() -> None:
    def decoded(message: Message) -> Message:
        usual = {"moved": [], "wall_ns": 1, "health": b""}
        return formats.decode_message(formats.encode_message(usual | message))

    assert decoded({"type": "alive", "unreached": [3], "later": 1})["unreached"] == [3]
    for wrong in (3, ["3"], [True], [None]):
        with pytest.raises(Failure, match="alive"):
            decoded({"type": "alive", "unreached": wrong})


# -- votes


def supports(rig: Rig, index: int) -> bool:
    """Whether master 3 gets support with a log that ends there, in the first term."""
    rig.deliver(
        3, "prevote", term=5, last_log_index=index, last_log_term=rig.core.journal.last_term
    )
    return bool(rig.messages("prevote_ok", 3))


def silent_for(seconds: float) -> Rig:
    rig = Rig()
    rig.pass_time(seconds)
    return rig


def test_support_depends_on_reach_unless_there_is_nobody_better() -> None:
    in_reach = silent_for(0.6)
    last = in_reach.core.journal.last_index
    assert supports(in_reach, last)
    for seconds, index, supported in ((0.6, last, False), (0.6, last + 1, True), (3.1, last, True)):
        rig = silent_for(seconds)
        rig.hidden.append(3)
        assert supports(rig, index) is supported, (seconds, index)
