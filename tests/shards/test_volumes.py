"""Where volumes are placed, and how they are made and removed whatever crashes meanwhile (S6)."""

import stat
from functools import partial

import pytest

from dfs.admin import junctions, placement, volumes
from dfs.admin.health import shard_health
from dfs.admin.placement import Candidate
from dfs.client.shards import places
from dfs.errors import Failure
from dfs.messages import operations as ops
from dfs.messages.common import ROOT
from dfs.messages.shards import BindVolume
from dfs.rules.namespace.shard_inodes import shard_of
from master.shards.service import ShardService
from tests.shards.rig import AWAY, Rig, case, interrupted, names, play, refusal
from tests.support import sim_shards
from tests.support.short_waits import short_retries
from tests.support.sweeps import STRIDE, moments
from tests.volumes.rig import get, mkdir, outcome, put


def test_the_most_free_space_wins_and_a_spread_directory_divides_it_by_the_volumes():
    full, roomy = Candidate(1, "", 400, 1), Candidate(2, "", 1000, 9)
    assert placement.best([full, roomy], spreads=False) is roomy
    assert placement.best([full, roomy], spreads=True) is full
    assert placement.best([full, roomy._replace(is_worn=True)], spreads=False) is full


@case()
async def test_a_new_volume_goes_where_there_is_room(rig: Rig):
    for shard in rig.shards[:2]:
        for name in shard.storing:
            rig.world.disk(name).capacity_bytes //= 2
    await rig.clock.sleep(5)
    assert [shard_of(await volumes.create(rig, b"/new/%d" % n)) for n in range(2)] == [2, 2]
    assert shard_of(await volumes.create(rig, b"/v/1/inner")) == 1
    assert "cannot be in shard 2" in await refusal(volumes.create(rig, b"/v/1/other", shard=2))
    line = await refusal(volumes.create(rig, b"/v/1", shard=2))
    assert "exists already in shard 1" in line
    assert "dfs volume move" in line
    assert "there is no shard 7" in await refusal(volumes.create(rig, b"/no/such", shard=7))
    assert await names(rig.client, b"/") == [b"new", b"v"]
    await placement.set_spread(rig, b"/new", "")
    spread = [shard_of(await volumes.create(rig, b"/new/s%d" % n)) for n in range(6)]
    assert set(spread) == {0, 1, 2}


@case((ShardService._bind, 'not in ("", self._config.region)', "is None"), logs=AWAY)
async def test_a_volume_of_a_region_is_placed_nowhere_else(rig: Rig):
    assert shard_of(await volumes.create(rig, b"/eu", region="eu")) == 1
    await mkdir(rig.client, 1, b"homes")
    await placement.set_spread(rig, b"/homes", "us")
    assert {shard_of(await volumes.create(rig, b"/homes/%d" % n)) for n in range(3)} == {2}
    regions = {one.path: one.region for one in await volumes.listed(rig.client)}
    assert (regions[b"/eu"], regions[b"/homes/1"], regions[b"/v/1"]) == ("eu", "us", "")
    await mkdir(rig.client, (await rig.tree.find(b"/homes")).inode, b"plain")
    for work in (
        volumes.create(rig, b"/homes/plain"),
        volumes.create(rig, b"/other", region="asia"),
        volumes.create(rig, b"/other", region="eu", shard=2),
        volumes.create(rig, b"/homes/other", shard=1),
        volumes.create(rig, b"/v/2", region="eu"),
        rig.client.cluster_call(BindVolume(rig.roots[2], "eu")),
    ):
        assert "region" in await refusal(work)
    sim_shards.stop(rig.shards[1])
    assert "no shard that answers" in await refusal(volumes.create(rig, b"/other", region="eu"))
    assert await names(rig.client, b"/") == [b"eu", b"homes", b"v"]
    assert await names(rig.client, b"/homes") == [b"0", b"1", b"2", b"plain"]
    rig.shards[1].region = "us"
    await sim_shards.start_again(rig.shards[1])
    assert "WRONG_REGION" in await rig.problems()


@case()
async def test_a_volume_inherits_like_a_directory(rig: Rig):
    await rig.client.perform(ops.SetAttributes(rig.above, ROOT, mode=0o2775, gid=77))
    root = await volumes.create(rig, b"/v/new", shard=1, size=1 << 20)
    found = await rig.client.attributes(root)
    assert (found.gid, found.mode & stat.S_ISGID) == (77, stat.S_ISGID)
    assert (await rig.client.stat_fs(root)).total_bytes == 1 << 20
    assert await outcome(put(rig.client, root, b"large", bytes(3 << 20))) == "EDQUOT"


@case()
async def test_only_an_empty_volume_is_removed_and_a_detached_one_keeps_its_files(rig: Rig):
    await put(rig.client, rig.roots[1], b"file")
    assert "remove them first" in await refusal(volumes.remove(rig, b"/v/1"))
    assert "no detached volume" in await refusal(volumes.attach(rig, rig.roots[1], b"/twice"))
    assert await volumes.detach(rig, b"/v/1") == rig.roots[1]
    await volumes.attach(rig, rig.roots[1], b"/else/where")
    assert await get((await rig.command()).client, b"/else/where/file") == b"x"
    await volumes.remove(rig, b"/v/2")
    assert [one.path for one in await volumes.listed(rig.client)] == [b"/else/where", b"/v/0"]


