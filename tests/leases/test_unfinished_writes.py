"""What a dead or failed writer has left unfinished reads the same ever after, for everybody."""

import errno
import itertools
from contextlib import suppress
from pathlib import Path

import pytest
import trio

from dfs.client import Client, OpenFile
from dfs.client.chunks.writer import ChunkWriter
from dfs.client.file.write_back import WriteBack
from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES
from dfs.messages.chunks import Clearing, ReadChunk
from dfs.messages.operations import CommitWrite
from tests.simulation.cluster import Knobs
from tests.support import sim_packs
from tests.support.scenarios import content, read_file
from tests.support.sim_leases import truncate
from tests.support.sim_packs import Packs
from tests.support.sim_replicas import chunks
from tests.support.sim_snapshots import take
from tests.support.write_failures import is_told, opened

B = BLOCK_BYTES
SIZE = 6 * B
LEFT_AT, LEFT = 2 * B + 100, b"left" * 500  # the unfinished write
OLD = content(1, SIZE)
KNOBS = Knobs(disk_cache_bytes=16 << 20)


# -- files as the unfinished write finds them


async def without_chunk(s: Packs, name: bytes) -> None:
    await s.write(name, b"")
    await s.truncate(name, SIZE)


async def with_hole(s: Packs, name: bytes) -> None:
    await s.write(name, OLD[:B])
    await s.overwrite(name, SIZE - B, OLD[:B])


async def with_data(s: Packs, name: bytes) -> None:
    await s.write(name, OLD)


async def short(s: Packs, name: bytes) -> None:
    await s.write(name, OLD[:LEFT_AT])


async def truncated(s: Packs, name: bytes) -> None:
    await with_data(s, name)
    await s.truncate(name, B + 7)
    await s.truncate(name, SIZE)


async def small(s: Packs, name: bytes) -> None:
    await s.write(name, b"small")


async def small_and_sparse(s: Packs, name: bytes) -> None:
    await small(s, name)
    await s.truncate(name, SIZE)


async def shared_hole(s: Packs, name: bytes) -> None:
    await with_hole(s, name + b" source")
    await s.clone(name + b" source", name)


async def shared_data(s: Packs, name: bytes) -> None:
    await with_data(s, name + b" source")
    await s.clone(name + b" source", name)


async def overlay(s: Packs, name: bytes) -> None:
    await shared_data(s, name)
    await s.overwrite(name, 0, b"own")


LAYOUTS = (
    *(without_chunk, with_hole, with_data, short, truncated),
    *(small, small_and_sparse, shared_hole, shared_data, overlay),
)


# -- what happens to them later; each changes `data` as it should change the file


def _put(data: bytearray, offset: int, new: bytes) -> None:
    data.extend(bytes(max(0, offset - len(data))))
    data[offset : offset + len(new)] = new


def writing(offset: int, length_bytes: int = B):
    async def write(_: Client, file: OpenFile, data: bytearray) -> None:
        await file.write(offset, b"n" * length_bytes)
        _put(data, offset, b"n" * length_bytes)

    return write


def clearing(how: Clearing, offset: int, length_bytes: int):
    async def clear(_: Client, file: OpenFile, data: bytearray) -> None:
        await file.clear(offset, length_bytes, how, grows=how is not Clearing.HOLE)
        if how is Clearing.ROOM:
            _put(data, offset + length_bytes, b"")
        else:
            stop = len(data) if how is Clearing.HOLE else None
            _put(data, offset, bytes(length_bytes))
            data[:] = data[:stop]

    return clear


async def append_and_grow(client: Client, file: OpenFile, data: bytearray) -> None:
    await file.append(b"appended")
    await truncate(client, file, SIZE + B)
    data[:] = (data + b"appended").ljust(SIZE + B, b"\0")


async def cut_and_write(client: Client, file: OpenFile, data: bytearray) -> None:
    await truncate(client, file, LEFT_AT + 50)
    data[:] = data[: LEFT_AT + 50].ljust(LEFT_AT + 50, b"\0")
    await writing(4 * B)(client, file, data)


