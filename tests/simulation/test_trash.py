"""Trees that clients remove come back from the trash, whichever client asks."""

import errno
from pathlib import Path
from typing import Any, cast

import pytest
import trio

from dfs.client import Client
from dfs.client.trash import TrashCan
from dfs.client.tree import Tree
from dfs.config import ChunkserverLimits
from dfs.errors import Failure
from dfs.messages.common import ROOT, Attributes
from dfs.messages.operations import (
    Create,
    MakeDirectory,
    MakeLink,
    RemoveDirectory,
    SetAttributes,
    Unlink,
)
from dfs.messages.trash import PurgeLost
from master.check.repair import FindingRepair
from master.history.restores import Restores
from master.leases.holders import LeaseHolders
from master.state import trash
from master.state.commands import AdjustInode, RestoreName
from master.state.trash import count
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import Knobs, SimCluster
from tests.support.scenarios import content, read_file, simulate, write_file
from tests.support.short_waits import advance_wall_time
from tests.support.sim_trash import ALICE, BOB, until_kept

AGE_S = 60  # what is younger than 25 s is not kept when it is removed
SLOW = Knobs(raft_pace=5.0)  # fewer heartbeats, so minutes pass faster


async def make_tree(client: Client, files: int) -> dict[bytes, Attributes]:
    """A directory `d` with some in it. Returns what they all look like."""
    top = await client.perform(MakeDirectory(client.root_inode, b"d", 0o750, ROOT))
    assert isinstance(top, Attributes)
    found = {b"/d": top}
    for directory in range(3):
        name = b"%d" % directory
        made = await client.perform(MakeDirectory(top.inode, name, 0o700 + directory, ROOT))
        assert isinstance(made, Attributes)
        for number in range(files):
            file = await client.create_file(Create(made.inode, b"f%d" % number, 0o640, True, ROOT))
            await file.write(0, b"%d" % number * 50)
            await file.close()
    await client.commit()
    return found | await looks(client)


async def looks(client: Client) -> dict[bytes, Attributes]:
    """Everything below `d`, by path."""
    tree, found = Tree(client, ROOT), {}
    pending = [b"/d"]
    while pending:
        path = pending.pop()
        attributes = found[path] = await tree.find(path)
        if attributes.mode & 0o040000:
            async for entry in tree.entries(attributes, path):
                pending.append(path + b"/" + entry.name)
    return found


async def remove_tree(client: Client) -> None:
    """As `rm -rf` does."""
    tree = Tree(client, ROOT)
    top = await tree.find(b"/d")
    async for directory in tree.entries(top, b"/d"):
        found = await tree.find(b"/d/" + directory.name)
        async for file in tree.entries(found, b""):
            await client.perform(Unlink(found.inode, file.name, ROOT))
        await client.perform(RemoveDirectory(top.inode, directory.name, ROOT))
    await client.perform(RemoveDirectory(client.root_inode, b"d", ROOT))
    await client.commit()


def same(one: Attributes, other: Attributes) -> bool:
    kept = "inode", "mode", "nlink", "uid", "gid", "size_bytes", "mtime_ns", "btime_ns"
    return all(getattr(one, name) == getattr(other, name) for name in kept)