@short_retries
@case(logs=AWAY)
async def test_a_silent_shard_gets_no_volume_and_loses_none(rig: Rig):
    sim_shards.stop(rig.shards[2])
    command = await rig.command()
    for work in (volumes.create(command, b"/new/one", shard=2), volumes.remove(command, b"/v/2")):
        assert "no leader of shard 2" in await refusal(work)
    assert await names(command.client, b"/") == [b"v"]
    assert shard_of(await volumes.create(command, b"/new/one")) in (0, 1)
    await sim_shards.start_again(rig.shards[2])
    assert await names(command.client, b"/v/2") == []


# -- crashes


async def creation_crashes(rig: Rig, victim: str, step: int) -> bool:
    """A name leads to a whole volume or does not exist, and the command can be repeated."""
    path = b"/v/made-%d" % step
    create = partial(volumes.create, path=path, shard=1, size=1 << 20, region="eu")
    has_crashed = await interrupted(rig, victim, step, create)
    for _ in range(2):
        if (found := await rig.tree.find_or_none(path)) is not None:
            volume = await volumes.find(rig.client, found.inode)
            assert volume is not None
            assert (volume.is_ready, volume.bytes_max, volume.region) == (True, 1 << 20, "eu")
        await create(rig)
    assert found is not None
    shard = await rig.client.client_in(1)
    for root in await junctions.detached(rig.client, shard):  # what the crash has left
        await volumes.attach(rig, root, b"/left")
        await volumes.remove(rig, b"/left")
    await volumes.remove(rig, path)
    return has_crashed


async def removal_crashes(rig: Rig, victim: str, step: int) -> bool:
    """No file gets into a volume that loses its name, and the command can be repeated."""
    path = b"/v/removed-%d" % step
    root = await volumes.create(rig, path, shard=1)
    await rig.client.commit()
    has_crashed = await interrupted(rig, victim, step, partial(volumes.remove, path=path))
    try:
        await put(rig.client, root, b"late")
    except Failure:
        pass
    else:
        assert await outcome(get(rig.client, path + b"/late")) == "ok"
        await rig.client.perform(ops.Unlink(root, b"late", ROOT))
    assert await outcome(volumes.remove(rig, path)) in ("ok", "ENOENT")
    return has_crashed


def crashing(check, victim: str, stride: int, seed: int = 0, *, crashes_min: int = 2):
    async def scenario(rig: Rig) -> None:
        for step in moments(seed, stride=stride):
            if not await check(rig, victim, step):
                break
            assert [one.root for one in await places.junctions(rig.client)] == rig.roots[1:]
            assert [one.inode for one in await volumes.listed(rig.client)] == rig.roots
        assert step > crashes_min * stride

    return scenario


@pytest.mark.long(covered_by="test_a_creation_may_end_early")
@pytest.mark.seeds(0)
@pytest.mark.timeout(900)
@pytest.mark.parametrize("victim", ["command", "master-1", "s1-master-1"])
@pytest.mark.parametrize("check", [creation_crashes, removal_crashes])
def test_a_crash_at_every_step_leaves_what_can_be_repeated(
    check, victim, seed, tmp_path, expected_logs
):
    expected_logs("")
    # A removal takes shard 0 fewer than 15 steps, so some seeds crash its master only once.
    crashes_min = 1 if (check, victim) == (removal_crashes, "master-1") else 2
    play(tmp_path, crashing(check, victim, STRIDE, seed, crashes_min=crashes_min))


ATTACH = "        await junctions.attach(session, place, root)\n"
SET_UP = "        await set_up(junctions.InShard(shard, session.caller), own_path, terms)\n"
test_a_creation_may_end_early = case(
    (volumes.create_in, SET_UP + ATTACH, ATTACH + SET_UP), logs="."
)(crashing(creation_crashes, "command", 29))
test_a_removal_may_end_early = case(logs=".")(crashing(removal_crashes, "command", 11))


@case(
    (
        volumes.remove_with_junction,
        "    try:\n",
        "    await junctions.detach(session, place, root)\n    try:\n",
    ),
)
async def test_a_volume_keeps_its_name_until_its_root_is_removed(rig: Rig):
    await put(rig.client, rig.roots[1], b"file")
    assert "remove them first" in await refusal(volumes.remove(rig, b"/v/1"))
    assert await outcome(get(rig.client, b"/v/1/file")) == "ok"


@case(constants=((shard_health, "NUMBERS_WARNED", 1e-18),))
async def test_each_shard_warns_when_its_inode_numbers_run_low(rig: Rig):
    assert (await rig.problems()).count("INODE_NUMBERS_LOW") == len(rig.shards)
