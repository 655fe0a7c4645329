"""Replicas move from a drained disk to another one, whatever happens meanwhile."""

import errno
import random
from collections.abc import Awaitable, Callable
from functools import partial

import pytest
import trio

from chunkserver.disk.deferred_size import End
from chunkserver.disk.moving import ReplicaMover
from chunkserver.disk.replica import Replica
from chunkserver.disk.store import Store
from dfs.config import ChunkserverLimits
from dfs.layout import BLOCK_BYTES
from dfs.messages.chunks import Clearing, ReplicaState
from dfs.messages.cluster import Emptying
from dfs.runtime import Env
from tests.chunkserver.disk.stores import get, put, store_on
from tests.conftest import ExpectedLogs
from tests.simulation.world import World
from tests.simulation.world.env import SimEnv

HANDLE, NODE = 7, "node"
OLD, NEW = "/old", "/new"
SIZE = 3 * BLOCK_BYTES + 1000
LARGE = 20 * BLOCK_BYTES + 1000  # more than is copied at a time
LIMITS = ChunkserverLimits()
PATIENCE_S = 100.0
PLACES = f"{OLD}/replicas/0", f"{NEW}/replicas/0", f"{NEW}/arriving"


class Node:
    """A store with two disks, the first of which can be drained."""

    def __init__(self, seed: int = 1) -> None:
        self.world = World(seed)
        self.store: Store

    async def begin(self, *, limits: ChunkserverLimits = LIMITS) -> ReplicaMover:
        """Another life. Nothing is drained in it before the leader says so."""
        env = self.world.env(NODE)
        self.store = store_on(env, OLD, NEW)
        await self.store.start()
        for directory in self.store.directories:
            directory.vouched = True
        return ReplicaMover(env, limits, self.store)

    async def make(self, content: bytes, handle: int = HANDLE) -> None:
        """A replica at rest on the old disk."""
        self.store.directories[1].emptying = Emptying.BESIDE
        await put(self.store, handle, 0, content)
        await self.store.syncs.sync(handle, clean=True)
        async with self.store.turns.enter(handle):
            await self.store.run(self.store.find(handle), lambda r: r.write_header(durable=True))
        self.store.directories[1].emptying = Emptying.UNTOLD

    def files(self) -> list[str]:
        """The replicas on all disks, and what is on its way."""
        found = [f for d in (OLD, NEW) for f in self.world.disk(NODE).files(f"{d}/")]
        return [f for f in found if "/replicas/" in f or "/arriving/" in f]

    def place(self, handle: int = HANDLE) -> str:
        return self.store.find(handle).directory.path

    def has_moved(self) -> bool:
        return self.store.has(HANDLE) and self.place() == NEW

    def is_over(self) -> bool:
        """Whether the replica has moved, or a disk has failed."""
        return self.has_moved() or not all(d.writable for d in self.store.directories)

    async def until(self, holds: Callable[[], bool]) -> None:
        until_s = self.world.clock.monotonic() + PATIENCE_S
        while not holds():
            assert self.world.clock.monotonic() < until_s, "it did not come about"
            await self.world.clock.sleep(0.01)

    def run(self, scenario: Callable[[], Awaitable[None]]) -> None:
        self.world.run(scenario)


def pattern(seed: int, size: int = SIZE) -> bytes:
    return bytes([seed]) * size


async def while_moving(moving: ReplicaMover, work: Callable[[], Awaitable[None]]) -> None:
    """Do the work while the old disk is emptied."""
    async with trio.open_nursery() as nursery:
        nursery.start_soon(moving.run)
        moving.drain((OLD,))
        await work()
        nursery.cancel_scope.cancel()


def test_a_drained_disk_is_emptied_and_gets_nothing_new() -> None:
    node = Node()

    async def scenario() -> None:
        moving = await node.begin()
        for handle in range(1, 6):
            await node.make(pattern(handle, LARGE), handle)

        async def work() -> None:
            await node.until(lambda: node.store.directories[0].replicas == 0)
            await put(node.store, 9, 0, b"new")

        await while_moving(moving, work)
        assert [node.place(handle) for handle in (1, 2, 3, 4, 5, 9)] == [NEW] * 6
        assert [d.replicas for d in node.store.disk_reports()] == [0, 6]
        assert all(file.startswith(f"{NEW}/replicas/") for file in node.files())
        node.world.crash(NODE)
        await node.begin()
        for handle in range(1, 6):
            assert node.store.find(handle).state is ReplicaState.SETTLED
            assert await get(node.store, handle, 0, 2 * LARGE) == pattern(handle, LARGE)

    node.run(scenario)


def test_holes_stay_holes_at_the_end_too() -> None:
    node = Node()

    async def scenario() -> None:
        moving = await node.begin()
        await node.make(pattern(1, LARGE))
        async with node.store.turns.enter(HANDLE):
            entry = node.store.find(HANDLE)
            await node.store.clear(entry, 3, 4, Clearing.HOLE)
            await node.store.clear(entry, 9, 1, Clearing.ZEROS)
            await node.store.clear(entry, 18, 3, Clearing.HOLE)
        before = await _described(node.store)
        await while_moving(moving, lambda: node.until(lambda: node.place() == NEW))
        assert await _described(node.store) == before

    node.run(scenario)


