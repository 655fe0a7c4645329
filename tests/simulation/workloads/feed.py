"""Readers of the feed keep copies of names and sizes, from nothing but the lines of `dfs changes`.

The first client reads: all of the tree, one directory, and a path that comes and goes. Its readers
stop at any line, and go on from their last cursor. The other clients write, link, move and remove.
At each cursor a copy must equal the leader's rows, if these are still at it. At the end it must
equal a walk.
"""

import json
import os
import random
import stat
from contextlib import suppress
from functools import partial

import trio

from dfs.cli.files.changes import print_changes
from dfs.client import Client
from dfs.client.feed import Cursor, Follower
from dfs.client.tree import join
from dfs.errors import Code, Failure
from dfs.layout import ROOT_INODE
from dfs.messages.common import ROOT
from dfs.messages.operations import Create, MakeLink, RemoveDirectory, Rename, SetAttributes, Unlink
from dfs.rules.namespace.records import Inode, decode_entry, key, range_of
from dfs.rules.namespace.tables import DENTRIES, INODES, Tables
from master.state.activity import feed
from tests.simulation.stage import Stage
from tests.simulation.workloads.common import make_directory, pace, recorded

READER = "client-1"
TOPS = (b"/", b"/kept", b"/0/1")
NAMES = (b"0", b"1", b"2")
PER_SECOND, RESTARTS_PER_SECOND, STOP_CHANCE = 8.0, 0.5, 0.02
FIRST_STEPS, LIST_MAX = 20, 1000

Found = dict[bytes, tuple[int, int]]  # by path: inode and size


class Copy:
    """A reader as docs/use/changes.md describes it."""

    def __init__(self, top: bytes = b"/") -> None:
        self.top = top
        self.cursor: Cursor | None = None
        self._names: dict[int, dict[bytes, tuple[int, int]]] = {}  # by parent

    def take(self, text: str) -> None:
        line = json.loads(text)
        if "cursor" in line:
            self.cursor = Cursor.parse(line["cursor"])
            reached = [0, *(inode for inode, _ in self.found().values())]
            self._names = {inode: self._names[inode] for inode in reached if inode in self._names}
            return
        names = self._names.setdefault(line["parent"], {})
        name = os.fsencode(os.path.basename(line["path"]))
        if line.get("gone"):
            names.pop(name, None)
        else:
            names[name] = line["inode"], line["size_bytes"]

    def found(self) -> Found:
        found: Found = {}
        pending = [(self.top, top) for top in self._names.get(0, {}).values()]
        while pending:
            path, about = pending.pop()
            found[path] = about
            pending += [(join(path, n), one) for n, one in self._names.get(about[0], {}).items()]
        return found

    async def catch_up(self, client: Client) -> None:
        """Take the lines of one `dfs changes --since`."""
        if self.cursor is None:
            self._names.clear()
        await print_changes(Follower(client, self.top), self.cursor, self.take, None)


def below(found: Found, top: bytes) -> Found:
    return {path: one for path, one in found.items() if join(path, b"").startswith(join(top, b""))}


async def walk(client: Client, top: bytes = b"/") -> Found:
    """Return what is at and below the top, without the feed."""
    found: Found = {}
    pending = [(b"/", await client.attributes(client.root_inode))]
    while pending:
        path, one = pending.pop()
        found[path] = one.inode, one.size_bytes
        if stat.S_ISDIR(one.mode):
            entries = (await client.read_directory(one.inode, 0, LIST_MAX)).entries
            pending += [(join(path, e.name), e.attributes) for e in entries if e.name.strip(b".")]
    return below(found, top)


def _in_rows(tables: Tables) -> Found:
    found: Found = {}
    pending = [(b"/", ROOT_INODE)]
    while pending:
        path, inode = pending.pop()
        found[path] = inode, Inode.size_of(tables.get(INODES, key(inode)) or b"")
        rows = tables.scan(DENTRIES, *range_of(inode))
        pending += [(join(path, at[8:]), decode_entry(entry)[0]) for at, entry in rows]
    return found


