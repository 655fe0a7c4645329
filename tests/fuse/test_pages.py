"""How reads and writes are kept in order with the kernel's pages, without a kernel."""

import errno
import os
import random
from functools import partial

import pytest
import trio
from pyfuse3 import FUSEError
from trio.testing import wait_all_tasks_blocked

from dfs.errors import Failure, os_failure
from dfs.messages.common import ROOT
from dfs.messages.operations import Create
from fuse.coherence.floods import WAITING_MAX, Origin
from fuse.coherence.notices import Barrier, DropPages, End, RaiseSize
from fuse.coherence.page_cache import PageCache
from fuse.coherence.ranges import END, RANGES_MAX, Ranges, around
from fuse.coherence.write_calls import PAUSE_S, QUESTION_S, STALLED_PAUSES
from fuse.handlers.handles import Handles
from tests.credentials.tenant import fails_with
from tests.fuse.memory import MemoryClient
from tests.support import kernel_cache

PAGE, WRITER = 4096, 7
OLD = b"o" * PAGE


class Lease:
    """Ownership and the lease come back when the test sets `granted`."""

    def __init__(self, client, inode):
        self._client, self._inode = client, inode
        self.granted = trio.Event()
        self.granted.set()

    is_held = property(lambda self: self.granted.is_set())
    is_owned = property(lambda self: self.is_held and self.may_own)
    may_own = True
    is_paused = is_broken = False
    overtaken = 0

    def recall(self):
        self.granted = trio.Event()

    async def until_held(self):
        await self.granted.wait()

    own = until_held

    def set_user(self, user):
        pass

    async def size(self):
        return (await self._client.attributes(self._inode)).size_bytes


