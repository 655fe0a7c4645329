"""Small synced writes go to all replicas at once, and leave them equal whatever fails."""

import errno
import random
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest
import trio

from dfs.client import Client, OpenFile
from dfs.client.chunks.fan_out import MESSAGE_MAX_BYTES
from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES
from dfs.messages.chunks import FenceSession, ReadChunk, WriteChunk
from dfs.messages.common import ROOT
from dfs.messages.metadata import ChunkLocation
from dfs.messages.operations import Create, SetAttributes
from dfs.messages.snapshots import Snapshot
from dfs.runtime import Env
from master.history.snapshots.taking import AT_REST_S
from master.state import queries
from tests.client.doors import Doors
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import SimCluster
from tests.simulation.mutants.kinds import DIRECTED
from tests.simulation.taps import Taps
from tests.simulation.violations import Violation
from tests.support.scenarios import content, read_file, simulate
from tests.support.sim_snapshots import take

FIRST = content(1, 3 * BLOCK_BYTES)
Job = Callable[[], Awaitable[object]]


@pytest.fixture(autouse=True)
def failures_are_logged(expected_logs: ExpectedLogs) -> None:
    expected_logs("")


class Database:
    """A file that a mount on the node "writer" overwrites and syncs again and again."""

    client: Client
    file: OpenFile
    chain: list[str]  # the nodes of its first replicas

    def __init__(self, cluster: SimCluster, doors: Doors, reader: Client) -> None:
        self.cluster, self.world, self.doors, self.reader = cluster, cluster.world, doors, reader
        self.clock, self.written = cluster.world.clock, bytearray(FIRST)
        self.is_hard = True
        self._jobs, self._waiting = trio.open_memory_channel[Job](8)

    async def run(self, env: Env, task_status: Any = trio.TASK_STATUS_IGNORED) -> None:
        async with (
            self.cluster.client("writer", sync=False, hard=self.is_hard) as self.client,
            trio.open_nursery() as nursery,
        ):
            create = Create(self.client.root_inode, b"db", 0o644, False, ROOT)
            self.file = await self.client.create_file(create)
            await self.write(FIRST)
            self.chain = [f"chunkserver-{one.server}" for one in self.location().replicas]
            task_status.started()
            async for job in self._waiting:
                nursery.start_soon(job)

    def begin(self, job: Job) -> None:
        """Run it in a task that dies with the writer."""
        self._jobs.send_nowait(job)

    def location(self) -> ChunkLocation:
        return queries.chunk_map(self.cluster.leading().tables, self.file.inode, 0, 1).chunks[0]

    async def write(self, data: bytes, offset: int = 0) -> bool:
        """Write and sync. Returns whether that has fanned out."""
        self.doors.asked.clear()
        self.written[offset : offset + len(data)] = data
        await self.file.write(offset, data)
        await self.file.sync()
        sent = [message for _, message in self.doors.asked if isinstance(message, WriteChunk)]
        return not sent[0].chain

    async def warm_up(self) -> bool:
        """Write until that fans out. Returns whether it does."""
        for _ in range(30):
            if await self.write(b"old"):
                return True
        return False

    async def write_in_part(self) -> None:
        """Begin a write that reaches all replicas but the last."""
        self.world.partition("writer", self.chain[-1])
        self.begin(lambda: self.write(b"new"))
        await self.clock.sleep(0.1)
        assert sorted(await self.on_replicas()) == [b"new", b"new", b"old"]

    async def on_replicas(self, location: ChunkLocation | None = None) -> list[bytes]:
        """The first bytes of each replica."""
        location = location or self.location()
        read, pool = ReadChunk(location.handle, location.version, 0, 3), self.reader.shared.pool
        answers = [await pool.call(one.address, read, timeout_s=1) for one in location.replicas]
        return [bytes(answer.payload) for answer in answers]

    async def in_snapshot(self, snapshot: Snapshot) -> ChunkLocation:
        inode = (await self.reader.lookup(snapshot.root, b"db")).inode
        return (await self.reader.chunk_map(inode, 0, 1)).chunks[0]

    async def check(self, *, may_lack_last: bool = False) -> None:
        allowed = [self.written, *[b"old" + self.written[3:]] * may_lack_last]
        is_right = await read_file(self.reader, b"db") in allowed
        assert is_right
        await self.cluster.check_replicas(self.reader, self.file.inode, 1)


