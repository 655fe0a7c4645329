"""Snapshots beside writers: each is one moment of all files, and stays what it was.

Each client changes a directory of its own, and all change one more in turn. A *story* is the list
of states that such a directory went through. A snapshot must show one state of each story, and
there must be one time during its command at which all of these could be seen. A visitor begins a
session whenever writers pause. An operator takes snapshots, reads them again, and removes them.

A story is not judged once its changes may be lost with a session, the power or a full disk. But if
a sync of all its files succeeds at its end, the present must have all of it.
"""

import errno
import math
import random
import zlib
from dataclasses import dataclass, field
from functools import partial
from itertools import count

import trio

from dfs.client import Client, OpenFile, open_client, snapshots
from dfs.errors import Failure
from dfs.layout import BLOCK_BYTES, CHUNK_BYTES
from dfs.messages.chunks import Clearing
from dfs.messages.common import ROOT
from dfs.messages.operations import Create, Rename, SetAttributes, Unlink
from dfs.messages.snapshots import RemoveSnapshot, Snapshot
from dfs.runtime import Env
from tests.client.sparse import SparseBytes
from tests.simulation.stage import Stage
from tests.simulation.workloads.common import (
    BLACKOUTS,
    FULL_DISKS,
    make_directory,
    pace,
    recorded,
    write_like_a_mount,
)

PER_SECOND, ORDERS_PER_SECOND = 6.0, 1.0
NAMES = (b"a", b"b", b"c")
PLACES = (0, 0, 5000, 70_000, 70_000, CHUNK_BYTES + 10)
SIZES = (0, 20, 5010, 70_010, 90_000)
READ_BYTES = 3 * BLOCK_BYTES  # of each chunk; nothing is written behind that
SNAPSHOTS_MAX, STORIES_READ = 3, 4  # of those that have ended
VISIT_STEPS, VISITED = 5, 0.3
LOSING = (*BLACKOUTS, *FULL_DISKS)
AFTERMATH_S = 5.0

State = dict[bytes, tuple[int, int]]  # by name: size and checksum


@dataclass(slots=True)
class _Moment:
    """A state, and the times of the call that led to it."""

    state: State
    began_s: float
    ended_s: float = math.inf


@dataclass(eq=False)
class _Story:
    name: bytes
    inode: int = 0
    files: dict[bytes, SparseBytes] = field(default_factory=dict)
    moments: list[_Moment] = field(default_factory=lambda: [_Moment({}, -math.inf, -math.inf)])
    sessions: dict[int, None] = field(default_factory=dict)
    is_busy: bool = False
    has_failed: bool = False
    is_over: bool = False
    is_synced: bool = False

    def state(self) -> State:
        return {
            name: _digest(data.size, [data.read(at, READ_BYTES) for at in (0, CHUNK_BYTES)])
            for name, data in self.files.items()
        }

    def times_of(self, state: State) -> list[tuple[float, float]]:
        """Return from when to when the directory may have been in that state."""
        ends = [moment.ended_s for moment in self.moments[1:]] + [math.inf]
        pairs = zip(self.moments, ends, strict=True)
        return [(moment.began_s, end) for moment, end in pairs if moment.state == state]


@dataclass(eq=False)
class _Taken:
    """A snapshot, the times of its command, and what was first read in it."""

    snapshot: Snapshot
    began_s: float
    ended_s: float
    judged: list[_Story]
    read: dict[_Story, State | None]


def _digest(size: int, parts: list[bytes]) -> tuple[int, int]:
    return size, zlib.crc32(b"".join(parts))


