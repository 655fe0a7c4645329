"""Scenes in which a refusal, or what the leader knows of free space, is out of date (J18)."""

import trio

from dfs.client.chunks.locations import ChunkLocations
from dfs.client.chunks.writer import ChunkWriter
from dfs.config import MasterLimits
from dfs.errors import Failure
from dfs.messages import operations as ops
from dfs.messages.common import ROOT
from dfs.messages.trash import SetKeep
from master.chunks.deletions import grace_s_of
from master.chunks.servers import LiveServer
from tests.replay.rig import ANN
from tests.replay.scenes import LARGE, OTHER, scene
from tests.simulation.taps import Taps

AMPLE_BYTES = 100 << 20  # but too little for a credit


async def without_credit(s):
    """Return Ann's open file, whose writes wait for the chunkservers."""
    file = await s.file(b"file", LARGE)
    s.fill_disks(AMPLE_BYTES)
    await s.clock.sleep(5.0)
    return file


async def takes_more(s, file, before=LARGE):
    await file.append(OTHER)
    await file.sync()
    await s.expect({b"file": before + OTHER})


@scene()
async def the_trash_gives_way_on_disks_that_have_filled_since_their_last_report(s):
    await (await s.file(b"old", LARGE * 8)).close()
    await s.clock.sleep(30.0)  # the trash keeps no younger file
    await s.ann.perform(ops.Unlink(s.top, b"old", ANN))
    file = await without_credit(s)
    with Taps() as taps:
        taps.replace(LiveServer, "take_heartbeat", lambda *_: None)
        s.fill_disks()
        await s.clock.sleep(2.0)
        await takes_more(s, file)


@scene()
async def a_small_cluster_frees_enough_of_its_trash_while_the_writer_waits(s):
    names = [b"old-%d" % number for number in range(40)]
    for name in names:
        await (await s.file(name, LARGE * 4)).close()
    await s.clock.sleep(30.0)
    for name in names:
        await s.ann.perform(ops.Unlink(s.top, name, ANN))
    file = await without_credit(s)
    s.fill_disks(-150 * len(LARGE))  # the figures show no less than 0, so more is missing
    await s.clock.sleep(2.0)
    with Taps() as taps:  # the simulator's own grace is shorter than a user's
        taps.edit(grace_s_of, "limits.deletion_grace_s,", f"{MasterLimits().deletion_grace_s},")
        await takes_more(s, file)


@scene()
async def a_writer_waits_for_the_figures_of_a_server_that_stands_still(s):
    file = await without_credit(s)
    s.fill_disks()
    await s.clock.sleep(3.0)
    move_away = ChunkLocations.move_away

    async def stand_still():
        for server in s.cluster.storing:
            s.world.pause(server)
        s.fill_disks(AMPLE_BYTES)
        await s.clock.sleep(3.0)
        for server in s.cluster.storing:
            s.world.resume(server)

    async def ask(*arguments):
        nursery.start_soon(stand_still)
        await move_away(*arguments)

    async with trio.open_nursery() as nursery:
        with Taps() as taps:
            taps.replace(ChunkLocations, "move_away", ask)
            await takes_more(s, file)


@scene()
async def a_refusal_that_has_reached_the_writer_late_does_not_count(s):
    file = await without_credit(s)
    s.fill_disks()
    await s.clock.sleep(3.0)
    call = ChunkWriter._call

    async def late(writer, location, *arguments):
        try:
            return await call(writer, location, *arguments)
        except Failure:
            if len(location.replicas) == 2:
                s.fill_disks(3 << 20)
                await s.clock.sleep(3.0)
            raise

    with Taps() as taps:
        taps.replace(ChunkWriter, "_call", late)
        await takes_more(s, file)


@scene()
async def a_refusal_does_not_count_if_its_server_has_deleted_replicas_since(s):
    await s.bob.cluster_call(SetKeep(s.top, 0, ROOT))
    await (await s.file(b"old", LARGE * 30)).close()  # over a tenth of each disk
    file = await without_credit(s)
    s.fill_disks()
    await s.clock.sleep(3.0)
    move_away, deletions = ChunkLocations.move_away, s.cluster.leadership().deletions
    is_asked = trio.Event()

    async def ask(*arguments):
        is_asked.set()
        await s.clock.sleep(1.5)
        await move_away(*arguments)

    with Taps() as taps:
        taps.replace(type(deletions), "_may_delete_on", lambda *_: is_asked.is_set())
        taps.replace(ChunkLocations, "move_away", ask)
        await s.ann.perform(ops.Unlink(s.top, b"old", ANN))
        await s.clock.sleep(10.0)
        await takes_more(s, file)


@scene()
async def a_chunk_returns_to_a_server_that_it_has_just_left_if_that_has_space_again(s):
    file = await without_credit(s)
    first, second, _ = map(s.world.disk, s.cluster.storing)
    first.capacity_bytes -= AMPLE_BYTES
    await s.clock.sleep(3.0)
    await file.append(LARGE)
    first.capacity_bytes += AMPLE_BYTES
    second.capacity_bytes -= AMPLE_BYTES + len(LARGE)
    await s.clock.sleep(2.5)
    await takes_more(s, file, LARGE * 2)
