"""Clients that keep changing one file or directory: what a turn costs, and what it passes on."""

import errno
import random
from collections import Counter
from contextlib import suppress

import pytest
import trio

from dfs.client.file.data_cache import KnownFile
from dfs.client.rows.idle_ownership import IDLE_S
from dfs.client.rows.kept_names import KeptNames
from dfs.client.rows.turns import BRIEF_S, Turns
from dfs.client.trash import TrashCan
from dfs.errors import Failure, ignoring, os_failure
from dfs.files.rewind.folder import Folder
from dfs.files.rewind.rewind import Rewind, Target
from dfs.files.trees import Progress
from dfs.files.user_files import Files
from dfs.gateway.accounts.accounts import Accounts
from dfs.gateway.web.rewind_records import GatewayRecords
from dfs.messages.common import ROOT
from dfs.messages.operations import Keep, MakeLink, Rename, Unlink
from dfs.messages.shards import Hold, HoldVolume
from dfs.rules.namespace.records import decode_entry, key, key2
from dfs.rules.namespace.tables import DENTRIES, DIRINDEX
from master.check.repair import FindingRepair
from master.leases import row_replies
from master.leases.hand_overs import HandOvers
from master.state.commands import MendRecords, RecordChange
from tests.leases.contention import (
    PIECE,
    all_at_once,
    append,
    create,
    in_turns,
    interleave,
    shared_directory,
)
from tests.leases.sharing import Programs, pause, play
from tests.leases.traffic import traffic
from tests.mirror import sites
from tests.simulation.run import innermost
from tests.simulation.taps import Taps
from tests.support.sim_credentials import make_volume
from tests.support.sim_files import exists, make, mkdir
from tests.support.sim_snapshots import take


@pytest.mark.parametrize("limited", [False, True], ids=["key", "credential"])
@pytest.mark.parametrize("change", [create, append])
def test_a_single_change_costs_one_request_one_commit_and_no_recall(tmp_path, change, limited):
    async def story(at):
        await shared_directory(at)
        await in_turns(at, change, 3)
        counts.clear()
        await in_turns(at, change, 5)
        asks_for_contents = limited and change is append  # which need their own permission
        assert counts["requests"] == (30 if asks_for_contents else 15)
        assert counts["commits"] == 15
        assert counts["recalls"] == counts["gated"] == 0

    with traffic() as counts:
        play(tmp_path, story, nodes=3, limited=limited)


def test_a_single_append_is_committed_while_its_size_is_announced(tmp_path):
    async def story(at):
        async def take_size(size):
            await at.clock.sleep(0.02)
            return True

        for node in at.nodes:
            node.take_size = take_size
            node.client.shared.sessions.follows_sizes = True
        await at.clock.sleep(2)  # for the next heartbeats
        await in_turns(at, append, 3)
        await at.nodes[0].file.append(b"line")
        assert not at.nodes[0].client.shared.leases.is_dirty(at.inode)

    play(tmp_path, story, nodes=3)


def test_data_goes_out_while_a_recall_waits_for_the_end_of_a_call(tmp_path):
    async def story(at):
        writer, other = at.nodes
        programs = Programs()
        writer.lease.set_user(programs)
        await writer.file.append(b"first part")
        await at.clock.sleep(0.1)  # its turn is over, so the recall does not wait for a pause
        async with trio.open_nursery() as nursery:
            with programs.call():
                nursery.start_soon(other.file.append, b"next")
                await at.until(lambda: not writer.client.shared.leases.is_dirty(at.inode), 0.1)
                assert writer.lease.is_owned

    play(tmp_path, story, nodes=2)


@pytest.mark.parametrize("change", [create, append])
def test_bursts_get_whole_turns(tmp_path, change):
    async def story(at):
        await shared_directory(at)
        await all_at_once(at, change, 0.3, pause_s=0.0005)
        counts.clear()
        done, _ = await all_at_once(at, change, 0.3, pause_s=0.0005)
        assert counts["requests"] + counts["gated"] < done.total() / 8, counts

    with traffic() as counts:
        play(tmp_path, story, nodes=3)


def test_a_client_that_is_left_alone_keeps_the_inode_again(tmp_path):
    async def story(at):
        await in_turns(at, append, 3)
        del at.nodes[1:]
        await in_turns(at, append, 50)
        counts.clear()
        await in_turns(at, append, 10)
        assert not counts["requests"]

    with traffic() as counts:
        play(tmp_path, story, nodes=2)


