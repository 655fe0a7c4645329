"""Directed scenes for the rules of `docs/internals/replay.md`. `SCENES` has them by name.

Ann works on a mount that is cut off, and Bob on another one. A scene raises AssertionError if a
rule is broken.
"""

import errno
import stat
from contextlib import AsyncExitStack, asynccontextmanager
from itertools import count

import pytest
import trio

from dfs.admin.health import service_health
from dfs.client import snapshots
from dfs.client.replay.repetition import Repetition
from dfs.client.replay.rescue import REPORT
from dfs.config import ChunkserverLimits
from dfs.errors import Failure
from dfs.messages import operations as ops
from dfs.messages.cluster import GetClusterStatus
from dfs.messages.common import ROOT
from dfs.messages.locks import Lock, LockKind
from dfs.messages.sessions import DropSession
from dfs.messages.trash import SetKeep
from master.state import remains
from tests.replay import rig
from tests.replay.rig import ANN, BOB
from tests.simulation.taps import Taps
from tests.simulation.world.disk import CAPACITY_BYTES
from tests.support import sim_credentials
from tests.support.scenarios import content, simulate

SCENES = {}
ENDS_WITHIN_S = 100.0
LARGE, OTHER = content(1, 300_000), content(2, 300_000)
EXCLUSIVE, SHARED = Lock(LockKind.WHOLE, 1, True), Lock(LockKind.WHOLE, 1, False)


def scene(*, masters=1, **limits):
    """`limits` are those of the mounts."""

    def register(play):
        def run(directory):
            async def main(cluster):
                async with AsyncExitStack() as stack:
                    stage = Stage(cluster, stack, limits)
                    await stage.begin()
                    cluster.world.spawn("watch", stage.watch)
                    await play(stage)

            simulate(directory, main, masters=masters)

        SCENES[play.__name__] = run
        return play

    return register


class Stage:
    def __init__(self, cluster, stack, limits):
        self.cluster, self.world, self.clock = cluster, cluster.world, cluster.world.clock
        self._stack, self._limits, self.node = stack, limits, "ann"

    async def begin(self):
        self.bob = await self.mount("bob")
        await self.cluster.until_registered(self.bob, 3)
        self.top = await rig.folder(self.bob, self.bob.root_inode, b"top")
        self.ann = await self.mount("ann")
        await self.bob.shared.sessions.refresh()  # for the credit of all chunkservers

    async def watch(self, _):
        await self.clock.sleep(ENDS_WITHIN_S)
        self.world.fail(AssertionError(f"these still wait:\n{rig.waiting_tasks()}"))

    async def mount(self, name, config=None):
        config = config or self.cluster.client_config()
        return await self._stack.enter_async_context(
            rig.mounted(self.world.env(name), config, **self._limits)
        )

    async def file(self, name, data=b"", mode=0o666):
        """Return Ann's handle of a file that is committed, and that she owns."""
        file = await rig.create(self.ann, self.top, name, ANN, mode)
        await file.write(0, data)
        await file.sync()
        await self.ann.shared.sessions.refresh()
        await file.lease.own()
        return file

    @asynccontextmanager
    async def away(self, *, one_way=False):
        """Ann's mount is cut off, and its session has ended. Afterwards it has replayed."""
        before = self.ann.session
        await self.until_ended(one_way=one_way)
        yield
        self.world.heal(reset=True)
        healed_at = self.clock.monotonic()
        await self.until_next(before)
        assert self.clock.monotonic() - healed_at < 40.0, "the replay has stalled"

    async def until_ended(self, *, one_way=False):
        before = self.ann.session
        self.cut(one_way=one_way)
        while self.cluster.leadership().sessions.find(before):
            await rig.rows_below(self.bob, self.top)
            await self.clock.sleep(1.0)

    def cut(self, *, one_way=False):
        for server in (*self.cluster.running, *self.cluster.storing):
            self.world.partition(server, self.node, one_way=one_way)

    async def until_next(self, before):
        while self.ann.session in (0, before):
            await self.clock.sleep(0.1)
        await self.ann.flush_all()

    async def expect(self, placed, rescued=()):
        """Compare the files in place, and those that are saved aside, by their last names."""
        found, saved = await rig.files_below(self.bob, self.top)
        assert found == placed, f"in place: { {name: len(data) for name, data in found.items()} }"
        saved = {path.rpartition(b"/")[2]: data for path, data in saved.items()}
        report = saved.pop(REPORT, b"")
        assert saved == dict(rescued), f"saved: { {name: len(one) for name, one in saved.items()} }"
        return report.decode()

    def fill_disks(self, free_bytes=0):
        for disk in map(self.world.disk, self.cluster.storing):
            used_bytes = disk.capacity_bytes - disk.free_bytes()
            disk.capacity_bytes = used_bytes + ChunkserverLimits().reserve_bytes + free_bytes

    def empty_disks(self):
        for disk in map(self.world.disk, self.cluster.storing):
            disk.capacity_bytes = CAPACITY_BYTES


