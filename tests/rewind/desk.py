"""One user on a simulated cluster: changes by path, and rewinds as the command makes them."""

import stat

from dfs.client.tree import Tree
from dfs.errors import Failure
from dfs.files.rewind.by_person import Suspect
from dfs.files.rewind.folder import Folder
from dfs.files.rewind.rewind import Rewind, Target
from dfs.files.trees import Progress
from dfs.files.user_files import Files
from dfs.files.walk import Walk
from dfs.gateway.accounts.accounts import Accounts
from dfs.gateway.web.rewind_records import GatewayRecords
from dfs.messages import operations as ops
from dfs.messages.common import ROOT, Credentials

TEAM = 2000
ANN, BOB = Credentials(1001, TEAM), Credentials(1002, TEAM)


class Desk:
    """Paths are text, and begin at `top`."""

    def __init__(self, client, caller=ROOT, top="/ours"):
        self.client, self.caller, self.top = client, caller, top
        self._tree = Tree(client, ROOT)

    def of(self, caller):
        return Desk(self.client, caller, self.top)

    def _path(self, path):
        return (path if path.startswith("/") else f"{self.top}/{path}").encode()

    async def _at(self, path):
        place = await self._tree.place(self._path(path))
        return place.parent, place.name

    async def find(self, path=""):
        return await self._tree.find(self._path(path), follow=False)

    async def inode(self, path=""):
        return (await self.find(path)).inode

    async def open(self, path, mode=0o664):
        creation = ops.Create(*await self._at(path), mode, False, self.caller)
        return await self.client.create_file(creation)

    async def write(self, path, data, mode=0o664):
        """In place, without truncating."""
        file = await self.open(path, mode)
        await file.write(0, data)
        await file.flush()
        await file.close()

    async def save(self, path, data):
        """As gateways do."""
        temporary = f"{path.rpartition('/')[0] or '.'}/.dfs-s3-save"
        await self.write(temporary, data)
        try:
            await self.move(temporary, path, keep=ops.Keep.ALONE)
        except Failure:
            await self.remove(temporary, keep=0)
            raise

    async def mkdir(self, *paths, mode=0o775):
        for path in paths:
            await self.client.perform(ops.MakeDirectory(*await self._at(path), mode, self.caller))

    async def symlink(self, path, target):
        await self.client.perform(ops.MakeSymlink(*await self._at(path), target, self.caller))

    async def link(self, old, new):
        link = ops.MakeLink(await self.inode(old), *await self._at(new), self.caller)
        await self.client.perform(link)

    async def move(self, old, new, flags=0, keep=0):
        names = *await self._at(old), *await self._at(new)
        await self.client.perform(ops.Rename(*names, flags, self.caller, keep=int(keep)))

    async def remove(self, *paths, keep=ops.Keep.ALONE):
        for path in paths:
            kind = ops.RemoveDirectory if stat.S_ISDIR((await self.find(path)).mode) else ops.Unlink
            await self.client.perform(kind(*await self._at(path), self.caller, keep=int(keep)))

    async def change(self, path, **fields):
        await self.client.perform(ops.SetAttributes(await self.inode(path), self.caller, **fields))

    async def set_xattr(self, path, name, value):
        await self.client.perform(ops.SetXattr(await self.inode(path), name, value, 0, self.caller))

    async def walk(self):
        files = Files(self.client.env, self.client, ROOT)
        walk = Walk(files, await self.find(), hidden="skip", vanished="raise", junctions="enter")
        return {walk.path.decode(): item.attributes async for item in walk}

    async def contents(self):
        """The bytes of each file, the target of each symlink, and None for each folder."""
        files, found = Files(self.client.env, self.client, ROOT), {}
        readers = {stat.S_IFREG: files.read_all, stat.S_IFLNK: self.client.read_link}
        for path, one in (await self.walk()).items():
            read = readers.get(stat.S_IFMT(one.mode))
            found[path] = read and await read(one.inode)
        return found

    async def state(self):
        """All that a rewind restores. A file names its first hard link."""
        contents, first, found = await self.contents(), {}, {}
        for path, one in {".": await self.find(), **await self.walk()}.items():
            names = await self.client.list_xattrs(one.inode, ROOT)
            xattrs = {name: await self.client.get_xattr(one.inode, name, ROOT) for name in names}
            mtime_ns = one.mtime_ns if stat.S_ISREG(one.mode) else 0
            access = oct(one.mode), one.uid, one.gid
            link = first.setdefault(one.inode, path)
            found[path] = (*access, mtime_ns, xattrs, link, hash(contents.get(path)))
        return found

    async def prepare(self, to, path="", by=None, remove_only=None):
        """`to` is a snapshot's name or a time. `by` and `remove_only` are users."""
        client, env = self.client, self.client.env
        suspect = by and Suspect(lambda uid, _: uid == by.uid, "")
        is_person = remove_only and (lambda uid, _: uid == remove_only.uid)
        moment = {"snapshot": to.encode()} if isinstance(to, str) else {"time_ns": to}
        files = Files(env, client, self.caller, keep=ops.Keep.ALONE)
        folder = Folder(files, await self.inode(path), self._path(path).rstrip(b"/"))
        records = GatewayRecords.of_command(client, Accounts(env, client))
        return Rewind(
            folder, Target(**moment, suspect=suspect, remove_only=is_person), records, limit=1000
        )

    async def preview(self, *arguments, **options):
        return await (await self.prepare(*arguments, **options)).preview()

    async def rewind(self, *arguments, progress=None, on_snapshot=lambda _: None, **options):
        rewind = await self.prepare(*arguments, **options)
        await rewind.preview()
        return await rewind.run(progress or Progress(), on_snapshot)


def changes(summary):
    return {one.path: "+".join(one.actions) for one in summary.changes}


def skips(summary):
    return {one.path: one.reason for one in summary.skips}


def warnings(summary, kind):
    return [(one.path, one.text) for one in summary.warnings if one.kind == kind]