class Snapshots:
    """The workload; see the module."""

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self._root = 0
        self._numbers = count(1)
        self._stories: list[_Story] = []
        self._common = self._new_story()
        self._taken: list[_Taken] = []
        self._operated: trio.Event | None = None
        self._visits: list[trio.Event] = []

    async def prepare(self, client: Client) -> None:
        self._root = await make_directory(client, client.root_inode, b"stories")

    async def work(self, name: str, life: int, client: Client) -> None:
        stage, chance = self._stage, self._stage.chance(f"snapshots/{name}/{life}")
        if self._operated is None:
            self._operated = trio.Event()
            stage.world.spawn("snapshotter", partial(self._operate, self._operated))
        writer, own = _Writer(stage, name, client, self._root, chance), self._new_story()
        try:
            while stage.now_s() < stage.until_s:
                own, self._common = self._renewed(own), self._renewed(self._common)
                is_common = chance.random() < 0.2 and not self._common.is_busy
                await writer.step(self._common if is_common else own)
                await pace(stage, chance, PER_SECOND)
            await writer.end(own)
        finally:
            own.is_over = True
        for event in (self._operated, *self._visits):
            await event.wait()

    async def check(self, observer: Client) -> None:
        for taken in self._taken:
            await self._read(observer, "observer", taken)
        for story in self._stories:
            if story.is_synced and not story.has_failed and not self._may_lose(story):
                found = await _state_of(observer, observer.root_inode, story)
                if found != story.state():
                    text = f"{story.name!r} has {found}, not {story.state()}"
                    self._stage.broken("files hold what was written", text)
                self._stage.reach["checked.stories"] += 1

    # -- stories

    def _new_story(self) -> _Story:
        self._stories.append(_Story(b"%d" % next(self._numbers)))
        return self._stories[-1]

    def _renewed(self, story: _Story) -> _Story:
        if not _is_doubtful(self._stage, story):
            return story
        story.is_over = True
        return self._new_story()

    def _may_lose(self, story: _Story) -> bool:
        """Whether data that was not synced may have been lost since the story began."""
        since_s = min((moment.began_s for moment in story.moments[1:]), default=math.inf)
        under_way = 0
        for at_s, text in self._stage.world.chronicle:
            kind, _, what = text.partition(" ")
            if kind in LOSING:
                under_way += 1 if what == "strikes" else -1
                if at_s + AFTERMATH_S > since_s:
                    return True
        return under_way > 0

    async def _invite(self) -> None:
        stage, chance = self._stage, self._stage.chance("snapshots/visitors")
        while True:
            await stage.taking["pause"].wait()
            if chance.random() < VISITED and stage.now_s() < stage.until_s:
                self._visits.append(trio.Event())
                visit = partial(self._visit, self._visits[-1])
                stage.world.spawn(f"visitor-{len(self._visits)}", visit)

    async def _visit(self, done: trio.Event, env: Env) -> None:
        stage, story = self._stage, self._new_story()
        config = stage.cluster.client_config()
        async with open_client(
            env, config, env.name, sync=False, hard=True, kernel_caches=True
        ) as client:
            writer = _Writer(stage, env.name, client, self._root, stage.chance(env.name))
            for _ in range(VISIT_STEPS):
                if not _is_doubtful(stage, story):
                    await writer.step(story)
            await env.clock.sleep(1.0)
            await writer.end(story)
        story.is_over = True
        done.set()

    # -- the operator

    async def _operate(self, done: trio.Event, env: Env) -> None:
        stage, chance = self._stage, self._stage.chance("snapshots/operator")
        config = stage.cluster.client_config()
        async with open_client(env, config, env.name) as client, trio.open_nursery() as nursery:
            nursery.start_soon(self._invite)
            while stage.now_s() < stage.until_s:
                await pace(stage, chance, ORDERS_PER_SECOND)
                what = chance.random()
                if self._taken and what < 0.25:
                    await self._read(client, env.name, chance.choice(self._taken))
                elif len(self._taken) >= SNAPSHOTS_MAX or (self._taken and what < 0.35):
                    await self._remove(client, env.name, chance.choice(self._taken))
                else:
                    await self._take(client, env.name)
            nursery.cancel_scope.cancel()
        done.set()

    async def _take(self, client: Client, who: str) -> None:
        stage, snapshot = self._stage, None
        ended = [story for story in self._stories if story.is_over][:-STORIES_READ]
        async with recorded(stage, who, "snapshot", judged=True) as op:
            snapshot = op.answer = (await snapshots.create(client)).snapshot
        if snapshot is None:
            if op.errno not in (0, errno.EBUSY) or not stage.plan.strikes:
                stage.broken("no error reaches a client", str(op), [op])
            stage.reach["snapshots.refused"] += 1
            return
        stories = [story for story in self._stories if story not in ended]
        judged = [s for s in stories if not (_is_doubtful(stage, s) or self._may_lose(s))]
        self._taken.append(_Taken(snapshot, op.began_s, op.ended_s, judged, dict.fromkeys(stories)))
        stage.reach["snapshots.taken"] += 1
        await self._read(client, who, self._taken[-1])

    async def _remove(self, client: Client, who: str, taken: _Taken) -> None:
        self._taken.remove(taken)
        async with recorded(self._stage, who, "remove snapshot", taken.snapshot.number):
            await client.cluster_call(RemoveSnapshot(taken.snapshot.number))
            self._stage.reach["snapshots.removed"] += 1

    async def _read(self, client: Client, who: str, taken: _Taken) -> None:
        number = taken.snapshot.number
        async with recorded(self._stage, who, "read snapshot", number):
            for story, before in taken.read.items():
                found = taken.read[story] = await _state_of(client, taken.snapshot.root, story)
                if before not in (None, found):
                    text = f"snapshot {number} has {found} in {story.name!r}, and had {before}"
                    self._stage.broken("snapshots stay", text)
            self._judge(taken)

    def _judge(self, taken: _Taken) -> None:
        times, told = [(taken.began_s, taken.ended_s)], ""
        for story in taken.judged:
            its = story.times_of(taken.read[story] or {})
            both = ((max(a, c), min(b, d)) for a, b in times for c, d in its)
            times = [(first, last) for first, last in both if first <= last]
            told += f"; {story.name!r} has {taken.read[story]}, as at {its or 'no time'}"
            if not times:
                about = f"snapshot {taken.snapshot.number}, {taken.began_s} to {taken.ended_s}"
                self._stage.broken("snapshots are one moment", about + told)
            self._stage.reach["checked.moments"] += 1


