"""Small changes of files whose chunks are frozen again and again, so that they are overlays.

Each client has one file, in all its lives. It writes, punches and truncates it, and takes
snapshots. Anybody reads it. A few cells in each block are watched: each shows its last synced
value or a later one, whatever has happened to the cells beside it.
"""

import random
from contextlib import suppress
from dataclasses import dataclass, field

import trio

from dfs.client import Client, OpenFile, snapshots
from dfs.errors import Failure
from dfs.layout import BLOCK_BYTES
from dfs.messages.chunks import Clearing
from dfs.messages.common import ROOT
from dfs.messages.operations import Create, SetAttributes
from dfs.messages.snapshots import RemoveSnapshot
from tests.simulation.history import Op
from tests.simulation.stage import Stage
from tests.simulation.workloads.common import loses_power, make_directory, pace, recorded

PER_SECOND, SNAPSHOTS_PER_SECOND = 4.0, 0.3
BLOCKS, CELL_BYTES = 6, 16
SIZE = BLOCKS * BLOCK_BYTES
WITHIN = (0, 32_000, BLOCK_BYTES - CELL_BYTES)
CELLS = [block * BLOCK_BYTES + at for block in range(BLOCKS) for at in WITHIN]
ZEROS = bytes(CELL_BYTES)


@dataclass(eq=False)
class _File:
    inode: int = 0
    values: dict[int, list[bytes]] = field(default_factory=lambda: {at: [ZEROS] for at in CELLS})
    # For each cell, the place in `values` of the last one that was synced.
    synced: dict[int, int] = field(default_factory=lambda: dict.fromkeys(CELLS, 0))
    unsynced: dict[int, None] = field(default_factory=dict)  # changed since, without any error

    def change(self, start: int, stop: int, value: bytes) -> None:
        for at in CELLS:
            if start <= at < stop:
                self.values[at].append(value)
                self.unsynced[at] = None


class Overlays:
    """The workload; see the module."""

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self._root = self._values = 0
        self._files: dict[str, _File] = {}

    async def prepare(self, client: Client) -> None:
        self._root = await make_directory(client, client.root_inode, b"overlays")

    async def work(self, name: str, life: int, client: Client) -> None:
        chance = self._stage.chance(f"overlays/{name}/{life}")
        known = self._files.setdefault(name, _File())
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._freeze, f"{name}.{life}", client)
            while self._stage.now_s() < self._stage.until_s:
                known.unsynced.clear()
                async with recorded(self._stage, name, "change", known.inode) as op:
                    await self._use(name, client, known, chance, op)
                await pace(self._stage, chance, PER_SECOND)

    async def check(self, observer: Client) -> None:
        for known in self._files.values():
            await self._read_by(observer, "observer", known)
            self._stage.reach["checked.overlays"] += 1

    async def _freeze(self, who: str, client: Client) -> None:
        """Take snapshots and remove them, so that only overlays keep their bases."""
        chance = self._stage.chance(f"overlays/snapshots/{who}")
        while self._stage.now_s() < self._stage.until_s:
            await pace(self._stage, chance, SNAPSHOTS_PER_SECOND)
            with suppress(Failure):  # the workload of snapshots judges that
                name = f"{who}.{chance.getrandbits(32)}".encode()
                if taken := (await snapshots.create(client, name)).snapshot:
                    await client.cluster_call(RemoveSnapshot(taken.number))

    async def _use(
        self, who: str, client: Client, known: _File, chance: random.Random, op: Op
    ) -> None:
        """Open the file, change it a few times, and close it."""
        if not known.inode:
            made = await client.create_file(Create(self._root, who.encode(), 0o644, False, ROOT))
            await made.close()
            await client.shared.commit()
            known.inode = made.inode
        file = await client.open_file(known.inode, ROOT, write=True)
        try:
            for _ in range(chance.randint(1, 12)):
                if self._stage.now_s() < self._stage.until_s:
                    await self._step(who, client, known, file, chance)
                    await self._compare(known, file, op, is_own=True)
                    await pace(self._stage, chance, PER_SECOND)
        finally:
            await file.close()

    async def _step(
        self, who: str, client: Client, known: _File, file: OpenFile, chance: random.Random
    ) -> None:
        what, block = chance.random(), chance.randrange(BLOCKS) * BLOCK_BYTES
        if what < 0.15 or not file.size_bytes:
            await self._write(known, file, block, SIZE - block)
        elif what < 0.5:
            first, second = chance.sample(WITHIN, 2)
            await self._write(known, file, block + first, CELL_BYTES)
            file.state.send_all()  # in a message of its own
            await self._write(known, file, block + second, CELL_BYTES)
            if chance.random() < 0.5:
                await file.flush()
            else:  # a look at the masters' map before the commit, as after a failed read
                await self._stage.world.clock.sleep(0.05)
                file.state.invalidate_chunks()
        elif what < 0.6:
            clearing, start = chance.choice(list(Clearing)), block + chance.choice((0, 16_000))
            if clearing is not Clearing.ROOM:
                known.change(start, block + 2 * BLOCK_BYTES, ZEROS)
            await file.clear(start, block + 2 * BLOCK_BYTES - start, clearing)
        elif what < 0.7:
            size = block + chance.choice((0, 16_000, 40_000))
            known.change(size, SIZE, ZEROS)
            for size_bytes in (size, SIZE)[: chance.randint(1, 2)]:
                await client.set_attributes(SetAttributes(file.inode, ROOT, size_bytes=size_bytes))
        elif what < 0.8:
            await self._read_by(client, who, chance.choice(list(self._files.values())))
        else:
            await file.sync()
            known.synced |= {at: len(known.values[at]) - 1 for at in known.unsynced}
            known.unsynced.clear()

    async def _write(self, known: _File, file: OpenFile, start: int, length_bytes: int) -> None:
        self._values += 1
        value = b"%-16d" % self._values
        known.change(start, start + length_bytes, value)
        await file.write(start, value * (length_bytes // CELL_BYTES))

    async def _read_by(self, client: Client, who: str, known: _File) -> None:
        if not known.inode:
            return
        async with recorded(self._stage, who, "read", known.inode) as op:
            file = await client.open_file(known.inode, ROOT, write=False)
            try:
                await self._compare(known, file, op, is_own=False)
            finally:
                await file.close()

    async def _compare(self, known: _File, file: OpenFile, op: Op, *, is_own: bool) -> None:
        oldest = dict(known.synced)
        data = bytes(await file.read(0, SIZE)).ljust(SIZE, b"\0")
        errors = file.state.errors  # the next call reports a write that has failed
        if is_own and not loses_power(self._stage) and errors.raised == errors.count:
            oldest |= dict.fromkeys(known.unsynced, -1)
        for at in CELLS:
            found, allowed = data[at : at + CELL_BYTES], known.values[at][oldest[at] :]
            if found not in allowed:
                text = f"inode {known.inode} at {at}: {found!r}, not one of {allowed}"
                self._stage.broken("overlays hold what was written", text, [op])
