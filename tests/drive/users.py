"""The simulator's users, at devices, on a mount and through S3, and the record of their edits.

Every write adds a line that no other has. A line is *wanted* until a user who had it before their
eyes replaces or removes it.
"""

import itertools
import re
from collections.abc import Callable
from random import Random
from urllib.parse import quote

from dfs.gateway.s3.auth.keys import Key, User
from dfs.gateway.s3.gateway import Gateway
from dfs.messages.common import ROOT
from dfs.messages.operations import (
    Create,
    MakeDirectory,
    RemoveDirectory,
    Rename,
    RenameFlags,
    SetAttributes,
    Unlink,
)
from tests.drive.devices import Device, Drives
from tests.drive.fake_folder import Inode
from tests.gateway.s3.inside import SECRET, Inside, access_key
from tests.gateway.web.site import ANN

HELD_S = 1.0  # the longest time for which a program keeps a file open
PADDING = Random(0).randbytes(1 << 20).hex().encode()[: 1 << 20] + b"\n"
LINE = re.compile(rb"<\d+>")


def lines_of(data: bytes | None) -> list[bytes]:
    return LINE.findall((data or b"").replace(PADDING, b""))


class Edits:
    """`whole` has all contents that a file has ever had."""

    def __init__(self, random: Random, tell: Callable[..., None], names, is_large: bool) -> None:
        self.random, self.tell, self.names, self._is_large = random, tell, names, is_large
        self._numbers = itertools.count(100)
        self.wanted: dict[bytes, None] = {}
        self.whole: set[bytes] | None = {b""}
        self.is_on = True

    def edited(self, old: bytes, *, appends: bool = False) -> bytes:
        """Return new contents for a file whose old ones the user has seen."""
        line, what = b"<%d>" % next(self._numbers), 1.0 if appends else self.random.random()
        self.must_be_whole(old)
        self.wanted[line] = None
        if what < 0.3 or not old:
            self.replaced(old)
            is_large = self._is_large and self.random.random() < 0.4
            return self.written(line + b"\n-\n-\n" + PADDING * is_large)
        return self.written(line + b"\n" + old if what < 0.65 else old + line + b"\n")

    def written(self, data: bytes) -> bytes:
        if self.whole is not None:
            self.whole.add(data)
        return data

    def must_be_whole(self, data: bytes) -> None:
        assert self.whole is None or data in self.whole, f"torn: {data[:200]}"

    def replaced(self, data: bytes) -> None:
        for line in lines_of(data):
            self.wanted.pop(line, None)


class DeviceUser:
    """`unsynced` are lines that a power cut may take. One who `is_careful` syncs each change."""

    def __init__(self, edits: Edits, drives: Drives, device: Device, is_careful: bool) -> None:
        self._edits, self._drives, self._is_careful = edits, drives, is_careful
        self._random, self._folder, self.device = edits.random, device.folder, device
        self.unsynced: list[bytes] = []
        self._saved: list[Inode] = []

    def at_risk(self) -> bytes:
        """Return what a power cut takes because of the user: a save may empty the whole file."""
        emptied = (one.data for one in self._saved if self._folder.would_empty(one))
        return b"".join((*self.unsynced, *emptied))

    def _tell(self, *words: object) -> None:
        self._edits.tell(self.device.name, *words)

    async def act(self) -> None:
        self.act_now()

    def act_now(self) -> None:
        random, folder, edits = self._random, self._folder, self._edits
        found, what = folder.visible(), random.random()
        folders = [(path, one) for path, _, one in found if one.kind == "folder"]
        above, directory = random.choice([(b"", folder.top), *folders])
        name, before = random.choice(edits.names), dict(edits.wanted)
        there = folder.child(directory, name)
        if what < 0.12 and there is None:
            self._tell("mkdir", above, name)
            folder.link(directory, name, folder.new("folder"))
        elif what < 0.35 and (there is None or there.kind == "file"):
            new = folder.new("file")
            new.data = edits.edited(there.data if there else b"")
            self._tell("saves", above, name, lines_of(new.data))
            folder.link(directory, name, new)
            self._saved.append(new)
        elif found:
            self._change(random.choice(found), (above, directory, name))
        if self._is_careful or random.random() < 0.7:
            folder.flush()
        else:
            self.unsynced += [line for line in edits.wanted if line not in before]

    def _change(self, found, target) -> None:
        (path, parent, inode), (above, directory, name) = found, target
        folder, what, old = self._folder, self._random.random(), path.rpartition(b"/")[2]
        there = folder.child(directory, name)
        if what < 0.35 and inode.kind == "file":
            folder.change(inode, self._edits.edited(inode.data))
            self._tell("writes", path, lines_of(inode.data))
        elif what < 0.45 and inode.kind == "file":
            self._drives.nursery.start_soon(self._keep_open, inode)
        elif what < 0.5 and inode.kind == "file":
            inode.mode ^= 0o111
            folder.touched(inode)
        elif what < 0.7:
            self._tell("removes", path)
            for one in (inode, *(one for _, _, one in inode.walk())):
                self._edits.replaced(one.data)
            folder.link(parent, old, None)
        elif directory is inode or any(directory is one for _, _, one in inode.walk()):
            return
        elif there not in (None, inode) and there.kind == inode.kind == "file" and what < 0.85:
            self._tell("swaps", path, "with", above, name)
            folder.link(parent, old, there)
            folder.link(directory, name, inode)
        elif there in (None, inode) or there.kind == inode.kind == "file":
            self._tell("moves", path, "to", above, name)
            self._edits.replaced(b"" if there in (None, inode) else there.data)
            folder.link(parent, old, None)
            folder.link(directory, name, inode)
            if what > 0.9 and inode.kind == "file":
                folder.change(inode, self._edits.edited(inode.data))
                self._tell("and writes", lines_of(inode.data))

    def write_to(self, inode: Inode) -> None:
        """Write in place, if that is one of the user's files."""
        paths = [path for path, _, one in self._folder.visible() if one is inode]
        if paths and inode.kind == "file":
            self._folder.change(inode, self._edits.edited(inode.data))
            self._tell("writes at the worst moment", paths, lines_of(inode.data))
            self._folder.flush()

    async def _keep_open(self, inode: Inode) -> None:
        """Append through a descriptor, wherever the file is by then."""
        folder = self._folder
        folder.hold(inode)
        inode.is_locked = not folder.flavour.exchanges
        await self._drives.clock.sleep(self._random.random() * HELD_S)
        inode.is_locked = False
        paths = [path for path, _, one in folder.top.walk() if one is inode]
        if self._edits.is_on and paths and folder.is_held(inode):
            folder.change(inode, self._edits.edited(inode.data, appends=True))
            self._tell("appends to", paths, lines_of(inode.data))
            folder.flush()
        folder.release(inode)


