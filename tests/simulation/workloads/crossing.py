"""Work that crosses shards, for `further_shards`. Any call may fail, and any user may be killed.

Movers move their files between the volumes as mv(1) does. The operator makes and removes volumes,
and takes snapshots. The watcher looks at all of it.
"""

import errno
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from dfs.admin import volumes
from dfs.client import Client, open_client, snapshots
from dfs.client.paging import entries_of
from dfs.client.tree import Tree
from dfs.errors import Code, Failure, ignoring
from dfs.messages.common import ROOT
from dfs.messages.operations import Create, Unlink
from dfs.messages.snapshots import Snapshot
from dfs.rules.namespace.shard_inodes import shard_of
from tests.simulation.stage import Stage
from tests.simulation.workloads.common import make_directory, pace
from tests.support.scenarios import content
from tests.support.sim_shards import Root

MOVED = "shards: a move keeps its file"
NEVER_EMPTY = "shards: a volume never looks empty"
WHOLE = "shards: a name leads to a whole volume"
NAMESAKE = "shards: a snapshot shows its own time"

MOVERS = ("s-mover-1", "s-mover-2")
SIZES = 100, 3000, 70_000  # of each mover's files
STAMP = b"stamp"  # in each volume: the number of the latest snapshot
QUOTA_BYTES = 1 << 20


async def _write(client: Client, directory: int, name: bytes, data: bytes, *, sync: bool) -> None:
    file = await client.create_file(Create(directory, name, 0o644, False, ROOT))
    try:
        await file.write(0, data)
        if sync:
            await file.sync()
    finally:
        await file.close()


async def _read(client: Client, directory: int, name: bytes) -> bytes:
    found = await client.lookup(directory, name)
    file = await client.open_file(found.inode, ROOT, write=False)
    try:
        return bytes(await file.read(0, found.size_bytes))
    finally:
        await file.close()