LATER = {
    "write elsewhere": writing(4 * B),
    "write into the block": writing(2 * B, 10),
    "allocate": clearing(Clearing.ROOM, 0, SIZE),
    "punch": clearing(Clearing.HOLE, 4 * B, B),
    "zero": clearing(Clearing.ZEROS, 4 * B, B),
    "append": append_and_grow,
    "truncate": cut_and_write,
}


async def everything(file: OpenFile) -> bytes:
    return bytes(await file.read(0, 2 * SIZE))


async def wrong_files(s: Packs) -> list[bytes]:
    async with s.cluster.client("reader") as reader:
        return [name for name, data in s.files.items() if await read_file(reader, name) != data]


async def die_before_commit(s: Packs, names: list[bytes], monkeypatch) -> None:
    """The writes reach all replicas."""
    commit, waiting = WriteBack._commit, set()

    async def never_commit(writes: WriteBack, **how) -> None:
        if writes._shared.env.name != "dying" or writes._end < LEFT_AT + len(LEFT):
            await commit(writes, **how)
            return
        waiting.add(writes.inode)
        await trio.sleep_forever()

    async def write(_) -> None:
        async with s.cluster.client("dying") as client:
            for name in names:
                file = await opened(client, name)
                await file.write(LEFT_AT, LEFT)
            await trio.sleep_forever()

    monkeypatch.setattr(WriteBack, "_commit", never_commit)
    s.world.spawn("dying", write)
    with s.world.clock.move_on_after(30):
        while len(waiting) < len(names):
            await s.world.clock.sleep(0.1)
    assert len(waiting) == len(names)
    s.world.crash("dying")


async def nothing(_: Packs) -> None:
    pass


async def snapshot(s: Packs) -> None:
    await take(s.client, b"snapshot")


async def pack(s: Packs) -> None:
    await s.apply()
    assert any(chunk.packing for chunk in chunks(s.cluster))


async def clone(s: Packs) -> None:
    for name, data in list(s.files.items()):
        if len(data) > B and name.startswith((b"without", b"with_", b"shared", b"overlay")):
            await s.clone(name, name + b" copy")


@pytest.mark.long_except("nothing")
@pytest.mark.parametrize("between", [nothing, snapshot, pack, clone], ids=lambda f: f.__name__)
def test_what_a_dead_writer_has_left_reads_the_same_after_any_change(
    tmp_path: Path, monkeypatch, expected_logs, between
) -> None:
    expected_logs("silent|not kept alive|has expired|flushed in time")
    cases = {
        f"{layout.__name__}, {later}".encode(): (layout, LATER[later])
        for layout, later in itertools.product(LAYOUTS, LATER)
    }

    async def scenario(s: Packs) -> None:
        files = {}
        for name, (layout, _) in cases.items():
            await layout(s, name)
            files[name] = await opened(s.client, name)
            await everything(files[name])  # into its caches
        await die_before_commit(s, list(cases), monkeypatch)
        for name, file in files.items():
            s.files[name] = await everything(file)
        assert await wrong_files(s) == []
        await between(s)
        for name, (_, change) in cases.items():
            data = bytearray(s.files[name])
            await change(s.client, files[name], data)
            s.files[name] = bytes(data)
            assert await everything(files[name]) == data, name
            await files[name].close()
        assert await wrong_files(s) == []

    sim_packs.simulate(tmp_path, 3, scenario, knobs=KNOBS)