def failing(number):
    return pytest.raises(Failure, check=lambda failure: failure.errno == number)


async def append(client, inode, data, caller=BOB):
    file = await client.open_file(inode, caller, write=True)
    await file.append(data)
    await file.sync()
    await file.close()


async def lock_and_leave(client, inode, lock):
    await client.locking.take(inode, lock, waits=True)
    if report := client.locking.drop(inode, lock.kind, lock.owner):
        await report()


# -- nobody else changes anything


@scene()
async def all_arrives_when_others_only_look(s):
    old, doomed = await s.file(b"old", LARGE), await s.file(b"doomed", b"x")
    await doomed.close()
    await old.write(10, b"changed")
    inner = await rig.folder(s.ann, s.top, b"inner", ANN)
    new = await rig.create(s.ann, inner, b"new", ANN)
    await new.write(0, OTHER)
    await s.ann.perform(ops.SetAttributes(new.inode, ANN, mtime_ns=5))
    await s.ann.perform(ops.Unlink(s.top, b"doomed", ANN))
    async with s.away():
        await snapshots.create(s.bob)
    assert (await s.bob.lookup(inner, b"new")).inode == new.inode
    assert (await s.bob.attributes(new.inode)).mtime_ns == 5
    await new.append(b"more")
    await s.ann.sync_all()
    await s.expect({b"old": LARGE[:10] + b"changed" + LARGE[17:], b"inner/new": OTHER + b"more"})
    assert not list(remains.listed(s.cluster.leading().tables))


@scene()
async def a_time_that_was_committed_before_its_data_stays(s):
    file = await s.file(b"file", LARGE)
    await file.append(b"tail")
    await s.ann.perform(ops.SetAttributes(file.inode, ANN, mtime_ns=5))
    await s.ann.commit()
    async with s.away():
        pass
    row = await s.bob.attributes(file.inode)
    assert (row.size_bytes, row.mtime_ns) == (len(LARGE) + 4, 5)


@scene()
async def a_batch_whose_answer_is_lost_is_applied_once(s):
    log = await s.file(b"log", b"first ")
    await log.append(b"ann ")
    await rig.folder(s.ann, s.top, b"made", ANN)
    async with s.away(one_way=True):
        await append(s.bob, log.inode, b"bob")
    await s.ann.sync_all()
    await s.expect({b"log": b"first ann bob"})
    assert list(await rig.listing(s.bob, s.top)) == [b"log", b"made"]


@scene()
async def a_call_whose_answer_is_lost_gets_it_later(s):
    await s.file(b"owned")
    async with trio.open_nursery() as nursery:
        mkdir = ops.MakeDirectory(s.top, b"made", 0o777, ANN)
        nursery.start_soon(s.ann.shared.sessions.perform, mkdir)  # EEXIST, if it is repeated
        async with s.away(one_way=True):
            await s.bob.lookup(s.top, b"made")


@scene(retry_for_s=8.0)
async def calls_wait_for_as_long_as_the_outage_lasts(s):
    file, got = await s.file(b"file", LARGE), []

    async def read():
        got.append(await rig.whole(file))

    async with trio.open_nursery() as nursery, s.away():
        nursery.start_soon(read)
        nursery.start_soon(file.append, b"tail")
        nursery.start_soon(rig.folder, s.ann, s.top, b"made", ANN)
        await s.clock.sleep(20.0)
    assert got[0] in (LARGE, LARGE + b"tail")
    await s.expect({b"file": LARGE + b"tail"})


@scene()
async def a_call_during_the_replay_sees_all_that_was_answered(s):
    await s.file(b"owned")
    await rig.put(s.ann, s.top, b"new", LARGE, ANN)
    async with trio.open_nursery() as nursery, s.away():
        nursery.start_soon(s.ann.lookup, s.top, b"new")


