"""Scenes in which the cluster has become full while a mount was cut off."""

import errno
from contextlib import asynccontextmanager

import trio

from dfs.client.replay.repetition import Repetition
from dfs.errors import os_failure
from dfs.messages import operations as ops
from dfs.messages.common import ROOT
from dfs.messages.sessions import DropSession
from dfs.messages.trash import SetKeep
from master.clients.requests import Clients
from master.state import remains
from tests.erasure.rig import Site, marked
from tests.replay import rig
from tests.replay.crossings import with_credential
from tests.replay.rig import ANN
from tests.replay.scenes import EXCLUSIVE, LARGE, OTHER, append, failing, scene
from tests.simulation.taps import Taps


@asynccontextmanager
async def away_until_full(s):
    """Afterwards Ann's mount goes on, and there is no space yet."""
    before = s.ann.session
    await s.until_ended()
    yield
    s.fill_disks()
    await s.clock.sleep(3.0)
    await returned(s, before)


async def returned(s, before):
    s.world.heal(reset=True)
    with s.clock.move_on_after(30.0):
        while s.ann.session in (0, before):
            await s.clock.sleep(0.1)
    assert s.ann.session not in (0, before), "the replay holds the mount"


async def refused(s, call, *arguments):
    began = s.clock.monotonic()
    with failing(errno.ENOSPC):
        await call(*arguments)
    assert s.clock.monotonic() - began < 30.0


async def closed_file(s, name, data):
    """Ann closes a file of which the cluster has nothing yet."""
    await (await s.file(b"owned")).close()
    await s.ann.perform(ops.Unlink(s.top, b"owned", ANN))
    return await rig.put(s.ann, s.top, name, data, ANN)


@scene()
async def a_replay_on_a_full_cluster_ends_once_its_user_has_made_room(s):
    await s.bob.cluster_call(SetKeep(s.top, 0, ROOT))
    await (await s.file(b"old", LARGE * 20)).close()
    inode = await closed_file(s, b"file", LARGE)
    await s.ann.perform(ops.SetAttributes(inode, ANN, mtime_ns=5))
    await rig.put(s.ann, s.top, b"unwanted", OTHER, ANN)
    await rig.put(s.ann, s.top, b"small", b"the masters keep it", ANN)
    async with away_until_full(s):
        pass
    await refused(s, rig.contents, s.ann, inode)
    await refused(s, rig.put, s.ann, s.top, b"new", OTHER, ANN)
    await refused(s, s.ann.perform, ops.Rename(s.top, b"file", s.top, b"whole", 0, ANN))
    for name in (b"new", b"unwanted", b"old"):
        await s.ann.perform(ops.Unlink(s.top, name, ANN))
    assert await rig.contents(s.ann, inode) == LARGE
    await s.ann.sync_all()
    await s.expect({b"file": LARGE, b"small": b"the masters keep it"})
    assert (await s.ann.attributes(inode)).mtime_ns == 5
    assert not list(remains.listed(s.cluster.leading().tables))


@scene(gather_s=8.0)
async def no_name_gets_ahead_of_data_that_a_replay_has_no_space_for(s):
    await (await s.file(b"saved", b"old")).close()
    for name, data in ((b"first", LARGE), (b"saved", OTHER)):
        await rig.put(s.ann, s.top, b"tmp", data, ANN)
        await s.ann.perform(ops.Rename(s.top, b"tmp", s.top, name, 0, ANN))
    async with away_until_full(s):
        pass
    await s.expect({b"saved": b"old", b"tmp": b""})
    await refused(s, s.ann.perform, ops.Unlink(s.top, b"tmp", ANN))
    await refused(s, s.ann.commit, s.top)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(s.ann.sync_all)
        await s.clock.sleep(5.0)
        assert nursery.child_tasks, "the mount is synced without its names"
        s.empty_disks()
    await s.ann.commit(s.top)
    await s.expect({b"first": LARGE, b"saved": OTHER})


@scene(gather_s=8.0)
async def a_credential_makes_the_inodes_that_have_waited_for_space(s):
    await with_credential(s)
    await s.file(b"owned")
    await rig.put(s.ann, s.top, b"name", LARGE, ANN)
    await s.ann.perform(ops.Rename(s.top, b"name", s.top, b"first", 0, ANN))
    inner = await rig.folder(s.ann, s.top, b"name", ANN)
    for name, data in ((b"large", OTHER), (b"small", b"ann")):
        await rig.put(s.ann, inner, name, data, ANN)
    await s.ann.perform(ops.Rename(inner, b"small", s.top, b"moved", 0, ANN))
    await rig.put(s.ann, s.top, b"later", b"", ANN)
    async with away_until_full(s):
        pass
    others = {b"owned": b"", b"later": b""}
    await s.expect(others | {b"name": b""})
    s.empty_disks()
    await s.ann.sync_all()
    await s.expect(others | {b"first": LARGE, b"name/large": OTHER, b"moved": b"ann"})


