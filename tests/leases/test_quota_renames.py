"""Renames between quotas, in one operation and with a temporary quota."""

import errno
from contextlib import suppress

import pytest
import trio

from dfs.client import quota_trees
from dfs.errors import Failure
from dfs.layout import ROOT_INODE
from dfs.messages.common import ROOT, Credentials
from dfs.messages.operations import (
    Create,
    MakeLink,
    QuotaState,
    RemoveDirectory,
    Rename,
    RenameFlags,
    SetAttributes,
    SetQuota,
    TemporaryStep,
    Unlink,
)
from dfs.messages.shards import Hold, HoldVolume
from dfs.messages.trash import ListLost, LostNames, SetKeep
from dfs.messages.volumes import SetVolume, VolumeStep
from dfs.rules.namespace import reassigning
from dfs.rules.namespace.flags import IMMUTABLE
from dfs.rules.namespace.queries import find_inode
from master.check.state import check_state
from master.clients import operations
from master.leases.leases import HELD_UP_S
from master.scanning.findings import Found
from master.state.quotas import quota_use, temporary_quotas
from master.state.volumes import volume_rows
from tests.support.scenarios import simulate
from tests.support.short_waits import advance_wall_time
from tests.support.sim_files import change_mode, exists, make, mkdir
from tests.support.sim_snapshots import take
from tests.volumes.rig import discard, put

MIB = 1 << 20
NAMES = 6  # of the tree


class Scene:
    """/all/old/tree is to move to /all/new. All three above it, and tree/nested, have quotas."""

    def __init__(self, cluster, client):
        self.cluster, self.client = cluster, client

    async def build(self):
        self.all = await self.with_quota(b"all", ROOT_INODE)
        self.old = await self.with_quota(b"old", self.all)
        self.new = await self.with_quota(b"new", self.all)
        self.tree = await mkdir(self.client, b"tree", self.old)
        self.sub = await mkdir(self.client, b"sub", self.tree)
        self.nested = await self.with_quota(b"nested", self.tree)
        self.file = await make(self.client, b"file", self.sub)
        await self.client.perform(MakeLink(self.file, self.tree, b"link", ROOT))
        await make(self.client, b"inner", self.nested)
        await make(self.client, b"other", self.tree)

    async def until(self, is_so):
        for _ in range(600):
            if is_so():
                return
            await self.cluster.world.clock.sleep(0.25)
        raise AssertionError("it never happened")

    async def with_quota(self, name, parent):
        directory = await mkdir(self.client, name, parent)
        await self.limit(directory)
        return directory

    async def limit(self, directory, files=0, size=0, state=QuotaState.IN_FORCE):
        await self.client.perform(SetQuota(directory, files, size, state, ROOT))

    async def move(self, client=None, flags=0, caller=ROOT):
        rename = Rename(self.old, b"tree", self.new, b"tree", flags, caller)
        try:
            await (client or self.client).perform(rename)
        except Failure as failure:
            return errno.errorcode[failure.errno]
        return "ok"

    @property
    def tables(self):
        return self.cluster.leading().tables

    def quota(self, directory):
        return quota_use.find(self.tables, directory)

    def check_state(self):
        assert [one for one in check_state(self.tables) if isinstance(one, Found)] == []

    async def must_be_in(self, directory):
        assert (await self.client.lookup(directory, b"tree")).inode == self.tree
        for inode in (self.tree, self.sub, self.file):
            assert volume_rows.tag_of(self.tables, inode) == directory
            assert (await self.client.attributes(inode)).quota == directory
        assert self.quota(self.nested).above == directory
        assert self.quota(self.tree) is None
        assert not list(temporary_quotas.listed(self.tables))
        self.check_state()


@pytest.fixture(params=["small", "large"])
def run(request, tmp_path, monkeypatch):
    if request.param == "large":
        monkeypatch.setattr(reassigning, "NAMES_MAX", 2)

    def run(case):
        async def scenario(cluster):
            async with cluster.client("a") as client:
                scene = Scene(cluster, client)
                await scene.build()
                await case(scene)

        simulate(tmp_path, scenario)

    return run


small = pytest.mark.parametrize("run", ["small"], indirect=True)
large = pytest.mark.parametrize("run", ["large"], indirect=True)


def test_a_tree_moves_if_it_fits_exactly_even_below_a_full_quota(run):
    async def case(s):
        await take(s.client, b"before")
        await s.limit(s.all, files=1)
        await s.limit(s.new, files=NAMES)
        assert await s.move() == "EDQUOT"
        await s.must_be_in(s.old)
        await s.limit(s.new, files=NAMES + 1)
        assert await s.move() == "ok"
        await s.must_be_in(s.new)
        assert (s.quota(s.old).files_used, s.quota(s.new).files_used) == (1, NAMES + 1)

    run(case)


