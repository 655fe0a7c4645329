"""A mirror, snapshots, the checks of fsck and a new leader meet a rename between quotas midway."""

import pytest

from dfs.admin import quota_trees
from dfs.client import quota_trees as client_quota_trees
from dfs.messages.common import ROOT
from dfs.messages.mirror import Demote, Promote
from dfs.messages.operations import Rename, TemporaryStep
from dfs.rules.namespace import reassigning
from master.state.quotas import quota_use
from tests.mirror.sites import inode_at, make_directory, play, write
from tests.support.sim_shards import Root
from tests.volumes.rig import outcome

NAMES = 4  # of the tree


async def prepare(sites, client) -> Rename:
    paths = b"old", b"new", b"old/tree", b"old/tree/sub"
    old, new, *_ = [await make_directory(client, path) for path in paths]
    for path in (b"old/tree/file", b"old/tree/sub/file"):
        await write(client, path, path)
    for path in (b"/old", b"/new"):
        await quota_trees.set_quota(Root(client), path, None, 100)
    await sites.b.follow()
    await sites.must_be_equal()
    return Rename(old, b"tree", new, b"tree", 0, ROOT)


def counted(site, rename: Rename) -> list[int]:
    """Return the names below the old quota and the new one."""
    tops = rename.parent, rename.new_parent
    return [quota_use.find(site.tables, top).files_used - 1 for top in tops]


@pytest.mark.long_except("large-1")
@pytest.mark.parametrize("masters", [1, 3])
@pytest.mark.parametrize("names_max", [2, NAMES], ids=["large", "small"])
def test_each_state_of_a_rename_is_whole_at_both_sites(
    tmp_path, monkeypatch, expected_logs, names_max, masters
):
    expected_logs("")
    monkeypatch.setattr(reassigning, "NAMES_MAX", names_max)
    pass_to_entries, states = client_quota_trees._pass_to_entries, []

    async def scene(sites):
        async def look() -> None:
            await sites.a.take_snapshot(name := b"%d" % len(states))
            sites.a.crash(leader := sites.a.cluster.leader())
            sites.world.restart(leader)
            await sites.must_be_equal()
            await sites.until(lambda: name in sites.b.snapshot_names())
            states.append(counted(sites.a, rename))
            assert counted(sites.b, rename) == states[-1]
            for site in (sites.a, sites.b):
                place = b"old" if states[-1][0] else b"new"
                assert await site.files(b".snapshots/%s/%s" % (name, place)) == files

        async def pass_and_look(*arguments):
            below = await pass_to_entries(*arguments)
            await look()
            return below

        async with sites.a.client() as client:
            rename = await prepare(sites, client)
            files = await sites.a.files(b"old")
            monkeypatch.setattr(client_quota_trees, "_pass_to_entries", pass_and_look)
            await client.perform(rename)
            await look()
            assert quota_use.find(sites.b.tables, await inode_at(client, b"new/tree")) is None

    play(tmp_path, scene, masters=masters, poll_s=1.0)
    midway = [] if names_max == NAMES else [[NAMES, 0]] * 2 + [[0, NAMES]] * 2
    assert states == [*midway, [0, NAMES]]


@pytest.mark.long_except("2")
@pytest.mark.parametrize("last", [TemporaryStep.BEGIN, TemporaryStep.COUNTED, TemporaryStep.REMOVE])
def test_a_mirror_that_is_promoted_midway_counts_right_and_can_remove_the_quota(
    tmp_path, monkeypatch, expected_logs, last
):
    expected_logs("")
    monkeypatch.setattr(reassigning, "NAMES_MAX", 2)
    take_step, has_moved = client_quota_trees._take_step, last == TemporaryStep.REMOVE

    async def scene(sites):
        async def switching_over(client, top, step):
            await take_step(client, top, step)
            if step == last:
                monkeypatch.setattr(client_quota_trees, "_take_step", take_step)
                await sites.a.ask(Demote())
                await sites.until(lambda: sites.b.site.landed.is_last)
                await sites.b.ask(Promote())

        async with sites.a.client() as client:
            rename = await prepare(sites, client)
            monkeypatch.setattr(client_quota_trees, "_take_step", switching_over)
            assert await outcome(client.perform(rename)) == ("ok" if has_moved else "EROFS")
        await sites.must_be_equal()
        assert counted(sites.b, rename) == ([0, NAMES] if has_moved else [NAMES, 0])
        async with sites.b.client() as client:
            await quota_trees.remove_quota(
                Root(client), b"/new/tree" if has_moved else b"/old/tree"
            )
            if not has_moved:
                await client.perform(rename)
        await sites.must_be_equal()
        assert counted(sites.a, rename) == counted(sites.b, rename) == [0, NAMES]

    play(tmp_path, scene)