@scene()
async def a_second_outage_during_the_replay_loses_nothing(s):
    log = await s.file(b"log", LARGE)
    for number in range(20):
        await log.append(b"%d " % number)
        await rig.put(s.ann, s.top, b"%d" % number, LARGE[:20_000], ANN)
    files = {b"%d" % number: LARGE[:20_000] for number in range(20)}
    is_cut, calls = trio.Event(), count()

    async def apply(original, *arguments):
        if next(calls) == 25:
            s.cut()
            is_cut.set()
        await original(*arguments)

    with Taps() as taps:
        taps.around(Repetition, "_apply", apply)
        async with s.away():
            await append(s.bob, log.inode, b"bob ")
            s.world.heal(reset=True)
            await is_cut.wait()
            await rig.rows_below(s.bob, s.top)
    tail = b"".join(b"%d " % number for number in range(20))
    await s.expect({b"log": LARGE + b"bob " + tail, **files})


@scene()
async def appends_after_a_deferred_size_arrive_once(s):
    log = await s.file(b"log", LARGE)
    for _ in range(4):
        await log.append(b"synced ")
        await log.sync()
    async with s.away():
        await s.bob.set_attributes(ops.SetAttributes(log.inode, ROOT, size_bytes=0))
    await s.expect({b"log": b""})


@scene()
async def a_deferred_size_that_was_never_used_is_no_conflict(s):
    file = await s.file(b"file", LARGE)
    await file.append(b"1")
    await file.sync()
    await file.append(b"2")
    await file.flush()
    await file.append(b"3")
    await file.sync()
    await file.write(0, b"new")
    async with s.away():
        pass
    await s.expect({b"file": b"new" + LARGE[3:] + b"123"})


@scene()
async def a_file_without_a_name_stays_open(s):
    own, read = await s.file(b"own", LARGE), await s.file(b"read", OTHER)
    await s.ann.perform(ops.Unlink(s.top, b"own", ANN))
    await s.file(b"owned")
    await own.write(0, b"new")
    async with s.away():
        await s.bob.perform(ops.Unlink(s.top, b"read", ROOT))
        await s.clock.sleep(5.0)
    assert await rig.whole(own) == b"new" + LARGE[3:]
    assert await rig.whole(read) == OTHER
    await s.expect({b"owned": b""})


@scene()
async def files_that_are_gone_do_not_stall_the_replay(s):
    nameless, others = await s.file(b"nameless", b"old"), await s.file(b"others")
    await others.close()
    await s.ann.perform(ops.Unlink(s.top, b"nameless", ANN))
    await s.file(b"owned")
    await nameless.append(b" new")
    for inode in (nameless.inode, others.inode):
        await s.ann.perform(ops.SetAttributes(inode, ANN, mode=0o600))
    await rig.put(s.ann, s.top, b"temporary", b"data", ANN)
    await s.ann.perform(ops.Unlink(s.top, b"temporary", ANN))
    async with s.away():
        await s.bob.perform(ops.Unlink(s.top, b"others", ROOT))
    assert await rig.whole(nameless) == b"old new"
    assert stat.S_IMODE((await s.ann.attributes(nameless.inode)).mode) == 0o600


@scene()
async def nameless_files_are_freed_when_space_is_short(s):
    file = await s.file(b"file", LARGE)
    async with s.away():
        await s.bob.perform(ops.Unlink(s.top, b"file", ROOT))
        s.fill_disks()
        await s.clock.sleep(5.0)
        s.empty_disks()
    with failing(errno.EIO):
        await file.read(0, 1)


@scene()
async def a_quota_that_fills_meanwhile_refuses_nothing(s):
    await s.bob.perform(ops.SetQuota(s.top, 0, 400_000, ops.QuotaState.IN_FORCE, ROOT))
    file = await s.file(b"ann")
    await file.write(0, LARGE)
    async with s.away():
        await rig.put(s.bob, s.top, b"bob", OTHER)
        await s.bob.sync_all()
    await s.expect({b"ann": LARGE, b"bob": OTHER})


