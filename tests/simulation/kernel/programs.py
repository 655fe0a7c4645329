"""Programs on simulated mounts. They record their calls, and end at their first error.

They share three kinds of files: a table of records and counters, a log to which they append, and a
file that one of them resizes. `tests.coherence.history` has the rules that they keep to.
"""

import os
import random
import struct
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from itertools import groupby

from pyfuse3 import FUSEError

from dfs.runtime import Clock
from dfs.runtime.broadcast import Broadcast
from fuse.coherence.ranges import PAGE, overlap
from tests.coherence.history import NEVER, Act, Call, History, Way
from tests.simulation.kernel.files import File
from tests.simulation.kernel.kernel import Kernel

TABLE, LOG, RESIZED = b"table", b"log", b"resized"
RESIZED_KEY, RESIZED_MAX_BYTES = 1, 6 * PAGE
WORD = struct.Struct("=II")  # a record's number and version, repeated
PAUSE_S, IDLE_S, REST_S = 0.01, 0.5, 6.0
SYNCED_SHARE, AT_ONCE_SHARE = 0.1, 0.4  # of all turns
APPEND_MAX_BYTES, TAIL_BYTES, LOOK_BYTES = 5 * PAGE, 100, 8 * PAGE

Reader = Callable[[int, int], Awaitable[bytes]]