@pytest.mark.long(covered_by="test_batches.py")
@pytest.mark.parametrize("change", [create, append])
def test_messages_for_a_change_do_not_grow_with_the_clients(tmp_path, change):
    def messages(nodes):
        async def story(at):
            await shared_directory(at)
            await all_at_once(at, change, 0.03 * nodes, pause_s=0.01)
            counts.clear()
            done, _ = await all_at_once(at, change, 0.02 * nodes + 0.3, pause_s=0.01)
            assert len(done) == nodes
            found.append(counts.total() / done.total())

        found = []
        (directory := tmp_path / str(nodes)).mkdir()
        with traffic() as counts:
            play(directory, story, nodes=nodes, masters=1)
        return found[0]

    assert messages(64) <= 2 * messages(4)


@pytest.mark.three_masters
def test_nobody_starves_in_a_directory_whose_owner_dies(tmp_path, expected_logs):
    expected_logs(".")

    async def story(at):
        await shared_directory(at)
        dying = at.nodes.pop()
        async with trio.open_nursery() as nursery:

            async def die_as_owner():
                await at.clock.sleep(0.5)
                while not dying.client.shared.leases.is_owner(at.directory):
                    await create(at, dying)
                at.cut_off(dying, is_noticed=False)

            nursery.start_soon(die_as_owner)
            done, longest_s = await all_at_once(at, create, 7, pause_s=0.3)
        assert 3 < longest_s < 6.5
        assert min(done[node.name] for node in at.nodes) >= 3

    play(tmp_path, story, nodes=32)


# -- names that come while a client keeps the old ones


async def by_create(at, other):
    await make(other, b"new", at.directory)


async def by_rename(at, other):
    await other.perform(Rename(other.root_inode, b"node1", at.directory, b"new", 0, ROOT))


async def by_link(at, other):
    await other.perform(MakeLink(at.inode, at.directory, b"new", ROOT))


async def by_restore(at, other):
    can = TrashCan(other, ROOT)
    [removed] = await can.versions(b"/d/new")
    await can.bring_back(removed)


async def by_rewind(at, other):
    env, accounts = other.env, Accounts(other.env, other)
    folder = Folder(Files(env, other, ROOT, keep=Keep.ALONE), at.directory, b"/d")
    records = GatewayRecords.of_command(other, accounts)
    rewind = Rewind(folder, Target(snapshot=b"with the name"), records, limit=1)
    await rewind.preview()
    await rewind.run(Progress(), lambda name: None)


async def mend_index(at, before, after):
    """As fsck does, which also serves to plant the damage."""
    command = MendRecords((RecordChange(DIRINDEX, at.index_key, before, after),))
    repair = FindingRepair.__new__(FindingRepair)
    repair._leases = at.cluster.leadership().leases
    assert await repair._commit(command) == ""


async def by_repair(at, other):
    await mend_index(at, b"", at.index_value)


async def prepare(at, add):
    first, tables = at.nodes[0].client, at.cluster.leading().tables
    if add in (by_restore, by_rewind, by_repair):
        file = await first.open_file(await make(first, b"new", at.directory), ROOT, write=True)
        await file.write(0, b"data")
        await file.close()
        await first.commit()
    if add is by_restore:
        await at.clock.sleep(60)  # the trash keeps no short-lived files
        await first.perform(Unlink(at.directory, b"new", ROOT))
    if add is by_rewind:
        await take(first, b"with the name")
        await first.perform(Unlink(at.directory, b"new", ROOT))
    if add is by_repair:
        cookie = decode_entry(tables.get(DENTRIES, key(at.directory) + b"new"))[1]
        at.index_key = key2(at.directory, cookie)
        at.index_value = tables.get(DIRINDEX, at.index_key)
        await mend_index(at, at.index_value, b"")


def add_between_turns(tmp_path, add):
    async def story(at):
        await shared_directory(at)
        await prepare(at, add)
        await in_turns(at, create, 4)
        one, other = (node.client for node in at.nodes)
        assert one.shared.leases.kept_names.cookie(at.directory) > 300
        await add(at, other)
        await one.attributes(at.directory)
        assert one.shared.leases.is_owner(at.directory)
        assert one.known_name(at.directory, b"absent") == 0 or add is by_repair
        assert await exists(one, b"new", at.directory), "the name is missed"

    play(tmp_path, story, nodes=2)