async def _described(store: Store) -> tuple[int, int, int]:
    async with store.turns.enter(HANDLE):
        entry = store.find(HANDLE)
        return await store.run(
            entry, lambda r: (r.length_bytes, r.blocks.written, r.blocks.digest())
        )


@pytest.mark.parametrize("power_loss", [False, True])
def test_a_stop_at_any_moment_leaves_one_whole_replica(power_loss: bool) -> None:
    """It is also the one that counts after the next stop, when it was written since."""
    places: list[str] = []
    while _stops(len(places) + 1, power_loss, places):
        pass
    assert {OLD, NEW} == set(places)
    assert len(places) > 15


def _stops(nth: int, power_loss: bool, places: list[str]) -> bool:
    """Stop the node at that operation of a move. Returns False if the move was over before."""
    node = Node(nth)

    async def life(env: Env, task_status: trio.TaskStatus[None]) -> None:
        moving = await node.begin()
        await node.make(pattern(1))
        node.world.disk(NODE).crash_at_operation(nth, power_loss=power_loss)
        task_status.started()
        moving.drain((OLD,))
        await moving.run()

    async def scenario() -> None:
        await node.world.start(NODE, life)
        await node.until(lambda: not node.world.is_alive(NODE) or node.has_moved())
        if node.world.is_alive(NODE):
            return
        await node.begin()
        places.append(node.place())
        assert node.store.find(HANDLE).state is ReplicaState.SETTLED
        assert await get(node.store, HANDLE, 0, 2 * SIZE) == pattern(1)
        (file,) = node.files()
        assert file.startswith(f"{node.place()}/replicas/")
        await put(node.store, HANDLE, 0, pattern(2))
        node.world.crash(NODE, power_loss=False)
        await node.begin()
        assert await get(node.store, HANDLE, 0, 2 * SIZE) == pattern(2)

    node.run(scenario)
    return bool(node.world.endings)


class Writer:
    """Writes blocks of a replica, syncs now and then, and knows which of them must be there."""

    def __init__(self, node: Node, chance: random.Random) -> None:
        self._node, self._chance = node, chance
        self.model = bytearray(pattern(1))  # what was answered
        self.unsynced: dict[int, None] = {}  # blocks written since
        self.pending: int | None = None  # the block of a write without answer

    async def run(self) -> None:
        while True:
            await self._node.world.clock.sleep(self._chance.uniform(0, 0.01))
            if self._chance.random() < 0.2:
                await self._node.store.syncs.sync(HANDLE)
                self.unsynced.clear()
            else:
                await self._write(self._chance.randrange(6))

    async def _write(self, block: int) -> None:
        data, at = self._chance.randbytes(BLOCK_BYTES), block * BLOCK_BYTES
        self.pending, self.unsynced[block] = block, None
        await put(self._node.store, HANDLE, at, data)
        self.model.extend(bytes(max(0, at + len(data) - len(self.model))))
        self.model[at : at + len(data)] = data
        self.pending = None

    def check(self, found: bytes, *, has_all: bool) -> None:
        """`has_all`: whether what was answered must be there, or only what was synced."""
        for at in range(0, len(self.model), BLOCK_BYTES):
            block = at // BLOCK_BYTES
            if block != self.pending and (has_all or block not in self.unsynced):
                wanted = self.model[at : at + BLOCK_BYTES]
                assert found[at : at + len(wanted)].ljust(len(wanted), b"\0") == wanted, block


def test_writers_lose_nothing_while_their_chunk_moves() -> None:
    """Nor when their server stops during the move, or some time after it."""
    ends = [_written(seed, power_loss=seed % 2 == 0) for seed in range(60)]
    assert min(ends.count(place) for place in (OLD, NEW)) > 10, ends


def _written(seed: int, *, power_loss: bool) -> str:
    """Stop the node at some moment; the disk on which the replica was found."""
    node, chance = Node(seed), random.Random(seed)
    writer = Writer(node, chance)

    async def life(env: Env, task_status: trio.TaskStatus[None]) -> None:
        moving = await node.begin()
        await node.make(pattern(1))
        moving.drain((OLD,))
        task_status.started()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(moving.run)
            nursery.start_soon(writer.run)
            node.world.disk(NODE).crash_at_operation(chance.randrange(1, 60), power_loss=power_loss)

    async def scenario() -> None:
        await node.world.start(NODE, life)
        await node.until(lambda: not node.world.is_alive(NODE))
        await node.begin()
        is_resynced = node.store.find(HANDLE).state is ReplicaState.SETTLED
        found = await get(node.store, HANDLE, 0, 2 * SIZE)
        writer.check(found, has_all=is_resynced or not power_loss)
        assert len(node.files()) == 1

    node.run(scenario)
    return node.place()


