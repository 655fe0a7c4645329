"""The programs that run on each mount in a storm, each with the rule that it checks.

Each has its own uid, so that a lost lock concerns only the one that takes locks. `step` is one
piece of work on one mount, and `check` looks at the files when all is quiet again.
"""

import errno
import re
import stat
from collections import Counter, defaultdict
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from itertools import count

from dfs.errors import Failure, ignoring
from dfs.messages import operations as ops
from dfs.messages.chunks import Clearing
from dfs.messages.common import Credentials
from dfs.messages.locks import Lock, LockKind
from tests.replay import rig

SIZES = (1, 100, 3000, 20_000, 70_000, 300_000)


class Program:
    uid = 0
    burst = 2  # steps without a pause, at most

    def __init__(self, storm, directory):
        self.storm, self.directory = storm, directory
        self.caller, self.numbers = Credentials(self.uid, self.uid), count(1)
        self.files = {}  # open ones, by mount

    async def opened(self, mount, name):
        if mount.name not in self.files:
            self.files[mount.name] = await rig.create(
                mount.client, self.directory, name, self.caller
            )
        return self.files[mount.name]

    async def close(self, mount):
        if file := self.files.pop(mount.name, None):
            with suppress(Failure):
                await file.close()

    @contextmanager
    def tolerating(self, *errnos):
        """Any other error is a violation. Yields a list that has the error afterwards."""
        met = []
        try:
            yield met
        except Failure as failure:
            if failure.errno not in (*errnos, *self.storm.excused):
                raise AssertionError(f"no error: {type(self).__name__}: {failure!r}") from failure
            met.append(failure)


@dataclass(eq=False)
class Node:
    inode: int
    data: bytearray = field(default_factory=bytearray)
    mode: int = 0o666
    mtime_ns: int | None = None  # if it was set after the last write
    xattr: bytes | None = None


