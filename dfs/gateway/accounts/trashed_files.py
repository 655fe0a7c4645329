"""Changes the permissions of what a directory has in the trash, when its tree gets other users."""

import errno
import stat
from functools import partial

from msgspec.structs import replace

from dfs.client import Client
from dfs.client.paging import Pages
from dfs.errors import ignoring, os_failure
from dfs.gateway.accounts.team_trees import Change
from dfs.messages.common import ROOT
from dfs.messages.trash import ListEmptied, ListLost, LostNames, ShowLost
from dfs.tasks.parallel import for_each

AT_ONCE = 32  # each takes several commits
ATTEMPTS = 10  # the leader hides a shown inode again after a moment

_Listing = ListLost | ListEmptied


async def change_trash(client: Client, directory: int, change: Change, *, recursive: bool) -> None:
    """Call `change` for removed files and earlier versions, perhaps repeatedly.

    It leaves out what still has a name, and the versions of files that have moved on.
    """
    waiting: list[_Listing] = [ListLost(directory, ROOT, moved=True), ListEmptied(directory, ROOT)]
    while waiting:
        listing = waiting.pop()
        with ignoring(errno.ENOENT):  # it has just expired
            async for page in _pages(client, listing):
                shown = {}
                for lost in (one for one in page.lost if not one.has_moved_on):
                    holder, name = (lost.file, b"") if lost.file else (listing.directory, lost.name)
                    shown[lost.inode] = ShowLost(holder, name, lost.id, ROOT)
                    if recursive and stat.S_ISDIR(lost.mode):
                        waiting.append(ListLost(lost.inode, ROOT, moved=True))
                await _change_all(client, shown, change)


def _pages(client: Client, first: _Listing) -> Pages[_Listing, LostNames]:
    return Pages(
        partial(client.cluster_call, answer=LostNames),
        first,
        lambda asked, page: None if page.complete else replace(asked, after=page.after),
    )


async def _change_all(client: Client, shown: dict[int, ShowLost], change: Change) -> None:
    async def work(inode: int) -> None:
        with ignoring(errno.ENOENT, errno.EPERM):  # expired meanwhile, or immutable
            await _change_one(client, inode, shown[inode], change)

    await for_each(reversed(shown), work, at_once=AT_ONCE)


async def _change_one(client: Client, inode: int, show: ShowLost, change: Change) -> None:
    for _ in range(ATTEMPTS):
        await client.cluster_call(show)
        with ignoring(errno.ENOENT):
            found = await client.attributes(inode)
            if not found.nlink:
                await change(found)
            return
    raise os_failure(errno.EBUSY, f"inode {inode} in the trash")
