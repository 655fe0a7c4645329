"""Servers of the wrong shard (S2), and each shard restored alone from a dump."""

from dataclasses import replace
from functools import partial

import pytest
import trio

from chunkserver.server import ChunkServer
from dfs.admin import shards, volumes
from dfs.cli.exits import Exit
from dfs.cli.operators import fsck, fsck_shards
from dfs.client import open_client
from dfs.client.shards.places import Places
from dfs.errors import Failure
from dfs.messages.cluster import GetClusterStatus
from dfs.messages.common import ROOT
from dfs.messages.operations import MakeDirectory
from dfs.net.rpc import auth
from dfs.rules.namespace import shard_inodes
from master.server import MasterServer
from master.shards.service import ShardService
from master.state import recovery
from tests.shards.rig import AWAY, Rig, case, names, refusal, session_of
from tests.simulation.cluster import KEY, SimCluster
from tests.support import sim_recovery, sim_shards
from tests.support.scenarios import content
from tests.volumes.rig import get, put

LARGE = content(1, 70_000)
REFUSED = AWAY + "|of shard|lack its state|refused"


async def open_and_close(rig: Rig, config) -> None:
    async with open_client(rig.world.env("stranger"), config, "stranger"):
        pass


@case((auth.check_place, "peer.shard != own.shard", "False"), logs=REFUSED)
async def test_peers_of_another_shard_or_region_are_refused(rig: Rig):
    config = replace(rig.shards[1].client_config(), shard=2)
    assert "is of shard 1, not of shard 2" in await refusal(open_and_close(rig, config))
    known = rig.client.shared.sessions.shards
    addresses = tuple(rig.shards[1].masters.values())
    assert "is of shard 1, not of shard 3" in await refusal(shards.add(rig.client, 3, addresses))
    assert "has volumes" in await refusal(shards.remove(rig.client, 1))
    assert rig.client.shared.sessions.shards == known
    for number, (shard, region) in enumerate(((2, "eu"), (1, "us")), 4):
        stranger = SimCluster(rig.world, rig.directory, shard=shard, region=region)
        stranger.masters = rig.shards[1].masters
        stranger.chunkservers[number] = f"s{shard}-chunkserver-{number}:7000"
        stranger.configure(number)
        env = rig.world.env(f"s{shard}-chunkserver-{number}")
        server = ChunkServer(env, stranger._chunkserver_config(number), KEY)
        ended = pytest.RaisesExc(Failure, match="in the configuration")
        with (
            pytest.RaisesGroup(ended, flatten_subgroups=True, allow_unwrapped=True),
            rig.clock.fail_after(5),
        ):
            await server.run(trio.Event())
    status = await (await rig.client.client_in(1)).cluster_call(GetClusterStatus())
    assert [server.id for server in status.servers] == [1]


@case(logs=REFUSED)
async def test_no_server_starts_on_the_data_of_another_shard(rig: Rig):
    await put(rig.client, rig.roots[1], b"file", LARGE)
    shard, dump = rig.shards[1], await sim_recovery.make_dump(rig.shards[2])
    sim_shards.stop(shard)
    for wrong in (0, 2):
        master = replace(shard._master_config(1), shard=wrong)
        with pytest.raises(Failure, match=f"state of shard 1, .* says shard {wrong}"):
            MasterServer(rig.world.env("s1-master-1"), master, KEY)
        server = replace(shard._chunkserver_config(1), shard=wrong)
        running = ChunkServer(rig.world.env("s1-chunkserver-1"), server, KEY).run(trio.Event())
        assert "belongs to shard 1" in await refusal(running)
        sim_shards.stop(shard)
    shard.masters[9] = "s1-master-9:7000"
    assert "load a dump of that shard" in await refusal(sim_recovery.load(shard, 9, dump))
    shard.forget_master(9)
    await shard.start()
    assert await get(rig.client, b"/v/1/file") == LARGE


@case((ShardService._open, "if message.born_ns and", "if False and"), logs=".")
async def test_masters_on_empty_disks_do_not_pass_for_the_shard(rig: Rig):
    """They give out the numbers again to which old junctions lead."""
    await sim_recovery.lose_masters(rig.shards[1], 1, disks=True)
    await sim_recovery.start_master(rig.shards[1], 1)
    plain = await rig.plain(1)
    made = await plain.perform(MakeDirectory(1, b"of another tenant", 0o755, ROOT))
    await plain.commit()
    assert shard_inodes.shard_of(made.inode) == 1
    client = (await rig.command()).client
    assert "lack its state" in await refusal(names(client, b"/v/1"))
    addresses = tuple(rig.shards[1].masters.values())
    assert "lack the state of shard 1" in await refusal(shards.add(client, 1, addresses))
    assert "SHARD_REPLACED" in await rig.problems()


async def junction_findings(rig: Rig) -> list[str]:
    client = (await rig.command()).client
    known, found = await Places.of(client), []
    for shard in (await client.clients())[1:]:
        found += await fsck_shards.of_junctions(client, shard, known)
    return [one.kind for one in found]


def restoring(number: int):
    async def scenario(rig: Rig) -> None:
        shard, mount = rig.shards[number], await rig.mount()
        for root in rig.roots:
            await put(mount, root, b"before", LARGE)
        dump = await sim_recovery.make_dump(shard)
        later = await volumes.create(rig, b"/v/later", shard=number or 1)
        numbers = [await put(mount, root, b"after", LARGE) for root in (*rig.roots, later)]
        await sim_recovery.lose_masters(shard, 1, disks=True)
        await sim_recovery.load(shard, 1, dump)
        operator = await rig.plain(number)
        await sim_recovery.until_reported(shard, operator, len(shard.chunkservers))
        await sim_recovery.recovery(operator, finish=True)
        await rig.clock.sleep(10)
        for other in range(3):  # by the mount that has run all the time
            expected = [b"before"] if other == number else [b"after", b"before"]
            assert await names(mount, b"/v/%d" % other) == expected
            assert await get(mount, b"/v/%d/before" % other) == LARGE
        new = await put(mount, rig.roots[number], b"new", LARGE)
        assert shard_inodes.shard_of(new) == number
        used = max(one for one in numbers if shard_inodes.shard_of(one) == number)
        assert new > used + 2**30  # the lost masters might have given out many more
        command = await rig.command()
        if number:
            assert await junction_findings(rig) == [fsck_shards.DANGLING]
            checking = partial(fsck.check, repair=False, yes=False, deep=False, json=True)
            assert await checking(await session_of(rig), "/v") == Exit.UNREADABLE
            assert "lacks volume" in await refusal(names(mount, b"/v/later"))
            await volumes.remove(command, b"/v/later")
        else:
            assert await junction_findings(rig) == [fsck_shards.DETACHED]
            await volumes.attach(command, later, b"/v/later")
            assert await get(mount, b"/v/later/after") == LARGE
        assert await junction_findings(rig) == []

    return scenario


test_shard_0_is_restored_alone = case(logs=".")(restoring(0))
test_shard_1_is_restored_alone = case(
    (recovery.begin, "shard_inodes.recovery_jump(shard)", "0"), logs="."
)(restoring(1))
test_shard_2_is_restored_alone = case(logs=".")(restoring(2))
