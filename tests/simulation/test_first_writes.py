"""The first write to a frozen chunk or a borrowed block takes few requests, and loses nothing."""

import dataclasses
import errno
import itertools
import stat
from collections import Counter
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio
from msgspec.structs import replace

from dfs.client import Client, OpenFile
from dfs.client.chunks import bases, small_copies, whole_blocks
from dfs.client.chunks.locations import ChunkLocations
from dfs.client.chunks.writer import ChunkWriter
from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES, CHUNK_BYTES
from dfs.messages.batched_reads import ReadChunks
from dfs.messages.chunks import GetDataMap, ReadChunk, ReadTable, SyncChunk, WriteChunk
from dfs.messages.common import ROOT, Credentials
from dfs.messages.operations import CommitWrite, ReplaceChunk, SetAttributes, SetQuota
from dfs.rules.namespace import queries
from dfs.runtime import Env
from tests.client.doors import CHANGES
from tests.client.scene import Scene, create, damage, play
from tests.conftest import ExpectedLogs
from tests.simulation.mutants.kinds import DIRECTED
from tests.simulation.taps import Taps
from tests.simulation.world.disk import Media
from tests.support import audit_trail
from tests.support.scenarios import content
from tests.support.sim_packs import Packs
from tests.support.sim_snapshots import take

B = BLOCK_BYTES
OLD = content(1, 6 * B + 100)
LINE = b"a line\n"
BUSY = Failure(Code.OVERLOADED, "busy")


@pytest.fixture(autouse=True)
def failures_are_logged(expected_logs: ExpectedLogs) -> None:
    expected_logs("")


class Old:
    """An open file that was written before a snapshot. `data` is what it should contain."""

    def __init__(self, s: Scene, client: Client, file: OpenFile) -> None:
        self.s, self.client, self.file = s, client, file
        self.data = bytearray(OLD)

    async def write(self, *offsets: int) -> None:
        """Write a line at each offset, and sync."""
        self.s.doors.asked.clear()
        for offset in offsets:
            self.data[offset : offset + len(LINE)] = LINE
            await self.file.write(offset, LINE)
        await self.file.sync()

    def requests(self) -> Counter[type]:
        """Count the requests for data, and the operations, since the last `write` began."""
        counted = Counter[type]()
        for _, message in self.s.doors.asked:
            if isinstance(message, CHANGES):
                counted.update(type(one.operation) for one in message.operations)
            elif isinstance(
                message, GetDataMap | ReadTable | ReadChunk | ReadChunks | WriteChunk | SyncChunk
            ):
                counted[type(message)] += 1
        return counted

    def committed(self) -> Any:
        return queries.attributes(self.s.cluster.leading().tables, self.file.inode)

    async def check(self) -> None:
        is_right = await self.s.content(self.file) == self.data
        assert is_right


async def frozen(s: Scene, name: bytes, *, is_packed: bool = False) -> OpenFile:
    async with s.mount("yesterday") as client:
        file = await create(client, name)
        await file.write(0, OLD)
        await file.close()
        await (Packs(s.cluster, client, {}).apply() if is_packed else take(client, name))
    return file


def with_old_file(
    directory: Path, body: Callable[[Old], Awaitable[None]], *, is_packed: bool = False
) -> None:
    async def main(s: Scene) -> None:
        inode = (await frozen(s, b"file", is_packed=is_packed)).inode
        async with s.mount() as client:
            old = Old(s, client, await client.open_file(inode, ROOT, write=True))
            await body(old)
            await old.file.close()
        s.cluster.check_invariants()

    play(directory, main)


@pytest.mark.parametrize("is_packed", [False, True])
def test_first_writes_take_one_read_one_synced_write_and_one_commit(
    tmp_path: Path, is_packed: bool
) -> None:
    read, maps = (ReadChunks, 1) if is_packed else (ReadChunk, 3)

    async def body(old: Old) -> None:
        await old.write(len(OLD))
        assert old.requests() == {GetDataMap: maps, read: 1, WriteChunk: 3, ReplaceChunk: 1}
        assert old.committed().size_bytes == len(old.data)
        await old.write(5, 2 * B + 5, 2 * B + 50, 6 * B - 3)
        assert old.requests() == {ReadChunks: 1, WriteChunk: 3, CommitWrite: 1}
        await old.check()

    with_old_file(tmp_path, body, is_packed=is_packed)


def writes_of(old: Old) -> list[WriteChunk]:
    return [message for _, message in old.s.doors.asked if isinstance(message, WriteChunk)]