@scene()
async def a_credential_keeps_its_inode_numbers(s):
    s.top = await sim_credentials.make_volume(s.bob, b"volume")
    await sim_credentials.make_credential(s.cluster, s.bob, "desk", s.top, user=ANN)
    s.node = "desk"
    s.ann = await s.mount("desk", sim_credentials.limited_config(s.cluster, "desk"))
    await (await s.file(b"first")).close()
    await s.clock.sleep(0.5)
    file = await rig.create(s.ann, s.top, b"new", ANN)
    await file.write(0, LARGE)
    async with s.away():
        pass
    await file.append(b"more")
    await s.expect({b"first": b"", b"new": LARGE + b"more"})


@scene(masters=3)
async def a_session_that_only_chunkservers_know_to_be_over_is_replayed(s):
    file = await s.file(b"file", LARGE)
    await s.cluster.leadership().chunkservers.fence(before := s.ann.session)
    await rig.put(s.ann, s.top, b"new", OTHER, ANN)
    await file.append(b"more")
    await s.until_next(before)
    await s.ann.sync_all()
    await s.expect({b"file": LARGE + b"more", b"new": OTHER})


@scene(dirty_bytes=1 << 20, write_behind_s=300.0)
async def the_journal_is_bounded(s):
    file = await s.file(b"stream")
    for _ in range(20):
        await file.append(LARGE)
        assert s.ann.shared.sessions.current.journal.size_bytes < 3 << 20


# -- others change the same


@scene()
async def appends_go_behind_those_of_others(s):
    small, large = await s.file(b"small", b"old "), await s.file(b"large", LARGE)
    for file in (small, large):
        await file.append(b"ann ")
    async with s.away():
        for file in (small, large):
            await append(s.bob, file.inode, b"ann ")  # the same bytes at the same offset
    await small.append(b"on")
    await s.ann.sync_all()
    await s.expect({b"small": b"old ann ann on", b"large": LARGE + b"ann ann "})


@scene()
async def an_overwrite_is_saved_aside_and_reported(s):
    file = await s.file(b"file", LARGE)
    await file.write(0, b"ann")
    async with s.away():
        await append(s.bob, file.inode, b"bob")
    with failing(errno.EIO):
        await file.write(0, b"x")
    with failing(errno.EIO):
        await s.ann.sync_all()
    await s.ann.sync_all()
    report = await s.expect({b"file": LARGE + b"bob"}, {b"file": b"ann" + LARGE[3:] + b"bob"})
    assert "/top/file: not written, since another client has changed it" in report
    name, folder = min((await rig.listing(s.bob, s.top)).items())
    assert (folder.uid, stat.S_IMODE(folder.mode)) == (ANN.uid, 0o700)
    await s.ann.shared.sessions.refresh()
    (finding,) = service_health.of_rescues(await s.bob.cluster_call(GetClusterStatus()))
    assert "/top/dfs-unsaved-ann-" in finding.text
    for inner in await rig.listing(s.ann, folder.inode):
        await s.ann.perform(ops.Unlink(folder.inode, inner, ANN))
    await s.ann.perform(ops.RemoveDirectory(s.top, name, ANN))
    await s.clock.sleep(40.0)
    assert not (await s.bob.cluster_call(GetClusterStatus())).rescue_folders


@scene()
async def a_writer_gets_no_bytes_that_she_may_not_read(s):
    inode = await rig.put(s.bob, s.top, b"drop", b"secret secret", BOB, 0o622)
    await s.ann.lookup(s.top, b"drop")
    await (await s.ann.open_file(inode, ANN, write=True)).write(2, b"ann")
    async with s.away():
        await append(s.bob, inode, b"!")
    await s.expect({b"drop": b"secret secret!"}, {b"drop": b"\0\0ann"})


@scene()
async def a_name_that_is_taken_stays_with_the_other(s):
    await s.file(b"owned")
    await rig.put(s.ann, s.top, b"file", LARGE, ANN)
    await rig.put(s.ann, await rig.folder(s.ann, s.top, b"dir", ANN), b"inner", b"ann", ANN)
    async with s.away():
        for name in (b"file", b"dir"):
            await rig.put(s.bob, s.top, name, b"bob")
    with failing(errno.EIO):
        await s.ann.commit(s.top)
    placed = {b"owned": b"", b"file": b"bob", b"dir": b"bob"}
    await s.expect(placed, {b"file": LARGE, b"inner": b"ann"})


