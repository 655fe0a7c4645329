"""Random histories of files against byte strings, with and without servers failing.

Each file is used through two mounts. Whatever is flushed, in flight or cached, every step sees what
all steps before it have written. At the end the replicas are equal and hold the file.
"""

import random
from dataclasses import dataclass
from pathlib import Path

import pytest
import trio
from hypothesis import example, given, settings
from hypothesis import strategies as st

from dfs.client import Client, OpenFile
from dfs.config import ClientLimits
from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES, CHUNK_BYTES
from dfs.messages.common import ROOT
from dfs.messages.operations import SetAttributes
from tests.client.scene import Scene, create, damage, pattern, play
from tests.client.sparse import SparseBytes
from tests.conftest import ExpectedLogs

# Small numbers, so that windows, budgets and slots are all exercised by little data.
LIMITS = ClientLimits(
    packet_bytes=2 * BLOCK_BYTES,
    write_window_bytes=4 * BLOCK_BYTES,
    dirty_bytes=8 * BLOCK_BYTES,
    read_ahead_bytes=8 * BLOCK_BYTES,
    cache_bytes=16 * BLOCK_BYTES,
    max_in_flight=4,
)
FILES = 4  # at a time in one cluster, which takes longer to start than to use
FEWER = settings(max_examples=settings().max_examples // (2 * FILES))
FEWEST = settings(max_examples=settings().max_examples // (4 * FILES))

# Places around the borders of blocks, packets and a chunk.
OFFSETS = st.one_of(
    st.integers(0, 600_000),
    st.sampled_from([0, BLOCK_BYTES, 2 * BLOCK_BYTES, 4 * BLOCK_BYTES]).flatmap(
        lambda at: st.integers(max(0, at - 10), at + 10)
    ),
    st.integers(CHUNK_BYTES - 100_000, CHUNK_BYTES + 100_000),
)
LENGTHS = st.one_of(st.integers(1, 200), st.integers(1, 300_000))


@dataclass(frozen=True)
class Write:
    offset: int
    length: int
    salt: int


@dataclass(frozen=True)
class Read:
    offset: int
    length: int


@dataclass(frozen=True)
class Truncate:
    size: int


@dataclass(frozen=True)
class Do:
    what: str


Step = Write | Read | Truncate | Do
CALM = st.one_of(
    st.builds(Write, OFFSETS, LENGTHS, st.integers(0, 250)),
    st.builds(Write, OFFSETS, LENGTHS, st.integers(0, 250)),
    st.builds(Read, OFFSETS, LENGTHS),
    st.builds(Read, OFFSETS, LENGTHS),
    st.builds(Truncate, OFFSETS),
    st.builds(Do, st.sampled_from(["flush", "sync", "start flush", "switch", "reopen", "wait"])),
)
FAULTS = st.builds(
    Do, st.sampled_from(["leader", "lose answer", "unknown", "crash", "hang", "corrupt", "reset"])
)


def histories(steps: st.SearchStrategy[Step]) -> st.SearchStrategy[list[list[Step]]]:
    return st.lists(st.lists(steps, max_size=25), min_size=FILES, max_size=FILES)


class History:
    """Runs the steps on one file and on its model."""

    def __init__(self, s: Scene, clients: list[Client], nursery: trio.Nursery) -> None:
        self.s, self.clients, self.nursery = s, clients, nursery
        self.model = SparseBytes()
        self.turn = 0
        self.files: list[OpenFile] = []  # of each client

    @property
    def file(self) -> OpenFile:
        return self.files[self.turn]

    async def run(self, name: bytes, steps: list[Step]) -> None:
        one, two = self.clients
        made = await create(one, name)
        self.files = [made, await two.open_file(made.inode, ROOT, write=True)]
        for step in steps:
            await self.step(step)
            shown = await self.clients[self.turn].attributes(made.inode)
            assert shown.size_bytes == self.model.size, step
        for at in (0, CHUNK_BYTES - 300_000):
            await self.step(Do("switch"))
            await self.step(Read(at, 1_000_000))
        for file in self.files:
            await file.close()

    async def step(self, step: Step) -> None:
        if isinstance(step, Write):
            data = pattern(step.length, step.salt)
            await self.file.write(step.offset, data)
            self.model.write(step.offset, data)
        elif isinstance(step, Read):
            got = await self.file.read(step.offset, step.length)
            assert bytes(got) == self.model.read(step.offset, step.length), step
        elif isinstance(step, Truncate):
            change = SetAttributes(self.file.inode, ROOT, size_bytes=step.size)
            assert (await self.clients[self.turn].set_attributes(change)).size_bytes == step.size
            self.model.truncate(step.size)
        else:
            await getattr(self, step.what.replace(" ", "_"))()

    async def flush(self) -> None:
        await self.file.flush()

    async def sync(self) -> None:
        await self.file.sync()

    async def start_flush(self) -> None:
        file, begun = self.file, trio.Event()

        async def flush() -> None:
            begun.set()
            await file.flush()

        self.nursery.start_soon(flush)
        await begun.wait()

    async def wait(self) -> None:
        await self.s.clock.sleep(0.001)

    async def switch(self) -> None:
        self.turn = 1 - self.turn

    async def reopen(self) -> None:
        old = self.file
        self.files[self.turn] = await self.clients[self.turn].open_file(old.inode, ROOT, write=True)
        self.nursery.start_soon(old.close)

    # -- faults

    async def leader(self) -> None:
        await self.s.change_leader()

    async def lose_answer(self) -> None:
        self.s.doors.lost.append(None)

    async def unknown(self) -> None:
        self.s.doors.lost.append(Failure(Code.OUTCOME_UNKNOWN, "stepped down"))

    async def crash(self) -> None:
        if self.s.servers:
            self.s.kill([self.s.servers.pop()])
            self.s.servers.clear()  # one is broken at most

    async def hang(self) -> None:
        if self.s.servers:
            self.s.doors.stuck.append(self.s.servers[0])
            self.s.servers.clear()

    async def corrupt(self) -> None:
        damage(self.s, self.s.servers[:1])
        self.s.servers.clear()

    async def reset(self) -> None:
        self.s.world.reset_links(f"mount-{self.turn + 1}", "chunkserver-1")


def run(directory: Path, files: list[list[Step]], seed: int) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount("mount-1", LIMITS) as one, s.mount("mount-2", LIMITS) as two:
            async with trio.open_nursery() as nursery:
                for number, steps in enumerate(files):
                    history = History(s, [one, two], nursery)
                    nursery.start_soon(history.run, b"%d" % number, steps)
            for client in (one, two):
                await client.flush_all()
                assert client.shared.dirty_budget.taken_bytes == 0
            await s.clock.sleep(1)  # cuts are carried out behind the caller's back
            for number in range(len(files) * bool(s.servers)):
                found = await one.lookup(one.root_inode, b"%d" % number)
                await s.cluster.check_replicas(one, found.inode, 3)

    play(directory, scene, seed=seed)


@pytest.fixture(scope="module")
def directory(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("model")


@FEWER
@given(histories(CALM), st.integers(0, 1000))
def test_a_file_is_what_was_written_to_it(
    directory: Path, files: list[list[Step]], seed: int
) -> None:
    run(directory, files, seed)


@pytest.mark.three_masters
@FEWER
@given(histories(st.one_of(CALM, CALM, CALM, FAULTS)), st.integers(0, 1000))
def test_a_file_is_what_was_written_to_it_whatever_fails(
    directory: Path, expected_logs: ExpectedLogs, files: list[list[Step]], seed: int
) -> None:
    expected_logs("")
    run(directory, files, seed)


@FEWEST
@given(st.integers(0, 2**32))
@example(2_025_663_717)  # a reader asked for a small file's bytes while a writer moved it to chunks
def test_tasks_on_one_file_each_see_their_own_writes(directory: Path, seed: int) -> None:
    """Regions of different tasks meet in the middle of blocks, packets and cached pieces."""
    region = 3 * BLOCK_BYTES + 777

    async def work(s: Scene, client: Client, inode: int, number: int, truth: bytearray) -> None:
        source = random.Random(f"{seed}/{number}")
        file = await client.open_file(inode, ROOT, write=True)
        base = number * region
        for round_ in range(12):
            start = source.randrange(region)
            stop = min(region, start + source.choice([1, 100, 5000, 100_000]))
            if source.random() < 0.6:
                data = bytes([1 + round_ + 16 * number]) * (stop - start)
                await file.write(base + start, data)
                truth[base + start : base + stop] = data
            else:
                got = bytes(await file.read(base + start, stop - start))
                want = bytes(truth[base + start : base + stop])
                assert got == want[: len(got)]
                assert not any(want[len(got) :])  # beyond the end so far: nobody wrote there
            if source.random() < 0.2:
                await source.choice([file.flush, file.sync])()
            if source.random() < 0.3:
                await s.clock.sleep(source.random() / 200)
        await file.close()

    async def scene(s: Scene) -> None:
        truth = bytearray(4 * region)
        async with s.mount("one", LIMITS) as one, s.mount("two", LIMITS) as two:
            file = await create(one)
            async with trio.open_nursery() as nursery:
                for number in range(4):
                    client = two if number == 3 else one
                    nursery.start_soon(work, s, client, file.inode, number, truth)
            got = await s.content(file)
            assert got == truth[: len(got)]
            assert not any(truth[len(got) :])
            await file.close()

    play(directory, scene, seed=seed % 1000)
