"""Every errno at every kind of call of a store, and a few of them at each single call."""

import errno
import itertools
from collections.abc import Awaitable, Callable
from contextlib import suppress

import pytest

from chunkserver.disk.format import DATA_OFFSET
from chunkserver.disk.indexing import update_index
from chunkserver.disk.store import Store
from chunkserver.resync.member import ResyncMember
from dfs.errors import Failure
from tests.chunkserver.disk.stores import get, put, store_on
from tests.conftest import ExpectedLogs
from tests.simulation.world import World
from tests.simulation.world.disk import Media
from tests.simulation.world.env import NodeEnded
from tests.support.errnos import ALL_ERRNOS, DISK_FAILURES, FULL, REFUSALS, SHORTAGES, UNKNOWN_ERRNO

REPLICA = f"/a/replicas/0/{1:016x}"
ARRIVING = f"/a/arriving/{1:016x}"
OF_EACH_KIND = (errno.EMFILE, errno.EDQUOT, errno.EACCES, errno.ESHUTDOWN, UNKNOWN_ERRNO)


class Node:
    """A store with the synced replica 1."""

    def __init__(self) -> None:
        self.world = World(1)
        self.media: Media = self.world.disk("node")
        self.store: Store

    async def restart(self, *, power_loss: bool = False) -> None:
        self.world.crash("node", power_loss=power_loss)
        self.store = store_on(self.world.env("node"), "/a")
        await self.store.start()

    @property
    def works(self) -> bool:
        return self.store.directories[0].writable


def simulated(scenario: Callable[..., Awaitable[object]], *arguments: object) -> object:
    node = Node()

    async def main() -> object:
        await node.restart()
        await put(node.store, 1, 0, b"old")
        await node.store.syncs.sync(1, clean=True)
        return await scenario(node, *arguments)

    return node.world.run(main)


@pytest.fixture(autouse=True)
def _any_complaint(expected_logs: ExpectedLogs) -> None:
    expected_logs("chunkserver")


async def failure_of(call: Awaitable[object]) -> Failure:
    with pytest.raises(Failure) as caught:
        await call
    return caught.value


async def read_fails(node: Node, code: int) -> None:
    node.media.spoil(REPLICA, DATA_OFFSET, 1, code)
    await failure_of(get(node.store, 1, 0, 3))
    is_bad_sector = code not in {*SHORTAGES, *DISK_FAILURES, errno.EBADF}
    assert node.store.damage.blocks(1) == is_bad_sector, code
    assert node.works == (code not in DISK_FAILURES), code


async def write_fails(node: Node, code: int) -> None:
    await put(node.store, 1, 0, b"the intent is synced")
    node.media.fail(REPLICA, code, "write")
    failure = await failure_of(put(node.store, 1, 0, b"n" * 100))
    assert (failure.errno == errno.ENOSPC) == (code in FULL), code
    assert node.works == (code in SHORTAGES | FULL | REFUSALS), code


async def sync_fails(node: Node, code: int) -> None:
    await put(node.store, 1, 0, b"new")
    node.media.fail(REPLICA, code, "sync")
    await failure_of(node.store.syncs.sync(1))
    node.media.repair()
    await failure_of(node.store.syncs.sync(1))
    assert not node.works, code


async def look_up_fails(node: Node, code: int) -> None:
    node.media.fail(REPLICA, code, "stat")
    await failure_of(node.store.must_exist(node.store.find(1)))
    assert node.store.has(1), code
    assert node.works == (code in SHORTAGES | FULL | REFUSALS), code


@pytest.mark.parametrize("scenario", [read_fails, write_fails, sync_fails, look_up_fails])
def test_each_errno_has_the_effect_of_its_kind(scenario) -> None:
    assert {errno.EMFILE, errno.ENOMEM} <= SHORTAGES
    for code in ALL_ERRNOS:
        simulated(scenario, code)


async def live_with_one_error(node: Node, nth: int, code: int) -> bool:
    """Returns whether there was an nth call."""
    synced = {1: b"old"}
    node.media.fail_once(nth, code)
    with suppress(Failure):
        await node.restart()
    store = node.store
    await store.open_together([1])
    for handle in (1, 2, 1 << 20):
        for _ in range(2):  # a client tries again
            with suppress(Failure):
                if handle in synced:
                    store.find(handle)  # only a new chunk's replica may be created
                offset = len(synced.get(handle, b""))
                await put(store, handle, offset, b"more")
                await store.syncs.sync(handle, clean=True)
                synced[handle] = synced.get(handle, b"") + b"more"
                assert await get(store, handle, 0, offset + 4) == synced[handle]
    has_failed = not node.media.will_fail_once
    node.media.fail_once(0, code)
    await node.restart(power_loss=True)
    for handle, data in synced.items():
        assert await get(node.store, handle, 0, len(data)) == data, (nth, handle)
    return has_failed