class Trees(Program):
    """Each mount works in its own tree, which others only look at: as on a local disk."""

    uid = 1001
    burst = 16

    def __init__(self, storm, directory):
        super().__init__(storm, directory)
        self.folders, self.names, self.handles = {}, defaultdict(dict), defaultdict(list)

    async def step(self, mount):
        client, chance = mount.client, mount.chance
        if mount.name not in self.folders:
            top = await rig.folder(client, self.directory, mount.name.encode(), self.caller)
            self.folders[mount.name] = [top]
        folders, names, handles = (
            one[mount.name] for one in (self.folders, self.names, self.handles)
        )
        new = chance.choice(folders), b"f%d" % chance.randrange(8)
        old = chance.choice(list(names)) if names else None
        kind = chance.choice("oooowwwwwwrrlucdx")
        with self.tolerating():
            if kind == "o" or not (handles and old):
                file = await rig.create(client, *new, self.caller)
                handles.append((file, names.setdefault(new, Node(file.inode))))
                assert names[new].inode == file.inode, "exact: a name leads to another file"
            elif kind == "w":
                await self.change(*chance.choice(handles), mount)
            elif kind == "r" and names[old] is not names.get(new):
                await client.perform(ops.Rename(*old, *new, 0, self.caller))
                names[new] = names.pop(old)
            elif kind == "l" and new not in names:
                await client.perform(ops.MakeLink(names[old].inode, *new, self.caller))
                names[new] = names[old]
            elif kind == "u":
                await client.perform(ops.Unlink(*old, self.caller))
                del names[old]
            elif kind == "d" and len(folders) < 4:
                folders.append(await rig.folder(client, new[0], b"d%d" % len(folders), self.caller))
            elif kind == "x":
                await self.set_attributes(client, names[old], chance)
            if len(handles) > 4 or (kind == "c" and handles):
                file, _ = handles.pop(chance.randrange(len(handles)))
                await file.leave()
                await file.close()

    async def change(self, file, node, mount):
        chance, data = mount.chance, node.data
        size = chance.choice(SIZES)
        offset, kind = chance.randrange(min(len(data), 400_000) + 2000), chance.choice("wwwaatcsrm")
        if kind in "wa" and len(data) < 1 << 20:
            piece = chance.randbytes(size)
            if kind == "a":
                offset = await file.append(piece)
                assert offset == len(data), f"exact: an append went to {offset}, not {len(data)}"
            else:
                await file.write(offset, piece)
            data[:] = data.ljust(offset, b"\0")
            data[offset : offset + size] = piece
        elif kind == "t":
            size = chance.choice((0, offset))
            truncate = ops.SetAttributes(
                file.inode, self.caller, size_bytes=size, through_handle=True
            )
            await mount.client.set_attributes(truncate)
            data[:] = data[:size].ljust(size, b"\0")
        elif kind == "c":
            await file.clear(offset, size, Clearing.ZEROS, grows=True)
            data[:] = data.ljust(offset, b"\0")
            data[offset : offset + size] = bytes(size)
        elif kind == "s":
            return await file.sync()
        elif kind == "m":
            return await self.set_attributes(mount.client, node, chance)
        else:
            assert await rig.whole(file) == data, "exact: an open file has other contents"
            return None
        node.mtime_ns = None
        return None

    async def set_attributes(self, client, node, chance):
        number = next(self.numbers)
        if number % 3 == 0:
            node.mode = chance.choice((0o666, 0o644, 0o755))
            await client.perform(ops.SetAttributes(node.inode, self.caller, mode=node.mode))
        elif number % 3 == 1:
            node.mtime_ns = number * 10**9
            await client.perform(ops.SetAttributes(node.inode, self.caller, mtime_ns=node.mtime_ns))
        else:
            node.xattr = b"%d" % number
            await client.perform(ops.SetXattr(node.inode, b"user.x", node.xattr, 0, self.caller))

    async def close(self, mount):
        for file, node in self.handles.pop(mount.name, ()):
            assert await rig.whole(file) == node.data, "exact: an open file has other contents"
            await file.close()

    async def check(self, client, placed, rescued):
        assert not rescued, f"exact: a tree that nobody else has changed is in {list(rescued)}"
        for mount, folders in self.folders.items():
            found = {}
            for folder in folders:
                rows = (await rig.listing(client, folder)).items()
                found |= {(folder, name): row for name, row in rows if stat.S_ISREG(row.mode)}
            assert found.keys() == self.names[mount].keys(), "exact: a tree has other names"
            for at, node in self.names[mount].items():
                row, expected = found[at], (node.inode, node.mode)
                assert (row.inode, stat.S_IMODE(row.mode)) == expected, f"exact: attributes of {at}"
                assert node.mtime_ns in (None, row.mtime_ns), f"exact: the mtime of {at}"
                assert await rig.contents(client, row.inode) == node.data, f"exact: data of {at}"
                if node.xattr:
                    value = await client.get_xattr(row.inode, b"user.x", self.caller)
                    assert value == node.xattr, f"exact: the extended attribute of {at}"


class Log(Program):
    """All mounts append to one file. Each answered record is there once, in its writer's order."""

    uid = 1002

    def __init__(self, storm, directory):
        super().__init__(storm, directory)
        self.answered = defaultdict(list)

    async def step(self, mount):
        chance, syncs = mount.chance, mount.chance.random() < 0.3
        with self.tolerating(errno.EIO) as met:  # both may have made the file
            file = await self.opened(mount, b"log")
            for _ in range(chance.choice((1, 5))):
                number = next(self.numbers)
                await file.append(b"<%d %s>" % (number, b"." * chance.choice((5, 5, 900, 9000))))
                self.answered[mount.name].append(number)
                if syncs:
                    await file.sync()
        if met:
            await self.close(mount)

    async def check(self, client, placed, rescued):
        def records(data):
            return [int(number) for number in re.findall(rb"<(\d+) \.*>", data)]

        logged = records(placed.get(b"log", b""))
        assert len(logged) == len(set(logged)), "once: a record was appended twice"
        saved = {number for data in rescued.values() for number in records(data)}
        for answered in self.answered.values():
            missing = set(answered) - set(logged) - saved
            assert not missing, f"kept: the records {sorted(missing)} are lost"
            own = [number for number in logged if number in set(answered)]
            assert own == sorted(own), "order: a writer's records are out of order"