@pytest.mark.parametrize("add", [by_create, by_rename, by_link, by_restore, by_rewind, by_repair])
def test_a_name_that_is_added_between_turns_is_never_absent(tmp_path, add):
    add_between_turns(tmp_path, add)


@pytest.mark.parametrize(
    ("add", "edit"),
    [
        (by_create, (KeptNames.add, "kept.names.update(rows.added)", "pass")),
        (by_repair, (KeptNames.note_repairs, "self.forget()", "pass")),
    ],
)
def test_that_finds_kept_names_which_are_trusted_too_far(tmp_path, add, edit):
    with Taps() as taps:
        taps.edit(*edit)
        with pytest.raises((AssertionError, BaseExceptionGroup)) as raised:
            add_between_turns(tmp_path, add)
    assert "is missed" in str(innermost(raised.value))


def test_the_names_of_a_large_directory_come_over_several_turns(tmp_path, monkeypatch):
    monkeypatch.setattr(row_replies, "ADDED_MAX", 100)

    async def story(at):
        await shared_directory(at, names=450)
        await in_turns(at, create, 10)
        client = at.nodes[1].client
        entries = (await at.nodes[0].client.read_directory(at.directory, 0, 1000)).entries
        await client.attributes(at.directory)
        assert client.known_name(at.directory, b"absent") == 0
        assert all(client.known_name(at.directory, entry.name) != 0 for entry in entries)

    play(tmp_path, story, nodes=2)


def test_clients_with_credentials_lose_nothing_in_their_turns(tmp_path):
    async def story(at):
        expected = await interleave(at, 3)
        await shared_directory(at)
        created, _ = await all_at_once(at, create, 0.2, pause_s=0.002)
        appended, _ = await all_at_once(at, append, 0.2)
        assert len(created) == len(appended) == len(at.nodes)
        expected += b"x" * appended.total()
        for node in at.nodes:
            assert await node.file.read(0, len(expected) + 1) == expected
            page = await node.client.read_directory(at.directory, 0, 10_000)
            assert len(page.entries) == 2 + 300 + created.total()

    play(tmp_path, story, nodes=3, limited=True)


def test_a_name_that_several_clients_create_has_one_winner(tmp_path):
    async def story(at):
        await shared_directory(at)
        won, tried = Counter(), Counter()

        async def race(at, node):
            name = b"raced %d" % tried[node.name]
            tried[node.name] += 1
            await node.client.attributes(at.directory)
            with ignoring(errno.EEXIST):
                await make(node.client, name, at.directory)
                won[name] += 1

        await all_at_once(at, race, 0.5, pause_s=0.003)
        assert set(won.values()) == {1}
        assert len(won) == max(tried.values())

    play(tmp_path, story, nodes=4)


# -- a look that asks for ownership


def test_stat_works_while_a_moving_volume_refuses_ownership(tmp_path):
    async def story(at):
        admin = at.nodes[0].client
        volume = await make_volume(admin, b"volume")
        await shared_directory(at, volume, names=0)
        await in_turns(at, create, 4)
        await admin.cluster_call(HoldVolume(volume, 1, Hold.READ_ONLY))
        for node in at.nodes:
            assert node.client.shared.leases.turns.expects_change(at.directory)
            assert (await node.client.attributes(at.directory)).inode == at.directory
        assert not at.owner(at.directory)

    play(tmp_path, story, nodes=2)


def test_stat_works_at_a_mirror_which_refuses_ownership(tmp_path, expected_logs):
    expected_logs("link|mirror")

    async def scene(s):
        async with s.a.client() as source:
            directory = await mkdir(source, b"d")
        await s.b.follow()
        await s.until_current()
        async with s.b.client(hard=True, sync=False) as client:
            with Taps() as taps:
                taps.replace(Turns, "expects_change", lambda self, inode: True)
                assert (await client.attributes(directory)).inode == directory
            assert not client.shared.leases.is_owner(directory)

    sites.play(tmp_path, scene)


def test_a_node_that_stands_still_after_a_wrong_guess_keeps_its_session(tmp_path, expected_logs):
    expected_logs("not kept alive|silent")

    async def story(at):
        await shared_directory(at)
        await at.clock.sleep(2 * IDLE_S + 2)  # until it has given back what it has made
        await in_turns(at, create, 4)
        one, other = at.nodes
        await one.client.attributes(at.directory)
        assert at.owner(at.directory) == one.client.session
        await at.clock.sleep(0.02)
        assert await pause(at, one, lambda: create(at, other))

    play(tmp_path, story, nodes=2)