@scene()
async def a_changed_file_is_neither_removed_nor_replaced(s):
    inodes = [await rig.put(s.ann, s.top, name, b"old ", ANN) for name in (b"a", b"b")]
    await rig.put(s.ann, s.top, b"b.tmp", b"saved", ANN)
    await s.ann.sync_all()
    await s.ann.perform(ops.Rename(s.top, b"b.tmp", s.top, b"b", 0, ANN))
    await s.ann.perform(ops.Unlink(s.top, b"a", ANN))
    async with s.away():
        for inode in inodes:
            await append(s.bob, inode, b"bob")
    report = await s.expect({b"a": b"old bob", b"b": b"old bob"}, {b"b": b"saved"})
    assert "/top/a: not removed" in report


@scene()
async def a_file_whose_new_link_is_left_out_is_not_removed(s):
    inode = await rig.put(s.ann, s.top, b"old", b"data", ANN)
    await s.ann.sync_all()
    await s.ann.perform(ops.MakeLink(inode, s.top, b"new", ANN))
    await s.ann.perform(ops.Unlink(s.top, b"old", ANN))
    async with s.away():
        await rig.put(s.bob, s.top, b"new", b"bob")
    await s.expect({b"old": b"data", b"new": b"bob"})


@scene()
async def a_mode_that_is_left_out_takes_the_later_data_along(s):
    file = await s.file(b"file", b"open ", 0o644)
    await s.ann.perform(ops.SetAttributes(file.inode, ANN, mode=0o600))
    await file.append(b"secret")
    async with s.away():
        await s.bob.perform(ops.SetAttributes(file.inode, ROOT, mode=0o664))
    await s.expect({b"file": b"open "}, {b"file": b"open secret"})
    assert stat.S_IMODE((await s.bob.attributes(file.inode)).mode) == 0o664


@scene()
async def what_was_written_into_a_removed_folder_is_saved_further_up(s):
    inner = await rig.folder(s.ann, s.top, b"inner", ANN)
    old = await rig.create(s.ann, inner, b"old", ANN)
    await old.sync()
    await old.write(0, b"written")
    await old.close()
    await rig.put(s.ann, inner, b"new", b"made", ANN)
    async with s.away():
        await s.bob.perform(ops.Unlink(inner, b"old", ROOT))
        await s.bob.perform(ops.RemoveDirectory(s.top, b"inner", ROOT))
    await s.expect({}, {b"old": b"written", b"new": b"made"})


@scene()
async def the_rescue_folder_is_outside_of_the_writers_trees(s):
    home = refs = await rig.folder(s.ann, s.top, b"home", ANN)
    for name in (b"project", b".git", b"refs"):
        refs = await rig.folder(s.ann, refs, name, ANN)
    await s.ann.sync_all()
    await rig.put(s.ann, refs, b"topic", b"ann", ANN)
    async with s.away():
        await rig.put(s.bob, refs, b"topic", b"bob")
    report = await s.expect({b"home/project/.git/refs/topic": b"bob"}, {b"topic": b"ann"})
    assert "refs/topic: not made, since another client has taken the name" in report
    assert min(await rig.listing(s.bob, home)).startswith(rig.RESCUE)


# -- locks


@scene()
async def a_lock_that_nobody_has_wanted_is_kept(s):
    file = await s.file(b"file", b"old")
    await s.ann.locking.take(file.inode, EXCLUSIVE, waits=True)
    await file.write(0, b"new")
    async with s.away():
        other = await rig.put(s.bob, s.top, b"other", b"")
        await lock_and_leave(s.bob, other, EXCLUSIVE)
    with failing(errno.EAGAIN):
        await s.bob.locking.take(file.inode, SHARED, waits=False)
    await s.ann.sync_all()
    await s.expect({b"file": b"new", b"other": b""})


async def _lose_a_lock(s, meanwhile):
    lock, log = await s.file(b"lock"), await s.file(b"log", b"old ")
    await s.ann.locking.take(lock.inode, Lock(LockKind.RANGE, 1, True, 0, 1), waits=True)
    await log.append(b"ann")
    await rig.put(s.ann, s.top, b"journal", b"rollback", ANN)
    await rig.put(s.ann, s.top, b"unrelated", b"of another user", BOB)
    await meanwhile(lock.inode)
    with failing(errno.EIO):
        await log.append(b"more")
    placed = {b"lock": b"", b"log": b"old ", b"unrelated": b"of another user"}
    await s.expect(placed, {b"log": b"old ann", b"journal": b"rollback"})