def _is_doubtful(stage: Stage, story: _Story) -> bool:
    return story.has_failed or any(map(stage.commits.is_lost, story.sessions))


async def _state_of(client: Client, root: int, story: _Story) -> State:
    """Read a story's directory below that root. One that is not there counts as empty."""
    stories = await client.lookup(root, b"stories")
    try:
        directory = await client.lookup(stories.inode, story.name)
    except Failure as failure:
        if failure.errno != errno.ENOENT:
            raise
        return {}
    state: State = {}
    for entry in (await client.read_directory(directory.inode, 0, 100)).entries:
        if entry.name not in (b".", b".."):
            file = await client.open_file(entry.attributes.inode, ROOT, write=False)
            try:
                parts = [bytes(await file.read(at, READ_BYTES)) for at in (0, CHUNK_BYTES)]
            finally:
                await file.close()
            state[entry.name] = _digest(file.size_bytes, parts)
    return state


class _Writer:
    """One life of a client. It keeps files open, so that it remembers where their chunks are."""

    def __init__(
        self, stage: Stage, who: str, client: Client, root: int, chance: random.Random
    ) -> None:
        self._stage, self._who, self._client = stage, who, client
        self._root, self._chance = root, chance
        self._open: dict[SparseBytes, OpenFile] = {}

    async def step(self, story: _Story) -> None:
        """Make one change."""
        story.is_busy, is_done = True, False
        try:
            async with recorded(self._stage, self._who, "change", story.name, judged=True) as op:
                try:
                    op.answer = await self._change(story)
                finally:
                    story.sessions[self._client.session] = None
                is_done = True
            if op.errno and not _is_doubtful(self._stage, story):
                self._stage.broken("no error reaches a client", str(op), [op])
        finally:
            story.is_busy, story.has_failed = False, story.has_failed or not is_done

    async def end(self, story: _Story) -> None:
        """Sync the story's files, and close all."""
        if not _is_doubtful(self._stage, story):
            async with recorded(self._stage, self._who, "sync", story.name, judged=True):
                for name in story.files:
                    await (await self._file(story, name)).sync()
                await self._client.shared.commit()
                story.is_synced = not _is_doubtful(self._stage, story)
        for file in self._open.values():
            async with recorded(self._stage, self._who, "close", file.inode):
                await file.close()

    async def _file(self, story: _Story, name: bytes) -> OpenFile:
        data = story.files[name]
        if data not in self._open:
            found = await self._client.lookup(story.inode, name)
            self._open[data] = await self._client.open_file(found.inode, ROOT, write=True)
        return self._open[data]

    async def _change(self, story: _Story) -> str:
        if self._client.session:
            story.sessions[self._client.session] = None
        story.inode = story.inode or await make_directory(self._client, self._root, story.name)
        name, other = self._chance.sample(NAMES, 2)
        what = self._chance.random()
        if name not in story.files:
            return await self._create(story, name)
        file = await self._file(story, name)
        if what < 0.45:
            return await self._write(story, name, file, self._chance.choice(PLACES))
        if what < 0.7:
            return await self._append(story, name, file)
        if what < 0.8:
            return await self._truncate(story, name, file)
        if what < 0.85:
            return await self._punch(story, name, file)
        return await self._move(story, name, other if what < 0.95 else None)

    def _begin(self, story: _Story) -> _Moment:
        """The model has the change, and the call begins."""
        story.moments.append(_Moment(story.state(), self._stage.now_s()))
        return story.moments[-1]

    async def _create(self, story: _Story, name: bytes) -> str:
        data = story.files[name] = SparseBytes()
        moment, operation = self._begin(story), Create(story.inode, name, 0o644, True, ROOT)
        self._open[data] = await self._client.create_file(operation)
        moment.ended_s = self._stage.now_s()
        return f"create {name!r}"

    async def _write(self, story: _Story, name: bytes, file: OpenFile, at: int) -> str:
        data = self._chance.randbytes(self._chance.choice((32, 32, 3000)))
        story.files[name].write(at, data)
        moment = self._begin(story)
        await write_like_a_mount(self._stage, file, (at, data))
        moment.ended_s = self._stage.now_s()
        return f"write {len(data)} at {at} of {name!r}"

    async def _append(self, story: _Story, name: bytes, file: OpenFile) -> str:
        """Sync so often that the file becomes open-ended."""
        for _ in range(self._chance.randint(1, 4)):
            await self._write(story, name, file, story.files[name].size)
            await file.sync()
        return f"append to {name!r}"

    async def _truncate(self, story: _Story, name: bytes, file: OpenFile) -> str:
        size = self._chance.choice(SIZES)
        story.files[name].truncate(size)
        moment = self._begin(story)
        await self._client.set_attributes(SetAttributes(file.inode, ROOT, size_bytes=size))
        moment.ended_s = self._stage.now_s()
        return f"truncate {name!r} to {size}"

    async def _punch(self, story: _Story, name: bytes, file: OpenFile) -> str:
        data = story.files[name]
        if data.size:
            data.write(0, bytes(min(data.size, BLOCK_BYTES)))
        moment = self._begin(story)
        await file.clear(0, BLOCK_BYTES, Clearing.HOLE)
        moment.ended_s = self._stage.now_s()
        return f"punch {name!r}"

    async def _move(self, story: _Story, name: bytes, other: bytes | None) -> str:
        """Rename a file, or remove it."""
        gone = story.files.get(other or name)
        if gone is not None and gone in self._open:
            await self._open.pop(gone).close()
        data = story.files.pop(name)
        if other:
            story.files[other] = data
        moment, at = self._begin(story), story.inode
        operation = Rename(at, name, at, other, 0, ROOT) if other else Unlink(at, name, ROOT)
        await self._client.perform(operation)
        moment.ended_s = self._stage.now_s()
        return f"move {name!r} to {other!r}"