def test_a_wrong_guess_is_given_back_at_once_and_not_repeated(tmp_path):
    async def story(at):
        await shared_directory(at)
        await in_turns(at, create, 4)
        one, other = at.nodes
        await one.client.attributes(at.directory)
        assert at.owner(at.directory) == one.client.session
        await at.clock.sleep(0.02)
        assert not at.owner(at.directory)
        await create(at, other)
        await one.client.attributes(at.directory)
        assert not one.client.shared.leases.is_owner(at.directory)

    play(tmp_path, story, nodes=2)


def test_a_write_may_begin_at_any_moment_of_a_return(tmp_path):
    async def story(at):
        chance, written = random.Random(1), 0
        for _ in range(150):
            node = chance.choice(at.nodes)
            for _ in range(2):
                with at.clock.move_on_after(0.1) as scope:
                    await append(at, node)
                assert not scope.cancelled_caught
                written += 1
                await at.clock.sleep(chance.uniform(0, 8 * BRIEF_S))
        assert await at.nodes[0].file.read(0, 1000) == b"data" + b"x" * written

    play(tmp_path, story, nodes=2)


# -- the clean tail


def test_writes_behind_a_gap_truncate_only_once(tmp_path):
    async def story(at):
        await interleave(at, 1)
        counts.clear()
        expected = await interleave(at, 4, first=4)
        assert await at.nodes[0].file.read(0, 1 << 22) == expected
        assert not counts["gated"]
        assert counts["commits"] <= 12 + 1

    with traffic() as counts:
        play(tmp_path, story, nodes=3)


def lose_bytes_beyond_the_end(tmp_path, how):
    async def story(at):
        expected = await interleave(at, 2)
        first, losing, following = at.nodes
        await first.file.write(0, b"data")
        losing.lease.set_user(programs := Programs())
        with programs.call():  # so it does not give the file back
            await losing.file.write(len(expected) + PIECE, b"never committed")
            writes = losing.file.state.writes
            await writes._drain()
            if how == "death":
                at.cut_off(losing, is_noticed=True)
            else:
                writes._uncommitted.clear()
                writes._failed(os_failure(errno.EIO, "a write has failed"))
                with suppress(Failure):
                    await losing.file.sync()
        await following.file.write(len(expected) + 2 * PIECE, b"end")
        found = await following.file.read(0, 1 << 22)
        assert found == expected + bytes(2 * PIECE) + b"end", "the gap is not zeros"

    play(tmp_path, story, nodes=3)


@pytest.mark.three_masters
@pytest.mark.parametrize("how", ["death", "failure"])
def test_bytes_that_an_owner_has_left_beyond_the_end_never_appear(tmp_path, expected_logs, how):
    expected_logs(".")
    lose_bytes_beyond_the_end(tmp_path, how)


@pytest.mark.three_masters
@pytest.mark.parametrize(
    ("how", "edit"),
    [
        ("death", (HandOvers.added_to, "self._left.pop(inode)", "self._left.get(inode)")),
        ("failure", (KnownFile.clean_version, "self.tail_is_clean and", "")),
    ],
)
def test_that_finds_a_tail_which_is_wrongly_called_clean(tmp_path, expected_logs, how, edit):
    expected_logs(".")
    with Taps() as taps:
        taps.edit(*edit)
        with pytest.raises((AssertionError, BaseExceptionGroup)) as raised:
            lose_bytes_beyond_the_end(tmp_path, how)
    assert "is not zeros" in str(innermost(raised.value))


@pytest.mark.three_masters
@pytest.mark.parametrize("pause_s", [0.0005, 0.02])
def test_no_change_is_lost_when_the_leader_dies_during_turns(tmp_path, expected_logs, pause_s):
    expected_logs(".")

    async def story(at):
        await shared_directory(at, names=0)

        async def both(at, node):
            await append(at, node)
            await create(at, node)

        async def fail_over():
            await at.clock.sleep(0.2)
            await at.change_leader()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(fail_over)
            before, _ = await all_at_once(at, both, 0.3, pause_s)
        after, _ = await all_at_once(at, both, 0.1, pause_s)
        changes = before.total() + after.total()
        for node in at.nodes:
            assert await node.file.read(0, 1 << 20) == b"data" + b"x" * changes
            assert len((await node.client.read_directory(at.directory, 0, 1024)).entries) == (
                2 + changes
            )

    play(tmp_path, story, nodes=3)