@scene()
async def nothing_is_applied_that_a_lost_lock_may_guard(s):
    async def meanwhile(inode):
        async with s.away():
            await lock_and_leave(s.bob, inode, Lock(LockKind.RANGE, 1, True, 5, 6))
            await lock_and_leave(s.bob, inode, Lock(LockKind.RANGE, 1, False, 0, 1))

    await _lose_a_lock(s, meanwhile)


@scene(masters=3)
async def a_new_leader_notes_locks_for_a_session_that_it_never_heard(s):
    async def meanwhile(inode):
        before = s.ann.session
        s.cut()
        s.world.crash(s.cluster.leader())
        async with rig.mounted(s.world.env("carl"), s.cluster.client_config()) as carl:
            await lock_and_leave(carl, inode, Lock(LockKind.RANGE, 1, False, 0, 1))
        s.world.heal(reset=True)
        await s.until_next(before)

    await _lose_a_lock(s, meanwhile)


@scene()
async def a_lock_of_other_bytes_takes_nothing_away(s):
    file = await s.file(b"file", b"old")
    await s.ann.locking.take(file.inode, Lock(LockKind.RANGE, 1, True, 0, 1), waits=True)
    await file.write(0, b"new")
    async with s.away():
        await lock_and_leave(s.bob, file.inode, Lock(LockKind.RANGE, 1, True, 5, 6))
    await s.expect({b"file": b"new"})


@scene()
async def a_dropped_session_is_saved_aside_and_not_replayed(s):
    file = await s.file(b"file", b"old ")
    await rig.put(s.ann, s.top, b"new", b"made", ANN)
    await file.append(b"ann")
    await s.bob.cluster_call(DropSession(s.ann.session))
    async with s.away():
        pass
    with failing(errno.EIO):
        await file.read(0, 1)
    await s.expect({b"file": b"old "}, {b"file": b"\0\0\0\0ann", b"new": b"made"})


@scene()
async def a_mount_that_was_rolled_back_replays_nothing(s):
    file = await s.file(b"file", b"old ")
    await file.append(b"ann")
    async with s.away():
        s.ann.shared.sessions.current.sequence.following -= 3  # as in an older image
    await s.expect({b"file": b"old "}, {b"file": b"\0\0\0\0ann"})


# -- space


@scene()
async def a_full_cluster_refuses_the_write_and_nothing_else(s):
    file = await s.file(b"file", LARGE)
    s.fill_disks()
    await s.clock.sleep(3.0)
    began = s.clock.monotonic()
    with failing(errno.ENOSPC):
        await file.append(OTHER)
    assert s.clock.monotonic() - began < 30.0
    await file.sync()
    await rig.put(s.ann, s.top, b"small", b"the masters keep it", ANN)
    s.empty_disks()
    await s.clock.sleep(1.5)
    await file.append(b"more")
    await s.ann.sync_all()
    await s.expect({b"file": LARGE + b"more", b"small": b"the masters keep it"})


@scene()
async def a_refusal_undoes_no_earlier_write_of_a_file_that_has_just_left_the_masters(s):
    file = await s.file(b"file", b"small")
    s.fill_disks(2 << 20)
    await s.clock.sleep(3.0)
    await file.append(LARGE)
    s.fill_disks()
    with failing(errno.ENOSPC):
        await file.append(OTHER * 10)
    await file.sync()
    await s.expect({b"file": b"small" + LARGE})


@scene()
async def no_part_of_a_refused_write_is_committed(s):
    file = await s.file(b"file", LARGE)
    s.fill_disks()
    s.cluster.leadership().chunkservers.frees_space = lambda: True
    await s.clock.sleep(3.0)
    s.fill_disks(2 << 20)

    async def commit_all_the_time():
        while True:
            await file.state.writes._commit()
            await s.clock.sleep(0.5)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(commit_all_the_time)
        with failing(errno.ENOSPC):
            await file.append(OTHER * 10)
        nursery.cancel_scope.cancel()
    await file.sync()
    await s.expect({b"file": LARGE})


