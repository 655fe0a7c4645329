"""A file that is saved, moved and closed, and who gets its past."""

from contextlib import suppress
from itertools import count

from dfs.errors import Failure
from dfs.messages.common import ROOT
from dfs.messages.operations import RemoveDirectory
from dfs.messages.trash import ListLost, ShowLost
from master.state.trash import records
from tests.access import steps
from tests.gateway.web.site import ANN, BOB

STEPS = "sed", "vim", "git", "rename", "move", "link", "rename_folder"
ENDS = "nothing", "chmod", "hide", "hide_by_link", "close_folder"


class Document:
    """A file of Ann's in a tree of its own. It has a method for each of `STEPS` and `ENDS`."""

    def __init__(self, rig, top):
        self.rig, self.top, self._numbers = rig, top, count()
        self.folder, self.name = f"{top}/d", "f"
        self.first = self.path

    @property
    def path(self):
        return f"{self.folder}/{self.name}"

    async def begin(self):
        for folder in (self.top, self.folder):
            await self.rig.site.folder(ANN, folder)
        await self.rig.site.put(ANN, self.path, b"secret")
        self.inode = (await self.rig.find(self.path)).inode
        return self

    async def do(self, *names):
        for name in names:
            await getattr(self, name)()

    async def _go(self, move, mode):
        old, self.folder = self.path, f"{self.top}/d{next(self._numbers)}"
        await self.rig.site.folder(ANN, self.folder, mode)
        await move(self.rig, old, self.path)

    async def nothing(self):
        pass

    async def sed(self):
        await steps.like_sed(self.rig, self.path, b"later")

    async def vim(self):
        await steps.like_vim(self.rig, self.path, b"later")

    async def git(self):
        await steps.like_git(self.rig, self.path, b"later")

    async def rename(self):
        old, self.name = self.path, f"g{next(self._numbers)}"
        await self.rig.move(old, self.path)

    async def move(self):
        await self._go(steps.by_rename, 0o755)

    async def link(self):
        await self._go(steps.by_link, 0o755)

    async def rename_folder(self):
        old, self.folder = self.folder, f"{self.top}/d{next(self._numbers)}"
        await self.rig.move(old, self.folder)

    async def chmod(self):
        await self.rig.chmod(self.path, 0o600)

    async def hide(self):
        await self._go(steps.by_rename, 0o700)

    async def hide_by_link(self):
        await self._go(steps.by_link, 0o700)

    async def close_folder(self):
        await self.rig.chmod(self.folder, 0o700)

    async def remove(self):
        await steps.unlink(self.rig, self.path)

    async def remove_folder(self):
        top, name = await self.rig.find(self.top), self.folder.rpartition("/")[2]
        await self.rig.client.perform(RemoveDirectory(top.inode, name.encode(), ROOT))

    async def is_in_snapshot_for(self, account):
        return await steps.reads(self.rig, account, f"/.snapshots/then{self.first}")

    async def is_in_trash_for(self, account):
        for at in records.records_of(tables_of(self.rig), self.inode, 16):
            holder, name = int.from_bytes(at[:8]), at[8:-9]
            with suppress(Failure):
                await self.rig.client.cluster_call(ListLost(holder, account.credentials))
                asked = ShowLost(holder, name, records.id_of(at), account.credentials)
                await self.rig.client.cluster_call(asked)
                return True
        return False


def tables_of(rig):
    return rig.site.scene.cluster.leading().tables


async def misjudged(documents):
    return [
        case
        for case, one in documents.items()
        if await one.is_in_snapshot_for(BOB) != (case[-1] == "nothing")
        or not await one.is_in_snapshot_for(ANN)
    ]