def play(
    directory: Path,
    main: Callable[[Database], Awaitable[None]],
    *,
    hard: bool = True,
    fans_out: bool = True,
    masters: int = 1,
    seed: int = 1,
) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("reader") as reader:
            await cluster.until_registered(reader, 3)
            db = Database(cluster, doors, reader)
            db.is_hard = hard
            await cluster.world.start("writer", db.run)
            assert await db.warm_up() == fans_out
            await main(db)
            cluster.world.crash("writer")

    with Taps() as taps:
        doors = Doors()
        doors.attach(taps)
        simulate(directory, scenario, seed, masters=masters)


# -- what fans out


def test_only_small_writes_fan_out(tmp_path: Path) -> None:
    async def main(db: Database) -> None:
        assert await db.write(content(2, MESSAGE_MAX_BYTES), 5)
        assert not await db.write(content(3, MESSAGE_MAX_BYTES + 1), 5)
        await db.file.write(9000, FIRST[9000:9005])  # a second run in the next message
        db.written[9000:9005] = FIRST[9000:9005]
        assert await db.write(b"appended", len(FIRST))
        await db.check()

    play(tmp_path, main)


def test_a_client_that_may_give_up_takes_the_chain(tmp_path: Path) -> None:
    play(tmp_path, Database.check, hard=False, fans_out=False)


def test_a_client_that_reaches_only_the_primary_takes_the_chain(tmp_path: Path) -> None:
    async def main(db: Database) -> None:
        db.world.reset_links("writer", db.chain[-1])
        await db.clock.sleep(0.05)
        db.world.partition("writer", db.chain[-1])
        assert not await db.warm_up()
        assert db.location().version == 1
        await db.check()

    play(tmp_path, main)


def test_a_client_that_loses_all_but_the_primary_goes_on_by_the_chain(tmp_path: Path) -> None:
    async def main(db: Database) -> None:
        for node in db.chain[1:]:
            db.world.partition("writer", node)
        with db.clock.fail_after(3):
            await db.write(b"new")
        assert await db.on_replicas() == [b"new"] * 3

    play(tmp_path, main)


def test_a_replica_that_has_lost_the_leader_stalls_no_write(tmp_path: Path) -> None:
    async def main(db: Database) -> None:
        db.world.partition("master-1", db.chain[-1])
        for _ in range(120):
            with db.clock.fail_after(1):
                await db.write(b"new")
            await db.clock.sleep(0.1)
        assert await db.on_replicas() == [b"new"] * 2

    play(tmp_path, main)


def test_writes_fan_out_again_after_a_truncation(tmp_path: Path) -> None:
    async def main(db: Database) -> None:
        await db.client.set_attributes(SetAttributes(db.file.inode, ROOT, size_bytes=70_000))
        del db.written[70_000:]
        assert not await db.write(b"more", 70_000)
        assert await db.warm_up()
        await db.check()

    play(tmp_path, main)


# -- the writer dies


def test_what_was_synced_survives_a_power_loss_of_all(tmp_path: Path) -> None:
    async def main(db: Database) -> None:
        db.world.delay_link("writer", db.chain[0], 0.2)
        assert await db.write(b"appended", len(FIRST))
        for name in ("writer", *db.chain):
            db.world.crash(name)
        db.world.restart(db.chain[0])
        await db.clock.sleep(70.0)  # until the leader makes do with this replica
        is_right = await read_file(db.reader, b"db") == db.written
        assert is_right

    play(tmp_path, main)


@pytest.mark.parametrize("others", [(), ("leader",)])
def test_the_half_done_write_of_a_dead_client_is_resynced(tmp_path: Path, others: Any) -> None:
    async def main(db: Database) -> None:
        await db.write_in_part()
        for name in ("writer", *(db.cluster.leader() for _ in others)):
            db.world.crash(name)
        await db.check(may_lack_last=True)

    play(tmp_path, main, masters=3 if others else 1)


def test_a_write_without_a_note_leaves_no_difference(tmp_path: Path) -> None:
    async def main(db: Database) -> None:
        await db.file.flush()
        await db.clock.sleep(1.0)
        db.world.partition("writer", db.chain[-1])
        db.begin(lambda: db.write(b"new"))
        await db.clock.sleep(0.1)
        db.world.crash("writer")
        await db.check(may_lack_last=True)

    play(tmp_path, main)


def test_a_commit_waits_for_all_answers(tmp_path: Path) -> None:
    async def main(db: Database) -> None:
        await db.write_in_part()
        db.begin(db.file.state.writes._commit)  # of a flush that began before that write
        await db.clock.sleep(1.0)
        db.world.crash("writer")
        await db.check(may_lack_last=True)

    play(tmp_path, main)


