"""Files that are worth packing: they share passages, compress in part, and have holes.

Each writer creates, overwrites, extends, truncates, clones and deletes files of its own, and syncs
each change. Anybody reads any file. One that nobody has changed during the read must have exactly
its bytes, and give no error. A file whose change has failed is not judged any more.
"""

import errno
import math
import random
from dataclasses import dataclass
from functools import cache

import trio

from dfs.client import Client, OpenFile
from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES
from dfs.messages.common import ROOT
from dfs.messages.operations import Create, SetAttributes, Unlink
from tests.simulation.stage import Stage
from tests.simulation.workloads.common import make_directory, pace, recorded, sessions_expire
from tests.support.sim_packs import text

PER_SECOND = 2.0
FILES_MAX = 5  # of one writer
PASSAGES, PASSAGE_BYTES = 4, 170_000
RULE = "packed files hold what was written"


@cache
def _passage(number: int) -> bytes:
    """Every other one does not compress."""
    if number % 2:
        return random.Random(number).randbytes(PASSAGE_BYTES)
    return text(number, PASSAGE_BYTES)


@dataclass(eq=False)
class _File:
    name: bytes
    inode: int = 0
    data: bytes = b""
    since_s: float = (
        math.inf
    )  # when it got `data`; infinite during a change, and after a failed one


class Packs:
    """The workload; see the module."""

    def __init__(self, stage: Stage, directory: bytes = b"packs") -> None:
        self._stage, self._directory = stage, directory
        self._root = self._made = 0
        self._files: list[_File] = []

    async def prepare(self, client: Client) -> None:
        self._root = await make_directory(client, client.root_inode, self._directory)
        await self._change(client, [], self._stage.chance("packs"))  # a file that never changes

    async def work(
        self, name: str, life: int, client: Client, per_second: float = PER_SECOND
    ) -> None:
        stage, chance = self._stage, self._stage.chance(f"packs/{name}/{life}")
        own: list[_File] = []
        while stage.now_s() < stage.until_s:
            own = [known for known in own if known.since_s < math.inf]
            if own and chance.random() < 0.35:
                await self._read(client, name, chance.choice(self._files))
            else:
                async with recorded(stage, name, "change file", judged=True) as op:
                    op.answer = await self._change(client, own, chance)
                if op.errno and not sessions_expire(stage):
                    stage.broken("no error reaches a client", str(op), [op])
            await pace(stage, chance, per_second)

    async def check(self, observer: Client, before_s: float = math.inf) -> None:
        """Read the files that have not changed since that time."""
        for known in self._files:
            if known.since_s < before_s:
                await self._read(observer, "observer", known)
                self._stage.reach["checked.packed_files"] += 1

    # -- changes

    async def _change(self, client: Client, own: list[_File], chance: random.Random) -> str:
        what, source = chance.random(), chance.choice(own) if own else None
        if source is None or (what < 0.5 and len(own) < FILES_MAX):
            self._made += 1
            known = _File(b"%d" % self._made)
            own.append(known)
            self._files.append(known)
            file = await client.create_file(Create(self._root, known.name, 0o644, True, ROOT))
            known.inode = file.inode
        else:
            known, source.since_s = source, math.inf
            if what < 0.25 or what > 0.85:
                self._files.remove(known)
                await client.perform(Unlink(self._root, known.name, ROOT))
                return f"delete {known.inode}"
            file = await client.open_file(known.inode, ROOT, write=True)
        try:
            if known is source:
                done = await self._alter(client, known, file, chance)
            elif source is not None and what < 0.1:
                done = await self._clone(client, known, file, source)
            else:
                done = await self._fill(known, file, chance)
            await file.sync()
        finally:
            await file.close()
        await client.commit()
        known.since_s = self._stage.now_s()
        return f"{done} {known.inode}"

    async def _fill(self, known: _File, file: OpenFile, chance: random.Random) -> str:
        for _ in range(chance.randint(1, 2)):
            hole = chance.choice((0, 0, 2 * BLOCK_BYTES + 7))
            own = chance.randbytes(chance.choice((0, 9, 20_000)))
            data = own + _passage(chance.randrange(PASSAGES))
            await _write(known, file, len(known.data) + hole, data)
        return "create"

    async def _clone(self, client: Client, known: _File, file: OpenFile, source: _File) -> str:
        from_file = await client.open_file(source.inode, ROOT, write=False)
        try:
            done = await file.clone(from_file, 0, 0, len(source.data))
        finally:
            await from_file.close()
        known.data = source.data[: done or 0]
        return f"clone {source.inode} to"

    async def _alter(
        self, client: Client, known: _File, file: OpenFile, chance: random.Random
    ) -> str:
        what, at = chance.random(), chance.randrange(len(known.data) + 1)
        if what < 0.6:
            await _write(known, file, at, chance.randbytes(chance.choice((10, 4096, 70_000))))
            return f"write at {at} of"
        if what < 0.8:
            await client.set_attributes(SetAttributes(file.inode, ROOT, size_bytes=at))
            known.data = known.data[:at]
            return f"truncate to {at}"
        for _ in range(5):  # so often that its size is deferred
            await _write(known, file, len(known.data), chance.randbytes(100))
            await file.sync()
            await pace(self._stage, chance, 10.0)
        return "append to"

    # -- reads

    async def _read(self, client: Client, who: str, known: _File) -> None:
        stage, since_s = self._stage, known.since_s
        if since_s == math.inf:
            return
        try:
            with stage.history.op(who, "read file", known.inode) as op:
                file = await client.open_file(known.inode, ROOT, write=False)
                try:
                    data = bytes(await file.read(0, len(known.data) + 1))
                finally:
                    await file.close()
        except Failure as failure:
            is_ended = failure.code is Code.NO_SESSION or failure.errno == errno.ESTALE
            if known.since_s == since_s and not (is_ended and sessions_expire(stage)):
                stage.broken("no error reaches a client", f"{op}: {failure!r}", [op])
            return
        if known.since_s == since_s and data != known.data:
            pairs = enumerate(zip(data, known.data, strict=False))
            at = next((at for at, (a, b) in pairs if a != b), "its end")
            stage.broken(RULE, f"inode {known.inode} differs at {at}", [op])


class Rereads(Packs):
    """The same with few changes and many reads, so that disk caches get hits."""

    def __init__(self, stage: Stage) -> None:
        super().__init__(stage, b"rereads")

    async def work(self, name: str, life: int, client: Client, per_second: float = 1.0) -> None:
        stage, chance = self._stage, self._stage.chance(f"rereads/{name}/{life}")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(super().work, name, life, client, per_second)
            while stage.now_s() < stage.until_s:
                await self._read(client, name, chance.choice(self._files))
                await pace(stage, chance, 5 * per_second)


async def _write(known: _File, file: OpenFile, at: int, data: bytes) -> None:
    known.data = known.data[:at].ljust(at, b"\0") + data + known.data[at + len(data) :]
    await file.write(at, data)