def test_a_removed_tree_comes_back_as_it_was(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("master.history.restore_steps.AT_ONCE", 16)  # several for a directory

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("one", sync=False) as one, cluster.client("two") as two:
            await until_kept(cluster, one)
            before = await make_tree(one, 40)
            await advance_wall_time(cluster.world.clock, AGE_S)
            await remove_tree(one)
            await cluster.world.clock.sleep(10)
            can = TrashCan(two, ROOT)
            [found] = await can.versions(b"/d")
            back = await can.bring_back(found)
            assert (back.names, back.failed) == (len(before), 0)
            after = await looks(one)
            assert after.keys() == before.keys()
            assert [path for path in before if not same(before[path], after[path])] == []
            assert await can.versions(b"/d") == []

    simulate(tmp_path, scenario)


@pytest.mark.three_masters
@pytest.mark.parametrize("directory", [0, 2])
def test_the_leader_dies_while_it_brings_a_tree_back(
    tmp_path: Path, directory: int, monkeypatch: pytest.MonkeyPatch, expected_logs: ExpectedLogs
) -> None:
    """`directory`: so many are back with all names then."""
    expected_logs("")

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("one", sync=False) as one:
            await until_kept(cluster, one)
            before = await make_tree(one, 5)
            await advance_wall_time(cluster.world.clock, AGE_S)
            await remove_tree(one)
            taken, take = list[object](), Restores._take

            def take_with_a_death(self: Restores, asked: Any) -> Any:
                taken.append(asked)
                if len(taken) == 2 + directory:
                    cluster.world.crash(cluster.leader())
                return take(self, asked)

            monkeypatch.setattr(Restores, "_take", take_with_a_death)
            can = TrashCan(one, ROOT)
            [found] = await can.versions(b"/d")
            await can.bring_back(found)
            assert (await looks(one)).keys() == before.keys()

    simulate(tmp_path, scenario)


def test_a_slow_restore_is_not_begun_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It takes longer than a call may. A second attempt would count only the remaining names."""

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("one", sync=False) as one:
            await until_kept(cluster, one)
            before = await make_tree(one, 5)
            await advance_wall_time(cluster.world.clock, AGE_S)
            await remove_tree(one)
            restore = Restores.commit

            async def slowly(self: Restores, batch: Any) -> Any:
                await cluster.world.clock.sleep(0.2 * one.shared.limits.metadata_timeout_s)
                return await restore(self, batch)

            monkeypatch.setattr(Restores, "commit", slowly)
            can = TrashCan(one, ROOT)
            [found] = await can.versions(b"/d")
            assert (await can.bring_back(found)).names == len(before)

    simulate(tmp_path, scenario)


def test_what_another_client_has_just_removed(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("one", sync=False) as one, cluster.client("two") as two:
            await until_kept(cluster, one)
            for name in (b"f", b"g"):
                await write_file(one, name, b"text")
            await advance_wall_time(cluster.world.clock, AGE_S)
            can = TrashCan(two, ROOT)
            await one.perform(Unlink(one.root_inode, b"f", ROOT))
            assert [lost.path async for lost in can.below(b"/", recursive=False)] == [b"/f"]
            await one.perform(Unlink(one.root_inode, b"g", ROOT))
            assert len(await can.versions(b"/g")) == 1

    simulate(tmp_path, scenario)


def test_a_file_that_is_replaced_by_an_earlier_one_has_lost_its_name(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("one", sync=False) as one, cluster.client("two") as two:
            await until_kept(cluster, one)
            await write_file(one, b"f", b"text")
            await advance_wall_time(cluster.world.clock, AGE_S)
            await one.perform(Unlink(one.root_inode, b"f", ROOT))
            inode = await write_file(one, b"f", content(2, 100_000))
            can = TrashCan(two, ROOT)
            [found] = await can.versions(b"/f")
            file = await one.open_file(inode, ROOT, write=True)
            assert (await one.attributes(inode)).nlink == 1
            await can.bring_back(found, replaces=True)
            assert (await one.attributes(inode)).nlink == 0
            await file.close()

    simulate(tmp_path, scenario)


def test_a_file_within_a_removed_directory(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("one", sync=False) as one:
            await until_kept(cluster, one)
            await make_tree(one, 2)
            await advance_wall_time(cluster.world.clock, AGE_S)
            await remove_tree(one)
            can = TrashCan(one, ROOT)
            paths = [lost.path async for lost in can.below(b"/", recursive=True)]
            assert len(paths) == 1 + 3 + 6
            [found] = await can.versions(b"/d/1/f1")
            with pytest.raises(Failure) as caught:
                await can.bring_back(found)
            assert caught.value.errno == errno.ENOENT  # its directory is still gone
            await can.bring_back(found, await Tree(one, ROOT).place(b"/f"))
            assert await read_file(one, b"f") == b"1" * 50
            await can.empty(None)
            assert [lost.path async for lost in can.below(b"/", recursive=True)] == []

    simulate(tmp_path, scenario)


def test_earlier_contents_of_a_file(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("one", sync=False) as one, cluster.client("two") as two:
            await until_kept(cluster, one)
            inode = await write_file(one, b"f", content(1, 200_000))
            await advance_wall_time(cluster.world.clock, AGE_S)
            await one.set_attributes(SetAttributes(inode, ROOT, size_bytes=0))
            file = await one.open_file(inode, ROOT, write=True)
            await file.write(0, content(2, 100_000))
            await file.close()
            can = TrashCan(two, ROOT)
            [found] = await can.versions(b"/f")
            await can.bring_back(found, replaces=True)
            assert await read_file(one, b"f") == content(1, 200_000)
            [found] = await can.versions(b"/f")
            await can.bring_back(found, replaces=True)
            assert await read_file(one, b"f") == content(2, 100_000)

    simulate(tmp_path, scenario)


def test_users_see_and_bring_back_what_they_may(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("one", sync=False) as one:
            await until_kept(cluster, one)
            home = await one.perform(MakeDirectory(one.root_inode, b"home", 0o700, ROOT))
            assert isinstance(home, Attributes)
            await one.perform(SetAttributes(home.inode, ROOT, uid=ALICE.uid, gid=ALICE.gid))
            file = await one.create_file(Create(home.inode, b"f", 0o600, True, ALICE))
            await file.close()
            await advance_wall_time(cluster.world.clock, AGE_S)
            await one.perform(Unlink(home.inode, b"f", ALICE))
            with pytest.raises(Failure) as caught:
                await TrashCan(one, BOB).versions(b"/home/f")
            assert caught.value.errno == errno.EACCES
            with pytest.raises(Failure) as caught:
                await TrashCan(one, BOB).empty(None)
            assert caught.value.errno == errno.EPERM
            can = TrashCan(one, ALICE)
            [found] = await can.versions(b"/home/f")
            assert found.lost.uid == ALICE.uid
            await can.bring_back(found)
            assert (await one.lookup(home.inode, b"f")).uid == ALICE.uid

    simulate(tmp_path, scenario)


def test_a_full_trash_makes_room_for_new_files(tmp_path: Path, expected_logs: ExpectedLogs) -> None:
    """All disks are full of removed files. Writers wait until some are forgotten."""
    expected_logs("No space left|left the trash early|has version|yet to be resynced")
    size, count = 1 << 20, 8

    async def scenario(cluster: SimCluster) -> None:
        for number in cluster.chunkservers:
            disk = cluster.world.disk(f"chunkserver-{number}")
            disk.capacity_bytes = ChunkserverLimits().reserve_bytes + size * (count + 2)
        async with cluster.client("one", sync=False, hard=True) as one:
            await until_kept(cluster, one)
            for number in range(count):
                await write_file(one, b"old%d" % number, content(number, size), sync=True)
            await advance_wall_time(cluster.world.clock, AGE_S)
            for number in range(count):
                await one.perform(Unlink(one.root_inode, b"old%d" % number, ROOT))
            await cluster.world.clock.sleep(2)
            assert trash.count(cluster.leading().tables) == count
            for number in range(count):
                await write_file(one, b"new%d" % number, content(number, size), sync=True)
            assert await read_file(one, b"new0") == content(0, size)
            assert trash.count(cluster.leading().tables) < count

    simulate(tmp_path, scenario)


def test_nobody_forgets_what_others_have_lost_in_a_sticky_directory(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("one", sync=False) as one:
            await until_kept(cluster, one)
            tmp = await one.perform(MakeDirectory(one.root_inode, b"tmp", 0o1777, ROOT))
            assert isinstance(tmp, Attributes)
            home = await one.perform(MakeDirectory(tmp.inode, b"alice", 0o777, ALICE))
            assert isinstance(home, Attributes)
            for directory, user in ((tmp.inode, ALICE), (tmp.inode, BOB), (home.inode, ALICE)):
                name = b"of %d" % user.uid
                await (await one.create_file(Create(directory, name, 0o644, True, user))).close()
            await advance_wall_time(cluster.world.clock, AGE_S)
            for directory, user in ((tmp.inode, ALICE), (tmp.inode, BOB), (home.inode, ALICE)):
                await one.perform(Unlink(directory, b"of %d" % user.uid, user))
            await one.perform(RemoveDirectory(tmp.inode, b"alice", ALICE))

            async def lost() -> list[bytes]:
                found = TrashCan(one, ROOT).below(b"/tmp", recursive=True)
                return sorted([one.path async for one in found])

            everything = [b"/tmp/alice", b"/tmp/alice/of 1000", b"/tmp/of 1000", b"/tmp/of 1001"]
            assert await lost() == everything
            assert (await TrashCan(one, BOB).empty(b"/tmp")).names == 2
            assert await lost() == [b"/tmp/alice", b"/tmp/of 1000"]
            assert (await TrashCan(one, ALICE).empty(b"/tmp")).names == 2
            assert await lost() == []

    simulate(tmp_path, scenario)


def test_what_only_the_trash_has_is_absent_otherwise(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("one", sync=False) as one:
            await until_kept(cluster, one)
            inode = await write_file(one, b"f", b"text")
            await advance_wall_time(cluster.world.clock, AGE_S)
            await one.perform(Unlink(one.root_inode, b"f", ROOT))
            await one.commit()
            await cluster.world.clock.sleep(10)
            assert count(cluster.leading().tables) == 1
            with pytest.raises(Failure) as caught:
                await one.attributes(inode)
            assert caught.value.errno == errno.ENOENT

    simulate(tmp_path, scenario)


async def directory_of(client: Client, parent: int, name: bytes, mode: int) -> int:
    """Make a directory of Alice."""
    made = await client.perform(MakeDirectory(parent, name, mode, ALICE))
    assert isinstance(made, Attributes)
    return made.inode


def test_the_trash_asks_for_the_permissions_that_the_files_did(tmp_path: Path) -> None:
    """Bringing back needs no read permission. Listing and emptying need search permission."""

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("one", sync=False) as one:
            await until_kept(cluster, one)
            await one.perform(SetAttributes(1, ROOT, mode=0o777))
            closed = await directory_of(one, 1, b"closed", 0o744)
            inner = await directory_of(one, closed, b"inner", 0o777)
            for parent in (1, inner):
                await (await one.create_file(Create(parent, b"f", 0o600, True, ROOT))).close()
            await advance_wall_time(cluster.world.clock, AGE_S)
            for parent in (1, inner):
                await one.perform(Unlink(parent, b"f", ROOT))
            await one.perform(RemoveDirectory(closed, b"inner", ROOT))
            await one.perform(RemoveDirectory(1, b"closed", ROOT))
            can = TrashCan(one, BOB)
            [found] = await can.versions(b"/f")
            await can.bring_back(found)
            assert [lost.path async for lost in can.below(b"/", recursive=True)] == [b"/closed"]
            with pytest.raises(Failure) as caught:
                await can.versions(b"/closed/inner/f")
            assert caught.value.errno == errno.EACCES
            assert (await can.empty(b"/")).names == 0

    simulate(tmp_path, scenario, knobs=SLOW)


def test_contents_that_were_private_come_back_only_for_those_who_could_read_them(tmp_path):
    async def scenario(cluster):
        async with cluster.client("one", sync=False) as one:
            await until_kept(cluster, one)
            await one.perform(SetAttributes(1, ROOT, mode=0o777))
            file = await one.create_file(Create(1, b"f", 0o600, True, ROOT))
            await file.write(0, b"secret")
            await file.close()
            await advance_wall_time(cluster.world.clock, AGE_S)
            await one.set_attributes(SetAttributes(file.inode, ROOT, size_bytes=0))
            await one.perform(SetAttributes(file.inode, ROOT, mode=0o666))
            [found] = await TrashCan(one, BOB).versions(b"/f")
            with pytest.raises(Failure) as caught:
                await TrashCan(one, BOB).bring_back(found, replaces=True)
            assert caught.value.errno == errno.EACCES
            await TrashCan(one, ROOT).bring_back(found, replaces=True)
            assert (await one.lookup(1, b"f")).size_bytes == 6

    simulate(tmp_path, scenario, knobs=SLOW)


def test_emptying_a_directory_forgets_the_earlier_contents_of_its_files(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("one") as one:
            await until_kept(cluster, one)
            await one.perform(SetAttributes(1, ROOT, mode=0o777))
            files = [await write_file(one, name, b"secret") for name in (b"gone", b"here", b"root")]
            await one.perform(SetAttributes(files[1], ROOT, uid=BOB.uid))
            await advance_wall_time(cluster.world.clock, AGE_S)
            for file in files:
                await one.set_attributes(SetAttributes(file, ROOT, size_bytes=0))
            await one.perform(Unlink(1, b"gone", ROOT))
            assert (await TrashCan(one, BOB).empty(b"/")).names == 3
            tables = cluster.leading().tables
            assert [len(trash.of_name(tables, file, b"")) for file in files] == [0, 0, 1]

    simulate(tmp_path, scenario, knobs=SLOW)


@pytest.mark.three_masters
@pytest.mark.parametrize("by_fsck", [False, True])
def test_the_leader_changes_no_rows_that_a_client_may_cache(
    tmp_path: Path, *, by_fsck: bool
) -> None:
    """Not before all clients have reported their leases, and not after a cancelled request."""

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("one", sync=False) as one:
            await until_kept(cluster, one)
            inode = await write_file(one, b"f", b"text")
            await advance_wall_time(cluster.world.clock, AGE_S)
            await one.perform(Unlink(1, b"f", ROOT))
            await one.commit()
            leadership, tables = cluster.leadership(), cluster.leading().tables
            leases, [(id, lost)] = leadership.leases, trash.of_name(tables, 1, b"f")

            async def change() -> None:
                if by_fsck:
                    await FindingRepair(leases, cast(Any, None), print)._commit(AdjustInode(inode))
                else:
                    command = RestoreName(1, b"f", id, 1, b"f", ROOT)
                    await leadership.trash.restores.commit([(lost, command)])

            holders, clock = leases.holders, cluster.world.clock
            await leases.clear([1, inode])
            leases.holders = LeaseHolders(60.0, [7], leases.lease_clock.now())  # as at a new leader
            with clock.move_on_after(0.5):
                await change()
                raise AssertionError("session 7 has not reported its leases")
            leases.holders = holders
            async with trio.open_nursery() as nursery:
                nursery.start_soon(change)
                while not cluster.leading().raft.proposals.in_flight:
                    await clock.sleep(0.00001)
                nursery.cancel_scope.cancel()
            assert leases.is_busy(inode, 7)
            while leases.busy_count:
                await clock.sleep(0.01)

    simulate(tmp_path, scenario, knobs=SLOW)


@pytest.mark.three_masters
def test_purging_one_name_leaves_the_earlier_contents_of_a_file_with_another(tmp_path):
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client() as client:
            await until_kept(cluster, client)
            root, can = client.root_inode, TrashCan(client, ROOT)
            await write_file(client, b"stays", b"earlier", sync=True)
            inode = (await client.lookup(root, b"stays")).inode
            await client.perform(MakeLink(inode, root, b"goes", ROOT))
            await advance_wall_time(cluster.world.clock, AGE_S)
            await client.perform(SetAttributes(inode, ROOT, size_bytes=0))
            await client.perform(Unlink(root, b"goes", ROOT))
            await client.commit()
            [earlier] = await can.versions(b"/stays")
            [name] = (one for one in await can.versions(b"/goes") if one.lost.name)

            await client.cluster_call(PurgeLost(root, ((b"goes", name.lost.id),), ROOT))

            assert await can.versions(b"/goes") == []
            assert await can.versions(b"/stays") == [earlier]

    simulate(tmp_path, scenario)