class Copies(Program):
    """All mounts write new files, often under the same name. Each answered write is somewhere.

    It is in place unless another mount has made that name, too, however full the cluster was.
    """

    uid = 1003

    def __init__(self, storm, directory):
        super().__init__(storm, directory)
        self.written, self.makers = [], Counter()

    async def step(self, mount):
        client, chance = mount.client, mount.chance
        name = b"%d" % (client.env.clock.monotonic() // 3 * 10 + chance.randrange(4))
        with self.tolerating(errno.EEXIST, errno.EIO):
            file = await rig.create(client, self.directory, name, self.caller, exclusive=True)
            self.makers[name] += 1
            try:
                offset = 0
                for _ in range(chance.randint(1, 3)):
                    await file.write(offset, data := chance.randbytes(chance.choice(SIZES[1:])))
                    self.written.append((name, offset, data))
                    offset += len(data)
                await file.leave()
            finally:
                await file.close()

    async def check(self, client, placed, rescued):
        for name, offset, data in self.written:
            places = [placed.get(name, b""), *(rescued.values() if self.makers[name] > 1 else ())]
            is_kept = any(one[offset : offset + len(data)] == data for one in places)
            assert is_kept, f"kept: {len(data)} bytes at {offset} of {name} are not in place"


class Register(Program):
    """All mounts overwrite one file. No value ever comes back over a later one."""

    uid = 1004

    def __init__(self, storm, directory):
        super().__init__(storm, directory)
        self.began, self.ended, self.writers = {}, {}, {}  # by value
        self.newest = 0.0  # when the latest write began that another mount has seen
        self.size = storm.chance.choice((16, 20_000))

    async def step(self, mount):
        now = self.storm.world.clock.monotonic
        with self.tolerating(errno.EIO, errno.ENOENT) as met:
            if mount.chance.random() < 0.5:
                await self.read(mount.client)
                return
            value = b"%016d" % next(self.numbers)
            self.began[value], self.writers[value] = now(), mount.client
            await self.write(mount, value.ljust(self.size))
            self.ended[value] = now()
        if met:
            await self.close(mount)

    async def write(self, mount, data):
        await (await self.opened(mount, b"value")).write(0, data)

    async def read(self, client):
        newest, row = self.newest, await client.lookup(self.directory, b"value")
        if (value := (await rig.contents(client, row.inode))[:16]) in self.began:
            assert self.ended.get(value, newest) >= newest, f"undone: {value} has come back"
            if self.writers[value] is not client:
                self.newest = max(self.newest, self.began[value])

    async def check(self, client, placed, rescued):
        with ignoring(errno.ENOENT):
            await self.read(client)
        if self.ended:
            last = max(self.ended, key=self.began.get)
            found = {data[:16] for data in (*placed.values(), *rescued.values())}
            later = {
                value for value in self.began if self.ended.get(value, 1e9) >= self.began[last]
            }
            assert found & later, f"kept: {last} is lost"


class Saves(Register):
    """The same, by renaming a new file over the old one."""

    uid = 1005

    async def write(self, mount, data):
        await rig.put(mount.client, self.directory, name := data[:16], data, self.caller)
        rename = ops.Rename(self.directory, name, self.directory, b"value", 0, self.caller)
        await mount.client.perform(rename)


class Guarded(Program):
    """All mounts append to a file under the lock of another. Its holder sees no other's change."""

    uid = 1006

    async def step(self, mount):
        client, clock, opened = mount.client, mount.client.env.clock, []
        try:
            with self.tolerating(errno.EIO):
                for name in (b"lock", b"data"):
                    opened.append(await rig.create(client, self.directory, name, self.caller))
                lock, data = opened
                await client.locking.take(lock.inode, Lock(LockKind.WHOLE, 1, True), waits=True)
                lock.must_be_usable()
                for _ in range(3):
                    end = await data.append(b"x") + 1
                    await clock.sleep(mount.chance.choice((0.0, 0.3, 1.5)))
                    size = await data.lease.size()
                    assert size == end, "locks: a file has changed under its lock"
        finally:
            if opened and (report := client.locking.drop(opened[0].inode, LockKind.WHOLE, 1)):
                await report()
            await client.commit_all()  # as a mount does at a holder's last unlock
            for file in opened:
                with suppress(Failure):
                    await file.close()

    async def check(self, client, placed, rescued):
        assert not placed.get(b"data", b"").strip(b"x"), "locks: the file has other bytes"