@dataclass(frozen=True)
class Record:
    key: int
    offset: int
    length_bytes: int
    is_hole: bool = False  # at first

    def content(self, version: int) -> bytes:
        return WORD.pack(self.key + 1, version) * (self.length_bytes // WORD.size)

    def versions(self, data: bytes) -> list[int | None]:
        """Those of its different words, in order; None for a word that is not the record's."""
        words = dict.fromkeys(WORD.iter_unpack(data))
        marks = {self.key + 1, 0} if self.is_hole else {self.key + 1}
        return [version if mark in marks else None for mark, version in words]


@dataclass
class Stage:
    """What the programs of one run have in common."""

    clock: Clock
    turns: int  # that each changing program takes at least
    history: History = field(default_factory=History)
    changed: Broadcast = field(default_factory=Broadcast)  # a change has just returned
    latest: Record | None = None
    appended_bytes: int = 0
    has_faults_to_come: bool = False
    is_alone: bool = False  # there is one program, and its kernel evicts no pages
    rests_until: float = 0.0  # no program begins a turn or a look before
    is_over: bool = False  # for programs that only look


class Program:
    def __init__(self, stage: Stage, kernel: Kernel, mount: int, name: str) -> None:
        self.stage, self.kernel, self.mount, self.name = stage, kernel, mount, name
        self.chance: random.Random = kernel.scheduler.chance
        self.now = stage.clock.monotonic
        self.active_at = self.now()
        self.has_ended = False

    async def run(self, work: Callable[[Program], Awaitable[None]]) -> None:
        try:
            await work(self)
        except FUSEError as error:
            self.record(Act.ERROR, self.active_at, note=os.strerror(error.errno))
        self.has_ended = True

    def record(self, act: Act, began: float, **fields: object) -> None:
        self.active_at = self.now()
        call = Call(act, self.mount, self.name, began, self.active_at, **fields)
        self.stage.history.calls.append(call)

    @contextmanager
    def changing(self, act: Act, **fields: object) -> Iterator[None]:
        """Record the body as one call, which stays unfinished if the body fails."""
        calls = self.stage.history.calls
        at = len(calls)
        calls.append(Call(act, self.mount, self.name, self.now(), **fields))
        yield
        self.active_at = self.now()
        calls[at] = replace(calls[at], ended=self.active_at)
        self.stage.changed.notify_all()

    async def pause(self, mean_s: float = PAUSE_S) -> None:
        await self.stage.clock.sleep(self.chance.expovariate(1 / mean_s))

    async def turns(self) -> AsyncIterator[int]:
        """Count from 1. Further turns, while faults last, are slow and therefore cheap."""
        turn = 0
        while turn < self.stage.turns or self.stage.has_faults_to_come:
            if turn >= self.stage.turns:
                await self.pause(IDLE_S)
            elif self.chance.random() > AT_ONCE_SHARE:
                await self.pause()
            await self._rest()
            turn += 1
            yield turn

    async def looks(self) -> AsyncIterator[None]:
        """Most looks follow a change at once, when an old page is most likely to be left."""
        while not self.stage.is_over:
            await self.stage.clock.wait(self.stage.changed.next(), IDLE_S)
            if self.chance.random() < 0.4:
                await self.pause()
            await self._rest()
            yield
        yield

    async def _rest(self) -> None:
        if (left_s := self.stage.rests_until - self.now()) > 0:
            await self.stage.clock.sleep(left_s)

    async def sync_sometimes(self, file: File) -> None:
        if self.chance.random() < SYNCED_SHARE:
            with self.changing(Act.SYNC):
                await file.fsync()

    async def reader(self, name: bytes, how: str) -> Reader:
        """`how` names a method of `File`. With `-anew` the file is opened for each read."""
        method, _, is_anew = how.partition("-")

        async def read_anew(offset: int, length_bytes: int) -> bytes:
            file = await self.kernel.open(name, os.O_RDONLY)
            data = await getattr(file, method)(offset, length_bytes)
            await file.close()
            return data

        if is_anew:
            return read_anew
        flags = self.chance.choice([os.O_RDONLY, os.O_RDWR])
        return getattr(await self.kernel.open(name, flags), method)


def _way(how: str) -> Way:
    if how == "cached":
        return Way.COPY
    return Way.PAGES if how.startswith(("load", "sendfile", "store")) else Way.CALL


def _flags(how: str) -> int:
    return os.O_WRONLY if how == "direct" else os.O_RDWR


def _nonzero(data: bytes) -> int:
    return len(data.partition(b"\0")[0])


# -- the table


async def writes(me: Program, how: str, records: Sequence[Record]) -> None:
    """`how` is `direct`, `cached`, `reopen` or `store`."""
    file, versions = await me.kernel.open(TABLE, _flags(how)), dict.fromkeys(records, 0)
    async for _ in me.turns():
        record = me.chance.choice(records)
        versions[record] += 1
        data = record.content(versions[record])
        with me.changing(Act.WRITE, key=record.key, value=versions[record], way=_way(how)):
            if how == "store":
                await file.store(record.offset, data)
                await me.pause(PAUSE_S / 3)  # so that recalls find dirty pages
                await file.fsync()
            else:
                await file.pwrite(record.offset, data)
        me.stage.latest = record
        await me.sync_sometimes(file)
        if how == "reopen":
            await file.close()
            await me.pause()
            file = await me.kernel.open(TABLE, me.chance.choice([os.O_WRONLY, os.O_RDWR]))


async def reads(me: Program, how: str, records: Sequence[Record]) -> None:
    read = await me.reader(TABLE, how)
    async for _ in me.looks():
        latest = me.stage.latest if me.chance.random() < 0.7 else None
        await _read(me, read, how, latest or me.chance.choice(records))
    for record in records:
        await _read(me, read, how, record)


async def _read(me: Program, read: Reader, how: str, record: Record) -> None:
    began, fills = me.now(), me.kernel.connection.fills
    earlier_fills = len(fills)
    data = await read(record.offset, record.length_bytes)
    if len(data) < record.length_bytes:
        me.record(Act.SHORT, began, key=record.key, value=len(data))
        return
    versions = record.versions(data)
    whole = [version for version in versions if version is not None]
    bounds = {"least": min(whole, default=NEVER), "most": max(whole, default=0)}
    fields = {"key": record.key, "way": _way(how), "is_garbled": None in versions}
    if me.stage.is_alone:  # an earlier read's reading ahead may still fill other pages
        span = record.offset, record.offset + record.length_bytes
        fields["has_fetched"] = any(overlap(fill, span) for fill in fills[earlier_fills:])
    me.record(Act.READ, began, value=versions[0], **fields, **bounds)


async def works_alone(me: Program, records: Sequence[Record]) -> None:
    """Read in every way through O_RDWR, with pauses that outlast leases. Rarely write or reopen."""
    file, versions = await me.kernel.open(TABLE, os.O_RDWR), dict.fromkeys(records, 0)
    async for _ in me.turns():
        record = me.chance.choice(records)
        match me.chance.choice(["write", "reopen", "reopen", "rest", "nothing"]):
            case "write":
                versions[record] += 1
                with me.changing(Act.WRITE, key=record.key, value=versions[record], way=Way.COPY):
                    await file.pwrite(record.offset, record.content(versions[record]))
                    await file.fsync()
                    await file.size()  # the kernel sees the new mtime
            case "reopen":
                await file.close()
                file = await me.kernel.open(TABLE, os.O_RDWR)
            case "rest":
                await me.stage.clock.sleep(REST_S)
        for how in me.chance.sample(["pread", "sendfile", "load"], 2):
            await _read(me, getattr(file, how), how, record)


async def writes_after_a_death(me: Program, looked_at: Sequence[Record], **writing: object) -> None:
    """First read what the dead mount has left."""
    while not me.stage.history.deaths:
        await me.pause(IDLE_S)
    read = await me.reader(TABLE, "pread")
    for record in looked_at:
        await _read(me, read, "pread", record)
    await writes(me, **writing)


async def counts(me: Program, how: str, counter: Record) -> None:
    """Raise the counter under its lock. `how` is the way of reading it."""
    file = await me.kernel.open(TABLE, os.O_RDWR)
    async for _ in me.turns():
        await file.lock(counter.offset)
        _, found = WORD.unpack(await getattr(file, how)(counter.offset, WORD.size))
        with me.changing(Act.COUNT, key=counter.key, value=found + 1):
            await file.pwrite(counter.offset, counter.content(found + 1))
        await file.unlock(counter.offset)


# -- the log


async def appends(me: Program, how: str, number: int) -> None:
    """A `cached` descriptor gets O_APPEND after its open."""
    file = await me.kernel.open(LOG, os.O_RDWR if how == "cached" else os.O_WRONLY | os.O_APPEND)
    file.flags |= os.O_APPEND
    async for turn in me.turns():
        most_bytes = me.chance.choice([TAIL_BYTES, APPEND_MAX_BYTES])
        length_bytes, tag = me.chance.randint(1, most_bytes), 1 + 2 * number + turn % 2
        with me.changing(Act.APPEND, key=tag, value=length_bytes):
            await file.pwrite(0, bytes([tag]) * length_bytes)
        me.stage.appended_bytes += length_bytes
        await me.sync_sometimes(file)


async def follows(me: Program, how: str) -> None:
    read = await me.reader(LOG, how)
    async for _ in me.looks():
        at, began = max(0, me.stage.appended_bytes - TAIL_BYTES), me.now()
        data = await read(at, LOOK_BYTES)
        least = at + len(data) if data else 0
        most = at + _nonzero(data) if _nonzero(data) < LOOK_BYTES else NEVER
        me.record(Act.SIZE, began, least=least, most=most, way=_way(how))


async def finds_runs(me: Program) -> None:
    """Read the finished log."""
    file, began = await me.kernel.open(LOG, os.O_RDONLY), me.now()
    me.record(Act.RUN, began, value=0)
    for tag, run in groupby(await file.pread(0, await file.size())):
        me.record(Act.RUN, began, key=tag, value=len(list(run)))


# -- the file that is resized, and both


async def resizes(me: Program, how: str) -> None:
    """Shorten the file by truncation, and extend it by writes."""
    file, size_bytes = await me.kernel.open(RESIZED, _flags(how)), 0
    async for _ in me.turns():
        before, size_bytes = size_bytes, me.chance.randrange(RESIZED_MAX_BYTES)
        with me.changing(Act.RESIZE, key=RESIZED_KEY, value=size_bytes):
            if size_bytes <= before:
                await file.truncate(size_bytes)
            else:
                await file.pwrite(before, b"x" * (size_bytes - before))
        await me.sync_sometimes(file)


async def reads_to_the_end(me: Program, how: str) -> None:
    read = await me.reader(RESIZED, how)
    async for _ in me.looks():
        began = me.now()
        data = await read(0, RESIZED_MAX_BYTES)
        least = len(data)
        if how == "load":  # a mapping has zeros in the rest of the last page
            least = max(len(data.rstrip(b"\0")), len(data) - PAGE + 1)
        fields = {"least": least, "most": _nonzero(data), "way": _way(how)}
        me.record(Act.SIZE, began, key=RESIZED_KEY, **fields)


async def measures(me: Program, name: bytes) -> None:
    file, key = await me.kernel.open(name, os.O_RDONLY), RESIZED_KEY if name == RESIZED else 0
    async for _ in me.looks():
        began = me.now()
        size_bytes = await file.size()
        me.record(Act.SIZE, began, key=key, least=size_bytes, most=size_bytes)