@pytest.mark.parametrize("step", ["write", "commit"])
def test_what_a_failed_writer_has_left_reads_the_same_after_its_next_write(
    tmp_path: Path, monkeypatch, expected_logs, step
) -> None:
    """The replicas have the data, and its writer gets an error."""
    expected_logs(".")
    call, make_part = ChunkWriter._call, WriteBack.make_part
    refusal = Failure(Code.ERRNO, "refused", errno=errno.EDQUOT)

    async def failing_call(writer, location, message, payload=()):
        answer = await call(writer, location, message, payload)
        if any(LEFT[:8] in bytes(buffer) for buffer in payload):
            raise refusal
        return answer

    async def failing_commit(writes, operation, *more):
        if isinstance(operation, CommitWrite) and operation.end_bytes > LEFT_AT:
            raise refusal
        await make_part(writes, operation, *more)

    async def scenario(s: Packs) -> None:
        for layout, later in itertools.product(LAYOUTS, ("write elsewhere", "append")):
            name = f"{layout.__name__}, {later}".encode()
            await layout(s, name)
            file = await opened(s.client, name)
            await file.sync()
            with monkeypatch.context() as patch:
                if step == "write":
                    patch.setattr(ChunkWriter, "_call", failing_call)
                else:
                    patch.setattr(WriteBack, "make_part", failing_commit)
                await file.write(LEFT_AT, LEFT)
                await is_told(file.flush)
            await is_told(file.sync)
            data = bytearray(await everything(file))
            await LATER[later](s.client, file, data)
            await file.sync()
            await file.close()
            s.files[name] = bytes(data)
        assert await wrong_files(s) == []

    sim_packs.simulate(tmp_path, 3, scenario, knobs=KNOBS)


async def served(s: Packs, reader: Client, inode: int) -> set[bytes]:
    """Return what the replicas give to a reader, whichever of them it asks."""
    [chunk] = (await reader.chunk_map(inode, 0, 1)).chunks
    question, found = ReadChunk(chunk.handle, chunk.version, LEFT_AT, 4), set()
    for replica in chunk.replicas:
        with suppress(Failure):
            answer = await reader.shared.pool.call(replica.address, question, timeout_s=0.05)
            found.add(bytes(answer.payload))
    return found


@pytest.mark.long_except("link-0.3-1", "link-0.3-2", "restart-5-1")
@pytest.mark.parametrize("reached", [1, 2])
@pytest.mark.parametrize("lease_left_s", [5, 0.3])
@pytest.mark.parametrize("fault", ["link", "restart", "power", "away", "leaderless", "head"])
def test_an_overwrite_that_has_reached_only_some_replicas_reads_the_same(
    tmp_path: Path, expected_logs, reached: int, lease_left_s: float, fault: str
) -> None:
    expected_logs(".")

    async def scenario(s: Packs) -> None:
        world, clock = s.world, s.world.clock
        inode = await s.write(b"file", OLD, sync=True)
        [chunk] = (await s.client.chunk_map(inode, 0, 1)).chunks
        chain = [f"chunkserver-{replica.server}" for replica in chunk.replicas]
        ahead, behind = chain[:reached], chain[reached:]

        async def write(_, task_status) -> None:
            async with s.cluster.client("dying") as client:
                file = await opened(client, b"file")
                await file.write(0, b"first")
                await file.sync()
                await clock.sleep(3)
                await file.write(0, b"again")
                await file.flush()
                world.partition("dying", "master-1")
                while client.shared.leases.left_s() > lease_left_s:
                    await clock.sleep(0.05)
                world.partition(ahead[-1], behind[0])
                await file.write(LEFT_AT, LEFT)
                task_status.started()
                await file.flush()

        await world.start("dying", write)
        await clock.sleep(0.1)
        world.crash("dying")
        for server in ahead[:1] if fault == "head" else ahead:
            if fault == "away":
                world.isolate(server)
            elif fault == "leaderless":
                world.partition(server, "master-1")
            elif fault != "link":
                world.crash(server, power_loss=fault == "power")
        async with s.cluster.client("reader") as reader:
            s.files[b"file"] = first = await read_file(reader, b"file")
            for look in range(12):
                if look == 4:
                    world.heal(reset=True)
                    for server in ahead:
                        if not world.is_alive(server):
                            world.restart(server)
                assert await served(s, reader, inode) <= {first[LEFT_AT : LEFT_AT + 4]}
                await clock.sleep(0.5)
            assert await served(s, reader, inode)

    sim_packs.simulate(tmp_path, 3, scenario, knobs=Knobs())
