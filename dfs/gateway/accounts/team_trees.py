"""Gives a tree to a team: for a new team folder, a move into one, and a handover.

These keep their permissions, whoever asks:
- a file with a hard link outside the tree, since it would be opened there too;
- the folder of another team, with all that is in it;
- symlinks, special files, immutable files and hidden names.

What is removed meanwhile is passed over.
"""

import errno
import stat
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping

from dfs.errors import ignoring
from dfs.files.user_files import Files
from dfs.files.walk import Item, Walk
from dfs.messages.common import Attributes

Change = Callable[[Attributes], Awaitable[None]]


class TeamGrant:
    """`teams` has the group of each team folder, by its inode. Nothing is committed here.

    `give` changes a directory or file for the group `gid`, and `spare` is called for a file that
    must keep its permissions. What is not `allowed` is left alone, with all below it.
    """

    def __init__(
        self,
        files: Files,
        teams: Mapping[str, int],
        gid: int,
        *,
        give: Change,
        spare: Change | None = None,
        allowed: Callable[[Attributes], bool] = lambda _: True,
    ) -> None:
        self._files, self._teams, self._gid = files, teams, gid
        self._give, self._spare, self._allowed = give, spare, allowed

    async def tree(self, top: Attributes) -> None:
        """Give a file, or a directory with all below it."""
        is_single_file = stat.S_ISREG(top.mode) and top.nlink == 1
        if self._covers(top) and (is_single_file or stat.S_ISDIR(top.mode)):
            await _attempt(self._give, top)
            await self.contents(top)

    async def contents(self, top: Attributes) -> None:
        """Give all that is below a directory."""
        async for _ in self.each_below(top):
            pass

    async def each_below(self, top: Attributes) -> AsyncIterator[Item]:
        """Like `contents`, and yield what was given."""
        # A rename changes ctime, so a name that is moved ahead of the walk does not count twice.
        names = Counter[tuple[int, int]]()
        linked: dict[int, Attributes] = {}  # files of which some names are not found yet
        walk = Walk(self._files, top, hidden="skip", vanished="skip", junctions="enter")
        async for item in walk:
            found = item.attributes
            if not self._covers(found):
                walk.prune()
                continue
            if not item.is_folder and found.nlink > 1:
                names[found.inode, found.ctime_ns] += 1
                linked[found.inode] = found
                if names[found.inode, found.ctime_ns] < found.nlink:
                    continue
                del linked[found.inode]
            if not item.is_folder and not stat.S_ISREG(found.mode):
                await _attempt(self._spare, found)
            elif await _attempt(self._give, found):
                yield item
        for found in linked.values():
            await _attempt(self._spare, found)

    def _covers(self, found: Attributes) -> bool:
        is_of_other_team = self._teams.get(str(found.inode), self._gid) != self._gid
        return not is_of_other_team and self._allowed(found)


async def _attempt(change: Change | None, found: Attributes) -> bool:
    if change is not None:
        with ignoring(errno.ENOENT, errno.EPERM):  # removed meanwhile, or immutable
            await change(found)
            return True
    return False