class Scene:
    """A file with four pages of old bytes, of which the kernel has none."""

    async def begin(self, env, nursery, kernel_drops):
        self.clock, self.nursery = env.clock, nursery
        self.client, self.kernel = MemoryClient(env.clock), kernel_cache.Sender()
        self.handles = Handles(lambda inode: None)
        self.pages = kernel_cache.pages_of(
            self.handles, self.kernel, env.clock, kernel_drops=kernel_drops
        )
        self._file = await self.client.create_file(Create(1, b"f", 0o644, True, ROOT))
        await self._file.write(0, 4 * OLD)
        self.inode = self._file.inode
        self.lease = Lease(self.client, self.inode)

    async def open(self, flags):
        file = await self.client.open_file(self.inode, ROOT, write=True)
        file.lease = self.lease
        handle = self.handles.get(self.handles.add(file, flags))
        self.file = self.pages.files.open(handle)
        self.file.pages.visible.clear()
        return handle

    async def start(self, work, *arguments, **named):
        """Returns a list that gets the result."""
        results = []

        async def run():
            results.append(await work(*arguments, **named))

        self.nursery.start_soon(run)
        await wait_all_tasks_blocked()
        return results

    async def fill(self, handle, page, count=1):
        return bytes(await self.pages.read(handle, page * PAGE, count * PAGE, fills_pages=True))

    async def write(self, handle, offset, data, *, appends=False):
        await self.pages.write(handle, offset, data, None, appends=appends, pid=WRITER)

    async def contents(self):
        return bytes(await self._file.read(0, 8 * PAGE))

    def dropped(self):
        """The pages of each notice, as ranges."""
        drops = (notice for notice in self.kernel.sent if isinstance(notice, DropPages))
        return [[(start // PAGE, stop // PAGE) for start, stop in one.ranges] for one in drops]


def play(story, *, kernel_drops=True):
    async def scene(env):
        async with trio.open_nursery() as nursery:
            await (at := Scene()).begin(env, nursery, kernel_drops)
            await story(at)
            nursery.cancel_scope.cancel()

    kernel_cache.play(scene)


def test_what_is_left_of_ranges():
    assert around((0, 10), [(8, 12), (2, 4), (3, 5), (20, 30)]) == [(0, 2), (5, 8)]


@pytest.mark.seeds(0)
def test_a_set_of_ranges_agrees_with_a_set_of_numbers(seed):
    chance, ranges, model = random.Random(seed), Ranges(), set()
    for _ in range(500):
        span = tuple(sorted(chance.sample(range(40), 2)))
        found = model.intersection(range(*span))
        assert ranges.hull(span) == ((min(found), max(found) + 1) if found else None)
        if chance.random() < 0.5:
            ranges.add(span)
            model.update(range(*span))
        else:
            ranges.remove(span)
            model.difference_update(range(*span))


def test_a_set_of_too_many_ranges_grows():
    ranges = Ranges()
    for start in range(0, 8 * RANGES_MAX, 4):
        ranges.add((start, start + 1))
    assert len(ranges._edges) <= 2 * RANGES_MAX + 2
    assert all(ranges.hull((start, start + 1)) for start in range(0, 8 * RANGES_MAX, 4))


def test_a_fill_waits_for_a_lease_and_a_drop_goes_around_it():
    async def story(at):
        handle = await at.open(os.O_RDONLY)
        await at.fill(handle, 0, 4)
        at.lease.recall()
        filled = await at.start(at.fill, handle, 1)
        await at.pages.files.drop(at.inode)
        assert (at.dropped(), filled) == ([[(0, 1), (2, 4)]], [])
        await at._file.write(PAGE, b"new")
        at.lease.granted.set()
        await wait_all_tasks_blocked()
        assert filled == [b"new" + OLD[3:]]

    play(story)


def test_a_drop_ends_the_read_of_a_fill_which_then_waits_for_its_lease():
    async def story(at):
        async def never(offset, length_bytes):
            await trio.sleep_forever()

        handle = await at.open(os.O_RDONLY)
        read, handle.file.read = handle.file.read, never
        filled = await at.start(at.fill, handle, 1)
        handle.file.read = read
        at.lease.recall()
        await at.pages.files.drop(at.inode)
        at.lease.granted.set()
        await wait_all_tasks_blocked()
        assert filled == [OLD]

    play(story)


def test_a_short_fill_is_refused_while_the_kernel_ignores_a_smaller_size():
    async def story(at):
        handle = await at.open(os.O_RDONLY)
        at.file.written_end, at.file.doubts, at.kernel.end = 8 * PAGE, 1, End.IGNORED
        assert await at.fill(handle, 0) == OLD
        with pytest.raises(Failure) as refused:
            await at.fill(handle, 3, 2)
        assert refused.value.errno == errno.EINTR
        at.kernel.end = End.TAKEN
        assert await at.fill(handle, 3, 2) == OLD

    play(story)


def test_no_fill_is_answered_before_the_kernel_has_applied_a_truncation():
    async def story(at):
        handle = await at.open(os.O_RDONLY)
        at.kernel.holds = True
        at.file.calls.note_size_set(WRITER)
        at.file.note_truncated(4 * PAGE)
        filled = await at.start(at.fill, handle, 0)
        assert (at.kernel.sent, filled) == ([Barrier(at.inode, ())], [])
        at.kernel.finish()
        await wait_all_tasks_blocked()
        assert filled == [OLD]

    play(story)


def test_lanes_take_direct_reads_again_after_a_drop():
    async def story(at):
        handle = await at.open(os.O_RDONLY | os.O_DIRECT)
        await at.pages.files.drop(at.inode)
        assert not at.pages.may_be_ignored(handle)
        await at.pages.read(handle, 0, PAGE, fills_pages=False)
        assert at.pages.may_be_ignored(handle)

    play(story)


def test_of_too_many_waiting_fills_each_thread_keeps_only_its_latest():
    async def story(at):
        handle, refused = await at.open(os.O_RDONLY), []

        async def fill(origin):
            try:
                await at.pages.read(handle, 0, PAGE, fills_pages=True, origin=origin)
            except Failure:
                refused.append(origin)

        at.lease.recall()
        surplus = [
            Origin(1, 501),
            Origin(2, 502),
            Origin(1, 504),
            Origin(1, 503),
            Origin(),
            Origin(),
        ]
        for origin in [Origin(1, number) for number in range(WAITING_MAX)] + surplus:
            await at.start(fill, origin)
        assert refused == [Origin(1, 501), Origin(1, 503)]

    play(story)


def test_a_notice_that_runs_into_a_new_fill_is_replaced():
    async def story(at):
        handle = await at.open(os.O_RDONLY)
        await at.fill(handle, 0, 4)
        at.kernel.holds = True
        dropped = await at.start(at.pages.files.drop, at.inode)
        await at.clock.sleep(60)
        filled = await at.start(at.fill, handle, 2)
        await at.clock.sleep(1)
        assert (at.dropped(), dropped, filled) == ([[(0, 4)], [(0, 2), (3, 4)]], [], [])
        at.kernel.finish()
        await wait_all_tasks_blocked()
        assert (dropped, filled) == ([None], [OLD])

    play(story)


@pytest.mark.parametrize(("offset", "length_bytes"), [(PAGE, 10), (2 * PAGE - 10, 10)])
def test_a_drop_does_not_wait_for_the_page_that_a_write_has_locked(offset, length_bytes):
    async def story(at):
        handle = await at.open(os.O_RDWR)
        await at.fill(handle, 0, 4)
        at.lease.recall()
        await at.start(at.write, handle, offset, bytes(length_bytes))
        at.kernel.holds = True
        dropped = await at.start(at.pages.files.drop, at.inode)
        at.kernel.finish()
        await at.clock.sleep(60)
        assert (at.dropped(), dropped) == ([[(0, 1), (2, 4)], [(1, 2)]], [])
        at.kernel.are_blocked = True
        await at.clock.sleep(1)
        assert dropped

    play(story)


def test_a_drop_ends_although_writes_go_on_and_their_pages_are_dropped_next_time():
    async def story(at):
        handle = await at.open(os.O_RDWR)
        await at.fill(handle, 0, 4)
        at.kernel.holds = True
        dropped = await at.start(at.pages.files.drop, at.inode)
        await at.write(handle, PAGE, OLD)
        at.kernel.finish()
        await at.start(at.pages.files.drop, at.inode)
        assert dropped
        assert at.file.pages.visible.hull((0, END)) == (PAGE, 2 * PAGE)

    play(story)


def test_a_write_back_is_answered_for_a_drop_and_never_extends_the_file():
    async def story(at):
        kept = []
        at.pages.files.on_kept = lambda inode, is_kept: kept.append(is_kept)
        handle = await at.open(os.O_RDWR)
        await at.fill(handle, 3)
        at.lease.recall()
        answered = await at.start(at.pages.write_back, handle, 3 * PAGE, b"m" * 2 * PAGE, None)
        assert not answered
        await at.pages.files.drop(at.inode)
        filled = await at.start(at.fill, handle, 3)
        assert answered
        assert kept == [True]
        at.lease.granted.set()
        await wait_all_tasks_blocked()
        assert filled == [b"m" * PAGE]
        assert kept == [True, False]
        assert await at.contents() == 3 * OLD + b"m" * PAGE

    play(story)


@pytest.mark.parametrize("is_owned", [True, False])
def test_a_page_from_before_an_outage_is_saved_aside_however_late_it_comes(is_owned):
    async def story(at):
        saved, handle = [], await at.open(os.O_RDWR)
        at.lease.save_aside = lambda offset, data: saved.append(bytes(data))
        await at.fill(handle, 0)
        at.kernel.holds = True
        at.pages.files.drop_soon(lambda inode: True)
        await wait_all_tasks_blocked()
        at.lease.overtaken, at.lease.may_own = 1, is_owned
        await at.pages.write_back(handle, 0, b"m" * PAGE, None)
        at.kernel.finish()
        await wait_all_tasks_blocked()
        await at.pages.write_back(handle, PAGE, b"n" * PAGE, None)
        assert saved == [b"m" * PAGE]
        assert await at.contents() == OLD + b"n" * PAGE + 2 * OLD

    play(story)


def test_the_loss_of_an_answered_write_back_is_reported_once(expected_logs):
    expected_logs("changed pages of a mapping are lost", required=True)

    async def refuse(*arguments):
        raise os_failure(errno.ENOSPC)

    async def story(at):
        handle = await at.open(os.O_RDWR)
        handle.file.write = refuse
        with at.file.write_backs.hurried():
            await at.pages.write_back(handle, 0, OLD, None)
        await at.file.write_backs.settle()
        with pytest.raises(FUSEError, match="space"):
            at.file.write_backs.raise_loss()
        at.file.write_backs.raise_loss()

    play(story)


def test_a_changed_page_is_written_back_before_a_direct_write():
    async def story(at):
        writer, mapped = await at.open(os.O_WRONLY), await at.open(os.O_RDWR)
        await at.fill(mapped, 0)
        at.kernel.holds = True
        await at.start(at.write, writer, 10, b"new")
        await at.pages.write_back(mapped, 0, b"m" * PAGE, None)
        at.kernel.finish()
        await wait_all_tasks_blocked()
        assert (await at.contents())[:PAGE] == b"m" * 10 + b"new" + b"m" * (PAGE - 13)

    play(story)


@pytest.mark.parametrize("flags", [os.O_WRONLY, os.O_WRONLY | os.O_APPEND])
def test_the_kernel_has_the_new_size_before_a_mapping_gets_the_new_bytes(flags):
    async def story(at):
        mapped, writer, end = await at.open(os.O_RDWR), await at.open(flags), 4 * PAGE
        assert not at.pages.may_write_at_once(writer, (end, end + 3))
        at.kernel.holds = True
        await at.start(at.write, writer, end, b"new", appends=bool(flags & os.O_APPEND))
        filled = await at.start(at.fill, mapped, 4)
        assert (at.kernel.sent, filled) == ([RaiseSize(at.inode, end + 3)], [])
        at.kernel.finish()
        await wait_all_tasks_blocked()
        assert filled == [b"new"]

    play(story)


def test_a_cached_append_that_the_kernel_has_misplaced_is_not_written_back_there():
    async def story(at):
        mapped = await at.open(os.O_RDWR)
        at.kernel.holds = True
        await at.start(at.write, mapped, 100, b"end", appends=True)  # the kernel knows 100 bytes
        await at.pages.write_back(mapped, 0, b"m" * 100 + b"end", None)
        at.kernel.holds = False
        at.kernel.finish()
        await at.clock.sleep(1)
        assert await at.contents() == b"m" * 100 + (4 * OLD)[100:] + b"end"

    play(story)


@pytest.mark.parametrize(
    ("kernel_drops", "beside", "page", "dropped"),
    [
        (True, os.O_WRONLY, 0, []),
        (False, os.O_WRONLY, 0, [[(0, 1)]]),
        (True, os.O_RDONLY, 0, [[(0, 1)]]),
        (True, os.O_RDONLY, 1, []),
    ],
)
def test_a_direct_write_drops_only_pages_that_the_kernel_may_show(
    kernel_drops, beside, page, dropped
):
    async def story(at):
        writer, _ = await at.open(os.O_WRONLY), await at.open(beside)
        at.file.pages.show((page * PAGE, (page + 1) * PAGE))
        assert at.pages.may_write_at_once(writer, (5, 8)) == (not dropped)
        await at.write(writer, 5, b"new")
        assert at.dropped() == dropped

    play(story, kernel_drops=kernel_drops)


def test_a_cached_write_drops_only_pages_that_were_filled_during_its_call():
    async def story(at):
        handle = await at.open(os.O_RDWR)
        for is_refilled in (False, False, True):
            await at.fill(handle, 0, 2)
            await at.pages.begin_call(at.file, WRITER)
            if is_refilled:
                await at.fill(handle, 1)
            await at.write(handle, 0, 2 * OLD)
            assert at.dropped() == [[(1, 2)]] * is_refilled

    play(story)


def test_a_read_behind_the_end_is_answered_after_the_one_that_finds_the_end():
    async def story(at):
        handle, may_answer = await at.open(os.O_RDONLY), trio.Event()

        async def slow(read, offset, length_bytes):
            if offset < 4 * PAGE:
                await may_answer.wait()
            return await read(offset, length_bytes)

        handle.file.read = partial(slow, handle.file.read)
        first, second = await at.start(at.fill, handle, 3, 2), await at.start(at.fill, handle, 5)
        assert not second
        may_answer.set()
        await wait_all_tasks_blocked()
        assert first + second == [OLD, b""]

    play(story)


@fails_with((PageCache.close, "self._revoke_grants(self._inode)", "pass"))
def test_outdated_pages_are_not_read_on_lanes():
    async def story(at):
        handle, revoked = await at.open(os.O_RDWR), []
        at.pages.revoke_grants, at.kernel.holds = revoked.append, True
        await at.start(at.pages.refused, at.inode, 0, 10)
        assert revoked == [at.inode]
        assert not at.pages.may_be_ignored(handle)

    play(story)


def test_pages_are_kept_at_an_open_only_under_a_lease():
    async def story(at):
        at.pages.files.close(await at.open(os.O_RDONLY))
        at.pages.files.close(handle := await at.open(os.O_RDONLY))
        assert not at.pages.files.open(handle).has_old_pages
        at.pages.files.close(handle)
        at.lease.recall()
        assert at.pages.files.open(handle).has_old_pages
        assert at.pages.files.open(handle).has_old_pages  # the first open may not have dropped them

    play(story)


# -- calls


@pytest.mark.parametrize(("length_bytes", "may_go_on"), [(255, False), (256, True)])
def test_a_direct_write_keeps_the_file_until_a_barrier_arrives(length_bytes, may_go_on):
    async def story(at):
        await at.write(await at.open(os.O_WRONLY), 0, bytes(length_bytes))
        at.kernel.holds = True
        ended = await at.start(at.file.until_call_ends)
        assert at.kernel.sent == [Barrier(at.inode, (WRITER,))] * may_go_on
        assert bool(ended) != may_go_on
        at.pages.files.note_locked(at.inode)
        await wait_all_tasks_blocked()
        assert ended

    play(story)


def test_a_question_keeps_the_file_for_a_truncation_that_a_barrier_overtakes():
    async def story(at):
        await at.open(os.O_RDWR)
        await at.pages.begin_call(at.file, WRITER)
        at.pages.files.note_locked(at.inode)
        began = at.clock.monotonic()
        await at.file.until_call_ends()
        assert at.clock.monotonic() - began >= QUESTION_S

    play(story)


def test_a_call_ends_if_the_barrier_cannot_reach_the_file():
    async def story(at):
        await at.write(await at.open(os.O_WRONLY), 0, OLD)
        at.kernel.holds = True
        ended = await at.start(at.file.until_call_ends)
        at.kernel.finish(end=End.OUT_OF_REACH)
        await wait_all_tasks_blocked()
        assert ended

    play(story)


def test_only_a_call_without_any_request_loses_its_turn(expected_logs):
    expected_logs("a write has stalled", required=True)

    async def story(at):
        writer, limit_s = await at.open(os.O_WRONLY), STALLED_PAUSES * PAUSE_S
        await at.write(writer, 0, OLD)
        at.kernel.holds = True
        ended = await at.start(at.file.until_call_ends)
        for _ in range(4):
            await at.clock.sleep(limit_s / 2)
            await at.write(writer, 0, OLD)
        assert not ended
        await at.clock.sleep(2 * limit_s)
        assert ended

    play(story)


def test_a_run_may_have_written_anywhere():
    async def story(at):
        at.pages.note_run(await at.open(os.O_RDWR))
        assert at.file.is_in_call()
        await at.pages.files.drop(at.inode)
        assert at.dropped() == [[(0, END // PAGE)]]

    play(story)