@scene()
async def accepted_data_waits_for_space(s):
    await (await s.file(b"old", OTHER)).close()
    file = await s.file(b"file")
    s.fill_disks()
    await file.write(0, LARGE)
    await rig.put(s.ann, s.top, b"unwanted", OTHER, ANN)
    await s.clock.sleep(30.0)
    with failing(errno.ENOSPC):
        await file.append(b"more")
    for name in (b"unwanted", b"old"):
        await s.ann.perform(ops.Unlink(s.top, name, ANN))
    s.empty_disks()
    await s.ann.sync_all()
    await s.expect({b"file": LARGE})


async def _fill_with(s, name):
    """Return the inode of a closed file that has the last free space, and that no trash keeps."""
    await s.bob.cluster_call(SetKeep(s.top, 0, ROOT))
    await (file := await s.file(name, LARGE * 8)).close()
    s.fill_disks()
    await s.clock.sleep(3.0)
    return file.inode


@scene()
async def a_writer_gets_the_space_of_a_file_that_was_just_removed(s):
    file = await s.file(b"file")
    await _fill_with(s, b"old")
    await s.ann.perform(ops.Unlink(s.top, b"old", ANN))
    await file.write(0, LARGE)
    await s.ann.sync_all()
    await s.expect({b"file": LARGE})


@scene()
async def a_writer_gets_the_space_of_a_file_that_was_just_emptied(s):
    file = await s.ann.open_file(await _fill_with(s, b"file"), ANN, write=True)
    await s.ann.set_attributes(ops.SetAttributes(file.inode, ANN, size_bytes=0))
    await file.write(0, OTHER)
    await s.ann.sync_all()
    await s.expect({b"file": OTHER})


@scene()
async def a_file_whose_data_waits_takes_writes_right_after_a_removal(s):
    await s.bob.cluster_call(SetKeep(s.top, 0, ROOT))
    await (await s.file(b"old", LARGE * 8)).close()
    file = await s.file(b"file")
    s.fill_disks()
    await file.write(0, LARGE)
    await s.clock.sleep(10.0)
    await s.ann.perform(ops.Unlink(s.top, b"old", ANN))
    await file.append(b"more")
    await s.ann.sync_all()
    await s.expect({b"file": LARGE + b"more"})


@scene()
async def a_removed_file_that_stays_open_delays_no_refusal(s):
    file = await s.file(b"file")
    await s.ann.open_file(await _fill_with(s, b"old"), ANN, write=False)
    await s.ann.perform(ops.Unlink(s.top, b"old", ANN))
    began = s.clock.monotonic()
    with failing(errno.ENOSPC):
        await file.write(0, LARGE)
    assert s.clock.monotonic() - began < 5.0


@scene()
async def a_writer_waits_only_so_long_for_the_trash(s):
    file = await s.file(b"file")
    s.fill_disks()
    s.cluster.leadership().chunkservers.frees_space = lambda: True  # as while others feed it
    await s.clock.sleep(3.0)
    began = s.clock.monotonic()
    with failing(errno.ENOSPC):
        await file.write(0, LARGE)
    assert 15.0 < s.clock.monotonic() - began < 30.0


@scene()
async def a_writer_does_not_crawl_along_on_what_others_remove(s):
    file = await s.file(b"file")
    s.fill_disks()
    s.cluster.leadership().chunkservers.frees_space = lambda: True
    await s.clock.sleep(3.0)

    async def remove():
        for _ in range(8):
            await s.clock.sleep(7.0)
            s.fill_disks(2 << 20)

    async def write():
        for _ in range(100):
            await file.append(LARGE)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(remove)
        began = s.clock.monotonic()
        with failing(errno.ENOSPC):
            await write()
        assert await file.read(0, len(LARGE)) == LARGE
        assert s.clock.monotonic() - began < 30.0
        nursery.cancel_scope.cancel()


@scene(masters=3)
async def a_new_leader_does_not_call_the_cluster_full(s):
    total = (await s.ann.stat_fs()).total_bytes
    s.world.crash(s.cluster.leader())
    for server in s.cluster.storing:
        s.world.pause(server)
    async with trio.open_nursery() as nursery:

        async def resume():
            await s.cluster.until_leader()
            await s.clock.sleep(8.0)  # as when they wait for a leader that hangs
            for server in s.cluster.storing:
                s.world.resume(server)

        nursery.start_soon(resume)
        assert (await s.ann.stat_fs()).total_bytes == total