def test_the_last_replica_refuses_a_session_that_is_over(tmp_path: Path) -> None:
    async def main(db: Database) -> None:
        last = db.location().replicas[-1].server
        servers = db.cluster.leadership().chunkservers
        await servers.order(last, FenceSession(db.client.session), timeout_s=1)
        with pytest.raises(Failure, match="session"):
            await db.write(b"new")
        await db.check(may_lack_last=True)

    play(tmp_path, main)


# -- a replica fails


def test_a_late_copy_does_not_replace_what_came_down_the_chain(tmp_path: Path) -> None:
    async def main(db: Database) -> None:
        late = hold_back(db, lambda message: bool(message.session))
        await db.write(b"one")
        await db.file.flush()
        assert not await db.write(b"two")
        await late()
        assert await db.on_replicas() == [b"two"] * 3

    play(tmp_path, main)


def hold_back(db: Database, is_meant: Callable[[WriteChunk], bool]) -> Job:
    """Fail the next such write at the last replica. Returns a job that delivers it after all."""
    held: list[tuple[Any, Any]] = []
    enter = db.doors._enter

    def door(node: str, handler: Any, request: Any) -> Any:
        message = request.message
        if held or node != db.chain[-1] or not (type(message) is WriteChunk and is_meant(message)):
            return enter(node, handler, request)
        held.append((handler, request))
        raise Failure(Code.TIMEOUT, "held back")

    async def deliver() -> None:
        [(handler, request)] = held
        try:
            answer = handler(request)
            if hasattr(answer, "__await__"):
                await answer
        except Failure as failure:
            assert failure.code is Code.STALE_VERSION  # noqa: PT017

    db.doors._enter = door
    return deliver


def test_the_chain_comes_first_after_a_lost_write_and_after_a_resync(tmp_path: Path) -> None:
    async def main(db: Database) -> None:
        resync, old = db.cluster.leadership().resync, db.location()
        resync.doubt(old.handle, old.version)
        assert await resync.until_resynced((old.handle,), 1.0)
        locations = db.file.state.locations
        assert await locations.refetch(locations.known(0))  # as a read would
        assert not await db.write(b"one")
        assert await db.write(b"two")

        db.doors.refuse(Failure(Code.BAD_MESSAGE, "refused"), WriteChunk)
        with pytest.raises(Failure):
            await db.write(bytes(db.written[: 2 * BLOCK_BYTES]))
        db.doors.refuse(Failure(Code.BAD_MESSAGE, "refused"))
        assert not await db.write(b"new")
        await db.check()

    play(tmp_path, main)


@pytest.mark.parametrize("link", [0, 2])
@pytest.mark.parametrize("fault", ["isolate", "crash"])
def test_a_lost_server_is_a_short_pause(tmp_path: Path, fault: str, link: int) -> None:
    async def main(db: Database) -> None:
        getattr(db.world, fault)(db.chain[link])
        began = db.clock.monotonic()
        await db.write(b"new")
        assert db.clock.monotonic() - began < 3.0
        assert await db.on_replicas() == [b"new"] * 2
        await db.clock.sleep(db.client.shared.limits.avoid_server_s)
        assert await db.warm_up()
        await db.check()

    play(tmp_path, main)


@pytest.mark.parametrize(("code", "call"), [(errno.ENOSPC, "write"), (errno.EIO, "sync")])
def test_a_replica_whose_disk_refuses_leaves_the_set(tmp_path: Path, code: int, call: str) -> None:
    async def main(db: Database) -> None:
        db.world.disk(db.chain[1]).fail("/", code, call)
        assert await db.write(b"appended", len(FIRST))
        assert len(db.location().replicas) == 2
        await db.check()

    play(tmp_path, main)


def test_two_full_disks_give_enospc_and_equal_replicas(tmp_path: Path) -> None:
    async def main(db: Database) -> None:
        for name in db.chain[1:]:
            db.world.disk(name).capacity_bytes = 32 << 20  # less than the reserve
            await db.cluster.storing[name].store.measure()
        with pytest.raises(Failure) as caught:
            await db.write(b"appended", len(FIRST))
        assert caught.value.errno == errno.ENOSPC
        del db.written[len(FIRST) :]
        await db.clock.sleep(5.0)
        await db.check()

    play(tmp_path, main)


def test_a_write_waits_while_all_servers_are_away(tmp_path: Path) -> None:
    async def main(db: Database) -> None:
        await db.write_in_part()
        for name in (*db.chain, "master-1"):
            db.world.crash(name, power_loss=False)
        await db.clock.sleep(70.0)
        db.world.heal()
        for name in (*db.chain, "master-1"):
            db.world.restart(name)
        await db.file.sync()
        await db.clock.sleep(5.0)
        await db.check()

    play(tmp_path, main)