class MountUser:
    """Raises Failure if another user is faster."""

    def __init__(self, edits: Edits, drives: Drives) -> None:
        self._edits, self._drives, self._mount = edits, drives, drives.site.mount

    async def act(self) -> None:
        random, mount, drives = self._edits.random, self._mount, self._drives
        found, what, caller = await drives.entries(), random.random(), ANN.credentials
        folders = [drives.home, *(one.inode for _, _, one in found if one.mode & 0o040000)]
        directory, name = random.choice(folders), random.choice(self._edits.names)
        path, parent, old = random.choice(found) if found else (b"", 0, None)
        own, name = map(drives.stored_path, (path.rpartition(b"/")[2], name))
        if what < 0.1:
            self._edits.tell("mount mkdir", directory, name)
            await mount.perform(MakeDirectory(directory, name, 0o755, caller))
        elif what < 0.3 or old is None:
            self._edits.tell("mount creates", directory, name)
            file = await mount.create_file(Create(directory, name, 0o644, True, caller))
            await self._rewrite(file, b"")
        elif what < 0.55:
            self._edits.tell("mount moves", path, "to", directory, name)
            flags = int(RenameFlags.NOREPLACE)
            await mount.perform(Rename(parent, own, directory, name, flags, caller))
        elif old.mode & 0o040000:
            self._edits.tell("mount rmdir", path)
            await mount.perform(RemoveDirectory(parent, own, caller))
        elif what < 0.7:
            self._edits.tell("mount removes", path)
            data = drives.plain(await drives.read(old.inode))
            await mount.perform(Unlink(parent, own, caller, (old.inode, old.data_version)))
            self._edits.replaced(data)
        else:
            self._edits.tell("mount opens", path)
            data = drives.plain(await drives.read(old.inode))
            await self._rewrite(await mount.open_file(old.inode, caller, write=True), data)

    async def _rewrite(self, file, old: bytes) -> None:
        """Write in place. What goes into a file that was replaced meanwhile is in its version."""
        edits, before = self._edits, dict(self._edits.wanted)
        data = edits.edited(old)
        added = [line for line in edits.wanted if line not in before]
        edits.tell("mount writes", file.inode, lines_of(data))
        edits.written(data + old[len(data) :])
        if len(data) > len(PADDING):  # readers may see any part of a large write
            edits.whole = None
        data = self._drives.stored(data)
        await file.write(0, data)
        await self._mount.set_attributes(SetAttributes(file.inode, ROOT, size_bytes=len(data)))
        await file.flush()
        if not (await self._mount.attributes(file.inode)).nlink:
            edits.replaced(b"".join(added))
        await file.close()


class S3User:
    """Ann's home is a bucket. Each change is conditional."""

    def __init__(self, edits: Edits, drives: Drives) -> None:
        client = drives.site.gateways[0].parts.client
        self._edits, self._drives = edits, drives
        self._s3 = Inside(Gateway(client.shared.env, client), client)

    async def begin(self) -> None:
        key = Key(SECRET, ANN.uid, ANN.gid)
        await self._s3.parts.keys.create(key, User("alice"), access_key("alice"))
        await self._s3.parts.buckets.adopt("ann", self._drives.home, ANN.uid)

    async def act(self) -> None:
        random, edits = self._edits.random, self._edits
        files = [path for path, _, one in await self._drives.entries() if not one.mode & 0o040000]
        new = b"/".join(random.choices(edits.names, k=random.choice((1, 1, 2))))
        target = "/ann/" + quote(self._drives.stored_path(random.choice([new, *files])))
        head, old = await self._s3.ask("GET", target), b""
        condition = {"if-none-match": "*"}
        if head.status == 200:
            old, condition = head.body, {"if-match": head.headers["ETag"]}
            if head.pieces is not None:
                old = b"".join([bytes(piece) async for piece in head.pieces])
            old = self._drives.plain(old)
        if old and random.random() < 0.3:
            answer = await self._s3.ask("DELETE", target, b"", condition)
            edits.tell("S3 removes", target, answer.status)
            edits.replaced(old if answer.status != 412 else b"")
            return
        before = dict(edits.wanted)
        data = edits.edited(old)
        added = [line for line in edits.wanted if line not in before]
        answer = await self._s3.ask("PUT", target, self._drives.stored(data), condition)
        edits.tell("S3 puts", target, lines_of(data), answer.status)
        assert not re.search(b"NoSuchBucket|AccessDenied", answer.body), answer.body
        if answer.status != 200:
            edits.replaced(b"".join(added))
