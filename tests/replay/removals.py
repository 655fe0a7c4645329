"""Scenes in which accepted data lacks space while its file is removed, or its chunk is repaired."""

import errno
from contextlib import asynccontextmanager

import trio

from dfs.messages import operations as ops
from fuse.errors import errno_of
from master.chunks.resync import Resync
from master.clients.requests import Clients
from tests.replay import rig
from tests.replay.crowding import refused
from tests.replay.rig import ANN, BOB
from tests.replay.scenes import LARGE, OTHER, failing, scene
from tests.simulation.taps import Taps


@asynccontextmanager
async def full_but_with_credit(s):
    with Taps() as taps:
        taps.replace(Clients, "_credit_bytes", lambda _: 1 << 30)  # as by old reports
        s.fill_disks()
        await s.clock.sleep(3.0)
        yield


@asynccontextmanager
async def not_refused_yet(s, name):
    """Ann's closed file waits for the trash. Bob wants it, so only the leader can change it."""
    file = await s.file(name, mode=0o644)
    s.cluster.leadership().chunkservers.frees_space = lambda: True
    async with full_but_with_credit(s):
        await file.write(0, LARGE)
        await file.close()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(s.bob.attributes, file.inode)
        await s.clock.sleep(3.0)
        began = s.clock.monotonic()
        yield file.inode
        assert s.clock.monotonic() - began < 30.0
        nursery.cancel_scope.cancel()


@scene()
async def a_file_is_removed_before_its_data_is_refused(s):
    async with not_refused_yet(s, b"file"):
        await s.ann.perform(ops.Unlink(s.top, b"file", ANN))
    await s.expect({})


@scene()
async def a_file_is_emptied_before_its_data_is_refused(s):
    async with not_refused_yet(s, b"file") as inode:
        await s.ann.set_attributes(ops.SetAttributes(inode, ANN, size_bytes=0))
    await s.expect({b"file": b""})


@scene()
async def data_that_was_dropped_for_a_removal_that_fails_is_reported(s):
    async with not_refused_yet(s, b"file") as inode:
        with failing(errno.EACCES):
            await s.ann.set_attributes(ops.SetAttributes(inode, BOB, size_bytes=0))
    s.empty_disks()
    with failing(errno.ENOSPC):
        await s.ann.sync_all()


@scene()
async def calls_that_lock_a_file_are_refused_while_its_data_waits_and_drop_none(s):
    await (await s.file(b"owned")).close()
    async with full_but_with_credit(s):
        inode = await rig.put(s.ann, s.top, b"file", LARGE, ANN)
        await rig.put(s.ann, s.top, b"next", OTHER, ANN)
    await s.clock.sleep(10.0)
    for name in (b"file", b"new"):
        await refused(s, s.ann.perform, ops.Rename(s.top, b"next", s.top, name, 0, ANN))
    await refused(s, s.ann.set_attributes, ops.SetAttributes(inode, ANN, size_bytes=1))
    with failing(errno.ESTALE):
        await s.ann.perform(ops.Unlink(s.top, b"file", ANN, expects=(inode + 1, 0)))
    await s.clock.sleep(5.0)
    s.empty_disks()
    await s.ann.sync_all()
    await s.expect({b"owned": b"", b"file": LARGE, b"next": OTHER})


@scene()
async def a_write_whose_chunk_is_not_resynced_after_a_full_disk_gets_enospc(s):
    file = await s.file(b"file", LARGE)
    s.fill_disks()
    await s.clock.sleep(3.0)
    with Taps() as taps, failing(errno.ENOSPC) as caught:
        taps.replace(Resync, "_send_order", lambda *_: s.clock.sleep(1000.0))
        await file.append(OTHER)
    assert errno_of(caught.value) == errno.ENOSPC
