"""Two simulated clusters with `dfs mirror run` at each, and what tests compare of them.

`Landings` watches every master: after each landing, a mirror's rows have to be those of the mark.
It walks both trees from the root, and shares no code with the product's reading of marks.
"""

import errno
import hashlib
import os
import stat
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import trio

from dfs.client import Client
from dfs.client.snapshots import create as create_snapshot
from dfs.errors import Failure, ignoring
from dfs.layout import BLOCK_BYTES, ROOT_INODE
from dfs.messages.common import ROOT
from dfs.messages.mirror import Follow, GetMirror, MirrorStatus, Role, Site
from dfs.messages.operations import Create, MakeDirectory
from dfs.messages.snapshots import Schedule, SetSchedule
from dfs.mirror import link, process
from dfs.net.rpc.codec import Message
from dfs.rules.namespace.records import Extent, Inode, decode_entry, key, range_of
from dfs.rules.namespace.snapshot_inodes import SNAPSHOTS
from dfs.rules.namespace.tables import DENTRIES, EXTENTS, INODES, ROW_TABLES, Readable
from dfs.runtime import Env
from dfs.runtime.current import current_env
from master.mirror import source
from master.state import StateMachine, snapshots
from master.state.mirror import records
from master.state.snapshots.past import AsOf
from tests.simulation.cluster import Knobs, SimCluster
from tests.simulation.taps import Taps
from tests.simulation.violations import Violation
from tests.simulation.world import World
from tests.support.small_clusters import SmallCluster

LINK_KEY = b"the key of a simulated link"
PORT = 7010
MIB = 1 << 20

Tree = dict[tuple[str, bytes], object]


def tree_of(rows: Readable) -> Tree:
    """Return all rows that the root leads to, without what each site has for itself."""
    found: Tree = {}
    pending = [ROOT_INODE]
    while pending:
        number = pending.pop()
        if (INODES, key(number)) in found:
            continue
        for table in ROW_TABLES:
            for at, value in rows.scan(table, *range_of(number)):
                found[table, at] = _common(table, number, value)
                pending += [decode_entry(value)[0]] if table == DENTRIES else []
    return found


def _common(table: str, number: int, value: bytes) -> object:
    if table == EXTENTS:
        extent = Extent.decode(value)
        return extent.generation, extent.cut_bytes, extent.blocks
    if table == INODES:
        inode = Inode.decode(number, value)
        inode.atime_ns = inode.clones = inode.storage_class = 0
        inode.home_class = None if inode.home_class is None else 0  # each site has its numbers
        inode.btime_ns *= number != ROOT_INODE
        return inode
    return value


class Landings:
    """Remembers the tree of each mark, and compares a mirror with it whenever it is whole."""

    def __init__(self, world: World, taps: Taps) -> None:
        self._world = world
        self._marks: dict[int, Tree] = {}
        self.count, self.is_strict = 0, True
        taps.around(StateMachine, "apply", self._apply)

    def _apply(self, apply: Callable[..., Any], machine: StateMachine, command: bytes) -> Any:
        tables = machine._tables
        before, answers = records.site_of(tables), apply(machine, command)
        for number, marked in records.marks(tables).items():
            if marked.token not in self._marks:
                self._marks[marked.token] = tree_of(AsOf(tables, number))
        site = records.site_of(tables)
        if before.round and not site.round and site.landed == before.round.mark != before.landed:
            self.count += 1
            expected, found = self._marks.get(site.landed.token), tree_of(tables)
            if self.is_strict and expected is not None and found != expected:
                wrong = [at for at in {*found, *expected} if found.get(at) != expected.get(at)]
                text = f"{[(at, found.get(at), expected.get(at)) for at in sorted(wrong)[:3]]}"
                self._world.fail(Violation("a mirror equals its mark", text))
        return answers