@scene()
async def a_cluster_that_fills_during_the_replay_does_not_hold_up_the_mount(s):
    inode = await closed_file(s, b"file", LARGE)
    with Taps() as taps:
        taps.replace(Clients, "_credit_bytes", lambda _: 1 << 30)  # as by old reports
        async with away_until_full(s):
            pass
        await refused(s, rig.contents, s.ann, inode)
    s.empty_disks()
    await s.ann.sync_all()
    await s.expect({b"file": LARGE})


@scene()
async def what_waits_for_space_overwrites_nothing_of_others(s):
    changed, log = await s.file(b"changed"), await s.file(b"log")
    await changed.write(0, LARGE)
    await log.append(OTHER)
    async with away_until_full(s):
        pass
    await refused(s, log.append, b"more")
    for file in (changed, log):
        await append(s.bob, file.inode, b"bob")
    s.empty_disks()
    await s.ann.flush_all()
    with failing(errno.EIO):
        await log.append(b"more")
    await s.expect({b"changed": b"bob", b"log": b"bob" + OTHER}, {b"changed": LARGE})


@scene()
async def what_waits_for_space_outlasts_a_further_outage(s):
    await closed_file(s, b"file", LARGE)
    async with away_until_full(s):
        pass
    await rig.put(s.ann, s.top, b"later", b"small", ANN)
    async with s.away():
        s.empty_disks()
    await s.expect({b"file": LARGE, b"later": b"small"})


@scene()
async def what_waits_for_space_is_saved_aside_if_the_session_is_dropped(s):
    await closed_file(s, b"file", LARGE)
    async with away_until_full(s):
        pass
    before = s.ann.session
    await s.bob.cluster_call(DropSession(before))
    await returned(s, before)
    await s.clock.sleep(3.0)
    s.empty_disks()
    await s.ann.flush_all()
    await s.expect({b"file": b""}, {b"file": LARGE})


@scene()
async def what_a_lock_may_guard_does_not_wait_for_space(s):
    await (await s.file(b"journal", b"undo")).close()
    data = await s.file(b"data")
    await s.ann.locking.take(data.inode, EXCLUSIVE, waits=True)
    await data.write(0, LARGE)
    await s.ann.perform(ops.Unlink(s.top, b"journal", ANN))
    async with away_until_full(s):
        pass
    s.empty_disks()
    await s.ann.flush_all()
    report = await s.expect({b"data": b"", b"journal": b"undo"}, {b"data": LARGE})
    assert "space was lacking" in report


@scene()
async def what_waits_for_space_does_not_outlast_its_erasure(s):
    site, marker = Site(s.cluster, s.bob), b"to be forgotten"
    await closed_file(s, b"secret", LARGE + marked(marker))
    async with away_until_full(s):
        pass
    await site.begin(b"/top/secret")
    await s.clock.sleep(5.0)
    s.empty_disks()
    await s.ann.flush_all()
    await s.expect({})


@scene(gather_s=8.0)
async def a_call_that_has_waited_checks_the_file_that_has_its_name_now(s):
    await (await s.file(b"saved", b"old")).close()
    await rig.put(s.ann, s.top, b"tmp", LARGE, ANN)
    await s.ann.perform(ops.Rename(s.top, b"tmp", s.top, b"first", 0, ANN))
    second = await rig.put(s.ann, s.top, b"tmp", OTHER, ANN)
    async with away_until_full(s):
        pass
    put, has_space = Repetition._put, False

    async def put_only_first(self, file, write, row, *, is_changed):
        if file.inode == second or not has_space:
            raise os_failure(errno.ENOSPC)
        await put(self, file, write, row, is_changed=is_changed)

    with Taps() as taps:
        taps.replace(Repetition, "_put", put_only_first)
        s.empty_disks()
        await s.clock.sleep(5.0)
        has_space = True
        await refused(s, s.ann.perform, ops.Rename(s.top, b"tmp", s.top, b"saved", 0, ANN))
    await s.ann.sync_all()
    await s.expect({b"first": LARGE, b"saved": b"old", b"tmp": OTHER})
