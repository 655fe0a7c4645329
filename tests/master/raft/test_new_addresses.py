"""Masters that get new addresses: one by one while the cluster runs, and all at once."""

import logging
from functools import partial

import pytest
import trio

from dfs.config import Master
from dfs.errors import Failure
from dfs.net.rpc import serve
from master.raft.reachability import own_address
from tests.conftest import ExpectedLogs
from tests.master.raft.cluster import Cluster, address_of, name_of
from tests.master.raft.ledger import Add

ALL = (1, 2, 3)


@pytest.fixture(autouse=True)
def _lines_are_expected(expected_logs: ExpectedLogs) -> None:
    expected_logs("cannot be reached where it is registered|it hands over|has gone silent")


def new(id: int) -> str:
    return f"{name_of(id)}:7100"


def stop_and_edit(cluster: Cluster, id: int, masters: dict[int, str]) -> None:
    """What an operator does: the master listens there, and its file names these."""
    cluster.crash(id)
    cluster.listens[id] = masters[id]
    cluster.edited[id] = masters


@pytest.mark.parametrize("seed", range(2))
def test_masters_move_one_by_one_while_the_cluster_runs(seed: int) -> None:
    """Each is told only its own new address."""
    cluster = Cluster(seed)

    async def main() -> None:
        await cluster.start()
        for id in ALL:
            await cluster.add(Add(1, id, b"c", 1))
            await cluster.settled()
            stop_and_edit(cluster, id, {i: address_of(i) for i in ALL} | {id: new(id)})
            await cluster.restart(id)
            await cluster.until(partial(all_know, cluster, {id: new(id)}), 10)
        await cluster.settled()
        leader = await cluster.leader()
        assert all(leader.is_reachable(id) for id in ALL)
        assert leader.members() == {id: new(id) for id in ALL}
        assert await cluster.add(Add(1, 4, b"c", 1)) == 4

    cluster.run(main)


def all_know(cluster: Cluster, places: dict[int, str]) -> bool:
    return all(places.items() <= cluster.nodes[id].members().items() for id in cluster.alive())


@pytest.mark.parametrize("seed", range(2))
def test_all_masters_move_at_once(seed: int) -> None:
    """There is never a majority at the old addresses, and no leader to ask."""
    cluster = Cluster(seed)

    async def main() -> None:
        await cluster.start()
        await cluster.add(Add(1, 1, b"c", 1))
        for id in ALL:
            stop_and_edit(cluster, id, {i: new(i) for i in ALL})
        for id in ALL:
            await cluster.restart(id)
        assert await cluster.until(lambda: bool(cluster.serving())) < 5
        assert await cluster.until(lambda: all_know(cluster, {i: new(i) for i in ALL})) < 5
        assert await cluster.add(Add(1, 2, b"c", 1)) == 2
        leader = await cluster.leader()
        await cluster.until(lambda: all(leader.is_reachable(id) for id in ALL))
        for id in ALL:  # the files are not needed any more
            cluster.edited.pop(id)
            cluster.crash(id)
        for id in ALL:
            await cluster.restart(id)
        await cluster.leader()

    cluster.run(main)


def test_a_lone_master_registers_its_new_address() -> None:
    cluster = Cluster(seed=1, count=1)

    async def main() -> None:
        await cluster.start()
        await cluster.leader()
        stop_and_edit(cluster, 1, {1: new(1)})
        await cluster.restart(1)
        await cluster.until(lambda: all_know(cluster, {1: new(1)}))

    cluster.run(main)


@pytest.mark.parametrize("seed", range(2))
def test_masters_that_swap_addresses_find_each_other(
    seed: int, expected_logs: ExpectedLogs
) -> None:
    """Whoever answers at the address of another master is not taken for it."""
    expected_logs("no link to master|cannot be reached where it is registered|has gone silent")
    cluster = Cluster(seed)
    swapped = {1: address_of(2), 2: address_of(3), 3: address_of(1)}

    async def main() -> None:
        await cluster.start()
        await cluster.add(Add(1, 1, b"c", 1))
        for id in ALL:
            stop_and_edit(cluster, id, swapped)
        for id in ALL:
            await cluster.restart(id)
        await cluster.until(lambda: all_know(cluster, swapped), 10)
        assert await cluster.add(Add(1, 2, b"c", 1)) == 2

    cluster.run(main)


def test_a_master_that_looks_for_the_others_at_old_addresses_says_so(
    caplog: pytest.LogCaptureFixture,
) -> None:
    caplog.set_level(logging.INFO)
    cluster = Cluster(seed=1)

    async def main() -> None:
        await cluster.start()
        await cluster.leader()
        for id in ALL:
            stop_and_edit(cluster, id, {i: address_of(i) for i in ALL} | {id: new(id)})
        for id in ALL:
            await cluster.restart(id)
        await cluster.world.clock.sleep(300)
        told = [line for line in caplog.messages if "no leader can be elected" in line]
        assert "master 3: cannot connect to master-3:7000: refused" in told[0]
        assert "change `masters`" in told[0]
        assert 4 * len(ALL) <= len(told) <= 6 * len(ALL)

    cluster.run(main)


def test_a_member_is_given_another_address_by_hand() -> None:
    """It answers at both, say through a second network."""
    cluster = Cluster(seed=1)

    async def main() -> None:
        await cluster.start()
        leader = await cluster.leader()
        await cluster.settled()
        for id in ALL:
            with pytest.raises(Failure, match=f"master {id} at {new(id)}: .*refused"):
                await leader.add_master(id, new(id))
            elsewhere = address_of(id % 3 + 1)
            with pytest.raises(Failure, match=f"master-{id % 3 + 1} answers at {elsewhere}"):
                await leader.add_master(id, elsewhere)
            node = cluster.nodes[id]
            second = partial(serve, node._endpoint, new(id), node.handlers())
            async with trio.open_nursery() as nursery:
                await nursery.start(second)
                await leader.add_master(id, new(id))
                await cluster.until(partial(all_know, cluster, {id: new(id)}))
                nursery.cancel_scope.cancel()

    cluster.run(main)


def test_an_emptied_disk_gets_no_vote_by_a_new_address(expected_logs: ExpectedLogs) -> None:
    """The third master is still down: with the emptied one there seems to be a majority."""
    expected_logs("is not the one the cluster knows")
    cluster = Cluster(seed=1)

    async def main() -> None:
        await cluster.start()
        await cluster.add(Add(1, 1, b"c", 1))
        await cluster.settled()
        for id in ALL:
            stop_and_edit(cluster, id, {i: new(i) for i in ALL})
        cluster.wipe(2)
        await cluster.restart(1)
        await cluster.restart(2)
        assert "is not the one the cluster knows" in await cluster.ends(2)
        await cluster.world.clock.sleep(30)
        assert cluster.serving() == []
        await cluster.restart(3)
        assert await cluster.add(Add(1, 2, b"c", 1)) == 2

    cluster.run(main)


def test_a_master_says_where_it_is() -> None:
    def said(listen: str, registered: str, advertise: str = "") -> str:
        masters = {"1": registered, "2": "b:1"}
        return own_address(Master("c", 1, listen, "/d", "key", masters, advertise))

    assert said("0.0.0.0:7001", "a:7001") == "a:7001"
    assert said("0.0.0.0:7001", "0.0.0.0:7001") == ""
    assert said("10.0.0.1:7001", "a:7001") == "a:7001"
    assert said("10.0.0.1:7009", "10.0.0.1:7001") == "10.0.0.1:7009"  # only that was changed
    assert said("10.0.0.1:7009", "10.0.0.1:7001", "a:7001") == "a:7001"