class SimSite:
    """One cluster, and its end of the link on the node `link`."""

    def __init__(self, cluster: SimCluster, name: str, other: str) -> None:
        self.cluster, self.world = cluster, cluster.world
        self.name, self.link = name, f"{name}-link"
        self.wanted = process.Wanted(f"{self.link}:{PORT}", f"{other}-link:{PORT}", LINK_KEY)

    @staticmethod
    def new(world: World, directory: Path, name: str, other: str, **sizes: Any) -> SimSite:
        (directory / name).mkdir()
        cluster = SmallCluster(world, directory / name, prefix=f"{name}-", **sizes)
        return SimSite(cluster, name, other)

    async def start(self) -> None:
        await self.cluster.start()
        await self.cluster.until_leader()
        assert await self.cluster.until_redundant(10)
        await self.start_link()

    async def start_link(self) -> None:
        self.world.spawn(self.link, self._run_link)

    async def _run_link(self, env: Env) -> None:
        while True:  # as systemd does
            try:
                await process.run(env, self.cluster.client_config(), self.wanted, trio.Event())
            except* Failure:
                await env.clock.sleep(2)

    def crash(self, node: str, *, power_loss: bool = True) -> None:
        self.world.crash(node, power_loss=power_loss)
        self.cluster.running.pop(node, None)

    def restart_link(self, **options: Any) -> None:
        self.wanted = replace(self.wanted, **options)
        self.world.restart(self.link)

    @property
    def tables(self) -> Any:
        return self.cluster.leading().tables

    @property
    def site(self) -> Site:
        return records.site_of(self.tables)

    @asynccontextmanager
    async def client(self, name: str = "client", **how: Any) -> AsyncIterator[Client]:
        before = current_env.set(self.world.env(node := f"{self.name}-{name}"))  # for monitors
        try:
            async with self.cluster.client(node, **how) as client:
                yield client
        finally:
            current_env.reset(before)

    async def ask(self, message: Message) -> Any:
        async with self.client("operator") as client:
            return await client.cluster_call(message, may_last=True)

    async def follow(self, **options: Any) -> MirrorStatus:
        return await self.ask(Follow(0, **options))

    async def status(self) -> MirrorStatus:
        return await self.ask(GetMirror())

    @property
    def problem(self) -> str:
        report = self.cluster.leading()._shared.meter.link
        return report.problem if report else ""

    async def take_snapshot(self, name: bytes) -> None:
        async with self.client("operator") as client:
            await create_snapshot(client, name)

    async def take_scheduled_snapshot(self) -> None:
        """Make the hourly one due now."""
        count, now_ns = len(self.snapshot_names()), self.cluster.leading().raft.clock.now_ns()
        await self.ask(SetSchedule(Schedule(3600, 48, now_ns)))
        while len(self.snapshot_names()) == count:
            await self.world.clock.sleep(0.2)

    def snapshot_names(self) -> list[bytes]:
        return [name for name, _ in self.snapshot_times()]

    def snapshot_times(self) -> list[tuple[bytes, int]]:
        return [(one.name, one.taken_ns) for one in snapshots.up_to(self.tables) if one.shown][::-1]

    async def files(self, top: bytes = b"") -> dict[bytes, object]:
        """Return what a new client reads below a path."""
        async with self.client("reader") as client:
            return await files_of(client, await inode_at(client, top))


class Sites:
    """`a` begins as the source, and `b` as its mirror once it follows."""

    def __init__(self, a: SimSite, b: SimSite, directory: Path, taps: Taps) -> None:
        self.a, self.b, self.taps, self.directory = a, b, taps, directory
        self.world, self.clock = a.world, a.world.clock
        self.landings = Landings(self.world, taps)
        self.link_bytes = 0
        taps.around(link.Link, "ask", self._count)

    async def _count(self, ask: Callable[..., Any], one: link.Link, *what: Any, **how: Any) -> Any:
        answer = await ask(one, *what, **how)
        self.link_bytes += len(link.packed(answer).payload[0])
        return answer

    async def until(self, holds: Callable[[], object], timeout_s: float = 120) -> None:
        until_s = self.clock.monotonic() + timeout_s
        while not (self.a.cluster.leader() and self.b.cluster.leader() and holds()):
            if self.clock.monotonic() > until_s:
                problems = self.a.problem, self.b.problem
                raise Violation("the mirror gets on", f"{problems}: {self.a.site}, {self.b.site}")
            await self.clock.sleep(0.25)

    async def until_problem(self, site: SimSite, text: str, timeout_s: float = 120) -> None:
        await self.until(lambda: text in site.problem, timeout_s)

    async def until_current(self, timeout_s: float = 120) -> None:
        """Wait until the mirror has all that the source has now."""
        await self.until(lambda: Role.MIRROR in (self.a.site.role, self.b.site.role))
        mirror = self.b if self.b.site.role == Role.MIRROR else self.a
        now_ns = mirror.cluster.leading().raft.clock.now_ns()
        await self.until(lambda: mirror.site.current_ns > now_ns and not mirror.site.due, timeout_s)

    async def must_be_equal(self, timeout_s: float = 120) -> None:
        """The mirror catches up, has the same rows and bytes, and both states are sound."""
        await self.until_current(timeout_s)
        if tree_of(self.a.tables) != tree_of(self.b.tables):
            raise Violation("a mirror equals its source", "their rows differ")
        ours, theirs = await self.a.files(), await self.b.files()
        if ours != theirs:
            wrong = sorted(path for path in {*ours, *theirs} if ours.get(path) != theirs.get(path))
            raise Violation("a mirror equals its source", f"{wrong[:3]} differ")
        self.a.cluster.check_invariants()
        self.b.cluster.check_invariants()

    def cut_link(self) -> None:
        self.world.partition(self.a.link, self.b.link)

    def mend_link(self) -> None:
        self.world.heal_between(self.a.link, self.b.link)