class Crossing:
    """The volumes are /shards/N, and the operator's come and go in /shards/new."""

    def __init__(self, stage: Stage) -> None:
        self._stage, self._chance = stage, stage.chance("crossing")
        self._roots: list[int] = []
        self._count = 0  # for new names
        self._taken: dict[int, Snapshot] = {}  # by their stamps

    def _next(self) -> int:
        self._count += 1
        return self._count

    def _files_of(self, mover: str) -> dict[bytes, bytes]:
        seed = MOVERS.index(mover)
        return {f"{mover}-{size}".encode(): content(seed, size) for size in SIZES}

    async def prepare(self, client: Client) -> None:
        for shard in client.shards:
            self._roots.append(
                await volumes.create(Root(client), b"/shards/%d" % shard, shard=shard)
            )
            await _write(client, self._roots[-1], STAMP, b"%6d" % 0, sync=True)
        self._top = (await client.lookup(client.root_inode, b"shards")).inode
        self._new = await make_directory(client, self._top, b"new")
        first = await make_directory(client, self._roots[1], b"first")
        for mover in MOVERS:
            for name, data in self._files_of(mover).items():
                await _write(client, first, name, data, sync=True)
        await snapshots.create(await client.client_in(1), b"so that the slots differ")

    # -- moves (S7)

    async def _find(self, client: Client, mover: str) -> dict[bytes, int]:
        """Return a directory with a whole copy of each file. All other copies are removed."""
        files, whole, surplus = self._files_of(mover), {}, []
        for root in self._roots:
            for directory in [one async for one in entries_of(client, root) if one.name != STAMP]:
                if directory.name == b"first" or directory.name.startswith(mover.encode()):
                    at = directory.attributes.inode
                    for name in [e.name async for e in entries_of(client, at) if e.name in files]:
                        if name not in whole and await _read(client, at, name) == files[name]:
                            whole[name] = at
                        else:
                            surplus.append((at, name))
        if lost := [name for name in files if name not in whole]:
            self._stage.broken(MOVED, f"no whole copy of {lost} is left")
        for at, name in surplus:
            await client.perform(Unlink(at, name, ROOT))
        return whole

    async def move(self, client: Client) -> None:
        """In directories that it has made, a client answers its changes before it commits them."""
        mover = client.shared.env.name
        places, name = await self._find(client, mover), b"%b-%d" % (mover.encode(), self._next())
        own = [await make_directory(client, root, name) for root in self._roots]
        while True:
            name = self._chance.choice(list(places))
            elsewhere = [one for one in own if shard_of(one) != shard_of(places[name])]
            target = self._chance.choice(elsewhere)
            data = await _read(client, places[name], name)
            await _write(client, target, name, data, sync=False)
            await client.perform(Unlink(places[name], name, ROOT))
            places[name] = target
            self._stage.reach["shards.moves"] += 1
            await pace(self._stage, self._chance, 5.0)

    # -- volumes (S6) and snapshots (S9)

    async def operate(self, client: Client) -> None:
        steps = self._make_volume, self._remove_volume, self._take_snapshot
        while True:
            await self._chance.choices(steps, (4, 2, 1))[0](client)
            await pace(self._stage, self._chance, 3.0)

    async def _make_volume(self, client: Client) -> None:
        path, shard = b"/shards/new/%d" % self._next(), self._chance.choice(client.shards[1:])
        await volumes.create(Root(client), path, shard=shard, size=QUOTA_BYTES)
        self._stage.reach["shards.volumes"] += 1

    async def _remove_volume(self, client: Client) -> None:
        if found := [entry.name async for entry in entries_of(client, self._new)]:
            await volumes.remove(Root(client), b"/shards/new/" + self._chance.choice(found))

    async def _take_snapshot(self, client: Client) -> None:
        stamp = self._next()
        for root in self._roots:
            await _write(client, root, STAMP, b"%6d" % stamp, sync=True)
        self._taken[stamp] = (await snapshots.create(client, b"%d" % stamp)).snapshot
        self._stage.reach["shards.snapshots"] += 1

    # -- what others see (S5)

    @contextmanager
    def _never_gone(self, what: str) -> Iterator[None]:
        try:
            yield
        except Failure as failure:
            if failure.code is Code.ERRNO and failure.errno == errno.ENOENT:
                self._stage.broken(NEVER_EMPTY, f"{what}: {failure.message}")
            raise

    async def watch(self, client: Client) -> None:
        while True:
            await self._look(client, self._chance.choice(client.shards))
            await pace(self._stage, self._chance, 3.0)

    async def _look(self, client: Client, shard: int) -> None:
        await self._must_have_stamp(client, shard)
        for entry in [one async for one in entries_of(client, self._new)]:
            with suppress(Failure):  # it is being removed, or its shard is away
                found = await client.attributes(entry.attributes.inode)
                volume = await volumes.find(client, found.inode)
                if (await client.attributes(found.inode)).nlink and not (
                    volume and volume.is_ready
                ):
                    self._stage.broken(WHOLE, f"{entry.name!r} leads to {volume}")
        for stamp, snapshot in list(self._taken.items())[-2:]:
            with self._never_gone(f"shard {shard} in snapshot {stamp}"):
                root = await Tree(client, ROOT, snapshot.root).find(b"shards/%d" % shard)
                if (shown := await _read(client, root.inode, STAMP)) != b"%6d" % stamp:
                    self._stage.broken(NAMESAKE, f"shard {shard} has {shown!r} in {stamp}")

    async def _must_have_stamp(self, client: Client, shard: int) -> None:
        with self._never_gone(f"shard {shard}"):
            root = await client.lookup(self._top, b"%d" % shard)
            if STAMP not in [entry.name async for entry in entries_of(client, root.inode)]:
                self._stage.broken(NEVER_EMPTY, f"the volume of shard {shard}")

    async def check(self, client: Client) -> None:
        for mover in MOVERS:
            await self._find(client, mover)
        for shard in client.shards:
            await self._look(client, shard)
        env, config = client.shared.env, self._stage.cluster.client_config()
        async with open_client(env, config, "like a gateway") as plain:
            with ignoring(errno.EREMOTE):
                await self._must_have_stamp(plain, 1)
