"""How programs on a mount read, save and move a file, one system call after the other."""

from dfs.client.tree import Tree
from dfs.errors import Failure
from dfs.files.user_files import Files
from dfs.messages.common import ROOT
from dfs.messages.operations import MakeLink, SetAttributes, Unlink
from tests.gateway.web.site import ANN


async def reads(rig, account, path):
    try:
        found = await Tree(rig.client, account.credentials).find(path.encode())
        return bool(
            await Files(rig.client.env, rig.client, account.credentials).read_all(found.inode)
        )
    except Failure:
        return False


async def _create(rig, path, data, like):
    await rig.site.put(ANN, path, data)
    inode = (await rig.find(path)).inode
    await rig.client.perform(
        SetAttributes(inode, ROOT, mode=like.mode & 0o777, uid=like.uid, gid=like.gid)
    )


async def unlink(rig, path):
    place = await Tree(rig.client, ROOT).place(path.encode())
    await rig.client.perform(Unlink(place.parent, place.name, ROOT))


async def link(rig, old, new):
    place, inode = await Tree(rig.client, ROOT).place(new.encode()), (await rig.find(old)).inode
    await rig.client.perform(
        MakeLink(inode=inode, parent=place.parent, name=place.name, caller=ROOT)
    )


async def like_sed(rig, path, data):
    temporary = f"{path.rpartition('/')[0]}/sedAb12Cd"
    await _create(rig, temporary, data, await rig.find(path))
    await rig.move(temporary, path)


async def like_vim(rig, path, data):
    before = await rig.find(path)
    await rig.move(path, f"{path}~")
    await _create(rig, path, data, before)
    await unlink(rig, f"{path}~")


async def like_git(rig, path, data):
    before = await rig.find(path)
    await unlink(rig, path)
    await _create(rig, path, data, before)


async def by_rename(rig, old, new):
    await rig.move(old, new)


async def by_link(rig, old, new):
    await link(rig, old, new)
    await unlink(rig, old)


SAVES, MOVES = (like_sed, like_vim, like_git), (by_rename, by_link)