def play(
    directory: Path,
    scene: Callable[[Sites], Awaitable[None]],
    *,
    seed: int = 1,
    plant: Callable[[Taps], None] = lambda _: None,
    knobs: Knobs | None = None,
    masters: int = 1,
    chunkservers: int = 1,
    poll_s: float = 2.0,
) -> None:
    """Run a test on two new clusters.

    An idle mirror learns that it is current only when its long poll ends, after `poll_s`.
    """
    world, knobs = World(seed), knobs or Knobs()

    async def main() -> None:
        sizes = {"masters": masters, "chunkservers": chunkservers, "knobs": knobs}
        a, b = (SimSite.new(world, directory, *names, **sizes) for names in ("ab", "ba"))
        sites = Sites(a, b, directory, taps)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(sites.a.start)
            nursery.start_soon(sites.b.start)
        await scene(sites)

    with Taps() as taps:
        taps.replace(source, "WAIT_S", poll_s)
        plant(taps)
        world.run(main)


# -- files


async def inode_at(client: Client, path: bytes) -> int:
    inode = client.root_inode
    for name in filter(None, path.split(b"/")):
        inode = SNAPSHOTS if name == b".snapshots" else (await client.lookup(inode, name)).inode
    return inode


async def make_directory(client: Client, path: bytes) -> int:
    folder, _, name = path.rpartition(b"/")
    made = await client.perform(MakeDirectory(await inode_at(client, folder), name, 0o755, ROOT))
    return made.inode


async def write(client: Client, path: bytes, data: bytes, offset: int = 0) -> int:
    """Create the file unless it exists, and write to it durably."""
    folder, _, name = path.rpartition(b"/")
    file = await client.create_file(
        Create(await inode_at(client, folder), name, 0o644, False, ROOT)
    )
    try:
        for at in range(0, len(data), MIB):
            await file.write(offset + at, data[at : at + MIB])
        await file.sync()
    finally:
        await file.close()
    return file.inode


async def read(client: Client, path: bytes, offset: int = 0) -> bytes:
    file = await client.open_file(await inode_at(client, path), ROOT, write=False)
    try:
        return bytes(await file.read(offset, 8 * MIB))
    finally:
        await file.close()


async def files_of(client: Client, top: int, path: bytes = b"") -> dict[bytes, object]:
    """Return the mode and a digest of each file below a directory, by its path."""
    found: dict[bytes, object] = {}
    cookie, is_complete = 0, False
    while not is_complete:
        page = await client.read_directory(top, cookie, 1000)
        for entry in (one for one in page.entries if one.name not in (b".", b"..")):
            name, about = path + b"/" + entry.name, entry.attributes
            found[name] = about.mode, about.size_bytes, about.mtime_ns
            if stat.S_ISDIR(about.mode):
                found |= await files_of(client, about.inode, name)
            elif stat.S_ISREG(about.mode):
                found[name] = found[name], await _digest(client, about.inode)
        cookie, is_complete = page.entries[-1].cookie if page.entries else 0, page.complete
    return found


async def _digest(client: Client, inode: int) -> str:
    """Of the blocks that are not zeros, since a site may store those as holes."""
    file, digest, end = await client.open_file(inode, ROOT, write=False), hashlib.sha256(), 0
    try:
        with ignoring(errno.ENXIO):
            while True:
                start = await file.seek(end, os.SEEK_DATA)
                end = await file.seek(start, os.SEEK_HOLE)
                for at in range(start - start % BLOCK_BYTES, end, BLOCK_BYTES):
                    if data := bytes(await file.read(at, BLOCK_BYTES)).rstrip(b"\0"):
                        digest.update(key(at) + data)
    finally:
        await file.close()
    return digest.hexdigest()