def test_the_old_file_is_gone_for_good_before_the_copy_gets_its_place() -> None:
    """The disks lose power each for itself, unlike the simulated ones."""
    node, done = Node(), list[str]()

    async def scenario() -> None:
        moving = await node.begin()
        await node.make(pattern(1))
        disk = node.world.disk(NODE)
        count = disk.count

        def counted(env: SimEnv, what: str, partly: Callable[[], None] | None = None) -> None:
            done.append(what)
            count(env, what, partly)

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(disk, "count", counted)
            await while_moving(moving, lambda: node.until(node.has_moved))

    node.run(scenario)
    old, new, arriving = (f"{place}/{HANDLE:016x}" for place in PLACES)
    end = done[done.index(f"write of {old}") :]
    assert end == [
        f"write of {old}",
        f"sync of {PLACES[0]}",
        f"write of {arriving}",
        f"write of {new}",
        f"sync of {PLACES[1]}",
    ]


@pytest.mark.parametrize("failing", [OLD, NEW])
@pytest.mark.parametrize("operation", ["write", "sync"])
def test_a_disk_that_fails_during_a_move_leaves_the_replica(
    failing: str, operation: str, expected_logs: ExpectedLogs
) -> None:
    """It can be read, from a failed disk too, as if there had been no move."""
    expected_logs("goes read-only|stays|cannot free|no place on its new disk")
    places: list[str] = []
    while _fails(len(places) + 1, failing, operation, places):
        pass
    assert len(places) > 15


def _fails(nth: int, failing: str, operation: str, places: list[str]) -> bool:
    """Let the disk fail at that operation of a move. Returns False if the move was over before."""
    node, left = Node(nth), nth

    async def scenario() -> None:
        moving = await node.begin()
        await node.make(pattern(1))
        disk = node.world.disk(NODE)
        count = disk.count

        def counted(env: SimEnv, what: str, partly: Callable[[], None] | None = None) -> None:
            nonlocal left
            left -= 1
            if left == 0:
                disk.fail(failing, errno.EIO, operation)
            count(env, what, partly)

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(disk, "count", counted)
            await while_moving(moving, lambda: node.until(node.is_over))
        places.append(node.place())
        async with node.store.turns.enter(HANDLE):
            assert await get(node.store, HANDLE, 0, 2 * SIZE) == pattern(1)

    node.run(scenario)
    return left <= 0


def test_a_replica_that_is_deleted_or_fenced_meanwhile_is_not_brought_back() -> None:
    for seed in range(10):
        _changed_meanwhile(seed)


def _changed_meanwhile(seed: int) -> None:
    node, chance = Node(seed), random.Random(seed)

    async def scenario() -> None:
        moving = await node.begin()
        for handle in (1, 2):
            await node.make(pattern(handle), handle)

        async def work() -> None:
            await node.world.clock.sleep(chance.uniform(0, 0.05))
            async with node.store.turns.enter(1):
                await node.store.delete(1)
            async with node.store.turns.enter(2):
                entry = node.store.find(2)
                fence = partial(Replica.fence, version=5, state=ReplicaState.UNSETTLED)
                await node.store.change(entry, fence, waits=True)
            await node.world.clock.sleep(30)

        await while_moving(moving, work)
        (file,) = node.files()
        assert file.startswith(f"{node.place(2)}/replicas/")
        node.world.crash(NODE, power_loss=False)
        await node.begin()
        assert node.store.handles() == [2]
        entry = node.store.find(2)
        assert (entry.version, entry.state) == (5, ReplicaState.UNSETTLED)

    node.run(scenario)


def test_where_no_other_disk_has_room_it_is_reported_and_taken_back() -> None:
    node = Node()

    async def scenario() -> None:
        moving = await node.begin()
        await node.make(pattern(1))
        emptying = node.store.directories[0]
        node.store.directories[1].emptying = Emptying.BESIDE

        async def work() -> None:
            moving.drain((OLD, NEW))
            await node.until(lambda: emptying.emptying is Emptying.ELSEWHERE)
            assert [d.emptying for d in node.store.disk_reports()] == [2, 1]
            moving.drain((OLD,))
            await node.until(node.has_moved)
            moving.drain(())
            assert [d.emptying for d in node.store.disk_reports()] == [0, 0]

        await while_moving(moving, work)
        await node.make(pattern(2), 2)
        assert node.place(2) == OLD

    node.run(scenario)


def test_the_told_end_of_a_file_moves_along() -> None:
    node = Node()

    async def scenario() -> None:
        moving = await node.begin()
        await node.make(pattern(1))
        async with node.store.turns.enter(HANDLE):
            entry = node.store.find(HANDLE)
            await node.store.change(
                entry, lambda replica: replica.store_deferred_size(End(5, 1000))
            )

        async def wait() -> None:
            await node.until(node.has_moved)

        await while_moving(moving, wait)
        async with node.store.turns.enter(HANDLE):
            entry = node.store.find(HANDLE)
            assert await node.store.run(entry, lambda replica: replica.deferred_size) == End(
                5, 1000
            )

    node.run(scenario)