async def change_something(client: Client, chance: random.Random, directories: list[int]) -> None:
    """Make one random change. Many are refused, and change nothing."""
    one, other = (chance.choice(directories[: chance.choice((2, 8, None))]) for _ in range(2))
    name, new = chance.choice(NAMES), chance.choice(NAMES)
    try:
        match chance.randrange(10):
            case 0 | 1:
                await _write(client, one, name, chance.randrange(1, 9000))
            case 2 | 3:
                directories.append(await make_directory(client, one, name))
            case 4:
                await client.perform(chance.choice((Unlink, RemoveDirectory))(one, name, ROOT))
            case 5:
                found, size = await client.lookup(one, name), chance.randrange(99)
                await client.set_attributes(SetAttributes(found.inode, ROOT, size_bytes=size))
            case 6:
                found = await client.lookup(one, name)
                await client.perform(MakeLink(found.inode, other, new, ROOT))
            case _:
                await client.perform(Rename(one, name, other, new, 0, ROOT))
    except Failure as failure:
        if failure.code is not Code.ERRNO:
            raise


async def _write(client: Client, directory: int, name: bytes, size_bytes: int) -> None:
    file = await client.create_file(Create(directory, name, 0o644, False, ROOT))
    try:
        await file.write(0, bytes(size_bytes))
    finally:
        await file.close()


class _Stopped(Exception):
    """A reader ends between two lines."""


class Feed:
    """The workload; see the module."""

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self._copies = [Copy(top) for top in TOPS]
        self._directories = [ROOT_INODE]

    async def prepare(self, client: Client) -> None:
        self._directories.append(await make_directory(client, ROOT_INODE, b"kept"))
        chance = self._stage.chance("feed")
        for _ in range(FIRST_STEPS):
            await change_something(client, chance, self._directories)

    async def work(self, name: str, life: int, client: Client) -> None:
        stage, chance = self._stage, self._stage.chance(f"feed/{name}/{life}")
        if name == READER:
            async with trio.open_nursery() as nursery:
                for copy in self._copies:
                    nursery.start_soon(self._read, copy, client, chance)
        while stage.now_s() < stage.until_s:
            async with recorded(stage, name, "change"):
                await change_something(client, chance, self._directories)
            await pace(stage, chance, PER_SECOND)

    async def check(self, observer: Client) -> None:
        await walk(observer)  # commits what clients still own
        for copy in self._copies:
            await copy.catch_up(observer)
            self._compare(copy, await walk(observer, copy.top))

    async def _read(self, copy: Copy, client: Client, chance: random.Random) -> None:
        stage, clock = self._stage, self._stage.world.clock
        take = partial(self._take, copy, chance)
        while stage.now_s() < stage.until_s:
            with suppress(_Stopped), clock.move_on_after(chance.expovariate(RESTARTS_PER_SECOND)):
                async with recorded(stage, READER, "changes", copy.top, copy.cursor):
                    if copy.cursor is None:
                        await copy.catch_up(client)
                    await print_changes(Follower(client, copy.top), copy.cursor, take, clock)
            stage.reach["feed.restarts"] += 1
            await pace(stage, chance, 2 * RESTARTS_PER_SECOND)

    def _take(self, copy: Copy, chance: random.Random, line: str) -> None:
        if chance.random() < STOP_CHANCE:
            raise _Stopped
        copy.take(line)
        if copy.cursor and "cursor" in json.loads(line) and self._stage.cluster.leader():
            tables = self._stage.cluster.leading().tables
            if feed.latest(tables).last == copy.cursor.number:
                self._compare(copy, below(_in_rows(tables), copy.top))

    def _compare(self, copy: Copy, true: Found) -> None:
        found = copy.found()
        if found != true:
            pairs = {path: (found.get(path), true.get(path)) for path in found | true}
            wrong = {path: pair for path, pair in pairs.items() if pair[0] != pair[1]}
            text = f"{copy.top!r} at {copy.cursor}, copied and true: {wrong}"
            self._stage.broken("copies from the feed are true", text)
        self._stage.reach["checked.copies"] += 1
