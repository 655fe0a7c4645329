"""Scenes in which a replay has left something out, and programs go on."""

import errno
from functools import partial

import trio

from dfs.client.file.modification import ChangingFile
from dfs.client.masters.sessions import Sessions
from dfs.client.replay.repetition import Repetition
from dfs.client.rows.cache import HeldRows
from dfs.errors import Code, Failure
from dfs.messages import operations as ops
from dfs.messages.common import ROOT
from dfs.rules.namespace.records import Inode, key
from dfs.rules.namespace.tables import INODES
from master.state.quotas import quota_use
from tests.replay import rig
from tests.replay.rig import ANN, BOB
from tests.replay.scenes import (
    EXCLUSIVE,
    LARGE,
    OTHER,
    SHARED,
    append,
    failing,
    lock_and_leave,
    scene,
)
from tests.simulation.taps import Taps


async def fails(call, *arguments):
    with failing(errno.EIO):
        await call(*arguments)
        raise AssertionError(f"it has succeeded: {call} {arguments}")


async def remove_rescue_folders(s):
    for name, folder in (await rig.listing(s.bob, s.top)).items():
        if name.startswith(rig.RESCUE):
            for inner in await rig.listing(s.bob, folder.inode):
                await s.bob.perform(ops.Unlink(folder.inode, inner, ANN))
            await s.bob.perform(ops.RemoveDirectory(s.top, name, ANN))


@scene()
async def a_name_that_serves_as_a_lock_is_not_taken_from_the_other(s):
    await s.file(b"index", b"old")
    for name in (b"early", b"late", b"again", b"released"):
        await rig.folder(s.ann, s.top, name, ANN)
    await rig.put(s.ann, s.top, b"index.lock", b"ann", ANN)

    def unlock(name):
        return s.ann.perform(ops.RemoveDirectory(s.top, name, ANN))

    await unlock(b"released")
    async with trio.open_nursery() as nursery, s.away():
        nursery.start_soon(fails, unlock, b"early")
        for name in (b"early", b"late", b"again", b"released"):
            await rig.folder(s.bob, s.top, name, BOB)
        await rig.put(s.bob, s.top, b"index.lock", b"bob", BOB)
    await fails(unlock, b"late")
    await fails(s.ann.perform, ops.Rename(s.top, b"index.lock", s.top, b"index", 0, ANN))
    assert {b"early", b"late"} < (await rig.listing(s.bob, s.top)).keys()
    await s.bob.perform(ops.RemoveDirectory(s.top, b"again", BOB))
    await rig.folder(s.ann, s.top, b"again", ANN)
    for name in (b"again", b"late", b"released"):
        await unlock(name)
    report = await s.expect({b"index": b"old", b"index.lock": b"bob"}, {b"index.lock": b"ann"})
    assert "not removed" not in report


@scene()
async def a_synchronous_mount_answers_no_change_that_is_left_out(s):
    await s.file(b"owned")
    await rig.listing(s.ann, s.top)
    await rig.folder(s.ann, s.top, b"first", ANN)
    s.ann.shared.sync = True
    async with trio.open_nursery() as nursery:
        nursery.start_soon(fails, rig.folder, s.ann, s.top, b"lock", ANN)
        async with s.away():
            await rig.folder(s.bob, s.top, b"lock", BOB)