@pytest.mark.parametrize(("offset", "chains"), [(len(OLD), [0, 0, 0]), (6 * B - 3, [2, 1, 0])])
def test_only_a_copy_of_one_block_goes_to_all_replicas_at_once(
    tmp_path: Path, offset: int, chains: list[int]
) -> None:
    async def body(old: Old) -> None:
        await old.write(offset)
        assert [len(message.chain) for message in writes_of(old)] == chains
        await old.check()

    with_old_file(tmp_path, body)


def test_a_copy_that_one_replica_refuses_is_made_anew_along_the_chain(tmp_path: Path) -> None:
    async def body(old: Old) -> None:
        arrivals = itertools.count(1)

        def refuse_the_third(_: str, message: Any) -> Failure | None:
            return BUSY if isinstance(message, WriteChunk) and next(arrivals) == 3 else None

        old.s.doors.fault = refuse_the_third
        await old.write(len(OLD))
        writes = writes_of(old)
        [chunk] = (await old.client.chunk_map(old.file.inode, 0, 1)).chunks
        assert [len(message.chain) for message in writes] == [0, 0, 0, 2, 1, 0]
        assert writes[0].handle != chunk.handle == writes[-1].handle
        await old.check()

    with_old_file(tmp_path, body)


def test_a_server_that_is_silent_to_a_copy_is_left_out_of_the_next(tmp_path: Path) -> None:
    async def body(old: Old) -> None:
        doors, fan_out = old.s.doors, small_copies.fan_out
        silent: list[int] = []

        async def to_a_stuck_tail(shared: Any, target: Any, *rest: Any) -> Any:
            silent.append(target.replicas[-1].server)
            doors.stuck.append(f"chunkserver-{silent[0]}")
            return await fan_out(shared, target, *rest)

        with Taps() as taps:
            taps.replace(small_copies, "fan_out", to_a_stuck_tail)
            began = old.s.clock.monotonic()
            await old.write(len(OLD))
        assert old.s.clock.monotonic() - began < 1.5 * old.client.shared.limits.data_timeout_s
        [chunk] = (await old.client.chunk_map(old.file.inode, 0, 1)).chunks
        assert silent[0] not in [replica.server for replica in chunk.replicas]
        doors.stuck.clear()
        await old.check()

    with_old_file(tmp_path, body)


def test_a_carried_write_has_the_effects_of_any_other(tmp_path: Path) -> None:
    async def body(old: Old) -> None:
        inode = old.file.inode
        before = await old.client.set_attributes(SetAttributes(inode, ROOT, mode=0o4777))
        await old.file.close()
        old.file = await old.client.open_file(inode, Credentials(7, 7), write=True)
        await audit_trail.turn_on(old.client)
        await old.write(B - 3)
        after = old.committed()
        assert not old.requests()[CommitWrite]
        assert stat.S_IMODE(after.mode) == 0o777
        assert after.mtime_ns > before.mtime_ns
        assert after.data_version == before.data_version + 1
        assert after.allocated_bytes == before.allocated_bytes
        record = (await audit_trail.records(old.client))[-1]
        assert (record.uid, record.action, record.path) == (7, "write", "/file")
        await old.check()

    with_old_file(tmp_path, body)