@pytest.mark.parametrize("is_mover", [False, True])
def test_an_open_writer_is_counted_and_goes_on_under_the_new_quota(run, is_mover):
    async def case(s):
        await s.limit(s.new, size=MIB // 2)
        await s.client.perform(Rename(s.old, b"tree", ROOT_INODE, b"tree", 0, ROOT))
        s.old = ROOT_INODE
        async with s.cluster.client("b") as other:
            writer = s.client if is_mover else other
            file = await writer.create_file(Create(s.sub, b"open", 0o644, True, ROOT))
            await file.write(0, b"1" * MIB)
            assert await s.move() == "EDQUOT"
            await s.limit(s.new, size=2 * MIB)
            assert await s.move() == "ok"
            with pytest.raises(Failure, match="quota"):
                await file.write(MIB, b"2" * 2 * MIB)
            await file.write(MIB, b"3" * MIB)
            await file.sync()
            await file.close()
        assert s.quota(s.new).bytes_used == 2 * MIB
        await s.must_be_in(s.new)

    run(case)


def test_nothing_moves_that_would_weaken_a_border(run, monkeypatch):
    async def case(s):
        await s.client.perform(MakeLink(s.file, s.old, b"stays", ROOT))
        assert await s.move() == "EXDEV"
        await s.client.perform(Unlink(s.old, b"stays", ROOT))
        for volume in (s.old, s.new):
            await s.client.cluster_call(SetVolume(volume, VolumeStep.BEGIN))
            assert await s.move() == "EXDEV"
            with monkeypatch.context() as patch:  # as if the volume were still in the log
                patch.setattr(operations.Operations, "_limited_rename", lambda _, rename: rename)
                assert await s.move() == "EXDEV"
            await s.client.cluster_call(SetVolume(volume, VolumeStep.REMOVE))
        for directory in (s.old, s.new, s.tree):
            await change_mode(s.client, directory, 0o777)
        assert await s.move(caller=Credentials(7, 7)) == "EXDEV"
        await s.client.cluster_call(SetKeep(directory=s.new, days=1, caller=ROOT))
        assert await s.move() == "EXDEV"
        await s.client.cluster_call(SetKeep(directory=s.old, days=1, caller=ROOT))
        await s.limit(s.nested, state=QuotaState.SETTING)
        assert await s.move() == "EXDEV"
        await s.limit(s.nested)
        for held, outcome in ((s.nested, "EXDEV"), (s.all, "EROFS")):
            await s.client.cluster_call(SetVolume(held, VolumeStep.BEGIN))
            await s.client.cluster_call(HoldVolume(held, 1, Hold.READ_ONLY))
            assert await s.move() == outcome
            await s.client.cluster_call(HoldVolume(held, 1, Hold.NONE))
        await s.must_be_in(s.old)
        assert await s.move() == "ok"  # a volume, within another one
        await s.must_be_in(s.new)

    run(case)


@small
def test_an_exchange_needs_space_only_for_the_difference(run):
    async def case(s):
        other = await make(s.client, b"tree", s.new)
        await s.limit(s.new, files=NAMES + 1)
        assert await s.move(flags=RenameFlags.EXCHANGE) == "ok"
        await s.must_be_in(s.new)
        assert volume_rows.tag_of(s.tables, other) == s.old

    run(case)


@pytest.mark.three_masters
@small
def test_of_renames_at_the_same_time_only_those_succeed_that_fit(run):
    async def case(s):
        async def move(name):
            with suppress(Failure):
                await s.client.perform(Rename(s.old, name, s.new, name, 0, ROOT))

        names = [b"%d" % n for n in range(5)]
        for name in names:
            await make(s.client, name, s.old)
        await s.limit(s.new, files=4)
        async with trio.open_nursery() as nursery:
            for name in names:
                nursery.start_soon(move, name)
        assert sum([await exists(s.client, name, s.new) for name in names]) == 3
        s.check_state()

    run(case)


@large
def test_a_tree_above_the_limit_is_left_to_a_copy(run, monkeypatch):
    async def case(s):
        assert await s.move() == "EXDEV"
        await s.must_be_in(s.old)

    monkeypatch.setattr(quota_trees, "TREE_NAMES_MAX", NAMES - 1)
    run(case)


@pytest.mark.three_masters
@large
@pytest.mark.parametrize("last", [TemporaryStep.BEGIN, TemporaryStep.REMOVE])
def test_the_next_leader_finishes_for_a_client_that_has_gone(run, monkeypatch, last):
    take_step = quota_trees._take_step

    async def case(s):
        stopped = trio.Event()

        async def stopping(client, top, step):
            if client is mover and stopped.is_set():
                await trio.sleep_forever()
            await take_step(client, top, step)
            if client is mover and step == last:
                stopped.set()
                await trio.sleep_forever()

        monkeypatch.setattr(quota_trees, "_take_step", stopping)
        async with s.cluster.client("b") as mover, trio.open_nursery() as nursery:
            await make(mover, b"first")
            nursery.start_soon(s.move, mover)
            await stopped.wait()
            await take(s.client, b"midway")
            s.check_state()
            await s.cluster.stop(s.cluster.leader())
            await s.cluster.until_leader()
            assert s.quota(s.tree) is not None
            nursery.cancel_scope.cancel()
        await s.until(lambda: not list(temporary_quotas.listed(s.tables)))
        await s.must_be_in(s.old if last == TemporaryStep.BEGIN else s.new)

    run(case)


@large
def test_a_quota_that_an_operator_sets_meanwhile_stays(run, monkeypatch):
    take_step = quota_trees._take_step

    async def case(s):
        async def overtaken(client, top, step):
            if step == TemporaryStep.REMOVE:
                await s.limit(top, files=50)
            await take_step(client, top, step)

        monkeypatch.setattr(quota_trees, "_take_step", overtaken)
        assert await s.move() == "ok"
        assert (s.quota(s.tree).files_max, s.quota(s.tree).files_used) == (50, NAMES)
        s.check_state()

    run(case)


def test_nothing_moves_that_the_caller_could_not_remove(run):
    async def case(s):
        user = Credentials(7, 7)
        for directory in (s.old, s.new, s.tree, s.sub, s.nested):
            await change_mode(s.client, directory, 0o777)
        for directory, mode in ((s.nested, 0o700), (s.sub, 0o1777)):
            await change_mode(s.client, directory, mode)
            assert await s.move(caller=user) == "EXDEV"
            await change_mode(s.client, directory, 0o777)
        for flags, outcome in ((IMMUTABLE, "EXDEV"), (0, "ok")):
            await s.client.perform(SetAttributes(s.file, ROOT, flags=flags))
            assert await s.move(caller=user) == outcome

    run(case)


def test_a_share_of_the_new_place_does_not_show_what_the_tree_had_lost(run):
    async def case(s):
        await put(s.client, s.sub, b"secret")
        await advance_wall_time(s.cluster.world.clock, 61)
        await discard(s.client, s.sub, b"secret")
        assert await s.move() == "ok"
        for shared, count in ((s.tree, 1), (s.new, 0)):
            asked = ListLost(s.sub, ROOT, below=shared, place=s.sub)
            assert len((await s.client.cluster_call(asked, LostNames)).lost) == count

    run(case)


@small
def test_a_file_stays_in_its_volume_when_the_directory_of_its_tag_is_gone(run):
    async def case(s):
        await s.client.cluster_call(SetKeep(directory=ROOT_INODE, days=0, caller=ROOT))
        await s.limit(s.sub)  # without the walk, so its file keeps the outer tag
        await s.client.perform(Unlink(s.tree, b"link", ROOT))
        assert await s.move() == "ok"
        await s.client.perform(RemoveDirectory(s.all, b"old", ROOT))
        await s.until(lambda: find_inode(s.tables, s.old) is None)
        assert list(volume_rows.tags_from(s.tables, volume_rows.tag_of(s.tables, s.file))) == [
            s.old,
            s.all,
        ]

    run(case)


@large
def test_others_neither_use_nor_end_a_temporary_quota(run, monkeypatch):
    take_step = quota_trees._take_step

    async def case(s):
        async def disturbed(client, top, step):
            await take_step(client, top, step)
            if step == TemporaryStep.COUNTED:
                async with s.cluster.client("b") as other:
                    assert await s.move(other) == "EXDEV"
                    await take_step(other, top, TemporaryStep.END)

        monkeypatch.setattr(quota_trees, "_take_step", disturbed)
        assert await s.move() == "ok"
        await s.must_be_in(s.new)

    run(case)


@large
def test_a_rename_that_is_cancelled_in_its_first_step_leaves_no_quota(run, monkeypatch):
    take_step = quota_trees._take_step

    async def case(s):
        async def cancelled(client, top, step):
            await take_step(client, top, step)
            scope.cancel()
            await trio.lowlevel.checkpoint()

        monkeypatch.setattr(quota_trees, "_take_step", cancelled)
        with trio.CancelScope() as scope:
            await s.move()
        await s.until(lambda: not list(temporary_quotas.listed(s.tables)))
        await s.must_be_in(s.old)

    run(case)


@pytest.mark.three_masters
def test_the_leader_renames_what_a_distant_sender_has_open(run):
    async def case(s):
        s.cluster.world.delay_link("a", s.cluster.leader(), 2 * HELD_UP_S)
        file = await s.client.open_file(s.file, ROOT, write=True)
        await file.write(0, b"1" * MIB)
        assert await s.move() == "ok"
        await file.write(0, b"2")
        await s.client.shared.sessions.perform(Rename(s.sub, b"file", s.sub, b"new", 0, ROOT))
        await file.close()

    run(case)