@scene()
async def a_program_that_has_lost_a_lock_changes_nothing_until_it_releases_it(s):
    def admit(caller):  # as `fuse.handlers.locks` does, which also knows the caller's process
        if caller == ANN and s.ann.locking.forfeited():
            raise Failure(Code.NO_SESSION, "the lock is lost", errno=errno.EIO)

    lock, data = await s.file(b"lock"), await s.file(b"data", b"old")
    await data.close()
    await s.ann.locking.take(lock.inode, EXCLUSIVE, waits=True)
    s.ann.locking.admit = admit
    calls = (
        partial(s.ann.open_file, data.inode, ANN, write=True),
        partial(rig.create, s.ann, s.top, b"new", ANN),
        partial(s.ann.perform, ops.Unlink(s.top, b"data", ANN)),
        partial(s.ann.perform, ops.SetAttributes(data.inode, ANN, size_bytes=0)),
    )
    async with trio.open_nursery() as nursery, s.away():
        for call in calls:
            nursery.start_soon(fails, call)
        await lock_and_leave(s.bob, lock.inode, EXCLUSIVE)
    for call in calls:
        await fails(call)
    s.ann.locking.drop(lock.inode, EXCLUSIVE.kind, EXCLUSIVE.owner)
    await append(s.ann, data.inode, b" ann", ANN)
    await s.expect({b"lock": b"", b"data": b"old ann"})


@scene()
async def a_holder_reads_nothing_of_the_next_one(s):
    """The leader answers questions of a session that is over."""
    file = await s.file(b"file", b"old")
    await s.ann.locking.take(file.inode, SHARED, waits=True)
    goes_on = trio.Event()

    async def stand_still(original, sessions):
        if sessions is s.ann.shared.sessions:
            await goes_on.wait()
        await original(sessions)

    with Taps() as taps:
        taps.around(Sessions, "_keep_alive", stand_still)
        await s.clock.sleep(6.0)
        s.cluster.leadership().leases.end_session(s.ann.session, is_silent=True)
        await lock_and_leave(s.bob, file.inode, EXCLUSIVE)
        await append(s.bob, file.inode, b" bob")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(fails, file.read, 0, 100)
            await s.clock.sleep(0.5)
            goes_on.set()


@scene()
async def a_file_that_does_not_get_its_new_name_leaves_the_old_one(s):
    names = (b"topic", b"shared", b"replaced")
    inodes = [await rig.put(s.ann, s.top, name + b".lock", b"ann", ANN) for name in names]
    old = await rig.put(s.ann, s.top, b"replaced", b"", ANN)
    await s.ann.sync_all()
    for name in names:
        await s.ann.perform(ops.Rename(s.top, name + b".lock", s.top, name, 0, ANN))
    async with s.away():
        for name in names[:2]:
            await rig.put(s.bob, s.top, name, b"bob")
        for inode in (*inodes[1:], old):
            await append(s.bob, inode, b"bob")
    worked_on = {b"shared.lock": b"annbob", b"replaced.lock": b"annbob"}
    await s.expect(dict.fromkeys(names, b"bob") | worked_on, {b"topic": b"ann"})


@scene()
async def a_conflict_is_not_reported_once_its_rescue_folder_is_removed(s):
    await s.file(b"owned")
    await rig.put(s.ann, s.top, b"file", b"ann", ANN)
    async with s.away():
        await rig.put(s.bob, s.top, b"file", b"bob")
    await remove_rescue_folders(s)
    await s.ann.sync_all()
    await s.ann.perform(ops.Unlink(s.top, b"file", ANN))


@scene()
async def the_parts_of_an_append_stay_together(s):
    log, other = await s.file(b"log", LARGE), await s.file(b"other")
    for _ in range(3):
        await log.append(b"ann")
        await other.append(b"x")

    async def put(original, *arguments, **named):
        nursery.start_soon(append, s.bob, log.inode, b"-")
        await s.clock.sleep(0.2)
        await original(*arguments, **named)

    with Taps() as taps:
        taps.around(Repetition, "_put", put)
        async with trio.open_nursery() as nursery, s.away():
            pass
    await s.expect({b"log": LARGE + b"annannann------", b"other": b"xxx"})


@scene()
async def a_rescued_append_overwrites_nothing_in_its_copy(s):
    file = await s.file(b"file", b"old ", 0o644)
    await s.ann.perform(ops.SetAttributes(file.inode, ANN, mode=0o600))
    await file.append(b"ann")
    async with s.away():
        await s.bob.perform(ops.SetAttributes(file.inode, ROOT, mode=0o666))
        await append(s.bob, file.inode, b"bob ")
    await s.expect({b"file": b"old bob "}, {b"file": b"old bob ann"})


