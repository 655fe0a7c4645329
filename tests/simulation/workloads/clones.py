"""Files that share chunks: none ever shows what was written to another.

Each client has a few files of its own, writes to them, makes one a clone of another and cuts them,
and knows what each holds. Others read along: at each place they find what was there at some time,
or nothing.
"""

import random
from collections import defaultdict
from dataclasses import dataclass, field

from dfs.client import Client, OpenFile
from dfs.layout import CHUNK_BYTES
from dfs.messages.common import ROOT
from dfs.messages.operations import Create, SetAttributes
from tests.simulation.history import Op
from tests.simulation.stage import Stage
from tests.simulation.workloads.common import make_directory, pace, recorded

PER_SECOND = 4.0
FILES, CHUNKS = 3, 2
PLACES = [chunk * CHUNK_BYTES + at for chunk in range(CHUNKS) for at in (0, 70_000, 1 << 20)]
MARK_BYTES = 32
NOTHING = bytes(MARK_BYTES)


@dataclass(eq=False)
class _File:
    """What its client knows of it. In doubt, after a failed change, it is judged no more."""

    inode: int
    session: int  # of its client
    size: int = 0
    marks: dict[int, bytes] = field(default_factory=dict)
    ever: defaultdict[int, set[bytes]] = field(default_factory=lambda: defaultdict(set))
    is_known: bool = True


class Clones:
    """The workload; see the module."""

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self._root = self._marks = 0
        self._files: list[_File] = []

    async def prepare(self, client: Client) -> None:
        self._root = await make_directory(client, client.root_inode, b"clones")

    async def work(self, name: str, life: int, client: Client) -> None:
        chance = self._stage.chance(f"clones/{name}/{life}")
        opened: list[tuple[_File, OpenFile]] = []
        for number in range(FILES):
            async with recorded(self._stage, name, "make", number):
                called = f"{name}.{life}.{number}".encode()
                file = await client.create_file(Create(self._root, called, 0o644, True, ROOT))
                opened.append((_File(file.inode, client.session), file))
                self._files.append(opened[-1][0])
        while opened and self._stage.now_s() < self._stage.until_s:
            await self._step(name, client, opened, chance)
            await pace(self._stage, chance, PER_SECOND)
        for known, file in opened:
            async with recorded(self._stage, name, "close", known.inode):
                await file.close()

    async def check(self, observer: Client) -> None:
        for known in self._files:
            await self._read_by(observer, "observer", known, is_exact=known.is_known)
            self._stage.reach["checked.clones"] += 1

    # -- inside

    async def _step(
        self,
        who: str,
        client: Client,
        opened: list[tuple[_File, OpenFile]],
        chance: random.Random,
    ) -> None:
        (known, file), (source, from_file) = chance.sample(opened, 2)
        what = chance.random()
        if what < 0.2:
            await self._read_by(client, who, chance.choice(self._files), is_exact=False)
            return
        async with recorded(self._stage, who, "change", known.inode, round(what, 2)) as op:
            was_known, known.is_known = known.is_known, False
            if what < 0.7:
                await self._write(known, file, chance.choice(PLACES))
            elif what < 0.9:
                await self._clone(known, file, source, from_file)
            else:
                size = chance.choice((0, 70_010, CHUNK_BYTES, CHUNK_BYTES + 70_010))
                await client.set_attributes(SetAttributes(known.inode, ROOT, size_bytes=size))
                known.marks = {
                    at: mark[: size - at].ljust(MARK_BYTES, b"\0")
                    for at, mark in known.marks.items()
                    if at < size
                }
                known.size = size
            known.is_known = was_known
            op.answer = True
        if known.is_known:
            async with recorded(self._stage, who, "read own", known.inode) as op:
                await self._compare(known, file, op, is_exact=True)

    async def _write(self, known: _File, file: OpenFile, at: int) -> None:
        self._marks += 1
        mark = b"%-32d" % self._marks
        known.ever[at].add(mark)
        await file.write(at, mark)
        known.marks[at] = mark
        known.size = max(known.size, at + MARK_BYTES)

    async def _clone(
        self, known: _File, file: OpenFile, source: _File, from_file: OpenFile
    ) -> None:
        for at, marks in source.ever.items():
            known.ever[at] |= marks
        done = await file.clone(from_file, 0, 0, source.size) if source.size else None
        if not done:
            return  # small files, and those that end elsewhere, are copied by others
        self._stage.reach["clones.made"] += 1
        behind = {at: mark for at, mark in known.marks.items() if at >= done}
        known.marks = {at: mark for at, mark in source.marks.items() if at < done} | behind
        known.size = max(known.size, done)
        known.is_known = known.is_known and source.is_known

    async def _read_by(self, client: Client, who: str, known: _File, *, is_exact: bool) -> None:
        async with recorded(self._stage, who, "read", known.inode) as op:
            file = await client.open_file(known.inode, ROOT, write=False)
            try:
                await self._compare(known, file, op, is_exact=is_exact)
            finally:
                await file.close()

    async def _compare(self, known: _File, file: OpenFile, op: Op, *, is_exact: bool) -> None:
        for at in PLACES:
            found = bytes(await file.read(at, MARK_BYTES))
            expected = known.marks.get(at, NOTHING)[: max(0, known.size - at)]
            # Reading waits for the end of a dead client's session, which loses its last changes.
            is_lost = self._stage.commits.is_lost(known.session)
            if is_exact and not is_lost and found != expected:
                known.is_known = False
                await file.sync()  # fails if servers have refused a write: that is no silent loss
                text = f"inode {known.inode} at {at}: {found!r}, not {expected!r}"
                self._stage.broken("files hold what was written", text, [op])
            if not any(one.startswith(found.rstrip(b"\0")) for one in (NOTHING, *known.ever[at])):
                text = f"inode {known.inode} at {at}: {found!r}, which was never written there"
                self._stage.broken("files hold what was written", text, [op])