def test_a_carried_write_that_replaces_nothing_is_not_in_the_audit_trail(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    change = ChunkLocations.change

    async def first_in_vain(self: ChunkLocations, operation: ReplaceChunk, session: Any) -> None:
        outdated = replace(operation, generation=operation.generation + 1, caller=Credentials(7, 7))
        await change(self, outdated, session)
        await change(self, operation, session)

    async def body(old: Old) -> None:
        await audit_trail.turn_on(old.client)
        await old.write(5)
        records = await audit_trail.records(old.client)
        assert {record.uid for record in records if record.action == "write"} == {0}

    monkeypatch.setattr(ChunkLocations, "change", first_in_vain)
    with_old_file(tmp_path, body)


def test_a_write_into_a_block_without_data_is_not_carried(tmp_path: Path) -> None:
    async def body(old: Old) -> None:
        old.data += b"+" * (B - 1)
        await old.file.write(len(OLD), b"+" * (B - 1))
        await old.check()

    with_old_file(tmp_path, body)


def test_an_append_under_a_quota_spends_its_reservation(tmp_path: Path) -> None:
    async def main(s: Scene) -> None:
        async with s.mount() as client:
            await client.perform(SetQuota(client.root_inode, 0, len(OLD) + 5000, 0, ROOT))
            file = await client.open_file((await frozen(s, b"file")).inode, ROOT, write=True)
            await file.write(len(OLD), bytes(4096))
            await file.flush()
            with pytest.raises(Failure) as raised:
                await file.write(len(OLD) + 4096, bytes(4096))
            assert raised.value.errno == errno.EDQUOT
            await file.close()

    play(tmp_path, main)


def test_a_write_is_sent_again_if_the_masters_have_not_taken_its_copy(tmp_path: Path) -> None:
    generations = iter([99])

    def change(original: Any, self: ChunkLocations, operation: ReplaceChunk, session: Any) -> Any:
        return original(self, replace(operation, generation=next(generations, 0)), session)

    async def body(old: Old) -> None:
        await old.write(len(OLD))
        await old.check()

    with Taps() as taps:
        taps.around(ChunkLocations, "change", change)
        with_old_file(tmp_path, body)


def test_a_carried_write_does_not_undo_a_later_mtime(tmp_path: Path) -> None:
    async def body(old: Old) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(old.write, 5)
            while not old.s.doors.count(GetDataMap):
                await old.s.clock.sleep(0.0001)
            await old.client.set_attributes(SetAttributes(old.file.inode, ROOT, mtime_ns=7))
        await old.client.commit()
        assert old.committed().mtime_ns == 7

    with_old_file(tmp_path, body)


def test_a_copy_commits_no_size_before_earlier_writes_have_arrived(tmp_path: Path) -> None:
    async def body(old: Old) -> None:
        s, file, end = old.s, old.file, CHUNK_BYTES + len(LINE)
        await file.write(CHUNK_BYTES, LINE)
        await take(old.client, b"both")
        await old.write(5)
        stuck = (await old.client.chunk_map(file.inode, 0, 1)).chunks[0].handle
        s.doors.fault = lambda _, m: BUSY if getattr(m, "handle", 0) == stuck else None
        await file.write(50, LINE)
        await file.write(end, LINE)
        file.state.send_all()
        await s.clock.sleep(0.2)
        s.doors.refuse(BUSY)
        assert old.committed().size_bytes == end

    with_old_file(tmp_path, body)


def test_a_chunk_counts_as_durable_only_if_every_replica_is(tmp_path: Path) -> None:
    async def body(old: Old) -> None:
        shared = old.client.shared
        await old.write(5)
        await old.file.write(50, LINE)
        await old.file.flush()
        [chunk] = (await old.client.chunk_map(old.file.inode, 0, 1)).chunks
        for replica in chunk.replicas:
            assert await bases.durable_shape(shared, chunk) is None
            sync = SyncChunk(chunk.handle, chunk.version, ())
            await shared.pool.call(replica.address, sync, timeout_s=1)
        assert (await bases.durable_shape(shared, chunk)).length_bytes == 7 * B
        old.s.doors.stuck.append(old.s.servers[0])
        assert await bases.durable_shape(shared, chunk) is None
        old.s.doors.stuck.clear()
        assert await bases.durable_shape(shared, chunk) is None  # it is not waited for again

    with_old_file(tmp_path, body)


def test_blocks_that_a_batch_does_not_bring_are_read_one_by_one(tmp_path: Path) -> None:
    async def body(old: Old) -> None:
        [base] = (await old.client.chunk_map(old.file.inode, 0, 1)).chunks
        damage(old.s, [f"chunkserver-{old.client.shared.servers.choose(base, ()).server}"])
        await old.write(5, 2 * B)
        assert old.requests()[ReadChunk]
        old.s.doors.refuse(BUSY, ReadChunks)
        await old.write(3 * B, 5 * B)
        old.s.doors.refuse(BUSY)
        await old.check()

    with_old_file(tmp_path, body)


def test_old_bytes_travel_alone_if_a_message_has_no_room_for_them(tmp_path: Path) -> None:
    async def body(old: Old) -> None:
        await old.write(len(OLD))
        shared = old.client.shared
        shared.rpc = dataclasses.replace(shared.rpc, max_payload_bytes=B)
        await old.write(5, 2 * B)
        assert old.requests() == {ReadChunks: 2, WriteChunk: 9, CommitWrite: 1}
        await old.check()

    with_old_file(tmp_path, body)


def test_scattered_writes_are_divided_while_their_blocks_are_borrowed(tmp_path: Path) -> None:
    async def body(old: Old) -> None:
        for messages in (2, 1):
            await old.write(5, 50, B, 3 * B, 4 * B)
            assert sum(bool(message.runs) for message in writes_of(old)) == 3 * messages
            assert old.client.shared.meter.in_flight_packets == 0
            await old.check()

    with Taps() as taps:
        taps.replace(whole_blocks, "FILLED_MAX", 2)
        with_old_file(tmp_path, body)


def test_a_late_part_of_a_divided_message_counts_no_block_twice(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    call, delays_s = ChunkWriter._call, itertools.count(0, 0.1)

    async def ever_later(writer: ChunkWriter, *arguments: Any, **options: Any) -> Any:
        await writer._shared.env.clock.sleep(next(delays_s))
        return await call(writer, *arguments, **options)

    async def body(old: Old) -> None:
        await old.write(6 * B)
        before = old.committed().allocated_bytes
        monkeypatch.setattr(ChunkWriter, "_call", ever_later)
        await old.write(5, B, 3 * B, 4 * B)
        assert old.committed().allocated_bytes == before

    monkeypatch.setattr(whole_blocks, "FILLED_MAX", 2)
    with_old_file(tmp_path, body)


def test_no_part_of_a_divided_message_has_the_end_of_the_file(tmp_path: Path) -> None:
    async def body(old: Old) -> None:
        await old.file.write(CHUNK_BYTES + 9 * B, LINE)
        await take(old.client, b"with holes")
        for _ in range(3):  # so that the size is deferred, while the last chunk stays frozen
            await old.write(5)
        for block in (0, 2, 4, 10):
            await old.file.write(CHUNK_BYTES + block * B, LINE)
        assert old.file.state.writes.has_deferred_size
        await old.write()
        assert not any(isinstance(m, WriteChunk) and m.note for _, m in old.s.doors.asked)

    with Taps() as taps:
        taps.replace(whole_blocks, "FILLED_MAX", 2)
        with_old_file(tmp_path, body)


# -- power cuts

# Offsets that are synced together: in the copy, in one borrowed block, and in several.
ROUNDS = ((len(OLD),), (B + 5,), (5, 3 * B - 3, len(OLD) + len(LINE)))


class PowerCut:
    """Cuts the power of the writer and all chunkservers before a write or a sync of any disk."""

    def __init__(self, s: Scene, step: int) -> None:
        self._s, self._steps_left = s, step
        self.synced: list[int] = []  # offsets
        self.over = trio.Event()

    def count(self, original: Any, media: Media, env: Any, what: str, *partly: Any) -> None:
        if env.name in self._s.servers and ("write" in what or "sync" in what):
            self._steps_left -= 1
            if not self._steps_left and not self.over.is_set():
                self.strike(spared=env.name)
                media.crash_at_operation(1)
        original(media, env, what, *partly)

    def strike(self, spared: str = "") -> None:
        self.over.set()
        for node in ("writer", *self._s.servers):
            if node != spared:
                self._s.world.crash(node)

    async def write(self, inode: int, _: Env) -> None:
        async with self._s.mount("writer") as client:
            old = Old(self._s, client, await client.open_file(inode, ROOT, write=True))
            for offsets in ROUNDS:
                await old.write(*offsets)
                self.synced += offsets
            self.over.set()
            await trio.sleep_forever()

    def check(self, found: bytes) -> None:
        """Each byte is as it was synced, or as a later write has it."""
        synced, latest = bytearray(OLD), bytearray(OLD)
        for offset in itertools.chain(*ROUNDS):
            latest[offset : offset + len(LINE)] = LINE
            if offset in self.synced:
                synced[offset : offset + len(LINE)] = LINE
        assert len(synced) <= len(found) <= len(latest)
        synced += latest[len(synced) : len(found)]
        for offset in itertools.chain(*ROUNDS):
            for at in range(offset, min(offset + len(LINE), len(found))):
                if found[at] == latest[at]:
                    synced[at] = latest[at]
        is_right = found == synced
        assert is_right


def cut_power(directory: Path, *, stride: int) -> None:
    async def main(s: Scene) -> None:
        for step in itertools.count(stride, stride):
            file = await frozen(s, b"%d" % step)
            cut = PowerCut(s, step)
            with Taps() as taps:
                taps.around(Media, "count", cut.count)
                s.world.spawn("writer", partial(cut.write, file.inode))
                await cut.over.wait()
            cut.strike()
            s.restart(s.servers)
            cut.check(await s.content(file))
            if len(cut.synced) == sum(map(len, ROUNDS)):
                assert step > stride
                return

    play(directory, main)


def test_a_power_cut_loses_no_byte_beside_a_first_write(tmp_path: Path) -> None:
    cut_power(tmp_path, stride=11)


@pytest.mark.long(covered_by="test_a_power_cut_loses_no_byte_beside_a_first_write")
def test_a_power_cut_at_any_step_loses_no_byte(tmp_path: Path) -> None:
    cut_power(tmp_path, stride=1)


@pytest.mark.long
@pytest.mark.parametrize("name", [name for name, one in DIRECTED.items() if one.area == "overlays"])
def test_a_directed_mutant_is_found(name: str, tmp_path: Path) -> None:
    with Taps() as taps:
        DIRECTED[name].plant(taps)
        with pytest.raises(BaseException) as caught:  # noqa: PT011
            globals()[DIRECTED[name].test](tmp_path)
    assert BaseExceptionGroup("", [caught.value]).subgroup(
        (AssertionError, Failure, pytest.fail.Exception)
    )