@scene(dirty_bytes=200_000)
async def writers_that_wait_for_buffers_go_on_in_the_next_session(s):
    files = {name: await s.file(name, LARGE) for name in (b"a", b"b", b"c", b"d")}
    for file in files.values():
        await file.lease.own()
    async with trio.open_nursery() as nursery:
        for file in files.values():
            nursery.start_soon(file.write, 0, OTHER[:150_000])
        async with s.away():
            pass
    await s.expect(dict.fromkeys(files, OTHER[:150_000] + LARGE[150_000:]))


@scene()
async def a_handle_says_whether_others_have_changed_its_file(s):
    own, shared = await s.file(b"own", LARGE), await s.file(b"shared", LARGE)
    await own.write(0, b"ann")
    async with s.away():
        await append(s.bob, shared.inode, b"bob")
    for file in (own, shared):
        await file.lease.size()
    assert (own.lease.overtaken, shared.lease.overtaken) == (0, 1)


@scene()
async def replays_exceed_a_quota_by_no_more_than_its_size(s):
    await s.bob.perform(ops.SetQuota(s.top, 0, 400_000, ops.QuotaState.IN_FORCE, ROOT))
    mounts = [s.ann, await s.mount("carl"), await s.mount("dora")]
    sessions = []
    for s.node, s.ann in zip(("ann", "carl", "dora"), mounts, strict=True):
        await (await s.file(s.node.encode())).write(0, LARGE)
        sessions.append(s.ann.session)
        await s.until_ended()
    s.world.heal(reset=True)
    for mount, before in zip(mounts, sessions, strict=True):
        while mount.session in (0, before):
            await s.clock.sleep(0.1)
    await s.clock.sleep(3.0)
    assert 600_000 <= quota_use.find(s.cluster.leading().tables, s.top).bytes_used <= 800_000
    await s.bob.perform(ops.SetQuota(s.top, 0, 0, ops.QuotaState.IN_FORCE, ROOT))
    for mount in mounts:
        await mount.flush_all()
    placed, rescued = await rig.files_below(s.bob, s.top)
    assert [*placed.values(), *rescued.values()].count(LARGE) == 3


@scene()
async def an_unlock_leaves_a_size_deferred_and_others_get_it_from_a_silent_mount(s):
    file, expected = await s.file(b"log", LARGE), LARGE
    for number in range(4):
        await file.append(line := b"line %d" % number)
        await file.sync()
        await s.ann.commit_all()
        expected += line
    row = s.cluster.leading().tables.get(INODES, key(file.inode))
    assert Inode.size_of(row) < len(expected), "the size was committed"
    await file.append(b"not synced")
    await s.ann.commit_all()
    await file.sync()
    for line in b"one", b"two", b"three":
        await file.append(line)
        await file.sync()
    await s.ann.commit_all()
    async with s.away():
        assert await rig.contents(s.bob, file.inode) == expected + b"not syncedonetwothree"
    await s.expect({b"log": expected + b"not syncedonetwothree"})


@scene()
async def a_file_without_a_name_takes_writes_when_its_row_is_not_cached(s):
    file = await s.file(b"file", LARGE)
    await s.ann.perform(ops.Unlink(s.top, b"file", ANN))
    await s.file(b"owned")
    enter = ChangingFile._enter

    def enter_without_row(self, write):
        with Taps() as inner:
            inner.replace(HeldRows, "inode", lambda *_: None)
            return enter(self, write)

    with Taps() as taps:
        taps.replace(ChangingFile, "_enter", enter_without_row)
        await file.write(0, b"new")
    async with s.away():
        pass
    await file.append(b"more")
    assert await rig.whole(file) == b"new" + LARGE[3:] + b"more"
    await s.expect({b"owned": b""})