@pytest.mark.long_except(str(errno.EMFILE), str(errno.EDQUOT))
@pytest.mark.parametrize("code", OF_EACH_KIND)
def test_an_error_at_any_one_call_loses_nothing_that_was_synced(code: int) -> None:
    calls = next(nth for nth in itertools.count(1) if not simulated(live_with_one_error, nth, code))
    assert calls > 50


@pytest.mark.parametrize("code", OF_EACH_KIND)
def test_a_moved_replica_that_cannot_be_opened_at_the_start_is_not_deleted(code: int) -> None:
    async def scenario(node: Node) -> None:
        node.media.make_directory("/a/arriving")
        node.media.rename(REPLICA, ARRIVING)
        node.media.fail(ARRIVING, code, "read")
        await node.restart()
        kept = ARRIVING if code in SHORTAGES else f"/a/quarantine/{1:016x}.0"
        assert node.media.exists(kept)

    simulated(scenario)


def test_a_failed_sync_counts_although_the_replica_was_only_opened_ahead() -> None:
    async def scenario(node: Node) -> None:
        node.media.crash_at_sync(1, after=True)  # which leaves the truncation to the next opening
        with suppress(NodeEnded):
            await node.store.truncate(node.store.find(1), 1, 1)
        await node.restart()
        node.media.fail(REPLICA, errno.ENODATA, "sync")
        await node.store.open_together([1])
        assert not node.works

    simulated(scenario)


@pytest.mark.parametrize("code", [errno.EMFILE, errno.EACCES])
def test_a_repair_sets_a_replica_aside_unless_only_descriptors_are_lacking(code: int) -> None:
    async def scenario(node: Node) -> None:
        await node.restart()
        node.media.fail_once(1, code)
        with suppress(Failure):
            await ResyncMember(node.store, "node:1").fence(1, 2, joining=True)
        assert bool(node.media.files("/a/quarantine/")) == (code == errno.EACCES)

    simulated(scenario)


def test_a_quarantined_block_stays_listed_until_it_is_deleted() -> None:
    async def scenario(node: Node) -> None:
        quarantine = node.store.directories[0].quarantine
        quarantine.add_block(1, 0, b"erased", "a test")
        node.media.fail_once(1, errno.ENOMEM)
        with pytest.raises(OSError, match="memory"):
            quarantine.remove_chunks({1})
        assert quarantine.handles() == [1]
        quarantine.remove_chunks({1})
        assert node.media.files("/a/quarantine/") == []

    simulated(scenario)


def test_headers_are_not_indexed_after_a_failed_sync_of_the_file_system() -> None:
    async def scenario(node: Node) -> None:
        store, directory = node.store, node.store.directories[0]
        assert 1 in directory.index.pending
        node.media.fail_once(1, errno.ENODATA)
        for _ in range(2):
            await update_index(store.env, directory, store.turns, at_least=1)
        assert 1 not in directory.index

    simulated(scenario)


def test_a_lack_of_inodes_is_logged_once_and_reported_by_a_healthy_disk(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async def scenario(node: Node) -> None:
        (disk,) = node.store.directories
        node.media.lacks_inodes = True
        for _ in range(2):
            disk.measure()
        report = disk.report()
        assert (report.healthy, report.free_bytes, report.problem) == (True, 0, "no free inodes")
        node.media.capacity_bytes = 0  # a full XFS has no inodes either
        disk.measure()
        assert disk.report().problem == ""

    simulated(scenario)
    assert caplog.text.count("disk /a has no free inodes: remove other files") == 1


@pytest.mark.parametrize("handle", [1, 2], ids=["reopened", "new"])
def test_a_replica_that_fails_to_close_with_unsynced_data_is_never_called_synced(
    handle: int,
) -> None:
    async def scenario(node: Node) -> None:
        node.world.crash("node", power_loss=False)
        store = node.store = store_on(node.world.env("node"), "/a", max_open_replicas=1)
        await store.start()
        await put(store, handle, 0, b"new")
        node.media.fail("/a/replicas", errno.EDQUOT, "close")
        with suppress(Failure):
            await put(store, 3, 0, b"takes the only descriptor")
        node.media.repair()
        assert store.find(handle).replica is None
        assert "closing a changed file failed" in store.directories[0].report().problem
        assert (await failure_of(store.syncs.sync(handle))).errno == errno.EROFS

    simulated(scenario)