def test_a_write_without_a_task_does_not_overtake_the_chunks_turn(tmp_path: Path) -> None:
    async def main(db: Database) -> None:
        store, handle = db.cluster.storing[db.chain[-1]].store, db.location().handle
        async with store.turns.enter(handle):
            db.begin(lambda: db.write(b"appended", len(FIRST)))
            await db.clock.sleep(0.5)
            assert store.find(handle).length_bytes == len(FIRST)
        await db.check()

    play(tmp_path, main)


@pytest.mark.seeds(0)
def test_no_synced_write_is_lost_wherever_faults_strike(tmp_path: Path, seed: int) -> None:
    """The simulator's own faults seldom meet a write that fans out."""
    chance, synced = random.Random(seed), list[bytes]()

    async def write(db: Database) -> None:
        for number in range(60):
            synced[:] = [bytes(db.written)]
            if chance.random() < 0.05:
                db.begin(db.file.flush)
            offset = chance.choice((0, BLOCK_BYTES - 50, len(db.written)))
            await db.write(content(number, 100), offset)

    async def main(db: Database) -> None:
        world, victim = db.world, chance.choice(db.chain)
        faults = (
            lambda: world.partition(*chance.sample(("writer", victim), 2), one_way=True),
            lambda: world.delay_link("writer", victim, 3.0),
            lambda: world.reset_links("writer", victim),
            lambda: world.crash(victim),
            lambda: world.restart(victim),
            lambda: world.restart("master-1"),
        )
        db.begin(lambda: write(db))
        for fault in chance.sample(faults, 2):
            await db.clock.sleep(chance.uniform(0.001, 0.01))
            fault()
        await db.clock.sleep(chance.choice((0.01, 3.0, 8.0)) * chance.random())
        world.crash("writer", power_loss=False)
        world.heal()
        if not world.is_alive(victim):
            world.restart(victim)
        is_right = await read_file(db.reader, b"db") in (*synced, db.written)
        assert is_right
        await db.clock.sleep(10.0)
        await db.cluster.check_replicas(db.reader, db.file.inode, 1)

    play(tmp_path, main, seed=seed)


# -- snapshots


def test_a_snapshot_waits_for_all_answers(tmp_path: Path) -> None:
    async def main(db: Database) -> None:
        db.world.delay_link("writer", db.chain[-1], 1.0)
        db.begin(lambda: db.write(b"new"))
        await db.clock.sleep(0.05)
        frozen = await db.in_snapshot(await take(db.reader, b"s"))
        assert await db.on_replicas(frozen) == [b"new"] * 3

    play(tmp_path, main)


def test_frozen_chunks_and_borrowed_blocks_are_copied_first(tmp_path: Path) -> None:
    async def main(db: Database) -> None:
        frozen = await db.in_snapshot(await take(db.reader, b"s"))
        await db.clock.sleep(0.1)
        await db.file.state.locations.for_read(0)  # as a read would
        await db.write(b"new")
        assert await db.on_replicas(frozen) == [b"old"] * 3
        assert await db.warm_up()
        await db.write(b"borrowed", BLOCK_BYTES + 5)
        db.world.crash("writer")
        await db.check()

    play(tmp_path, main)


def test_a_snapshot_does_not_show_replicas_that_await_a_size_recovery(tmp_path: Path) -> None:
    async def main(db: Database) -> None:
        await db.write_in_part()
        db.world.crash("writer")
        for name in db.chain:
            db.world.partition(name, "master-1")
        await db.clock.sleep(AT_REST_S + 10)
        snapshot = await take(db.reader, b"s")
        with pytest.raises(Failure, match="version"):
            await db.on_replicas(await db.in_snapshot(snapshot))
        db.world.heal(reset=True)
        await db.clock.sleep(10.0)
        await db.check(may_lack_last=True)
        assert len(set(await db.on_replicas(await db.in_snapshot(snapshot)))) == 1

    play(tmp_path, main)


@pytest.mark.long
@pytest.mark.parametrize("name", [name for name, one in DIRECTED.items() if one.area == "fan_out"])
def test_a_directed_mutant_is_found(name: str, tmp_path: Path) -> None:
    with Taps() as taps:
        DIRECTED[name].plant(taps)
        with pytest.raises(BaseException) as caught:  # noqa: PT011
            globals()[DIRECTED[name].test](tmp_path)
    errors = BaseExceptionGroup("", [caught.value])
    assert errors.subgroup((AssertionError, Violation, pytest.fail.Exception))
